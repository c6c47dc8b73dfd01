// SPDX-License-Identifier: GPL-2.0-only
//! The simulator finds nothing in the lock manager and the daemons as they are, and every mistake
//! that is planted in them or in what they rely on.
//!
//! | Mistake | What breaks |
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
//! | fencing-ignored | a lockspace goes on while somebody who was lost has power and locks |
//! | minority-acts | two clusters at once |
//! | file-forgotten | a node alone in its file founds a cluster beside the other |
//! | lost-state-trusted | a stale view gets a second successor, or a view number repeats |
//! | remnant-unfenced | a new majority grants what the last node of a shutdown holds |
//! | agent-lies | the same as fencing-ignored, for all daemons believe it |
//! | return-ignored | a node that an agent lied about runs on: the cluster never comes to rest |
//! | kept-in | a view is made with a node that was cut off from storage |
//! | tie-unfenced | both of two nodes go on |
//! | turns-too-short | both of two nodes are powered off when their fence devices come back |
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

use sim::plan::{
    DEADLOCK_SEEDS, LOST_STATE_SEEDS, PILL_SEEDS, SERVICE_SEEDS, SHUTDOWN_SEEDS, TOKEN_SEEDS,
    WATCHDOG_SEEDS, WITNESS_SEEDS,
};
use sim::{Mistake, run, run_sized};

/// Seeds within which a mistake must be found that none of [`FINDERS`] finds.
const WITHIN: u64 = 2_000;

/// Seeds that show in seconds that nothing is found where nothing is planted.
const CLEAN: u64 = 40;

/// Seeds that found faults of the daemons, the module or a checker.
const REGRESSIONS: [u64; 14] = [
    1_307, 1_669, 5_274, 6_193, 6_409, 7_362, 8_488, 8_690, 11_874, 12_011, 12_308, 1_003_336,
    2_001_943, 2_003_878,
];

/// Seeds in which agents lie in a tie of two nodes.
const LIARS: [u64; 5] = [41, 59, 169, 209, 399];

/// Seeds that find what few do; they are tried first. A change of the daemons can shift them:
/// `sim --fault NAME --seeds 20000` finds another.
const FINDERS: [(&str, u64); 24] = [
    ("close-forgotten", 2_000_070),
    ("drift-ignored", 3_000_141),
    ("exemptions-ignored", 4_000_004),
    ("goes-on-before-repair", 91),
    ("grant-replayed", 1_000_033),
    ("kept-in", 119),
    ("marks-ignored", 8_000_000),
    ("lost-state-trusted", 9_000_000),
    ("not-repeated", 32),
    ("not-resent", 24),
    ("one-address", 402),
    ("outcome-unlogged", 5_000_000),
    ("own-terms", 2_000_081),
    ("pill-unaddressed", 8_000_005),
    ("pill-unchecked", 8_000_001),
    ("queue-order-ignored", 4_000_005),
    ("remnant-unfenced", 10_000_004),
    ("return-ignored", 355),
    ("stamps-ignored", 4_000_010),
    ("turns-too-short", 213),
    ("unconfirmed", 4_000_017),
    ("witness-ignores-half", 1_000_001),
    ("witness-unsynced", 1_000_004),
    ("writer-loss-ignored", 178),
];

/// cmand tells that an incarnation is down before it names the next one, and that ends its
/// connections already. So this mistake is planted in `lockcore/connection/tests.rs` instead.
const MASKED: &str = "old-incarnation-read";

/// Whether a seed finds a mistake.
fn is_found(name: &str, mistake: Mistake) -> bool {
    let finders = FINDERS.iter().filter(|(of, _)| *of == name);
    let finders = finders.map(|(_, seed)| *seed);
    // Only the seeds of the finder's million have the feature that the mistake is in.
    let first = finders.clone().next().unwrap_or(0) / WITNESS_SEEDS * WITNESS_SEEDS;
    let mut seeds = finders.chain(first + 1..=first + WITHIN);
    seeds.any(|seed| {
        let run = std::panic::catch_unwind(|| run(seed, Some(mistake), false));
        !matches!(run, Ok(Ok(_)))
    })
}

#[test]
fn every_planted_mistake_is_found() {
    let all = Mistake::all();
    let missed = all
        .iter()
        .filter(|(name, mistake)| *name != MASKED && !is_found(name, *mistake));
    let missed: Vec<&str> = missed.map(|(name, _)| *name).collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
fn nothing_is_found_where_nothing_is_planted() {
    for seed in (1..=CLEAN).chain(REGRESSIONS) {
        if let Err((violation, _)) = run(seed, None, false) {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn a_seed_decides_everything() {
    for seed in 1..=5 {
        let first = run(seed, None, false).ok();
        assert!(first.is_some_and(|summary| summary.events > 100));
        assert_eq!(first, run(seed, None, true).ok(), "seed {seed}");
    }
}

#[test]
fn runs_are_worth_their_time() {
    // So many that what a seed begins with does not decide it.
    let mut total = sim::Summary::default();
    for seed in 1..=66 {
        if let Ok(summary) = run(seed, None, false) {
            total = total.plus(&summary);
        }
    }
    assert!(total.grants > 15_000, "{total:?}");
    assert!(total.reads > 1_500, "{total:?}");
    assert!(total.recoveries > 600, "{total:?}");
    assert!(total.crashes > 60 && total.cuts > 500, "{total:?}");
    assert!(total.gone_on > 500, "{total:?}");
    assert!(total.views > 600 && total.kills > 30, "{total:?}");
    assert!(total.plocks > 1_500 && total.deadlocks > 10, "{total:?}");
    assert!(total.ties_fenced > 5 && total.ties_broken > 2, "{total:?}");
    assert!(total.pushes > 30 && total.recounts > 20, "{total:?}");
    assert!(total.rotations > 15, "{total:?}");
    assert!(total.absences > 0 && total.offers > 3, "{total:?}");
}

#[test]
fn halves_continue_by_the_witness() {
    let ties = (WITNESS_SEEDS..WITNESS_SEEDS + 30).map(|seed| match run(seed, None, false) {
        Ok(summary) => summary.ties_witnessed,
        Err((violation, _)) => panic!("seed {seed}: {violation}"),
    });
    assert!(ties.sum::<u64>() > 10);
}

#[test]
fn nodes_are_fenced_by_watchdogs_and_pills() {
    for first in [WATCHDOG_SEEDS, WATCHDOG_SEEDS + WITNESS_SEEDS, PILL_SEEDS] {
        let mut total = sim::Summary::default();
        for seed in first + 20..first + 40 {
            match run(seed, None, false) {
                Ok(summary) => total = total.plus(&summary),
                Err((violation, _)) => panic!("seed {seed}: {violation}"),
            }
        }
        assert!(
            (total.watchdog_fenced > 0 || first == PILL_SEEDS) && total.pill_fenced > 0,
            "{total:?}"
        );
    }
}

#[test]
fn group_services_survive_faults() {
    let mut total = sim::Summary::default();
    for seed in SERVICE_SEEDS..SERVICE_SEEDS + 6 {
        match run(seed, None, false) {
            Ok(summary) => total = total.plus(&summary),
            Err((violation, _)) => panic!("seed {seed}: {violation}"),
        }
    }
    assert!(
        total.completions > 10_000 && total.commits > 100,
        "{total:?}"
    );
    assert!(total.recoveries > 50, "{total:?}");
}

#[test]
fn deadlocks_are_broken() {
    let victims =
        (DEADLOCK_SEEDS + 4..DEADLOCK_SEEDS + 10).map(|seed| match run(seed, None, false) {
            Ok(summary) => summary.victims,
            Err((violation, _)) => panic!("seed {seed}: {violation}"),
        });
    assert!(victims.sum::<u64>() > 10);
}

#[test]
fn tokens_grow() {
    let tokens = (TOKEN_SEEDS + 9..TOKEN_SEEDS + 13).map(|seed| match run(seed, None, false) {
        Ok(summary) => summary.tokens,
        Err((violation, _)) => panic!("seed {seed}: {violation}"),
    });
    assert!(tokens.sum::<u64>() > 200);
}

#[test]
fn state_files_are_lost() {
    let seeds = LOST_STATE_SEEDS + 2..LOST_STATE_SEEDS + 6;
    let losses = seeds.map(|seed| match run(seed, None, false) {
        Ok(summary) => summary.states_lost,
        Err((violation, _)) => panic!("seed {seed}: {violation}"),
    });
    assert!(losses.sum::<u64>() > 2);
}

#[test]
fn remnants_grant_locks_and_restart_lockspaces() {
    let mut total = sim::Summary::default();
    for seed in SHUTDOWN_SEEDS..SHUTDOWN_SEEDS + 5 {
        match run(seed, None, false) {
            Ok(summary) => total = total.plus(&summary),
            Err((violation, _)) => panic!("seed {seed}: {violation}"),
        }
    }
    assert!(
        total.remnant_completions > 100 && total.remnant_starts > 0,
        "{total:?}"
    );
}

#[test]
fn agents_lie_in_ties_and_are_found_out() {
    let runs = LIARS.map(|seed| run(seed, None, false).map_err(|(violation, _)| violation));
    let sum = |total: sim::Summary, run: Result<_, _>| total.plus(&run.unwrap());
    let total = runs.into_iter().fold(sim::Summary::default(), sum);
    assert!(total.lies_believed >= 3, "{total:?}");
    assert!(
        total.lies_heard >= 2 && total.lies_reported >= 2,
        "{total:?}"
    );
}

#[test]
#[ignore = "takes too long without --release; `cargo xtask test --long` runs it"]
fn sixty_four_nodes_lock_lose_nodes_and_recover() {
    let run = run_sized(2, Some(64), None, false);
    let summary = run.map_err(|(violation, _)| violation).unwrap();
    assert!(summary.grants > 100 && summary.fenced > 0, "{summary:?}");
    assert!(summary.recoveries > 2 * 64, "{summary:?}");
}
