// SPDX-License-Identifier: GPL-2.0-only
//! The simulator finds nothing in the lock manager and the daemons as they are, and every mistake
//! that is planted in them or in what they rely on.
//!
//! | Fault | What breaks |
//! |---|---|
//! | not-resent | packets lost with a connection: the cluster never comes to rest |
//! | taken-twice | an unlock or a conversion is done again later: two incompatible grants |
//! | barrier-skipped | a node goes on before others have rebuilt: lost value blocks, lost locks |
//! | names-lost | the directory forgets masters: two for one resource, incompatible grants |
//! | rebuild-forgotten | a new master does not know of locks: incompatible grants |
//! | gone-not-purged | locks of dead nodes stay: waiters never end |
//! | waiters-forgotten | requests to a dead master are never answered |
//! | writer-loss-ignored | an old value block is called valid |
//! | saved-lost | messages of a recovery are lost: operations never end |
//! | read-beside-write | PR beside EX |
//! | not-stopped | operations during a recovery |
//! | open-without-quorum | a node without quorum grants, while the others may do the same |
//! | everyone-master | each node that asks becomes a new master |
//! | ended-sent-on | nothing arrives any more: the cluster never comes to rest |
//! | not-repeated | the same, as with not-resent: packets lost with a connection |
//! | old-incarnation-read | a node acts on what a peer sent before it died; see [`MASKED`] |
//! | down-read | a node acts on what a peer says that is not in the view |
//! | never-retried | two nodes never meet again |
//! | leaver-goes-on | a node grants what the others are about to give away |
//! | goes-on-without-quorum | the same, on the side of a cut that is about to be fenced |
//! | goes-on-before-repair | a resource is used while not all of its locks are known |
//! | goes-on-without-directory | a resource is used while its master changes |
//! | null-copies-ignored | the node goes on with a resource on which another one has a lock |
//! | claim-used-twice, claims-recovered, used-released | a claimed name gets a second master |
//! | own-name-claimed, taken-name-claimed | the same |
//! | fencing-ignored | a lockspace goes on while somebody who was lost has power and locks |
//! | unfencing-ignored | a lockspace starts on a node without storage access |
//! | deferral-skipped | a victim is fenced with a key that it has not registered |
//! | loss-ignored | a mount or an unmount waits for ever |
//! | old-record-trusted | a running node is confirmed as fenced |
//! | expelled-ignored | the cluster stays down after the faults |
//! | mark-kept | a node could resume a half although it has entered a majority |
//! | minority-acts | two clusters at once |
//! | file-forgotten | a node alone in its file founds a cluster beside the other |
//! | lost-state-trusted | a stale view gets a second successor, or a view number repeats |
//! | remnant-unfenced | a new majority grants what the last node of a shutdown holds |
//! | agent-lies | the same as fencing-ignored, for all daemons believe it |
//! | return-ignored | a node that an agent lied about runs on: the cluster never comes to rest |
//! | kept-in | a view is made with a node that was cut off from storage |
//! | tie-unfenced | both of two nodes go on |
//! | turns-too-short | both of two nodes are powered off when their fence devices come back |
//! | supplies-unconfirmed | another node's "on" between two supplies keeps the victim running |
//! | device-unchecked | a wrong "off" gets a node counted as fenced in a short pause |
//! | witness-unsynced | the witness loses power, and grants a view to the second half too |
//! | witness-ignores-half | both halves are granted the same view |
//! | grant-replayed | a half continues on the grant of an earlier view |
//! | own-terms, close-forgotten, drift-ignored | a node is fenced before its watchdog resets it |
//! | marks-ignored | a node is fenced while it reads a copy of the pill disk |
//! | pill-unaddressed | a late pill resets the victim's next boot |
//! | pill-unchecked | a node is fenced while it feeds its watchdog under a lease from the disks |
//! | hangs-ignored | a stopped daemon holds up the cluster for ever |
//! | one-link | a network that fails costs a view although there is another one |
//! | snapshot-short | the same, for who joins does not know whom to wait for |
//! | key-early | a node sends with a key that another member does not have |
//! | answered-early | members have other POSIX locks after the same messages, and give them twice |
//! | purged-early | a program is given what one on a node that runs on still holds |
//! | joined-blind | who joins has other POSIX locks than the others |
//! | outcome-unlogged | a transaction commits at one participant and aborts at another |
//! | unconfirmed, stamps-ignored, exemptions-ignored | a request outside a cycle gets `EDEADLK` |
//! | queue-order-ignored | a deadlock is never broken: the cluster never comes to rest |

use clap::Args;
use clap::FromArgMatches;
use sim::Count;
use sim::Feature;
use sim::Options;
use sim::PlantedFault;
use sim::Summary;
use sim::run;

/// The seeds that are tried for a mistake, from its finder on.
const WITHIN: u64 = 2_000;

/// For mistakes that few runs show: the options that they need, and the first seed to try.
/// `sim --fault NAME OPTIONS` finds one that shortens the search.
const FINDERS: &[(&str, &str, u64)] = &[
    ("barrier-skipped", "--only --nodes 3", 7),
    ("claim-used-twice", "--only --with claims --nodes 3", 1),
    ("claims-recovered", "--only --with claims --nodes 3", 27),
    ("close-forgotten", "--with watchdog", 37),
    ("deferral-skipped", "--with unfencing,pushes", 1),
    ("drift-ignored", "--only --with watchdog --nodes 3", 112),
    ("everyone-master", "", 71),
    ("exemptions-ignored", "--with deadlocks", 9),
    (
        "expelled-ignored",
        "--only --with witness,aimed,tokens --nodes 2",
        67,
    ),
    ("file-forgotten", "", 73),
    ("goes-on-before-repair", "--only", 22),
    ("grant-replayed", "--only --with witness --nodes 2", 33),
    ("kept-in", "--with fabric", 124),
    ("key-early", "--with rotation", 1),
    ("loss-ignored", "--with lost-events", 1),
    ("lost-state-trusted", "--with lost-state", 1),
    ("mark-kept", "--only --with witness --nodes 4", 3),
    ("marks-ignored", "--with pill-copies", 49),
    ("not-resent", "--only --nodes 3", 12),
    ("old-record-trusted", "--with commands", 10),
    ("one-address", "--only --nodes 3", 226),
    ("one-link", "--only --nodes 3", 9),
    ("outcome-unlogged", "--with services", 1),
    ("own-name-claimed", "--only --with claims --nodes 3", 3),
    ("own-terms", "--with watchdog", 76),
    ("pill-unaddressed", "--with pill-copies", 30),
    ("pill-unchecked", "--with pill-copies", 57),
    ("purged-early", "", 27),
    ("queue-order-ignored", "--with deadlocks", 48),
    ("remnant-unfenced", "--with shutdowns", 6),
    (
        "return-ignored",
        "--only --with false-success --nodes 3",
        1163,
    ),
    ("stamps-ignored", "--with deadlocks", 27),
    ("taken-name-claimed", "--only --with claims --nodes 3", 3),
    ("taken-twice", "", 17),
    ("tie-unfenced", "", 20),
    ("turns-too-short", "--with device-outage", 24),
    ("unconfirmed", "--with deadlocks", 17),
    ("unfencing-ignored", "--with unfencing", 3),
    ("used-released", "--only --with claims --nodes 3", 1),
    ("witness-ignores-half", "--with witness", 3),
    ("witness-unsynced", "--with witness", 107),
    ("writer-loss-ignored", "--only --nodes 3", 18),
];

/// cmand tells that an incarnation is down before it names the next one, and that ends its
/// connections already. So this mistake is planted in `lockcore/connection/tests.rs` instead.
const MASKED: &str = "old-incarnation-read";

/// These need a crossing of messages that random runs rarely have. The model check of claims finds
/// them.
const CROSSINGS: [&str; 5] = [
    "asked-becomes-master",
    "asker-ignores-remove",
    "looked-up-not-recorded",
    "looked-up-stays-claimed",
    "released-before-reply",
];

/// These need a faulty device and a fault of the network at one moment, which `world/failover.rs`
/// arranges.
const ARRANGED: [&str; 2] = ["device-unchecked", "supplies-unconfirmed"];

fn with(features: &[Feature]) -> Options {
    Options {
        with: features.to_vec(),
        ..Options::default()
    }
}

/// Whether a seed fails with the mistake, and passes without it.
fn is_found(name: &str, mistake: PlantedFault) -> bool {
    let finder = FINDERS.iter().find(|it| it.0 == name);
    let (_, words, first) = *finder.unwrap_or(&("", "", 1));
    let command = Options::augment_args(clap::Command::new("sim").no_binary_name(true));
    let sound = Options::from_arg_matches(&command.get_matches_from(words.split_whitespace()))
        .expect("valid options");
    let planted = Options {
        fault: Some(mistake),
        ..sound.clone()
    };
    let passes = |seed, options| {
        std::panic::catch_unwind(|| run(seed, options, false).is_ok()).unwrap_or(false)
    };
    (first..first + WITHIN).any(|seed| !passes(seed, &planted) && passes(seed, &sound))
}

/// Runs seeds, none of which may fail, until they have exercised what the test is about.
fn exercise(features: &[Feature], is_enough: impl Fn(&Summary) -> bool) {
    let mut total = Summary::default();
    for seed in 1..=400 {
        match run(seed, &with(features), false) {
            Ok(summary) => total.add(&summary),
            Err((violation, _)) => panic!("seed {seed} with {features:?}: {violation}"),
        }
        if is_enough(&total) {
            return;
        }
    }
    panic!("too little happens with {features:?}: {total:?}");
}

#[test]
#[ignore = "slow"]
fn every_planted_mistake_is_found() {
    let all = PlantedFault::all();
    let missed = all
        .iter()
        .filter(|(name, _)| {
            *name != MASKED && !CROSSINGS.contains(name) && !ARRANGED.contains(name)
        })
        .filter(|(name, mistake)| !is_found(name, *mistake));
    let missed: Vec<&str> = missed.map(|(name, _)| *name).collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
fn a_seed_decides_everything() {
    for seed in 1..=3 {
        let first = run(seed, &Options::default(), false).ok();
        assert!(
            first
                .as_ref()
                .is_some_and(|summary| summary[Count::Events] > 100)
        );
        assert_eq!(
            first,
            run(seed, &Options::default(), true).ok(),
            "seed {seed}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn runs_are_worth_their_time() {
    exercise(&[], |it| {
        let counts = [
            (it[Count::Grants], 15_000),
            (it[Count::Reads], 1_500),
            (it[Count::Recoveries], 600),
            (it[Count::Crashes], 60),
            (it[Count::Cuts], 500),
            (it[Count::GoneOn], 500),
            (it[Count::Kills], 30),
            (it[Count::Plocks], 1_500),
            (it[Count::Deadlocks], 10),
            (it[Count::TiesFenced], 5),
            (it[Count::TiesBroken], 2),
            (it[Count::Recounts], 20),
            (it[Count::Rotations], 15),
            (it[Count::Absences], 0),
            (it[Count::Offers], 3),
            (it[Count::Resumed], 0),
        ];
        counts.iter().all(|(count, least)| count > least)
    });
}

#[test]
fn halves_continue_by_the_witness() {
    exercise(&[Feature::Witness], |it| it[Count::TiesWitnessed] > 3);
}

#[test]
fn one_fault_costs_no_other_node() {
    exercise(&[Feature::SingleFault, Feature::Witness], |it| {
        it[Count::SingleFaults] > 5
    });
}

#[test]
fn nodes_are_fenced_by_watchdogs_and_pills() {
    exercise(&[Feature::Watchdog], |it| it[Count::WatchdogFenced] > 0);
    exercise(&[Feature::PillCopies], |it| it[Count::PillFenced] > 0);
}

#[test]
#[ignore = "slow"]
fn fence_requests_are_confirmed() {
    exercise(&[Feature::Commands], |it| it[Count::Ensured] > 1);
}

#[test]
fn group_services_survive_faults() {
    exercise(&[Feature::Services], |it| {
        it[Count::Completions] > 3_000 && it[Count::Commits] > 30 && it[Count::Recoveries] > 15
    });
}

#[test]
fn deadlocks_are_broken() {
    exercise(&[Feature::Deadlocks], |it| it[Count::Victims] > 10);
}

#[test]
fn tokens_grow() {
    exercise(&[Feature::Tokens], |it| it[Count::Tokens] > 200);
}

#[test]
fn maintenance_windows_begin_among_the_faults() {
    exercise(&[Feature::Maintenance], |it| it[Count::Windows] > 5);
}

#[test]
#[ignore = "slow"]
fn the_cluster_returns_after_each_drill() {
    exercise(&[Feature::Drills, Feature::Tokens, Feature::Groupd], |it| {
        it[Count::Drills] > 8
    });
}

#[test]
fn state_files_are_lost() {
    exercise(&[Feature::LostState], |it| it[Count::StatesLost] > 2);
}

#[test]
fn remnants_grant_locks_and_restart_lockspaces() {
    exercise(&[Feature::Shutdowns], |it| {
        it[Count::RemnantCompletions] > 100 && it[Count::RemnantStarts] > 0
    });
}

#[test]
fn agents_lie_in_ties_and_are_found_out() {
    exercise(&[Feature::LyingTies], |it| {
        it[Count::LiesHeard] > 1 && it[Count::LiesReported] > 1
    });
}

#[test]
#[ignore = "very slow; `cargo xtask test --long` runs it"]
fn very_slow_sixty_four_nodes_lock_lose_nodes_and_recover() {
    let options = Options {
        nodes: Some(64),
        only: true,
        ..Options::default()
    };
    let run = run(2, &options, false);
    let summary = run.map_err(|(violation, _)| violation).unwrap();
    assert!(
        summary[Count::Grants] > 100 && summary[Count::Fenced] > 0,
        "{summary:?}"
    );
    assert!(summary[Count::Recoveries] > 2 * 64, "{summary:?}");
}

#[test]
fn nodes_in_racks_are_found_off_and_fenced() {
    exercise(&[Feature::Racks], |it| {
        it[Count::FoundOff] >= 3 && it[Count::Fenced] >= 10
    });
}
