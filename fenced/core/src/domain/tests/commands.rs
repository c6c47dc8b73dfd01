// SPDX-License-Identifier: GPL-2.0-only
//! An operator's command that has failed has no later effect.

use super::*;
use crate::domain::commands::Command;
use crate::domain::commands::Commands;
use crate::domain::commands::Failure;
use crate::domain::commands::Step;
use crate::domain::commands::Undelivered;

/// A command on n1 about n3.
struct Operator(Commands);

fn fence() -> Command {
    let reason = "test".to_owned();
    Command::Fence { reason }
}

fn set_quorum(bus: &mut Bus, quorate: bool) {
    bus.one(N1, |it, now, fx| it.handle_quorum(now, quorate, fx));
}

impl Operator {
    fn runs(command: Command, bus: &Bus) -> Self {
        let mut commands = Commands::default();
        commands.begin(1, N3, command, &bus.domains[&N1]);
        Self(commands)
    }

    /// Queues the command's messages without delivering them, and returns its answer.
    fn poll(&mut self, bus: &mut Bus) -> Option<Result<(), Failure>> {
        loop {
            match self.0.poll(bus.now, &bus.domains[&N1])? {
                Step::Send(message) => {
                    self.0.note_sent(&message);
                    bus.pending.push_back((N1, *message));
                }
                Step::Answer(_, result) => return Some(result),
            }
        }
    }

    fn deliver(&mut self, bus: &mut Bus) -> Option<Result<(), Failure>> {
        bus.run();
        self.0.handle_delivered(1);
        self.poll(bus)
    }

    fn wait(&mut self, bus: &mut Bus) -> Option<Result<(), Failure>> {
        assert_eq!(self.poll(bus), None);
        bus.now = self.0.next_timeout()?;
        self.poll(bus)
    }
}

#[test]
fn a_quorate_node_has_a_member_fenced() {
    let mut bus = Bus::three();
    let mut operator = Operator::runs(fence(), &bus);
    assert_eq!(operator.poll(&mut bus), None);
    assert_eq!(operator.deliver(&mut bus), None);
    assert_eq!(operator.deliver(&mut bus), Some(Ok(())));
    assert_eq!(bus.fenced, [(N1, N3)]);
    assert_eq!(operator.0.undelivered(N3), None);
}

#[test]
fn a_command_that_failed_without_quorum_does_nothing_after_the_repair() {
    for is_detected in [true, false] {
        for (command, victims) in [
            (fence(), vec![]),
            (Command::Acknowledge { at: 1 }, vec![N3]),
        ] {
            let mut bus = Bus::three();
            if !victims.is_empty() {
                bus.kill(3);
            }
            set_quorum(&mut bus, !is_detected);
            let mut operator = Operator::runs(command, &bus);
            assert_eq!(operator.poll(&mut bus), None);
            set_quorum(&mut bus, false);
            assert_eq!(operator.wait(&mut bus), Some(Err(Failure::Inquorate)));
            set_quorum(&mut bus, true);
            assert_eq!(operator.deliver(&mut bus), None);
            bus.run();
            assert_eq!(bus.victims(N2), victims);
        }
    }
}

#[test]
fn a_command_whose_client_has_gone_does_nothing() {
    let mut bus = Bus::three();
    let mut operator = Operator::runs(fence(), &bus);
    assert_eq!(operator.poll(&mut bus), None);
    operator.0.withdraw(1);
    assert_eq!(operator.deliver(&mut bus), None);
    bus.run();
    assert_eq!(bus.fenced, []);
}

#[test]
fn a_command_that_cannot_be_withdrawn_is_shown_and_spares_the_next_boot() {
    let mut bus = Bus::three();
    let mut operator = Operator::runs(fence(), &bus);
    assert_eq!(operator.poll(&mut bus), None);
    assert_eq!(operator.deliver(&mut bus), None);
    let late = bus.pending.pop_front().unwrap();
    set_quorum(&mut bus, false);
    assert_eq!(operator.wait(&mut bus), None, "it must not report failure");
    operator.0.withdraw(1);
    assert_eq!(
        operator.0.undelivered(N3),
        Some(&Undelivered::Accusation("test".into()))
    );
    bus.kill(3);
    bus.agent(N1, N3, true);
    bus.run();
    bus.cluster_join(&[3]);
    bus.pending.push_back(late);
    assert_eq!(operator.deliver(&mut bus), None);
    assert_eq!(operator.0.undelivered(N3), None);
    assert_eq!(bus.fenced.len(), 1);
}

#[test]
fn an_acknowledgement_does_not_clear_a_later_failure() {
    let mut bus = Bus::three();
    bus.kill(3);
    let mut operator = Operator::runs(Command::Acknowledge { at: 1 }, &bus);
    assert_eq!(operator.poll(&mut bus), None);
    bus.cluster_join(&[3]);
    bus.kill(3);
    assert_eq!(operator.deliver(&mut bus), Some(Err(Failure::Outdated)));
    assert_eq!(bus.victims(N2), [N3]);
}

#[test]
fn a_daemons_accusation_waits_for_quorum() {
    let mut bus = Bus::three();
    set_quorum(&mut bus, false);
    let (boot_id, reason) = (None, "test".to_owned());
    let mut daemon = Operator::runs(Command::Accuse { boot_id, reason }, &bus);
    assert_eq!(daemon.wait(&mut bus), None);
    set_quorum(&mut bus, true);
    assert_eq!(daemon.deliver(&mut bus), Some(Ok(())));
    assert_eq!(bus.fenced, [(N1, N3)]);
}

#[test]
fn unfencing_succeeds_without_quorum() {
    let mut bus = Bus::three();
    set_quorum(&mut bus, false);
    let mut operator = Operator::runs(Command::Unfence, &bus);
    assert_eq!(operator.poll(&mut bus), Some(Ok(())));
    assert_eq!(bus.pending.len(), 1, "the others learn of it later");
}
