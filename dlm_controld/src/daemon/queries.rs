// SPDX-License-Identifier: GPL-2.0-only
//! Answers the requests of the control socket.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::client;
use cluster_rt::client::ServerFrame;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cluster_rt::signals::Signals;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::Status;
use dlm_controld_core::Controld;
use dlm_controld_core::Effect;
use dlm_controld_core::Found;
use dlm_controld_core::GROUP_PREFIX;
use dlm_controld_core::Module;
use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::Phase;
use dlm_controld_core::plock::desk::Matching;
use nix::errno::Errno;
use tokio::sync::Mutex;
use tokio::sync::mpsc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Sleep;

use super::Daemon;
use super::parts::list;
use super::parts::moment;
use super::parts::notice_to_log;
use super::parts::refuse_leftovers;
use crate::fenced::Fenced;
use crate::fenced::News;
use crate::history::History;
use crate::join_log::JoinLog;
use crate::kernel::Kernel;
use crate::kernel::choice;
use crate::kernel::event::KernelEvent;
use crate::kernel::events::KernelEvents;
use crate::libdlmcontrol;
use crate::libdlmcontrol::runs;
use crate::lvm;
use crate::lvm::Lvm;
use crate::plock;
use crate::plock::Plocks;
use crate::plock::outgoing::Outgoing;
use crate::plock::reader;
use crate::plock::reader::Locks;
use crate::report;
use crate::settings::DaemonError;
use crate::settings::Settings;
use crate::settings::Sockets;
use crate::waits;
use crate::waits::Waits;
use crate::withdrawals::Withdrawals;
use crate::withdrawals::has_withdrawn;
use crate::workers::Done;
use crate::workers::Job;
use crate::workers::NodesJob;
use crate::workers::Workers;

impl Daemon {
    pub(super) async fn handle_client(&mut self, input: Input<Request>) {
        let Input::Request {
            client,
            peer,
            id,
            request,
        } = input
        else {
            return;
        };
        if !request.is_public()
            && let Err(refusal) = peer.require_privileged()
        {
            self.server.reply::<Reply>(client, id, Err(refusal));
            return;
        }
        let locks = self.locks.lock().await;
        let reply = match request {
            Request::Blockers => {
                self.waits.ask(waits::Asker {
                    client,
                    id,
                    is_privileged: peer.is_privileged(),
                    public_names: self.settings.public_names,
                    names: Arc::clone(&self.settings.names),
                });
                return;
            }
            Request::Status => Reply::Status(Box::new(self.status())),
            Request::Lockspaces => Reply::Lockspaces(self.lockspaces()),
            Request::Dump => Reply::Dump(self.log.dump()),
            Request::Plocks { lockspace, skip } => {
                Reply::Plocks(locks.plocks.list(&lockspace, skip))
            }
            Request::PlockLog => Reply::Dump(locks.plocks.log(self.clock.now())),
        };
        self.server.reply(client, id, Ok(reply));
    }

    fn lockspaces(&self) -> Vec<dlm_controld_client::Lockspace> {
        let mut reports = self.node.lockspaces().report();
        for one in reports.iter_mut().filter(|one| !one.stopped) {
            one.recovering |= self.kernel.is_recovering(&one.name);
        }
        reports
            .iter()
            .map(|one| report::lockspace(one, &self.history))
            .collect()
    }

    fn status(&self) -> Status {
        let (now, core) = (moment(), self.node.lockspaces());
        let (fence_master, fencing) = self.fenced.activity;
        Status {
            version: env!("CARGO_PKG_VERSION").into(),
            node: self.settings.node,
            kernel: self.kernel.name().into(),
            protocol: core.protocol(),
            daemons: core.daemons().collect(),
            view: core.view().map_or(0, |view| view.number),
            quorate: core.is_quorate(),
            fence_view: core.fence_state().view,
            fence_master,
            fencing,
            now: now.monotonic,
            now_wall: now.wall,
            lockspaces: core.report().len(),
            nodes: self.history.report(&core.accused()),
        }
    }
}
