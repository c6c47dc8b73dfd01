// SPDX-License-Identifier: GPL-2.0-only
//! Conversions between PR and CW whose master dies, with peers that run Linux 6.1 or 6.12.

use crate::support::members;
use crate::support::shard::{asking, name_of, reply, shard};
use dlm_core::lockcore::flags::*;
use dlm_core::lockcore::lkb::Queue;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::shard::{Conversion, Stop, Sweep};
use dlm_core::lockcore::wire::message::MessageKind;
use dlm_core::lockcore::wire::rcom::RcomLock;

#[test]
fn a_record_without_a_granted_mode_is_granted_when_it_is_compatible() {
    for held in [Mode::Nl, Mode::Pr, Mode::Cw] {
        for wanted in [Mode::Pr, Mode::Cw] {
            let ((mut shard, mut fx), name) = (shard(2), name_of(1, 2));
            let id = shard
                .request(0, &name, asking(held, LockFlags::NONE, 1), &mut fx)
                .unwrap();
            shard.stop(Stop::All);
            shard.begin(members(1, &[1, 2]), &[], &mut Sweep::default());
            let record = RcomLock {
                ownpid: 1,
                lkid: 5,
                remid: 0,
                exflags: CONVERT | QUECVT,
                flags: SharedFlags::NONE,
                lvbseq: 0,
                result: 0,
                rqmode: Some(wanted),
                grmode: None,
                status: Queue::Convert,
                asts: AST_COMPLETION,
                wait_type: 0,
                name,
                lvb: &[],
            };
            assert_eq!(shard.rebuild(0, NodeId(2), &record).unwrap().1, 0);
            shard.repair(&mut Sweep::default()).unwrap();
            shard.enable();
            let _ = shard.drain_saved(0, 1, &mut fx);
            shard.grant_marked(0, &mut Sweep::default(), &mut fx);
            if !held.is_compatible(wanted) {
                assert_eq!((fx.sent(), &fx.blocked[..]), (vec![], &[(1, wanted)][..]));
                shard
                    .unlock(0, id, LockFlags::NONE, None, |_| {}, &mut fx)
                    .unwrap();
            }
            assert_eq!(fx.sent(), [(2, MessageKind::Grant)]);
            shard.check().unwrap();
        }
    }
}

#[test]
fn a_conversion_is_resent_unless_the_new_master_has_queued_it() {
    for (status, resent, answer) in [
        (
            Queue::Grant,
            vec![(2, MessageKind::Convert)],
            MessageKind::ConvertReply,
        ),
        (Queue::Convert, vec![], MessageKind::Grant),
    ] {
        let ((mut shard, mut fx), name) = (shard(3), name_of(3, 3));
        let id = shard
            .request(0, &name, asking(Mode::Pr, LockFlags::NONE, 1), &mut fx)
            .unwrap();
        shard.receive(
            0,
            NodeId(3),
            &reply(MessageKind::RequestReply, id, 0),
            &mut fx,
        );
        let to_cw = Conversion {
            mode: Mode::Cw as i32,
            flags: QUECVT,
            pid: 42,
            wants_blocking: true,
            lvb: None,
        };
        shard.convert(0, id, to_cw, |_| {}, &mut fx).unwrap();
        fx.sent.clear();

        shard.stop(Stop::All);
        shard.begin(members(1, &[1, 2]), &[NodeId(3)], &mut Sweep::default());
        shard.waiters_first_pass(0, &[NodeId(3)], &mut Sweep::default(), &mut fx);
        shard.set_master(&name, NodeId(2));
        let bytes = shard
            .next_record(&mut Sweep::default())
            .unwrap()
            .lock
            .encode();
        let echo = RcomLock {
            remid: 900,
            status,
            ..RcomLock::decode(&bytes).unwrap()
        };
        shard.rebuilt(NodeId(2), &echo);
        shard.repair(&mut Sweep::default()).unwrap();
        shard.enable();
        let _ = shard.drain_saved(0, 1, &mut fx);
        shard.resend_waiters(0, &mut Sweep::default(), &mut fx);
        assert_eq!(fx.sent(), resent);

        shard.receive(0, NodeId(2), &reply(answer, id, 0), &mut fx);
        assert_eq!(fx.told, [(1, 0), (1, 0)]);
        shard.check().unwrap();
    }
}
