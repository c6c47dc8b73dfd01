// SPDX-License-Identifier: GPL-2.0-only
//! Executes clients' requests on the core.

use cmand_client::Reply;
use cmand_client::Request;
use cmand_core::Core;
use cmand_core::Effect;
use cmand_core::Instant;

use crate::commands::Caller;
use crate::notices::Notice;
use crate::notices::Notices;

/// Returns the answer, which the service must get before the effects in `fx`.
pub(super) fn execute(
    core: &mut Core,
    now: Instant,
    caller: Option<Caller>,
    request: Request,
    notices: &mut Notices,
    fx: &mut Vec<Effect>,
) -> Option<Notice> {
    let client = caller.map(|caller| caller.client);
    let mut result = Ok(());
    match request {
        Request::Status | Request::Nodes | Request::Health | Request::RoundTrips => {
            return Some(Notice::Status(caller?, request, Box::new(core.status(now))));
        }
        Request::AcceptConfig => {
            let mismatched = core.accept_config(now, fx);
            return Some(Notice::Reply(caller?, Ok(Reply::Accepted(mismatched))));
        }
        Request::PillLease {
            node,
            boot_id,
            revoke,
        } => {
            let (lease, claim) = core.query_lease(now, (node, boot_id), revoke, fx);
            return Some(Notice::Reply(caller?, Ok(Reply::PillLease(lease, claim))));
        }
        Request::GroupJoin { group } => {
            result = core.join_group(now, &group, fx);
            notices.set_member(group, client.filter(|_| result.is_ok()));
        }
        Request::GroupJoinStateless { group } => {
            result = core.join_group_stateless(now, &group, fx);
            notices.set_member(group, client.filter(|_| result.is_ok()));
        }
        Request::GroupLeave { group } => {
            result = core.leave_group(now, &group, fx);
            notices.set_member(group, None);
        }
        // Only a refusal is answered: the sender receives its own message.
        Request::GroupSend { group, payload } => {
            result = Err(core.send(now, &group, &payload, fx).err()?);
        }
        Request::Leave { force } if caller.is_none() => {
            return core.leave(now, force, fx).err().map(Notice::CannotLeave);
        }
        Request::Leave { force } => result = core.leave(now, force, fx),
        Request::WatchEnded { ended } => {
            let ended: Vec<_> = ended.iter().map(|it| (it.node, it.boot_id)).collect();
            core.watch_ended(now, &ended);
        }
        Request::KeepOut { nodes } => {
            let nodes: Vec<_> = nodes.iter().map(|it| (it.node, it.boot_id)).collect();
            core.keep_out(now, &nodes, fx);
        }
        Request::ReportedOff { node } => core.report_off(now, node, fx),
        Request::KeepListed { view, nodes } => core.keep_listed(view, &nodes),
        Request::TieBroken { tie, fencing } => core.confirm_fenced(now, &tie, fencing, fx),
        Request::Maintenance { nodes, seconds } => {
            result = core.set_window(now, &nodes, seconds.saturating_mul(1000), fx);
        }
        Request::Unblock => core.waive(now, fx),
        Request::Dump
        | Request::Timeline
        | Request::Subscribe { .. }
        | Request::Pong
        | Request::Binary
        | Request::Probe { .. }
        | Request::WatchTies
        | Request::WatchRemnant
        | Request::WatchExpelled
        | Request::WatchLate
        | Request::Config
        | Request::PushConfig { .. }
        | Request::ImposeConfig { .. }
        | Request::RotateKey { .. } => unreachable!("the service does not forward this request"),
    }
    Some(Notice::Reply(caller?, result.map(|()| Reply::Done)))
}
