// SPDX-License-Identifier: GPL-2.0-only
//! One test for each rule of a debt.

use super::*;

const TIMEOUT_MS: u64 = 20_000;

const CUT: Cut = Cut {
    limit_ms: TIMEOUT_MS,
    may_resume: false,
    is_transferable: true,
};

#[derive(Default)]
struct Lab {
    debts: Debts,
    now: Instant,
    activity: Activity,
    jobs: Vec<Job>,
    cancelled: Vec<u64>,
    saved: Vec<Owed>,
}

fn switch() -> Switch {
    Switch {
        node: NodeId(2),
        method: "power".into(),
    }
}

impl Lab {
    fn switching_off() -> Self {
        let mut lab = Self::default();
        lab.activity.is_being_fenced = true;
        lab.feed(Input::SwitchingOff(switch(), CUT));
        lab
    }

    fn feed(&mut self, input: Input) {
        let output = self.debts.handle(self.now, input);
        self.execute(Vec::from_iter(output));
        self.advance(0);
    }

    fn advance(&mut self, ms: u64) {
        self.now = self.now.after(ms);
        let out = self.debts.poll(self.now, |_| self.activity);
        self.execute(out);
    }

    fn execute(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Start(job) => self.jobs.push(job),
                Output::Cancel(number) => self.cancelled.push(number),
                Output::Save(owed) => self.saved = owed,
            }
        }
    }

    /// Ends the one running job, and returns whether it has only read.
    #[track_caller]
    fn finish(&mut self, result: Result<(), &str>) -> bool {
        assert_eq!(self.jobs.len(), 1);
        let job = self.jobs.remove(0);
        self.feed(match result {
            Err(text) if job.only_reads => Input::StillOff(job.number, text.to_owned()),
            result => Input::Ended(job.number, result.map_err(str::to_owned)),
        });
        job.only_reads
    }
}

#[test]
fn a_confirmed_off_is_followed_by_one_on_when_the_device_is_free() {
    let mut lab = Lab::switching_off();
    assert_eq!((lab.jobs.len(), lab.saved.len()), (0, 1));
    lab.activity.is_device_needed = true;
    lab.feed(Input::Off(switch()));
    assert_eq!(lab.jobs, []);
    lab.activity.is_device_needed = false;
    lab.advance(0);
    assert!(!lab.finish(Ok(())));
    assert_eq!(lab.saved, []);
    assert_eq!(lab.debts.next_timeout(|_| lab.activity), None);
}

#[test]
fn an_unconfirmed_off_stays_while_the_node_is_being_fenced() {
    let mut lab = Lab::switching_off();
    lab.advance(100 * TIMEOUT_MS);
    assert_eq!(lab.debts.next_timeout(|_| lab.activity), None);
    assert_eq!(lab.jobs, []);
    lab.activity.is_being_fenced = false;
    lab.advance(0);
    lab.finish(Ok(()));
    assert_eq!(lab.saved, []);
}

#[test]
fn the_on_is_repeated_if_a_cancelled_off_could_overtake_it() {
    let mut lab = Lab::switching_off();
    lab.activity.is_being_fenced = false;
    lab.advance(1);
    lab.finish(Ok(()));
    assert_eq!(
        lab.debts.next_timeout(|_| lab.activity),
        Some(Instant(TIMEOUT_MS))
    );
    lab.advance(TIMEOUT_MS);
    lab.finish(Ok(()));
    assert_eq!(lab.saved, []);
}

#[test]
fn the_on_is_repeated_if_the_off_of_an_earlier_attempt_could_overtake_it() {
    let mut lab = Lab::switching_off();
    lab.advance(1000);
    lab.feed(Input::SwitchingOff(switch(), CUT));
    lab.feed(Input::Off(switch()));
    lab.finish(Ok(()));
    assert_eq!(lab.saved.len(), 1);
    lab.advance(TIMEOUT_MS);
    lab.finish(Ok(()));
    assert_eq!(lab.saved, []);
}

#[test]
fn a_failing_on_is_reported_and_finally_only_checked() {
    let mut lab = Lab::switching_off();
    lab.feed(Input::Off(switch()));
    for attempt in 0..ATTEMPTS + 2 {
        assert_eq!(lab.finish(Err("no power")), attempt >= ATTEMPTS);
        assert!(lab.debts.failures().eq([(&switch(), "no power")]));
        lab.advance(RETRY_MS);
    }
    lab.finish(Ok(()));
    assert_eq!(lab.debts.failures().count(), 0);
}

#[test]
fn an_acknowledged_node_is_not_switched_on_even_by_the_next_daemon() {
    let mut lab = Lab::switching_off();
    lab.debts.note_acknowledged(NodeId(2));
    lab.advance(0);
    lab.debts = Debts::new(lab.saved.clone());
    lab.activity.is_being_fenced = false;
    lab.advance(0);
    lab.advance(TIMEOUT_MS);
    assert!(lab.finish(Err("it is off")));
}

#[test]
fn the_next_daemon_waits_until_the_off_cannot_overtake_its_on() {
    let mut lab = Lab::switching_off();
    lab.debts = Debts::new(lab.saved.clone());
    lab.activity.is_being_fenced = false;
    lab.advance(1000);
    lab.advance(TIMEOUT_MS - 1);
    assert_eq!(lab.jobs, []);
    lab.advance(1);
    lab.finish(Ok(()));
    assert_eq!(lab.saved, []);
}

#[test]
fn two_nodes_are_switched_on_one_after_the_other() {
    let mut lab = Lab::switching_off();
    let other = Switch {
        node: NodeId(3),
        ..switch()
    };
    lab.feed(Input::SwitchingOff(other.clone(), CUT));
    lab.feed(Input::Off(switch()));
    lab.feed(Input::Off(other));
    lab.finish(Ok(()));
    lab.finish(Ok(()));
    assert_eq!(lab.saved, []);
}

#[test]
fn a_new_off_cancels_the_on_and_ignores_its_result() {
    let mut lab = Lab::switching_off();
    lab.feed(Input::Off(switch()));
    lab.feed(Input::SwitchingOff(switch(), CUT));
    assert_eq!(lab.cancelled, [lab.jobs[0].number]);
    lab.finish(Ok(()));
    assert_eq!(lab.saved.len(), 1);
}

#[test]
fn an_on_that_began_before_the_confirmation_is_repeated() {
    let mut lab = Lab::switching_off();
    lab.activity.is_being_fenced = false;
    lab.advance(10);
    lab.advance(10);
    lab.feed(Input::Off(switch()));
    lab.finish(Ok(()));
    lab.finish(Ok(()));
    assert!(lab.saved.is_empty() && lab.jobs.is_empty());
}

#[test]
fn a_guest_that_may_be_suspended_is_started_only_after_it_was_switched_off() {
    for (result, only_reads) in [
        (Input::Off(switch()), false),
        (Input::FoundOff(switch()), true),
    ] {
        let mut lab = Lab::default();
        lab.activity.is_being_fenced = true;
        let may_resume = true;
        lab.feed(Input::SwitchingOff(switch(), Cut { may_resume, ..CUT }));
        assert_eq!(lab.saved[0].attempts_left, 0);
        lab.feed(result);
        assert_eq!(lab.finish(Ok(())), only_reads);
    }
    let mut lab = Lab::switching_off();
    lab.feed(Input::FoundOff(switch()));
    assert!(!lab.finish(Ok(())));
}

#[test]
fn a_guest_that_a_cancelled_off_has_stopped_is_started() {
    for is_running in [true, false] {
        let mut lab = Lab::default();
        let may_resume = true;
        lab.activity.is_being_fenced = true;
        lab.feed(Input::SwitchingOff(switch(), Cut { may_resume, ..CUT }));
        lab.activity.is_being_fenced = false;
        lab.activity.is_running = is_running;
        lab.advance(1000);
        lab.finish(Ok(()));

        lab.activity.is_being_fenced = true;
        lab.advance(TIMEOUT_MS);
        lab.feed(Input::SwitchingOff(switch(), Cut { may_resume, ..CUT }));
        lab.feed(Input::FoundOff(switch()));
        let only_reads = lab.finish(Ok(()));
        assert_eq!(only_reads, !is_running);
    }
}

#[test]
fn an_acknowledgement_that_the_daemon_has_missed_keeps_the_node_off() {
    let mut lab = Lab {
        debts: Debts::new(Lab::switching_off().saved),
        ..Lab::default()
    };
    lab.activity.is_acknowledged = true;
    lab.advance(0);
    lab.advance(TIMEOUT_MS);
    assert!(lab.finish(Err("off")));
}

/// What the daemon of this node knows after n1 has announced its `off` for n2.
fn surety(own: u32) -> Sureties {
    let debts = Lab::switching_off().debts.transferable();
    let mut sureties = Sureties::new(NodeId(own));
    sureties.handle_announcement(Instant::default(), NodeId(1), debts);
    sureties
}

fn group(members: &[u32]) -> crate::GroupView {
    crate::GroupView {
        group: String::new(),
        number: 2,
        view: 2,
        members: members.iter().copied().map(NodeId).collect(),
        joined: Vec::new(),
        departed: Vec::new(),
        lost: Vec::new(),
    }
}

#[test]
fn the_lowest_other_daemon_pays_for_one_that_has_left_after_the_announced_time() {
    for (own, members, pays) in [
        (3, &[2, 3, 4][..], true),
        (4, &[2, 3, 4], false),
        (2, &[2, 3, 4], false),
        (3, &[1, 3], false),
    ] {
        let mut lab = Lab::default();
        surety(own).handle_group(lab.now, &group(members), &mut lab.debts);
        lab.advance(TIMEOUT_MS - 1);
        assert_eq!(lab.jobs, []);
        lab.advance(1);
        assert_eq!(lab.jobs.len(), usize::from(pays), "n{own} of {members:?}");
    }
}

#[test]
fn a_daemon_without_quorum_pays_unless_the_debt_is_paid_acknowledged_or_old() {
    let pays = |age_ms, change: fn(&mut Sureties)| {
        let mut lab = Lab::default();
        let mut sureties = surety(4);
        change(&mut sureties);
        lab.advance(age_ms);
        sureties.handle_lost_quorum(lab.now, &mut lab.debts);
        lab.advance(TIMEOUT_MS);
        lab.jobs.iter().any(|job| !job.only_reads)
    };
    assert!(pays(3_599_999, |_| {}));
    assert!(!pays(3_600_000, |_| {}));
    assert!(!pays(0, |sureties| sureties.note_acknowledged(NodeId(2))));
    assert!(!pays(0, |sureties| sureties.handle_announcement(
        Instant::default(),
        NodeId(1),
        Vec::new()
    )));
}

#[test]
fn debts_are_announced_for_each_off_for_each_new_daemon_and_when_they_are_paid() {
    let mut lab = Lab::switching_off();
    let mut sureties = Sureties::new(NodeId(1));
    let first = sureties.poll(&lab.debts);
    assert!(first.is_some() && sureties.poll(&lab.debts).is_none());
    sureties.note_switching_off();
    assert_eq!(sureties.poll(&lab.debts), first);
    let mut larger = group(&[1, 3]);
    larger.joined.push(NodeId(3));
    sureties.handle_group(lab.now, &larger, &mut lab.debts);
    assert_eq!(sureties.poll(&lab.debts), first);
    lab.feed(Input::Off(switch()));
    lab.finish(Ok(()));
    let paid = crate::wire::Message::Owes { debts: Vec::new() };
    assert_eq!(sureties.poll(&lab.debts), Some(paid));
}

#[test]
fn a_device_that_rejects_the_login_is_read_rarely_until_its_node_runs() {
    let mut lab = Lab::switching_off();
    lab.debts.note_acknowledged(switch().node);
    lab.activity.is_being_fenced = false;
    lab.advance(0);
    let job = lab.jobs.remove(0);
    lab.feed(Input::Ended(job.number, Err("wrong password".into())));
    assert_eq!(
        lab.debts.next_timeout(|_| lab.activity),
        Some(Instant(FAILED_READ_MS))
    );
    lab.activity.is_running = true;
    assert_eq!(
        lab.debts.next_timeout(|_| lab.activity),
        Some(Instant(RETRY_MS))
    );
}

#[test]
fn a_guest_that_was_found_off_is_read_although_a_tie_has_kept_it_in_the_view() {
    let mut lab = Lab::default();
    lab.activity.is_being_fenced = true;
    lab.activity.is_running = true;
    let cut = Cut {
        may_resume: true,
        ..CUT
    };
    lab.feed(Input::SwitchingOff(switch(), cut));
    lab.feed(Input::FoundOff(switch()));
    assert!(!lab.jobs[0].is_node_running);
    assert!(lab.finish(Err("off")));
    lab.advance(RETRY_MS);
    assert!(lab.jobs[0].is_node_running);
}
