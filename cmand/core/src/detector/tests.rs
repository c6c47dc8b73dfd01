// SPDX-License-Identifier: GPL-2.0-only
//! The failure detector of node 1, after one proof from node 2.

use super::*;
use crate::Effect;
use crate::fixture::*;

const PEER: NodeId = NodeId(2);

fn detector() -> Detector {
    let (mut detector, config, beat) = (Detector::new(START), config(1), heartbeat(2, START));
    capture(|out| {
        let record = detector.record(PEER);
        record.note_proof(config.at(START), origin(2), &beat, true, out);
        detector.report_changes(config.at(START), out);
    });
    detector
}

/// Whether the peer is reachable at each input, given in milliseconds after the proof.
fn reachable<const N: usize>(mut detector: Detector, inputs: [u64; N]) -> [bool; N] {
    let config = config(1);
    let mut transport = Transport::new(config.at(START));
    inputs.map(|ms| {
        let env = config.at(START.after(ms));
        capture(|out| detector.note_input(env, &mut transport, out));
        detector.peers(env, &transport).is_reachable(PEER)
    })
}

#[test]
fn a_proof_lasts_for_one_detection_time_and_one_local_incarnation() {
    let inputs = [400, 800, 999, 1000];
    assert_eq!(reachable(detector(), inputs), [true, true, true, false]);
    let mut restarted = detector();
    restarted.restart(START);
    assert_eq!(reachable(restarted, [0]), [false]);
}

#[test]
fn a_second_pause_gives_grace_only_to_a_peer_whose_packets_arrive() {
    assert_eq!(reachable(detector(), [2000, 4000]), [true, false]);
    let mut sending = detector();
    sending.set_arrivals([(PEER, START.after(3900))].into());
    assert_eq!(reachable(sending, [2000, 4000]), [true, true]);
}

#[test]
fn a_probe_ignores_heartbeats_that_were_already_in_flight() {
    // The peer is not reachable, as if it were expelled or had another configuration.
    let (mut detector, asked_at, config) = (Detector::new(START), START.after(10), config(1));
    let (token, alive) = (7, true);
    let prove = |it: &mut Detector, echo| {
        capture(|out| {
            it.note_running(
                config.at(asked_at),
                origin(2),
                &heartbeat(2, echo),
                None,
                out,
            )
        })
        .1
    };
    prove(&mut detector, START);
    let probe = capture(|out| detector.probe(config.at(asked_at), token, (PEER, None), out));
    assert_eq!(probe, (Ok(()), vec![]));
    let mut answer = |echo| prove(&mut detector, echo);
    assert_eq!(answer(START), []);
    assert_eq!(answer(asked_at)[0], Effect::Probed { token, alive });
}
