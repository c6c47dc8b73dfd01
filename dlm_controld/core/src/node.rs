// SPDX-License-Identifier: GPL-2.0-only
//! One dlm_controld without I/O. [`Node`] takes every input of the event loop, and orders the work
//! of the lockspaces and the POSIX locks. The daemon and the simulator only carry its outputs.
//!
//! The POSIX locks' [`Desk`] is lent to each call, because a separate thread passes it the kernel's
//! requests. The driver must execute the outputs before it lets that thread use the desk again.

mod io;

use std::collections::BTreeSet;

pub use io::Input;
pub use io::Output;

use crate::Config;
use crate::Controld;
use crate::Effect;
use crate::GROUP_PREFIX;
use crate::Instant;
use crate::plock::desk;
use crate::plock::desk::Desk;
use crate::plock::is_plock_message;
use crate::runs::RunError;
use crate::runs::Targets;

/// Why a node is fenced whose daemon exits after an [`Output::Running`] of `true`.
pub const EXIT_REASON: &str = "dlm_controld exited with active lockspaces";

/// Whether a group message belongs to the POSIX locks.
#[must_use]
pub fn is_posix_message(group: &str, payload: &[u8]) -> bool {
    group.starts_with(GROUP_PREFIX) && is_plock_message(payload)
}

/// A lock control daemon.
#[derive(Debug)]
pub struct Node {
    lockspaces: Controld,
    /// The lockspaces that were started in the kernel, and not left.
    running: BTreeSet<String>,
    /// The desk's timeout, as of the last input.
    posix_due: Option<Instant>,
}

impl Node {
    /// A daemon that waits for [`Input::Begin`].
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut lockspaces = Controld::new(config);
        // Until fenced reports otherwise.
        lockspaces.set_awaits_unfencing(true);
        Self {
            lockspaces,
            running: BTreeSet::new(),
            posix_due: None,
        }
    }

    /// The lockspaces, for queries.
    #[must_use]
    pub fn lockspaces(&self) -> &Controld {
        &self.lockspaces
    }

    /// The lockspaces that were started in the kernel, and not left.
    #[must_use]
    pub fn running(&self) -> &BTreeSet<String> {
        &self.running
    }

    /// When [`Input::Timeout`] is due, or [`Self::needs_listing`] becomes true.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        let all = [
            self.lockspaces.next_timeout(),
            self.lockspaces.next_listing(),
            self.posix_due,
        ];
        all.into_iter().flatten().min()
    }

    /// Whether [`Input::Listing`] is due. It must precede the result of any kernel job.
    /// This follows every input, so it reads the clock only if a listing is pending.
    #[must_use]
    pub fn needs_listing(&self, now: impl FnOnce() -> Instant) -> bool {
        self.lockspaces.next_listing().is_some_and(|at| at <= now())
    }

    /// Handles one input, and appends the resulting actions to `out`.
    pub fn handle(&mut self, now: Instant, input: Input, posix: &mut Desk, out: &mut Vec<Output>) {
        // The POSIX locks go first: they must know of failed nodes before a start.
        let mut effects = Vec::new();
        let is_consumed = self.route_posix(now, &input, posix, &mut effects);
        out.extend(effects.into_iter().map(Output::Posix));
        if !is_consumed {
            let mut effects = Vec::new();
            self.route(now, input, &mut effects, out);
            self.emit(effects, posix, out);
        }
        self.posix_due = posix.next_timeout();
    }

    /// Returns whether the input concerns only the POSIX locks.
    #[expect(clippy::wildcard_enum_match_arm, reason = "`route` lists all inputs")]
    fn route_posix(
        &self,
        now: Instant,
        input: &Input,
        posix: &mut Desk,
        fx: &mut Vec<desk::Effect>,
    ) -> bool {
        match input {
            Input::Message {
                group,
                from,
                payload,
            } if is_posix_message(group, payload) => {
                posix.handle_message(now, group, *from, payload, fx);
                return true;
            }
            Input::Quorum(is_quorate) => posix.handle_quorum(*is_quorate, fx),
            Input::Remnant => posix.handle_quorum(true, fx),
            Input::Group(group) => posix.handle_group(now, group, fx),
            Input::Withdrawn(name) => {
                debug_assert!(self.running.contains(name));
                posix.handle_withdrawal(name, fx);
            }
            Input::Reconfigured(config) => posix.reconfigure(now, config),
            Input::Timeout => posix.handle_timeout(now, fx),
            _ => {}
        }
        false
    }

    fn route(&mut self, now: Instant, input: Input, fx: &mut Vec<Effect>, out: &mut Vec<Output>) {
        let core = &mut self.lockspaces;
        match input {
            Input::Begin => core.handle_begin(fx),
            Input::View(view) => {
                if !view.quorate && !self.running.is_empty() {
                    out.push(Output::WatchRemnant);
                }
                core.handle_view(now, view, fx);
            }
            Input::Quorum(is_quorate) => core.handle_quorum(now, is_quorate, fx),
            Input::Remnant => core.handle_remnant(now, fx),
            Input::Group(group) => core.handle_group(now, &group, fx),
            Input::Message {
                group,
                from,
                payload,
            } => core.handle_message(now, &group, from, &payload, fx),
            Input::JoinRefused(name) => core.handle_join_refused(now, &name, fx),
            Input::Fencing {
                state,
                awaits_unfencing,
            } => {
                core.set_awaits_unfencing(awaits_unfencing);
                core.handle_fence(now, state, fx);
            }
            Input::FencedReconnected => {
                out.extend(self.running.first().map(|_| self.running_output()))
            }
            Input::Join { name, flags } => core.handle_join(now, &name, flags, fx),
            Input::Leave { name, recover } => core.handle_leave(now, &name, recover, fx),
            Input::Recovered(name) => core.handle_recovered(&name),
            Input::EventsLost => core.handle_lost(now),
            Input::Listing(listing) => core.handle_listing(now, &listing, fx),
            Input::Stopped(name) => core.handle_stopped(now, &name, fx),
            Input::Started {
                name,
                reports_recovery,
            } => {
                core.handle_started(now, &name, fx);
                // Such a module remembers the failures itself.
                if !reports_recovery {
                    core.handle_recovered(&name);
                }
            }
            Input::StartFailed { name, result } => core.handle_start_failed(now, &name, result, fx),
            Input::Abandoned { name, incarnation } => {
                core.handle_abandoned(now, &name, incarnation, fx)
            }
            Input::Ran { id, is_ok } => core.handle_ran(id, is_ok, fx),
            Input::Timeout => core.handle_timeout(now, fx),
            Input::Withdrawn(_) | Input::Reconfigured(_) => {}
        }
    }

    fn emit(&mut self, effects: Vec<Effect>, posix: &mut Desk, out: &mut Vec<Output>) {
        for effect in effects {
            let mut after = Vec::new();
            if let Effect::Start(start) = &effect {
                // fenced must guard this daemon before the lockspace runs.
                if self.running.insert(start.lockspace.clone()) {
                    out.push(self.running_output());
                }
                posix.handle_start(&start.lockspace, start.change, &mut after);
            }
            out.push(Output::Lockspace(effect));
            out.extend(after.into_iter().map(Output::Posix));
        }
        let left = self
            .running
            .extract_if(.., |name| !self.lockspaces.has_lockspace(name));
        if left.count() > 0 {
            out.push(self.running_output());
        }
    }

    fn running_output(&self) -> Output {
        Output::Running(!self.running.is_empty())
    }

    /// Whether the daemon can continue after cmand has refused a request.
    #[must_use]
    pub fn survives_refusal(&self) -> bool {
        self.lockspaces.protocol().is_some()
    }

    /// Asks nodes to run a command.
    ///
    /// # Errors
    /// See [`Controld::start_run`].
    pub fn start_run(
        &mut self,
        id: &str,
        line: &str,
        targets: Targets,
        out: &mut Vec<Output>,
    ) -> Result<(), RunError> {
        let mut effects = Vec::new();
        self.lockspaces.start_run(id, line, targets, &mut effects)?;
        out.extend(effects.into_iter().map(Output::Lockspace));
        Ok(())
    }

    /// Drops the results of a command.
    pub fn forget_run(&mut self, id: &str) {
        self.lockspaces.forget_run(id);
    }

    /// Returns the stops that must precede an exit with an error.
    pub fn halt(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.lockspaces.halt(&mut effects);
        effects
    }
}
