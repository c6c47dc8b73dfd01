// SPDX-License-Identifier: GPL-2.0-only
//! Votes that are not counted while their node is away.

use cmand_client::Request;
use nix::sys::signal::Signal;

use super::cluster::DETECTION;
use super::cluster::Daemon;
use super::cluster::Place;
use super::cluster::detection_line;
use super::cluster::wait_for;

/// Waits until all expect so many votes by files that are the same; the file.
fn expects(place: &Place, daemons: &[(&Daemon, u32)], votes: u32) -> String {
    let files = daemons.iter().map(|(daemon, node)| {
        wait_for(&format!("{votes} votes at n{node}"), || {
            let status = daemon.status();
            (status.expected_votes == votes && status.quorate).then_some(())
        });
        std::fs::read_to_string(place.file(&format!("n{node}.toml"))).unwrap()
    });
    let mut files: Vec<String> = files.collect();
    files.dedup();
    assert_eq!(files.len(), 1, "{files:#?}");
    files.remove(0)
}

#[test]
fn a_node_that_was_fenced_is_counted_again_when_it_is_back() {
    let place = Place::new();
    // Whether a node has to be fenced is known only where nodes can be.
    let text = place.three_config()
        + "[[node.fence]]\nname = \"power\"\ndevices = [ { device = \"d\" } ]\n\
           [[fence_device]]\nname = \"d\"\nagent = \"fence_x\"\n\
           # Ours.\n[quorum]\nlast_man_standing = true\nlast_man_standing_window_s = 1\n";
    let [n1, n2, mut n3] = ["n1", "n2", "n3"].map(|node| place.start(node, node, &text));
    n1.wait_for_members(3);
    n3.signal(Signal::SIGKILL);
    n3.wait();
    let view = n1.wait_for_members(2).view;
    let nodes = Vec::new();
    n1.call(&Request::KeepListed { view, nodes }).unwrap();
    let left = expects(&place, &[(&n1, 1), (&n2, 2)], 2);
    let (start, end) = left.split_once("last_man_standing_window_s = 1\n").unwrap();
    assert!(start.contains("# Ours.\n[quorum]"), "{left}");
    assert!(
        end.starts_with("absent = [3] # maintained by cmand"),
        "{left}"
    );
    let n3 = place.start("n3", "n3", &text);
    n3.wait_for_members(3);
    let back = expects(&place, &[(&n1, 1), (&n2, 2), (&n3, 3)], 3);
    let line = detection_line(DETECTION);
    let versioned = format!("{line}config_version = 2\n");
    assert_eq!(back, text.replace(&line, &versioned));
}
