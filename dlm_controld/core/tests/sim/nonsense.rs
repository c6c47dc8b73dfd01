// SPDX-License-Identifier: GPL-2.0-only
//! Inputs in an order and with contents that no cmand, fenced or kernel would give: none of them
//! trips an assertion. All numbers are small, so that they often fit by chance.

use dlm_controld_core::Config;
use dlm_controld_core::Controld;
use dlm_controld_core::Departure;
use dlm_controld_core::Effect;
use dlm_controld_core::FenceState;
use dlm_controld_core::GroupView;
use dlm_controld_core::Instant;
use dlm_controld_core::Module;
use dlm_controld_core::NodeId;
use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::View;
use dlm_controld_core::lockspace_group;
use kit::Random;

const OWN: NodeId = NodeId(1);
const NAME: &str = "web";

/// Some of three nodes; this node is among them more often than the others.
fn nodes(rng: &mut Random) -> Vec<NodeId> {
    let all = (1..=3).map(NodeId);
    all.filter(|node| (*node == OWN) != rng.once_in(5))
        .collect()
}

fn group(rng: &mut Random, group: &str) -> GroupView {
    let why = [
        Departure::Left,
        Departure::NodeFailed,
        Departure::ProcessFailed,
    ][rng.index(3)];
    let departed = rng
        .once_in(3)
        .then(|| (NodeId(1 + rng.index(3) as u32), why));
    GroupView {
        group: group.to_owned(),
        number: rng.index(3) as u64,
        view: rng.index(2) as u64,
        members: nodes(rng),
        joined: nodes(rng),
        departed: departed.into_iter().collect(),
        lost: Vec::new(),
    }
}

fn view(rng: &mut Random) -> View {
    View {
        number: rng.index(3) as u64,
        tag: 0,
        members: Vec::new(),
        joined: Vec::new(),
        departed: Vec::new(),
        quorate: true,
    }
}

fn fence_state(rng: &mut Random) -> FenceState {
    let victim = rng.once_in(2).then(|| NodeId(1 + rng.index(3) as u32));
    FenceState {
        view: rng.index(3) as u64,
        victims: victim.into_iter().collect(),
        ..FenceState::default()
    }
}

#[test]
fn no_input_trips_an_assertion() {
    let mut starts = 0;
    for seed in 0..500 {
        let release_recover = seed % 4 == 1;
        let module = [Module::Conclave, Module::InTree { release_recover }][seed as usize % 2];
        let config = Config {
            module,
            ..Config::new(OWN)
        };
        let (rng, mut core) = (&mut Random::new(seed), Controld::new(config));
        let mut said: Vec<(String, Vec<u8>)> = Vec::new();
        for step in 0..300 {
            let (now, mut all) = (Instant(step * 100), Vec::new());
            let fx = &mut all;
            match rng.index(20) {
                0 => core.handle_view(now, view(rng), fx),
                1 => core.handle_quorum(now, !rng.once_in(4), fx),
                2 => core.handle_fence(now, fence_state(rng), fx),
                3 => core.handle_group(now, &group(rng, OWN_GROUP), fx),
                4 | 5 => core.handle_group(now, &group(rng, &lockspace_group(NAME)), fx),
                6 if !core.has_lockspaces() || rng.once_in(9) => core.handle_join(now, NAME, 0, fx),
                7 if rng.once_in(9) => core.handle_leave(now, NAME, rng.once_in(2), fx),
                8 if rng.once_in(9) => core.handle_start_failed(now, NAME, -1, fx),
                9 if rng.once_in(50) => core.halt(fx),
                10 => core.handle_stopped(now, NAME, fx),
                11 => core.handle_started(now, NAME, fx),
                12 => core.handle_recovered(NAME),
                _ => {
                    if let Some((group, payload)) = said.pop() {
                        for from in nodes(rng) {
                            core.handle_message(now, &group, from, &payload, fx);
                        }
                    }
                }
            }
            for effect in all {
                if let Effect::Send { group, message } = effect {
                    said.push((group, message.encode()));
                } else if let Effect::Start(_) = effect {
                    starts += 1;
                }
            }
        }
    }
    assert!(starts > 100, "only {starts} lockspaces were started");
}
