// SPDX-License-Identifier: GPL-2.0-only
//! One node's part in the POSIX locks of a lockspace. The rules are at the head of `plock.rs`.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cmand_view::Departure;
use cmand_view::GroupView;
use cmand_view::Instant;
use cmand_view::NodeId;
use group_transfer::Begin;
use group_transfer::Hearing;
use group_transfer::Limits;
use group_transfer::Mark;
use group_transfer::Transfer;
use group_transfer::Turn;

use super::Answer;
use super::Effect;
use super::Notice;
use super::Operation;
use super::Request;
use super::deadlocks::Deadlocks;
use super::report;
use super::report::Listed;
use super::report::Standing;
use super::state;
use super::state::Cache;
use super::state::Outcome;
use super::state::State;
use super::table::Asked;
use super::table::Decided;
use super::table::Table;
use super::wire;
use super::wire::Entry;
use super::wire::Event;
use super::wire::Message;
use crate::waits::PosixWait;

/// An event, and whether the replicated deadlock search was active at its delivery.
type Delivery = (Event, bool);

/// How one node takes part in the POSIX locks of a lockspace.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// Id of this node in the configuration.
    pub node: NodeId,
    /// Whether it keeps the locks of files alone that it is the first to lock.
    pub ownership: bool,
    /// Whether a cancel ends at once the waiting for a file that is recalled, and not when its
    /// owner has given it up; the same at all members, from [`crate::wire::CANCELS_RECALLED`] on.
    pub cancels_recalled: bool,
    /// Whether this node's kernel cancels the request of a killed waiter. Otherwise it sends the
    /// unlock of a closed file, which must end the lock owner's waiting requests too.
    pub kernel_cancels: bool,
    /// Whether this node searches for deadlocks that its requests complete.
    pub detects_deadlocks: bool,
    /// This node refuses lock requests while it knows so many locks and waiters in the lockspace.
    pub lock_limit: usize,
    /// How often it looks for cached files that nobody uses, milliseconds.
    pub drop_time_ms: u64,
    /// How many of them one message names at most. All are forgotten that are old enough.
    pub drop_count: usize,
    /// How long nobody must have used them, milliseconds.
    pub drop_age_ms: u64,
    /// Where members cache so many files, all together, this node keeps no others alone: every user
    /// may lock as many different files as there are, and all members list them.
    pub cached_limit: usize,
    /// The limits on buffering during a state transfer; the same at all members.
    pub limits: Limits,
}

impl Config {
    /// Without ownership, and with the drop rules of the field's daemon.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            ownership: false,
            cancels_recalled: false,
            kernel_cancels: true,
            detects_deadlocks: true,
            // Half of what a snapshot can hold.
            lock_limit: 1_000_000,
            drop_time_ms: 10_000,
            drop_count: 1000,
            drop_age_ms: 10_000,
            // Some ten megabytes.
            cached_limit: 100_000,
            // A million requests in the time that a snapshot takes, and two million locks in it.
            limits: Limits {
                heard: 1 << 20,
                heard_bytes: 64 << 20,
                parts: 4096,
                snapshot_bytes: 128 << 20,
            },
        }
    }

    /// Takes the settings that can change at any time, because each node applies its own.
    pub(super) fn reconfigure(&mut self, new: &Self) {
        self.detects_deadlocks = new.detects_deadlocks;
        self.drop_time_ms = new.drop_time_ms;
        self.drop_count = new.drop_count;
        self.drop_age_ms = new.drop_age_ms;
    }
}

/// This node's part in the POSIX locks of one lockspace.
#[derive(Debug, Clone)]
pub struct Plocks {
    config: Config,
    transfer: Transfer<Delivery, Vec<Entry>>,
    /// The state that all members keep.
    state: State,
    /// The locks of files that this node owns.
    private: Table,
    deadlocks: Deadlocks,
    /// Whether the active protocol has the replicated deadlock search.
    has_replicated_search: bool,
    /// Requests that are to be sent.
    outbox: Vec<Request>,
    /// By file, how many requests are to be sent or on their way: later requests must not overtake
    /// them. Only kept with ownership.
    sent: BTreeMap<u64, u32>,
    /// Files that this node owns and has said to have no use for.
    dropped: BTreeSet<u64>,
    /// Files that this node recalls from itself.
    recalled: BTreeSet<u64>,
    /// When cached files were last used, as far as this node saw it.
    used: BTreeMap<u64, Instant>,
    /// When to look for cached files that nobody uses.
    look: Option<Instant>,
    /// The last change that the lockspace was started with here.
    started: u64,
}

impl Plocks {
    /// Creates the state of a node that is in no group yet.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            config,
            transfer: Transfer::new(config.node, config.limits),
            state: State::default(),
            private: Table::default(),
            deadlocks: Deadlocks::default(),
            has_replicated_search: true,
            outbox: Vec::new(),
            sent: BTreeMap::new(),
            dropped: BTreeSet::new(),
            recalled: BTreeSet::new(),
            used: BTreeMap::new(),
            look: None,
            started: 0,
        }
    }

    /// Whether this node knows the state; before, it answers nothing.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.transfer.is_known()
    }

    /// Sets the protocol version for the following views and messages.
    pub fn follow(&mut self, protocol: Option<u16>) {
        self.has_replicated_search = protocol < Some(crate::wire::LOCAL_DEADLOCK_SEARCH);
    }

    /// A view of the lockspace's group.
    pub fn handle_group(&mut self, now: Instant, view: &GroupView, fx: &mut Vec<Effect>) {
        let turn = self.transfer.handle_group(view);
        self.take_turn(now, turn, fx);
        let departed = |left: bool| {
            let is_meant = |why: &Departure| (*why == Departure::Left) == left;
            let departed = view.departed.iter().filter(|(_, why)| is_meant(why));
            departed.map(|(node, _)| *node).collect()
        };
        let event = Event::View {
            number: view.number,
            joined: view.joined.clone(),
            left: departed(true),
            failed: departed(false),
        };
        let weight = 16 + 4 * (view.joined.len() + view.departed.len());
        self.hear(now, event, weight, fx);
    }

    /// A message of the lockspace's group for which [`super::is_plock_message`] holds.
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        payload: &[u8],
        fx: &mut Vec<Effect>,
    ) {
        match wire::decode(from, payload) {
            Some(Message::Event(event)) => self.hear(now, event, payload.len(), fx),
            Some(Message::Ask) => {
                let turn = self.transfer.handle_ask(from);
                self.take_turn(now, turn, fx);
            }
            Some(Message::Part(part)) => {
                let begin = self.transfer.take(from, part, payload.len());
                self.begin(now, begin, fx);
            }
            None => fx.push(Effect::Notice(Notice::Dropped { from })),
        }
    }

    /// This node's kernel asks for something. To be followed by [`Plocks::flush`], once for all
    /// requests that are there.
    pub fn handle_request(&mut self, now: Instant, request: Request, fx: &mut Vec<Effect>) {
        let is_full = self.state.table.len() + self.private.len() >= self.config.lock_limit;
        if is_full && matches!(request.operation, Operation::Lock { .. }) {
            let (ticket, answer) = (request.ticket, Answer::TooMany);
            return fx.push(Effect::Answer { ticket, answer });
        }
        self.submit(now, request, fx);
        self.break_deadlocks(now, fx);
    }

    fn submit(&mut self, now: Instant, request: Request, fx: &mut Vec<Effect>) {
        let number = request.number;
        let owned = Cache::Owned {
            node: self.config.node,
        };
        let is_here = self.state.caches.get(&number) == Some(&owned)
            && !self.sent.contains_key(&number)
            && !self.dropped.contains(&number)
            && (self.sent.is_empty() || !self.would_wait(request));
        if is_here {
            self.used.insert(number, now);
            self.run(request, fx);
            return;
        }
        if self.config.ownership {
            *self.sent.entry(number).or_default() += 1;
        }
        self.outbox.push(request);
    }

    /// Whether a request for an owned file would have to wait. It must then not overtake requests
    /// for other files: `close` returns before its unlock is applied, and the deadlock search would
    /// find that lock still held.
    fn would_wait(&self, request: Request) -> bool {
        let node = self.config.node;
        matches!(request.operation, Operation::Lock { wait: true, .. })
            && self
                .private
                .blockers(Asked { node, request })
                .next()
                .is_some()
    }

    /// Sends the requests that are to be sent, unless this node still waits for the state.
    pub fn flush(&mut self, fx: &mut Vec<Effect>) {
        if !self.is_ready() {
            return;
        }
        let caches = self.config.ownership && self.state.caches.len() < self.config.cached_limit;
        for requests in self.outbox.chunks(wire::REQUESTS_LIMIT) {
            fx.push(Effect::Send(wire::requests(caches, requests)));
        }
        self.outbox.clear();
    }

    /// The lockspace is started with the group view of this number: all who failed until then are
    /// fenced.
    pub fn handle_start(&mut self, change: u64, fx: &mut Vec<Effect>) {
        self.started = change;
        self.tell_start(fx);
    }

    /// Has the locks of fenced nodes dropped. Every member says it: each could fail before.
    fn tell_start(&mut self, fx: &mut Vec<Effect>) {
        let change = self.started;
        if self.is_ready() && self.state.failed.values().any(|view| *view <= change) {
            fx.push(Effect::Send(wire::started(change)));
        }
    }

    /// When [`Plocks::handle_timeout`] wants to be called.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        self.look
    }

    /// Looks for cached files that nobody uses.
    pub fn handle_timeout(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        if self.look.is_none_or(|look| now < look) {
            return;
        }
        let node = self.config.node;
        let is_first = self.transfer.knowing().next() == Some(node);
        let mut unused = Vec::new();
        for (number, cache) in &self.state.caches {
            let is_mine = match cache {
                Cache::Owned { node: owner } => {
                    *owner == node
                        && !self.private.has_file(*number)
                        && !self.sent.contains_key(number)
                        && !self.dropped.contains(number)
                }
                // Not while one is on its way that might find it forgotten, and own it.
                Cache::Shared => {
                    is_first
                        && !self.state.table.has_file(*number)
                        && !self.sent.contains_key(number)
                }
                Cache::Recalled { .. } => false,
            };
            let used = *self.used.entry(*number).or_insert(now);
            let is_old = used.after(self.config.drop_age_ms) <= now;
            if is_mine && is_old {
                unused.push(*number);
            }
        }
        for files in unused.chunks(self.config.drop_count.clamp(1, wire::DROPS_LIMIT)) {
            fx.push(Effect::Send(wire::drop_files(files)));
        }
        let is_owned =
            |number: &u64| matches!(self.state.caches.get(number), Some(Cache::Owned { .. }));
        self.dropped.extend(unused.into_iter().filter(is_owned));
        self.look = None;
        self.plan(now);
    }

    /// See [`Config::reconfigure`]. A shorter drop interval takes effect at once.
    pub(super) fn reconfigure(&mut self, now: Instant, new: &Config) {
        self.config.reconfigure(new);
        self.look = self.look.map(|at| at.min(now.after(new.drop_time_ms)));
    }

    fn plan(&mut self, now: Instant) {
        if self.state.caches.is_empty() {
            self.look = None;
        } else if self.look.is_none() {
            self.look = Some(now.after(self.config.drop_time_ms));
        }
    }

    /// All locks that this node knows, by file.
    #[must_use]
    pub fn report(&self) -> Vec<Listed> {
        let mut listed = Vec::new();
        for number in self.state.table.files() {
            listed.extend(report::file(number, &self.state.table, None));
        }
        for (number, cache) in &self.state.caches {
            let keeper = match cache {
                Cache::Owned { node } | Cache::Recalled { node, .. } => Some(*node),
                Cache::Shared => None,
            };
            if self.private.has_file(*number) {
                listed.extend(report::file(*number, &self.private, keeper));
            } else if !self.state.table.has_file(*number) {
                listed.push(Listed::Cached {
                    number: *number,
                    keeper,
                });
            }
            if let Cache::Recalled { queue, .. } = cache {
                let pending = queue.iter();
                listed.extend(pending.map(|one| report::request(one, Standing::Pending, keeper)));
            }
        }
        listed.sort_by_key(|one| match one {
            Listed::Lock { number, .. } | Listed::Cached { number, .. } => *number,
        });
        listed
    }

    /// A request of this node, with the locks that conflict with it.
    pub(super) fn describe_wait(&self, request: Request, age_ms: u64) -> PosixWait {
        let (node, number) = (self.config.node, request.number);
        let table = match self.private.has_file(number) {
            true => &self.private,
            false => &self.state.table,
        };
        report::wait(&Asked { node, request }, table, age_ms)
    }

    fn take_turn(&mut self, now: Instant, turn: Turn<Delivery, Vec<Entry>>, fx: &mut Vec<Effect>) {
        self.begin(now, turn.begin, fx);
        if let Some(as_of) = turn.offer {
            self.offer(as_of, fx);
        }
    }

    /// Sends the state to the joiners.
    fn offer(&mut self, as_of: Mark, fx: &mut Vec<Effect>) {
        let entries = self.state.entries();
        let mut parts: Vec<Vec<Entry>> = entries
            .chunks(wire::ENTRIES_LIMIT)
            .map(<[Entry]>::to_vec)
            .collect();
        if parts.is_empty() {
            parts.push(Vec::new());
        }
        let weighed = parts.into_iter().map(|part| {
            let weight = wire::part_len(&part);
            (part, weight)
        });
        match self.transfer.cut(as_of, weighed.collect()) {
            Ok(parts) => fx.extend(parts.iter().map(|part| Effect::Send(wire::part(part)))),
            Err(large) => fx.push(Effect::Notice(Notice::TooLarge(large))),
        }
    }

    /// This node knows the state now.
    fn begin(
        &mut self,
        now: Instant,
        begin: Option<Begin<Delivery, Vec<Entry>>>,
        fx: &mut Vec<Effect>,
    ) {
        let (heard, adopted) = match begin {
            None => return,
            Some(Begin::Founded { heard }) => {
                self.state = State::founded(heard.into_iter().map(|it| it.0).collect());
                (Vec::new(), false)
            }
            Some(Begin::Adopted { parts, heard }) => {
                self.state = State::from_entries(parts.into_iter().flatten());
                (heard, true)
            }
        };
        self.state.cancels_recalled = self.config.cancels_recalled;
        for event in heard {
            self.apply(now, event, fx);
        }
        let files = self.state.table.files().len();
        fx.push(Effect::Notice(Notice::Ready { adopted, files }));
        self.tell_start(fx);
        self.flush(fx);
    }

    /// Takes something from the group's order.
    fn hear(&mut self, now: Instant, event: Event, weight: usize, fx: &mut Vec<Effect>) {
        match self
            .transfer
            .hear((event, self.has_replicated_search), weight)
        {
            Hearing::Apply(event) => self.apply(now, event, fx),
            Hearing::Kept | Hearing::Missed => {}
            Hearing::GaveUp { heard, .. } => {
                fx.push(Effect::Notice(Notice::AskedAgain { heard }));
                fx.push(Effect::Send(wire::ask()));
            }
        }
    }

    fn apply(&mut self, now: Instant, (event, searches): Delivery, fx: &mut Vec<Effect>) {
        self.state.table.has_replicated_search = searches;
        self.note(now, &event);
        let mut outcomes = Vec::new();
        self.state.apply(event, &mut outcomes);
        let own = self.config.node;
        let mut purged = 0;
        for outcome in outcomes {
            match outcome {
                Outcome::Decided(decided) if decided.asked.node == own => self.answer(decided, fx),
                Outcome::Waits(owner) if owner.node == own => self.deadlocks.suspect(owner),
                Outcome::Private(asked) if asked.node == own => self.run(asked.request, fx),
                Outcome::Recalled { node, number } if node == own => self.release(number, fx),
                Outcome::Purged(_) => purged += 1,
                Outcome::Decided(_)
                | Outcome::Waits(_)
                | Outcome::Private(_)
                | Outcome::Recalled { .. } => {}
            }
        }
        if purged > 0 {
            fx.push(Effect::Notice(Notice::Purged { nodes: purged }));
        }
        self.break_deadlocks(now, fx);
        self.plan(now);
    }

    /// Notes what this node itself has to remember of an event.
    fn note(&mut self, now: Instant, event: &Event) {
        match event {
            Event::Requests { from, requests, .. } => {
                for request in requests {
                    let number = request.number;
                    if *from == self.config.node
                        && let Some(sent) = self.sent.get_mut(&number)
                    {
                        *sent -= 1;
                        if *sent == 0 {
                            self.sent.remove(&number);
                        }
                    }
                    if let Some(used) = self.used.get_mut(&number) {
                        *used = now;
                    }
                }
            }
            Event::Drop { from, numbers } => {
                for number in numbers {
                    self.used.remove(number);
                    if *from == self.config.node {
                        self.dropped.remove(number);
                    }
                }
            }
            Event::View { .. }
            | Event::Started { .. }
            | Event::Recall { .. }
            | Event::Release { .. } => {}
        }
    }

    /// Applies a request to a file that this node owns.
    fn run(&mut self, request: Request, fx: &mut Vec<Effect>) {
        let node = self.config.node;
        let (asked, mut decided) = (Asked { node, request }, Vec::new());
        self.private.apply(asked, &mut decided);
        if decided.is_empty() && self.config.detects_deadlocks {
            self.deadlocks.suspect(asked.owner());
            if self
                .private
                .blockers(asked)
                .any(|it| self.state.table.is_waiting(it))
            {
                self.recall(request.number, fx);
            }
        }
        decided.into_iter().for_each(|it| self.answer(it, fx));
    }

    fn answer(&mut self, decided: Decided, fx: &mut Vec<Effect>) {
        if self.deadlocks.observe(decided) {
            let (ticket, answer) = (decided.asked.request.ticket, decided.answer);
            fx.push(Effect::Answer { ticket, answer });
        }
    }

    /// Gives up a file that this node owns.
    fn release(&mut self, number: u64, fx: &mut Vec<Effect>) {
        self.recalled.remove(&number);
        let entries: Vec<Entry> = state::locks(number, &self.private).collect();
        self.private.remove_file(number);
        let count = entries.len().div_ceil(wire::ENTRIES_LIMIT).max(1);
        for index in 0..count {
            let from = index * wire::ENTRIES_LIMIT;
            let to = entries.len().min(from + wire::ENTRIES_LIMIT);
            let is_last = index + 1 == count;
            fx.push(Effect::Send(wire::release(
                number,
                is_last,
                &entries[from..to],
            )));
        }
    }

    fn break_deadlocks(&mut self, now: Instant, fx: &mut Vec<Effect>) {
        while let Some(owner) = self.deadlocks.next_suspect() {
            if !self.config.detects_deadlocks {
                continue;
            }
            let tables = [&self.private, &self.state.table];
            if let Some(cancel) = tables
                .iter()
                .find_map(|it| self.deadlocks.search(it, owner))
            {
                self.submit(now, cancel, fx);
                self.flush(fx);
            } else if self.state.table.is_waiting(owner) {
                for number in Vec::from_iter(self.private.contended_files(owner)) {
                    self.recall(number, fx);
                }
            }
        }
    }

    /// Shares an owned file, because a cycle may span both tables.
    fn recall(&mut self, number: u64, fx: &mut Vec<Effect>) {
        if self.recalled.insert(number) {
            fx.push(Effect::Send(wire::recall(number)));
        }
    }
}

#[cfg(test)]
mod tests;
