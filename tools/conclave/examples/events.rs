// SPDX-License-Identifier: MIT OR Apache-2.0
//! Publishes each TEXT on a topic, or else prints the topic's events.

#![expect(clippy::print_stdout, reason = "an example")]

use conclave::group::Events;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [channel, topic, texts @ ..] = &arguments[..] else {
        anyhow::bail!("usage: events CHANNEL TOPIC [TEXT...]");
    };
    let mut events = Events::join(channel, None)?;
    if texts.is_empty() {
        events.subscribe(topic, None)?;
        println!("joined {topic}");
        loop {
            let event = events.receive(None)?;
            println!("{}: {}", event.from, event.payload.escape_ascii());
        }
    }
    for text in texts {
        println!(
            "subscribers: {}",
            events.publish(topic, text.as_bytes(), None)?
        );
    }
    Ok(())
}
