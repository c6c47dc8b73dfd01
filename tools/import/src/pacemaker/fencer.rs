// SPDX-License-Identifier: GPL-2.0-only
//! Decides whether fenced or Pacemaker fences, and what Pacemaker is shown in a two-node tie.
//!
//! fenced takes over wherever there is a device that it could run. A cluster with only SBD, or
//! with fencing switched off and no devices, keeps that arrangement and runs no fenced, unless
//! sbd is imported too.

use super::properties::switch;
use super::sets::Pairs;
use super::survey;
use super::values;
use crate::document::Item;
use crate::draft::Draft;
use crate::remarks::Remarks;
use crate::source::Place;

/// How Pacemaker fenced, apart from its devices.
#[derive(Debug)]
pub(super) struct Fencer<'a> {
    /// The property that switches fencing off.
    disabled: Option<&'a Item>,
    /// The property that switches watchdog fencing on.
    pub(super) watchdog: Option<&'a Item>,
}

impl<'a> Fencer<'a> {
    pub(super) fn read(properties: &Pairs<'a>, remarks: &mut Remarks) -> Self {
        let settings = &properties.settings;
        let enabled = settings.get_any(&["fencing-enabled", "stonith-enabled"]);
        let watchdog = settings.get_any(&["fencing-watchdog-timeout", "stonith-watchdog-timeout"]);
        Self {
            disabled: switch(enabled, remarks).and_then(|(item, is_on)| (!is_on).then_some(item)),
            watchdog: watchdog.filter(|item| values::duration_ms(item.read()) != Some(0)),
        }
    }

    pub(super) fn translate(
        &mut self,
        configuration: &Item,
        draft: &mut Draft,
        remarks: &mut Remarks,
    ) {
        if draft.replaces_sbd {
            // Pacemaker does not start with this property unless sbd runs.
            let delete = |it: &Item| format!("crm_attribute --name {} --delete", it.name);
            draft.cib_commands.extend(self.watchdog.take().map(delete));
            return self.with_fenced(remarks);
        }
        let primitives = survey::primitives(configuration);
        let devices = primitives
            .iter()
            .filter(|it| super::resources::may_fence(it));
        let (sbd, others): (Vec<&Item>, Vec<&Item>) =
            devices.partition(|it| survey::SBD.contains(&survey::attribute(it, "type")));
        let cause = self.disabled.or(self.watchdog).or(sbd.first().copied());
        match cause.filter(|_| others.is_empty() && draft.devices.is_empty()) {
            Some(cause) => self.without_fenced(cause.place, draft, remarks),
            None => self.with_fenced(remarks),
        }
    }

    fn with_fenced(&self, remarks: &mut Remarks) {
        if let Some(item) = self.disabled {
            let message = format!(
                "{} is false, so Pacemaker did not fence, but fenced will. Make sure that every \
                 node has a method that works, and set the property to true",
                item.name
            );
            remarks.todo(item.place, message);
        }
        if let Some(item) = self.watchdog {
            let message = format!(
                "{}: add --sbd FILE to let fenced use the watchdog, or give every node a fence \
                 device. To leave all fencing to Pacemaker instead, see docs/pacemaker.md",
                item.name
            );
            remarks.todo(item.place, message);
        }
    }

    fn without_fenced(&self, place: Place, draft: &mut Draft, remarks: &mut Remarks) {
        draft.disable_fenced();
        let result = "[fence] has enabled = false: neither fenced nor Conclave's dlm_controld runs";
        if self.disabled.is_some() {
            let message = format!(
                "Pacemaker did not fence, so {result}. If the nodes share storage, remove that \
                 line and give every node a fence method"
            );
            remarks.todo(place, message);
        } else {
            remarks.note(
                place,
                format!("Pacemaker keeps fencing with SBD, so {result}. --sbd FILE replaces SBD"),
            );
        }
        if draft.has_quorum_option("last_man_standing") {
            remarks.todo(
                place,
                "last_man_standing needs fenced; remove it from [quorum]",
            );
        }
    }

    /// Sets `tie_is_quorate` if fencing alone keeps every resource from starting on both nodes.
    pub(super) fn translate_tie(
        &self,
        configuration: &Item,
        properties: &Pairs<'_>,
        draft: &mut Draft,
        remarks: &mut Remarks,
    ) {
        if !draft.has_quorum_option("two_node") {
            return;
        }
        let mut conditional = properties.conditional.iter();
        let conditional = conditional.find(|it| super::properties::concerns_fencing(&it.name));
        let is_partial = configuration.named("crm_config").next().is_none();
        let property = self.disabled.or(self.watchdog).or(conditional);
        let obstacle = property.or(is_partial.then_some(configuration));
        let Some(obstacle) = obstacle.or_else(|| survey::starts_unfenced(configuration)) else {
            draft.groupd.push(("tie_is_quorate", "true".to_owned()));
            let message = "every resource requires fencing, so tie_is_quorate is set: Pacemaker \
                           keeps quorum in a tie, as under corosync. Remove it before you disable \
                           fencing or add a resource that does not require it";
            return remarks.note(Place::NONE, message);
        };
        draft.groupd.push(("tie_is_quorate", "false".to_owned()));
        let cause = format!(
            "tie_is_quorate is false: with this {}, a resource might start on both nodes. Unlike \
             under corosync, the survivor of two nodes loses quorum",
            obstacle.label()
        );
        if draft.runs_fenced() {
            let advice = "if fencing is slow; no-quorum-policy=freeze keeps its resources running";
            remarks.note(obstacle.place, format!("{cause} {advice}"));
        } else {
            let advice = "and cannot take over; add a third node or fence devices";
            remarks.todo(obstacle.place, format!("{cause} {advice}"));
        }
    }
}
