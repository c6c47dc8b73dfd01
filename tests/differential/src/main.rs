// SPDX-License-Identifier: GPL-2.0-only
//! Does what administrators do to two clusters, one on corosync and one on Conclave, and compares
//! exit statuses, members, quorum and files after each step. With `--outage`, it compares what an
//! outage costs instead.
//!
//! Each node runs the real systemd in namespaces. A seed fixes the steps, but not their timing.

mod administrator;
mod comparison;
mod outages;
mod rack;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use self::administrator::Action;
use self::administrator::Administrator;
use self::comparison::Comparison;
use self::outages::Shape;

/// Compare Conclave with corosync under random administration.
#[derive(Debug, Parser)]
struct Arguments {
    /// Selects the steps.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of procedures, most of which have several steps.
    #[arg(long, default_value_t = 6)]
    procedures: u32,
    /// A Debian tree with systemd and corosync.
    #[arg(long, default_value = "target/setup/image/root")]
    root: PathBuf,
    /// Begin with the programs in this directory, and upgrade one node at a time.
    #[arg(long, value_name = "DIR")]
    upgrade_from: Option<PathBuf>,
    /// Instead, run these outages of the catalogue, or "all".
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    outage: Vec<String>,
    /// The clusters for the outages.
    #[arg(long, value_delimiter = ',', default_value = "pair,witness,three")]
    shape: Vec<Shape>,
    /// Print the journals of all clusters of the outages.
    #[arg(long)]
    verbose: bool,
    #[arg(long, hide = true)]
    inside: bool,
}

/// Runs its arguments in a new cgroup and new namespaces, which no process or packet leaves.
const ISOLATE: &str = r#"group=$(findmnt -nt cgroup2 -o TARGET | head -n 1)
    export GROUP=${group:?there is no cgroup2}/differential-$$; mkdir $GROUP || exit
    unshare -mnpf --kill-child --mount-proc "$@" --inside; status=$?
    find $GROUP -depth -type d -delete; exit $status"#;

#[expect(clippy::print_stdout, reason = "the result is the output")]
fn main() -> std::io::Result<ExitCode> {
    let Arguments {
        seed,
        procedures,
        root,
        upgrade_from,
        outage,
        shape,
        verbose,
        inside,
    } = Arguments::parse();
    if !inside {
        let mut again = std::process::Command::new("sh");
        again
            .args(["-c", ISOLATE, "sh"])
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1));
        return Ok(u8::from(!again.status()?.success()).into());
    }
    rack::shell("mount -t tmpfs none /run");
    let root = root.canonicalize()?;
    if !outage.is_empty() {
        return Ok(outages::run(&root, &outage, &shape, verbose));
    }
    let mut comparison = Comparison::new(&root, upgrade_from.as_deref());
    for action in Administrator::plan(seed, procedures, upgrade_from.is_some()) {
        if !matches!(action, Action::Compare) {
            println!("{action:?}");
        }
        match comparison.apply(&action) {
            Ok(lines) => print!("{lines}"),
            Err(difference) => {
                println!("{}\nseed {seed}: {difference}", comparison.logs());
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    println!("seed {seed}: no difference");
    Ok(ExitCode::SUCCESS)
}
