// SPDX-License-Identifier: GPL-2.0-only
//! The timetables of two nodes, side by side.

use super::*;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

fn attempt(delay_ms_min: u64, delay_ms_max: u64, limit_ms: u64) -> Attempt {
    Attempt {
        delay_ms_min,
        delay_ms_max,
        limit_ms,
    }
}

fn times(head_start_ms: Option<u64>, against: [Attempt; 2]) -> TieTimes {
    TieTimes {
        head_start_ms,
        attempts: [N1, N2].into_iter().zip(against).collect(),
        chance: 1_234_567,
    }
}

/// The start times of a node's attempts, each of which fails after `fails_ms`. n1 is preferred.
fn starts(times: &TieTimes, own: NodeId, detection_ms: u64, fails_ms: u64) -> Vec<u64> {
    let yields = own == N2;
    let other = if yields { N1 } else { N2 };
    let turns = times.turns(Instant(0), Pair { own, other, yields }, detection_ms);
    let retry = |last: &Instant| {
        Some(turns.retry(last.after(fails_ms), last.after(fails_ms + RETRY_DELAY_MS)))
    };
    let all = std::iter::successors(Some(turns.next(Instant(0))), retry);
    all.map(|at| at.0).take(200).collect()
}

/// The shortest time from an attempt in `before` to the next one in `after`.
fn closest(before: &[u64], after: &[u64]) -> u64 {
    let next = |at: &u64| Some(after.iter().find(|other| *other >= at)? - at);
    before.iter().filter_map(next).min().unwrap()
}

#[test]
fn attempts_of_the_two_nodes_stay_apart_however_they_fail() {
    let all = [
        attempt(0, 0, 4_000),
        attempt(5_000, 5_000, 4_000),
        attempt(1_000, 20_000, 30_000),
        attempt(0, 0, 122_000),
    ];
    let pairs = all.iter().flat_map(|a| all.map(|b| [*a, b]));
    for (against, detection_ms) in pairs.flat_map(|pair| [(pair, 1_000), (pair, 10_000)]) {
        let times = times(None, against);
        let margin_ms = MARGIN_MS.max(detection_ms);
        let [of_second, of_first] = against.map(|attempt| attempt.limit_ms);
        for (first, second) in [(0, 0), (of_first, 10), (777, of_second)] {
            let first = starts(&times, N1, detection_ms, first);
            let second = starts(&times, N2, detection_ms, second);
            assert!(first[0] < second[0], "{times:?}");
            assert!(closest(&first, &second) >= of_first + margin_ms);
            assert!(closest(&second, &first) >= of_second + margin_ms);
        }
    }
}

#[test]
fn the_leader_uses_the_time_that_the_delay_of_a_method_leaves() {
    let times = times(None, [attempt(5_000, 5_000, 4_000), attempt(0, 0, 4_000)]);
    let seconds = |node| {
        starts(&times, node, 3_000, 0)
            .into_iter()
            .map(|ms| ms / 1_000)
    };
    assert!(seconds(N1).take(8).eq([0, 3, 5, 19, 22, 25, 26, 40]));
    assert!(seconds(N2).take(3).eq([12, 33, 54]));
}

#[test]
fn a_short_head_start_applies_to_the_first_attempts_only() {
    let times = times(Some(2_000), [attempt(0, 0, 30_000); 2]);
    let [first, second] = [N1, N2].map(|node| starts(&times, node, 1_000, 0));
    assert_eq!((first[0], second[0]), (0, 2_000));
    assert!(closest(&first[1..], &second) >= 33_000);
    assert!(closest(&second, &first) >= 33_000);
}

#[test]
fn a_long_head_start_widens_every_gap() {
    let times = times(Some(60_000), [attempt(0, 0, 4_000); 2]);
    let [first, second] = [N1, N2].map(|node| starts(&times, node, 1_000, 0));
    assert!(closest(&first, &second) >= 60_000 && closest(&second, &first) >= 60_000);
}

#[test]
fn without_a_head_start_the_delays_of_the_methods_choose_the_leader() {
    let against = [attempt(0, 0, 4_000), attempt(15_000, 15_000, 4_000)];
    let times = times(Some(0), against);
    let [first, second] = [N1, N2].map(|node| starts(&times, node, 1_000, 0));
    assert_eq!(
        (first[0], &second[..4]),
        (15_000, &[0, 3_000, 6_000, 8_000][..])
    );
    assert!(closest(&first, &second) >= 7_000 && closest(&second, &first) >= 7_000);
}

#[test]
fn gaps_grow_with_the_drift_of_the_clocks() {
    let times = times(None, [attempt(0, 0, 4_000); 2]);
    let turns = |own, other, yields| times.turns(Instant(0), Pair { own, other, yields }, 1_000);
    let day_ms = 86_400_000;
    let follows = turns(N2, N1, true).turn(Instant(day_ms)).opens;
    let leads = turns(N1, N2, false).next(follows);
    assert!(leads.since(follows) >= 7_000 + day_ms / DRIFT_DIVISOR);
}

#[test]
fn absurd_times_do_not_overflow() {
    let times = times(Some(u64::MAX), [attempt(u64::MAX, 0, u64::MAX); 2]);
    assert_eq!(starts(&times, N1, u64::MAX, 0)[1], u64::MAX);
}

#[test]
fn later_rounds_stay_apart_whatever_each_node_believes() {
    let against = [attempt(1_000, 9_000, 4_000), attempt(0, 0, 30_000)];
    for (head_start_ms, beliefs) in [None, Some(2_000)]
        .into_iter()
        .flat_map(|it| (0..4).map(move |bits| (it, bits)))
    {
        let [first, second] = [(N1, N2), (N2, N1)].map(|(own, other)| {
            let pair = Pair {
                own,
                other,
                yields: beliefs & own.0 != 0,
            };
            let turns =
                times(head_start_ms, against).shared_turns(Instant(0), pair, own == N2, 1_000);
            let all = std::iter::successors(Some(turns.resume(turns.second_round())), |it| {
                Some(turns.retry(*it, it.after(RETRY_DELAY_MS)))
            });
            Vec::from_iter(all.map(|at| at.0).take(200))
        });
        assert!(closest(&first, &second) >= 33_000 && closest(&second, &first) >= 7_000);
        // A node that both know to be idle never begins.
        assert!(beliefs != 1 || head_start_ms.is_some() || second[0] < first[0]);
    }
}
