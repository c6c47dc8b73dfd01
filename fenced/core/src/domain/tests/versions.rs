// SPDX-License-Identifier: GPL-2.0-only
//! Domains whose daemons are of different releases.

use super::*;

impl Bus {
    /// Replaces the daemon of a node by one that knows this protocol. Its messages are pending.
    fn replace_daemon(&mut self, node: NodeId, protocol: u32) {
        self.kill_daemon(node);
        self.daemon_start(node.0);
        self.domains.get_mut(&node).unwrap().protocols.own = protocol;
        self.group_join(&[node]);
    }

    fn with_protocols(protocols: [u32; 3]) -> Self {
        let mut bus = Self::three();
        for (node, protocol) in [N1, N2, N3].into_iter().zip(protocols) {
            bus.replace_daemon(node, protocol);
            bus.run();
        }
        bus
    }

    fn protocols(&self) -> Vec<u32> {
        self.domains.values().map(Domain::protocol).collect()
    }
}

#[test]
fn a_protocol_is_used_when_the_last_member_knows_it() {
    let mut bus = Bus::with_protocols([1, 1, 1]);
    for (node, protocol, used) in [(N3, 3, 1), (N1, 2, 1), (N2, 3, 2), (N1, 3, 3)] {
        bus.replace_daemon(node, protocol);
        bus.run();
        assert_eq!(bus.protocols(), [used; 3], "after n{node}");
    }
}

#[test]
fn a_daemon_of_an_earlier_release_holds_the_protocol_back_while_it_is_a_member() {
    let mut bus = Bus::with_protocols([2, 2, 2]);
    bus.replace_daemon(N2, 1);
    assert_eq!(bus.protocols(), [1; 3], "from its join on");
    bus.run();
    assert_eq!(bus.protocols(), [1; 3]);
    bus.kill_daemon(N2);
    assert_eq!(bus.protocols(), [2; 2]);
}

#[test]
fn daemons_of_two_releases_agree_on_a_victim_and_its_end() {
    for protocols in [[1, 2, 2], [2, 1, 1]] {
        let mut bus = Bus::with_protocols(protocols);
        bus.kill(3);
        bus.run();
        // The later daemon gets the victim from the earlier one, or the other way round.
        bus.replace_daemon(N2, protocols[1]);
        bus.run();
        assert_eq!([bus.victims(N1), bus.victims(N2)], [[N3], [N3]]);
        bus.agent(N1, N3, true);
        bus.run();
        assert!(bus.victims(N2).is_empty());
        bus.assert_agreed();
        assert_eq!(bus.protocols(), [1; 2]);
    }
}
