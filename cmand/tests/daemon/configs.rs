// SPDX-License-Identifier: GPL-2.0-only
//! Another configuration while the cluster runs: for all members, or for none.

use cluster_rt::config::FILE_LIMIT;
use cmand_client::Event;
use cmand_client::LinkState;
use cmand_client::Refusal;
use cmand_client::Reply;
use cmand_client::Request;
use nix::sys::signal::Signal;

use super::cluster::DETECTION;
use super::cluster::Daemon;
use super::cluster::Place;
use super::cluster::wait_for;
use super::cluster::with_detection;
use super::groups::Client;

/// The text of a configuration with a version, and a second link for the first `links` nodes.
fn config(place: &Place, version: u32, links: u8) -> String {
    let mut text = place.three_config();
    text = text.replacen(
        "port = ",
        &format!("config_version = {version}\nport = "),
        1,
    );
    for host in 1..=links {
        let first = format!("address = \"{}\"\n", place.address(host));
        let second = format!("{first}ring1_addr = \"{}\"\n", place.address(100 + host));
        text = text.replacen(&first, &second, 1);
    }
    text
}

pub(crate) fn push(daemon: &Daemon, text: &str) -> Result<Reply, Refusal> {
    let mut client = Client::subscribe(daemon, "operator");
    let text = text.to_owned();
    client.ask(&Request::PushConfig { text })
}

pub(crate) fn present(daemon: &Daemon) -> String {
    match daemon.call(&Request::Config).unwrap() {
        Reply::Config(text) => text,
        other => panic!("{other:?}"),
    }
}

fn file(place: &Place, node: u32) -> String {
    std::fs::read_to_string(place.file(&format!("n{node}.toml"))).unwrap()
}

#[test]
fn a_second_network_and_other_times_come_while_the_cluster_runs() {
    let place = Place::new();
    let daemons = place.three();
    let view = daemons[0].status().view;
    let mut watcher = Client::subscribe(&daemons[2], "watcher");
    let new = with_detection(&config(&place, 4, 3), 2 * DETECTION);
    push(&daemons[1], &new).unwrap();
    watcher.until("the version", |event| {
        *event == Event::Config { version: 4 }
    });
    for (daemon, node) in daemons.iter().zip(1..) {
        let other = if node == 1 { 1 } else { 0 };
        wait_for("two links", || {
            let links = daemon.nodes().remove(other).links;
            let states: Vec<LinkState> = links.iter().map(|link| link.state).collect();
            (states == [LinkState::Up; 2]).then_some(())
        });
        let status = daemon.status();
        assert_eq!((status.view, status.config_version), (view, 4));
        assert!(status.quorate && status.foreign.is_empty(), "{status:?}");
        assert_eq!(
            (file(&place, node), present(daemon)),
            (new.clone(), new.clone())
        );
    }
    let slower = with_detection(&config(&place, 5, 3), 2 * DETECTION);
    push(&daemons[0], &slower).unwrap();
    assert_eq!(daemons[0].status().config_version, 5);
    wait_for("the file on another node", || {
        (daemons[1].status().config_version == 5).then_some(())
    });
    let refusal = push(&daemons[1], &new).unwrap_err();
    let older = "config_version is 4, but must be higher than the active version 5";
    assert!(refusal.message.contains(older), "{refusal}");
}

#[test]
fn a_fourth_node_comes_and_another_one_goes_while_the_cluster_runs() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    let four = versioned(&place, 1, &[(1, 1), (2, 2), (3, 3), (4, 4)]);
    push(&n2, &four).unwrap();
    for daemon in [&n1, &n2, &n3] {
        let status = wait_for("the file", || {
            let status = daemon.status();
            (status.config_version == 1).then_some(status)
        });
        assert_eq!((status.expected_votes, status.quorum), (4, 3));
        assert!(status.quorate && status.foreign.is_empty(), "{status:?}");
    }
    let n4 = place.start("n4", "n4", &four);
    n4.wait_for_members(4);
    let three = versioned(&place, 2, &[(1, 1), (2, 2), (4, 4)]);
    let refusal = push(&n4, &three).unwrap_err();
    let expected = "cannot remove n3 while it is a member: stop cmand on n3 first";
    assert!(refusal.message.contains(expected), "{refusal}");
    n3.signal(Signal::SIGTERM);
    n3.wait();
    n4.wait_for_members(3);
    push(&n4, &three).unwrap();
    for (daemon, node) in [(&n1, 1), (&n2, 2), (&n4, 4)] {
        wait_for("three votes", || {
            let status = daemon.status();
            (status.expected_votes == 3 && status.quorum == 2 && status.quorate).then_some(())
        });
        assert_eq!(file(&place, node), three);
    }
    // A node that was away when nodes changed is told what to do.
    let n3 = place.start("n3", "n3", &four);
    let reason = wait_for("the remedy", || {
        let reason = n3.status().reason;
        reason.contains("copy its configuration").then_some(reason)
    });
    assert!(reason.contains("a different configuration"), "{reason}");
    assert_eq!(n1.status().members, 3);
}

#[test]
fn a_wire_changes_only_while_its_node_is_stopped_and_the_node_follows() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    let new = versioned(&place, 1, &[(1, 1), (2, 2), (3, 3)]);
    let new = new.replace("name = \"n3\"", "name = \"n3\"\nwire = \"in-tree\"");
    let refusal = push(&n1, &new).unwrap_err();
    let expected = "cannot change the wire of n3 while it is a member";
    assert!(refusal.message.contains(expected), "{refusal}");
    n3.signal(Signal::SIGTERM);
    n3.wait();
    n1.wait_for_members(2);
    n2.wait_for_members(2);
    push(&n1, &new).unwrap();
    let n3 = place.start("n3", "n3", &file(&place, 3));
    n3.wait_for_members(3);
    wait_for("the new file", || (present(&n3) == new).then_some(()));
}

/// A file with a version and these nodes, each with the last part of its address.
pub(crate) fn versioned(place: &Place, version: u32, nodes: &[(u32, u8)]) -> String {
    let text = place.config("alpha", "key", nodes);
    let with_version = format!("config_version = {version}\nport = ");
    text.replacen("port = ", &with_version, 1)
}

pub(crate) fn stop(daemon: &mut Daemon) {
    daemon.signal(Signal::SIGTERM);
    daemon.wait();
}

#[test]
fn a_node_that_is_down_moves_with_one_push_and_joins_at_its_new_address() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    let new = versioned(&place, 1, &[(1, 1), (2, 2), (3, 33)]);
    for daemon in [&n1, &n3] {
        let refusal = push(daemon, &new).unwrap_err();
        let remedy = "stop the daemons on n3, push the configuration from another node";
        assert!(refusal.message.contains(remedy), "{refusal}");
    }
    stop(&mut n3);
    let view = n1.wait_for_members(2).view;
    push(&n1, &new).unwrap();
    wait_for("the file", || (file(&place, 2) == new).then_some(()));
    assert_eq!(n1.status().view, view);
    let (_, log) = place.start("old", "n3", &place.three_config()).wait();
    assert!(log.contains("or use the configured address"), "{log}");
    let n3 = place.start("n3", "n3", &new);
    for daemon in [&n1, &n2, &n3] {
        daemon.wait_for_members(3);
    }
    let link = n2.nodes().remove(2).links.remove(0);
    assert_eq!(link.address, place.address(33).to_string());
}

#[test]
fn one_of_two_nodes_moves_while_the_other_one_goes_on_alone() {
    let place = Place::new();
    let two = |version, host| {
        versioned(&place, version, &[(1, 1), (2, host)]) + "[quorum]\ntwo_node = true\n"
    };
    let [n1, mut n2] = ["n1", "n2"].map(|name| place.start(name, name, &two(1, 2)));
    n2.wait_for_members(2);
    stop(&mut n2);
    n1.wait_for_members(1);
    push(&n1, &two(2, 22)).unwrap();
    place.start("n2", "n2", &two(2, 22)).wait_for_members(2);
}

#[test]
fn the_file_of_a_node_that_joins_moves_no_victim() {
    let place = Place::new();
    let old = versioned(&place, 1, &[(1, 1), (2, 2), (3, 3)]);
    let n1 = place.start("n1", "n1", &old);
    let (view, nodes) = (0, vec![cmand_client::NodeId(3)]);
    let victims = Request::KeepListed { view, nodes };
    wait_for("the socket", || n1.call(&victims).ok());
    let edited = versioned(&place, 2, &[(1, 1), (2, 2), (3, 33)]);
    let _n2 = place.start("n2", "n2", &edited);
    let trouble = wait_for("the trouble", || n1.status().troubles.pop());
    assert!(trouble.contains("changes the address of n3"), "{trouble}");
    assert_eq!(file(&place, 1), old);
}

#[test]
fn who_was_away_during_a_move_refuses_nobody_and_is_given_the_file() {
    let place = Place::new();
    // The third node has moved, and the fourth one was down.
    let old = versioned(&place, 1, &[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]);
    let new = versioned(&place, 2, &[(1, 1), (2, 2), (3, 33), (4, 4), (5, 5)]);
    let [n1, _n2, _n3] = ["n1", "n2", "n3"].map(|name| place.start(name, name, &new));
    n1.wait_for_members(3);
    let n4 = place.start("n4", "n4", &old);
    n4.wait_for_members(4);
    assert_eq!(file(&place, 4), new);
    assert!(!n4.log().contains("join rejected"), "{}", n4.log());
}

#[test]
fn who_was_away_while_votes_changed_is_given_the_file_and_joins_with_it() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    n3.signal(Signal::SIGKILL);
    n3.wait();
    n1.wait_for_members(2);
    let new = config(&place, 1, 3).replacen("id = 2\n", "id = 2\nvotes = 2\n", 1);
    push(&n1, &new).unwrap();
    let n3 = place.start("n3", "n3", &place.three_config());
    for daemon in [&n1, &n2, &n3] {
        daemon.wait_for_members(3);
        let status = daemon.status();
        assert_eq!((status.expected_votes, status.config_version), (4, 1));
    }
    assert_eq!((file(&place, 3), present(&n3)), (new.clone(), new));
    // Its links are those of the new file, too.
    wait_for("two links", || {
        let links = n3.nodes().remove(0).links;
        (links.len() == 2).then_some(())
    });
}

#[test]
fn one_node_that_cannot_take_it_keeps_it_from_all() {
    let place = Place::new();
    let daemons = place.three();
    let before = file(&place, 1);
    let refused = |daemon: &Daemon, text: &str, reason: &str| {
        let refusal = push(daemon, text).unwrap_err();
        assert!(refusal.message.contains(reason), "{refusal}");
    };
    let new = config(&place, 1, 3);
    // A mistake that affects all nodes is found on the node where the file is pushed.
    refused(
        &daemons[0],
        &config(&place, 0, 3),
        "config_version is 0, but must be higher than the active version 0",
    );
    refused(&daemons[0], "[cluster]", "no name");
    let votes = new.replacen("id = 2\n", "id = 2\nvotes = 3\n", 1);
    refused(&daemons[0], &votes, "too many votes change at once");
    let options = place.file("options");
    let device = format!(
        "{new}[[fence_device]]\nname = \"d\"\nagent = \"fence_x\"\noptions_file = {options:?}\n"
    );
    refused(&daemons[0], &device, "fence device d: reading /");
    // One node has an address that it does not have, or a file that somebody is working on.
    let away = new.replace("id = 3\n", "id = 3\nring2_addr = \"192.0.2.1\"\n");
    refused(
        &daemons[0],
        &away,
        "n3: its address 192.0.2.1 on link 2 is not on any interface",
    );
    std::fs::write(place.file("n2.toml"), "# Half a change\n").unwrap();
    refused(&daemons[0], &new, "n2: ");
    std::fs::write(place.file("n2.toml"), &before).unwrap();
    for (daemon, node) in daemons.iter().zip(1..) {
        assert_eq!(
            (file(&place, node), present(daemon)),
            (before.clone(), before.clone())
        );
        assert_eq!(daemon.status().config_version, 0);
        assert!(!place.file(&format!("n{node}.toml.next")).exists());
    }
    push(&daemons[2], &new).unwrap();
}

#[test]
fn who_was_away_gets_the_file_when_it_joins_and_nobody_agrees_without_a_majority() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    n3.signal(Signal::SIGKILL);
    n3.wait();
    n1.wait_for_members(2);
    let new = config(&place, 1, 3);
    push(&n1, &new).unwrap();
    let old = place.three_config();
    let n3 = place.start("n3", "n3", &old);
    n3.wait_for_members(3);
    wait_for("the file", || {
        (n3.status().config_version == 1).then_some(())
    });
    assert_eq!((file(&place, 3), present(&n3)), (new.clone(), new));
    for daemon in [&n2, &n3] {
        daemon.signal(Signal::SIGSTOP);
    }
    wait_for("no quorum", || (!n1.status().quorate).then_some(()));
    let refusal = push(&n1, &config(&place, 2, 0)).unwrap_err();
    assert!(
        refusal
            .message
            .contains("this node is inquorate: 2 of 3 votes"),
        "{refusal}"
    );
}

#[test]
fn when_a_cluster_starts_the_newest_file_is_that_of_all() {
    let place = Place::new();
    // The first node was down when the others were given another file; the last one knows no more
    // than that its own is not the same.
    let new = config(&place, 2, 3);
    let other = config(&place, 2, 0);
    let files = [config(&place, 1, 0), new.clone(), other.clone()];
    let start = |number: usize| {
        let name = format!("n{}", number + 1);
        place.start(&name, &name, &files[number])
    };
    let [n1, n2] = [0, 1].map(start);
    wait_for("the file", || {
        (n1.status().config_version == 2).then_some(())
    });
    let n3 = start(2);
    n1.wait_for_members(3);
    let trouble = wait_for("a version of two files", || {
        let troubles = [&n2, &n3].map(|daemon| daemon.status().troubles);
        troubles.concat().pop()
    });
    assert!(trouble.contains("both have config_version 2"), "{trouble}");
    assert_eq!((file(&place, 1), present(&n1)), (new.clone(), new));
    push(&n1, &config(&place, 3, 3)).unwrap();
    for daemon in [&n1, &n2, &n3] {
        wait_for("one file, and no trouble", || {
            let status = daemon.status();
            (status.config_version == 3 && status.troubles.is_empty()).then_some(())
        });
    }
}

/// The file with a comment that brings it to this length, and is twice as long in JSON.
fn padded(text: &str, length: usize) -> String {
    format!("{text}#{}\n", "\"".repeat(length - text.len() - 2))
}

#[test]
fn the_longest_file_is_pushed_offered_and_presented() {
    let place = Place::new();
    let [n1, n2, mut n3] = place.three();
    let refusal = push(&n1, &padded(&config(&place, 1, 0), FILE_LIMIT + 1)).unwrap_err();
    assert!(refusal.message.contains("the limit is 262144"), "{refusal}");
    // A node with other votes is offered the file; one with the same votes joins first.
    for version in [1, 2] {
        stop(&mut n3);
        n1.wait_for_members(2);
        let new = config(&place, version, 0).replacen("id = 2\n", "id = 2\nvotes = 2\n", 1);
        let new = padded(&new, FILE_LIMIT);
        push(&n1, &new).unwrap();
        n3 = place.start("n3", "n3", &file(&place, 3));
        n3.wait_for_members(3);
        for daemon in [&n1, &n2, &n3] {
            wait_for("the file", || (present(daemon) == new).then_some(()));
        }
    }
}

#[test]
fn a_file_that_is_too_long_to_be_told_is_said_to_be() {
    let place = Place::new();
    let long = padded(&config(&place, 1, 0), FILE_LIMIT + 1);
    let start = |node| place.start(node, node, &long);
    let [n1, _n2, _n3] = ["n1", "n2", "n3"].map(start);
    let troubles = wait_for("the trouble", || {
        let status = n1.status();
        (!status.troubles.is_empty()).then_some(status.troubles)
    });
    assert!(troubles[0].contains("too large to send"), "{troubles:?}");
}

#[test]
fn a_stalled_disk_holds_up_a_push_and_no_other_request() {
    let place = Place::new();
    let daemons = place.three();
    let (path, old, new) = (place.file("n2.toml"), file(&place, 2), config(&place, 2, 0));
    // A read of a FIFO blocks until the writer closes it.
    std::fs::remove_file(&path).unwrap();
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    std::thread::scope(|scope| {
        let pushing = scope.spawn(|| push(&daemons[0], &new));
        let stalled = std::fs::File::options().write(true).open(&path).unwrap();
        assert!(daemons[1].try_status().is_some_and(|it| it.quorate));
        assert!(!pushing.is_finished());
        std::fs::rename(place.home.write("regular", &old), &path).unwrap();
        drop(stalled);
        // The periodic check reads the FIFO too, so the push may see either file.
        drop(pushing.join().unwrap());
    });
    let new = config(&place, 3, 0);
    push(&daemons[0], &new).unwrap();
    wait_for("the new file", || (file(&place, 2) == new).then_some(()));
}
