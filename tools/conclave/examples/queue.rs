// SPDX-License-Identifier: MIT OR Apache-2.0
//! Appends each JOB to a queue, or else takes jobs. A line on standard input completes a job.

#![expect(clippy::print_stdout, reason = "an example")]

use conclave::group::Queue;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, jobs @ ..] = &arguments[..] else {
        anyhow::bail!("usage: queue NAME [JOB...]");
    };
    let mut queue = Queue::join(name, None)?;
    println!("joined");
    for job in jobs {
        queue.push(job.as_bytes(), None)?;
    }
    while jobs.is_empty() {
        let job = queue.take(None)?;
        println!(
            "delivery {} of {}",
            job.deliveries,
            job.payload.escape_ascii()
        );
        if std::io::stdin().read_line(&mut String::new())? == 0 {
            break;
        }
        queue.acknowledge(job.id, None)?;
    }
    Ok(())
}
