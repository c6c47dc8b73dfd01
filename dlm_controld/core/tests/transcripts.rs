// SPDX-License-Identifier: GPL-2.0-only
//! Scenarios as text: what one daemon is told, and what it then wants done.
//! `REWRITE=1` writes the effects again; the diff is what a reviewer reads.
//!
//! A line of a transcript is an input; lines that begin with `>` are its effects.
//! `#` begins a comment. Node 1 is the one that is watched.

use std::fmt::Write;
use std::path::Path;

use dlm_controld_core::BootId;
use dlm_controld_core::Config;
use dlm_controld_core::Controld;
use dlm_controld_core::Departure;
use dlm_controld_core::DropReason;
use dlm_controld_core::Effect;
use dlm_controld_core::FenceState;
use dlm_controld_core::Found;
use dlm_controld_core::GroupView;
use dlm_controld_core::Incarnation;
use dlm_controld_core::Instant;
use dlm_controld_core::Member;
use dlm_controld_core::Module;
use dlm_controld_core::NodeId;
use dlm_controld_core::Notice;
use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::Phase;
use dlm_controld_core::Start;
use dlm_controld_core::View;
use dlm_controld_core::wire::Directory;
use dlm_controld_core::wire::Message;

/// `1,2` as nodes; `-` as none.
fn nodes(text: &str) -> Vec<NodeId> {
    let numbers = text.split(',').filter(|word| *word != "-");
    numbers
        .map(|word| NodeId(word.parse().expect("a node id")))
        .collect()
}

fn number(text: &str) -> u64 {
    text.parse().expect("a number")
}

/// `2=failed,3=left` as departures.
fn departures(text: &str) -> Vec<(NodeId, Departure)> {
    let one = |word: &str| {
        let (node, why) = word.split_once('=').expect("NODE=WHY");
        let why = match why {
            "left" => Departure::Left,
            "failed" => Departure::NodeFailed,
            "daemon" => Departure::ProcessFailed,
            other => panic!("departure {other:?}"),
        };
        (NodeId(node.parse().expect("a node id")), why)
    };
    text.split(',')
        .filter(|word| *word != "-")
        .map(one)
        .collect()
}

fn message(words: &[&str]) -> Message {
    match words {
        ["view", view, "protocol", holds, running @ ..] => Message::Protocol {
            range: cmand_view::protocols::DLM_CONTROLD,
            running: running.last().map(|word| word.parse().expect("a version")),
            holds: *holds == "holds",
            unfenced: Default::default(),
            view: number(view),
        },
        ["holds", holds] => Message::Holds {
            holds: *holds == "yes",
        },
        ["start", change, rest @ ..] => start(change, rest),
        ["leaving"] => Message::Leaving,
        other => panic!("message {other:?}"),
    }
}

/// `start CHANGE [fresh] [weight N] [nodir]`.
fn start(change: &str, mut words: &[&str]) -> Message {
    let (mut fresh, mut directory) = (false, Directory::default());
    loop {
        words = match words {
            [] => break,
            ["fresh", rest @ ..] => {
                fresh = true;
                rest
            }
            ["weight", weight, rest @ ..] => {
                directory.weight = weight.parse().expect("a weight");
                rest
            }
            ["nodir", rest @ ..] => {
                directory.nodir = true;
                rest
            }
            other => panic!("start {other:?}"),
        };
    }
    Message::Start {
        change: number(change),
        fresh,
        directory,
    }
}

/// `NAME=PHASE` as a lockspace in the kernel's listing.
fn found(word: &&str) -> Found {
    let (name, phase) = word.split_once('=').expect("NAME=PHASE");
    let phase = match phase.split_once(':').unwrap_or((phase, "")) {
        ("new", flags) => Phase::New {
            flags: flags.parse().expect("flags"),
        },
        ("started", "") => Phase::Started,
        ("recovered", "") => Phase::Recovered,
        ("leaving", recover) => Phase::Leaving {
            recover: recover.parse().ok(),
        },
        other => panic!("phase {other:?}"),
    };
    let name = name.to_owned();
    Found { name, phase }
}

struct Player {
    core: Controld,
    now: Instant,
    /// Effects on the kernel's nodes are shown only for the in-tree module.
    in_tree: bool,
}

impl Player {
    fn new() -> Self {
        Self {
            core: Controld::new(Config::new(NodeId(1))),
            now: Instant(0),
            in_tree: false,
        }
    }

    fn play(&mut self, line: &str) -> Vec<Effect> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let now = self.now;
        let core = &mut self.core;
        let mut fx = Vec::new();
        match words[..] {
            // The settings of this node, before it begins.
            ["config", "weight", weight, ref nodir @ ..] => {
                *core = Controld::new(Config {
                    weight: weight.parse().expect("a weight"),
                    nodir: nodir.iter().map(|name| (*name).to_owned()).collect(),
                    ..Config::new(NodeId(1))
                });
            }
            ["config", "in-tree", "release_recover", has] => {
                self.in_tree = true;
                let release_recover = has == "yes";
                *core = Controld::new(Config {
                    module: Module::InTree { release_recover },
                    ..Config::new(NodeId(1))
                });
            }
            ["begin"] => core.handle_begin(&mut fx),
            [kind @ ("view" | "inquorate-view"), n, list] => {
                let member = |node: NodeId| Member {
                    node,
                    incarnation: Incarnation(1),
                    // Every node in a boot of its own.
                    boot: BootId(u128::from(node.0).to_be_bytes()),
                };
                let members = nodes(list).into_iter().map(member).collect();
                core.handle_view(
                    now,
                    View {
                        number: number(n),
                        tag: 0,
                        members,
                        joined: vec![],
                        departed: vec![],
                        quorate: kind == "view",
                    },
                    &mut fx,
                );
            }
            ["quorum", yes] => core.handle_quorum(now, yes == "yes", &mut fx),
            ["remnant"] => core.handle_remnant(now, &mut fx),
            ["unfenced", yes] => core.set_awaits_unfencing(yes != "yes"),
            ["fence", view, victims, ref stopping @ ..] => {
                let stopping = stopping.iter().flat_map(|list| nodes(list)).collect();
                let victims = nodes(victims).into_iter().collect();
                core.handle_fence(
                    now,
                    FenceState {
                        view: number(view),
                        victims,
                        stopping,
                    },
                    &mut fx,
                );
            }
            [
                "group",
                name,
                n,
                "view",
                view,
                "members",
                list,
                "joined",
                new,
                "gone",
                gone,
                ref rest @ ..,
            ] => {
                let lost = match *rest {
                    [] => Vec::new(),
                    ["lost", lost] => nodes(lost),
                    _ => panic!("after `gone` comes `lost` or nothing: {rest:?}"),
                };
                let group = GroupView {
                    group: name.into(),
                    number: number(n),
                    view: number(view),
                    members: nodes(list),
                    joined: nodes(new),
                    departed: departures(gone),
                    lost,
                };
                core.handle_group(now, &group, &mut fx);
            }
            ["message", group, from, ref rest @ ..] => {
                let from = NodeId(from.parse().expect("a node id"));
                core.handle_message(now, group, from, &message(rest).encode(), &mut fx);
            }
            ["join", name] => core.handle_join(now, name, 0, &mut fx),
            ["leave", name] => core.handle_leave(now, name, false, &mut fx),
            ["leave", name, "recover"] => core.handle_leave(now, name, true, &mut fx),
            ["lost"] => core.handle_lost(now),
            ["listing", ref all @ ..] => {
                assert!(core.next_listing().is_some(), "no listing is wanted");
                core.handle_listing(now, &Vec::from_iter(all.iter().map(found)), &mut fx);
            }
            ["stopped", name] => core.handle_stopped(now, name, &mut fx),
            ["started", name] => core.handle_started(now, name, &mut fx),
            ["start-failed", name, errno] => {
                let errno = i32::try_from(number(errno)).expect("an errno");
                core.handle_start_failed(now, name, -errno, &mut fx);
            }
            ["recovered", name] => core.handle_recovered(name),
            ["abandoned", name, incarnation] => {
                core.handle_abandoned(now, name, number(incarnation), &mut fx);
            }
            ["join-refused", name] => core.handle_join_refused(now, name, &mut fx),
            ["halt"] => core.halt(&mut fx),
            ["after", ms] => {
                self.now = now.after(number(ms));
                core.handle_timeout(self.now, &mut fx);
            }
            ref other => panic!("input {other:?}"),
        }
        fx.retain(|effect| self.in_tree || !matches!(effect, Effect::SetNodes { .. }));
        fx
    }
}

fn list(nodes: &[NodeId]) -> String {
    let words: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    if words.is_empty() {
        "-".into()
    } else {
        words.join(",")
    }
}

/// The non-default directory settings of a lockspace.
fn directory(start: &Start) -> String {
    let mut text = String::new();
    if start.weights.values().any(|weight| *weight != 1) {
        let weights = start.weights.iter();
        let weights: Vec<String> = weights.map(|(node, n)| format!("{node}={n}")).collect();
        text = format!(" weights {}", weights.join(","));
    }
    if start.nodir {
        text.push_str(" nodir");
    }
    text
}

fn show(effect: &Effect) -> String {
    match effect {
        Effect::GroupJoin { group } => format!("join group {group}"),
        Effect::GroupLeave { group } => format!("leave group {group}"),
        Effect::Send { group, message } => {
            format!(
                "send to {group}: {}",
                String::from_utf8_lossy(&message.encode())
            )
        }
        Effect::SetNodes { members } => {
            let nodes: Vec<NodeId> = members.iter().map(|member| member.node).collect();
            format!("KERNEL nodes {}", list(&nodes))
        }
        Effect::RenewNode { node } => format!("KERNEL renew node {node}"),
        Effect::Stop { lockspace, stays } => {
            let what = if *stays { "" } else { " all" };
            format!("KERNEL stop {lockspace}{what}")
        }
        Effect::Start(start) => format!(
            "KERNEL start {} change {} members {} failed {} released {} renewed {}{}",
            start.lockspace,
            start.change,
            list(&start.members),
            list(&start.failed),
            list(&start.released),
            list(&start.renewed),
            directory(start),
        ),
        Effect::Answer {
            lockspace, result, ..
        } => format!("KERNEL answer {lockspace} {result}"),
        Effect::Forget { lockspace } => format!("KERNEL forget {lockspace}"),
        Effect::Run { command, .. } => format!("RUN {:?}", command.arguments()),
        Effect::Fence { node, reason, .. } => format!("FENCE {node}: {reason}"),
        Effect::Notice(Notice::Waiting { lockspace, wait }) => {
            format!("{lockspace} waits: {wait:?}")
        }
        Effect::Notice(Notice::Changing { .. }) => "(changing)".into(),
        Effect::Notice(notice) => format!("notice {notice:?}"),
    }
}

/// The transcript with the effects that the core has now.
fn replay(text: &str) -> String {
    let mut player = Player::new();
    let mut out = String::new();
    for line in text.lines().filter(|line| !line.starts_with('>')) {
        writeln!(out, "{line}").expect("memory");
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        for effect in player
            .play(line)
            .iter()
            .map(show)
            .filter(|line| line != "(changing)")
        {
            writeln!(out, "> {effect}").expect("memory");
        }
    }
    out
}

#[test]
fn every_transcript_is_played_as_written() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let mut paths: Vec<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 8, "transcripts are missing");
    for path in paths {
        let written = std::fs::read_to_string(&path).unwrap();
        let played = replay(&written);
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(&path, &played).unwrap();
            continue;
        }
        assert_eq!(played, written, "{}", path.display());
    }
}

#[test]
fn a_lost_leave_asks_for_recovery_unless_it_is_known_to_be_clean() {
    const JOINED: [&str; 13] = [
        "view 1 1",
        "quorum yes",
        "fence 1 -",
        "group dlm:controld 1 view 1 members 1 joined 1 gone -",
        "message dlm:controld 1 view 1 protocol clean",
        "lost",
        "listing web=new:FLAGS",
        "message dlm:controld 1 holds yes",
        "group dlm:ls:web 1 view 1 members 1 joined 1 gone -",
        "message dlm:ls:web 1 start 1 fresh",
        "started web",
        "recovered web",
        "lost",
    ];
    let in_tree = |has| format!("config in-tree release_recover {has}");
    for (config, flags, listing, recover) in [
        ("begin", "4", "web=leaving:true", true),
        ("begin", "4", "web=leaving:false", false),
        ("begin", "4", "web=leaving", true),
        ("begin", "4", "", true),
        ("begin", "4", "web=new:4", true),
        // Neither a program nor an older in-tree module can ask for recovery.
        ("begin", "0", "web=leaving", false),
        ("begin", "0", "", false),
        (&in_tree("no"), "0", "web=leaving", false),
        (&in_tree("yes"), "0", "web=leaving", true),
    ] {
        let mut player = Player::new();
        player.play(config);
        for line in JOINED {
            player.play(&line.replace("FLAGS", flags));
        }
        let fx = player.play(&format!("listing {listing}"));
        let group = || "dlm:ls:web".to_owned();
        let (leave, message) = (Effect::GroupLeave { group: group() }, Message::Leaving);
        let group = group();
        let case = format!("{config}, flags {flags}, {listing:?}: {fx:?}");
        assert!(fx.contains(&leave), "{case}");
        assert_eq!(fx[0] == Effect::Send { group, message }, recover, "{case}");
    }
}

#[test]
fn a_dropped_message_is_reported_with_its_cause() {
    for (payload, reason) in [
        (br#"{"version":9}"#.to_vec(), DropReason::Version(9)),
        (vec![b' '; 20_000], DropReason::Length(20_000)),
        (Message::Leaving.encode(), DropReason::WrongGroup),
    ] {
        let (group, from) = (OWN_GROUP.to_owned(), NodeId(2));
        let (mut core, mut fx) = (Player::new().core, Vec::new());
        core.handle_message(Instant(0), &group, from, &payload, &mut fx);
        let notice = Notice::Dropped {
            group,
            from,
            reason,
        };
        assert_eq!(fx, [Effect::Notice(notice)]);
    }
}
