// SPDX-License-Identifier: GPL-2.0-only
//! Translates sbd's environment file and command line into `[watchdog]`.
//!
//! An option in `SBD_OPTS` overrides its variable, and the disks' headers override the timeout.
//! What Pacemaker did with sbd arrives in [`Draft::sbd`].

mod disks;
mod options;
mod syntax;
mod times;

pub(super) use self::syntax::parse;
use super::document::Item;
use super::document::Settings;
use super::draft::Draft;
use super::machine::Machine;
use super::pacemaker::values;
use super::remarks::Remarks;
use super::source::Place;
use super::toml::text;

/// The default of both sbd and cluster.toml.
const DEVICE: &str = "/dev/watchdog";

/// Variables and options without effect, with the reason.
const WITHOUT_EFFECT: [(&str, &str); 4] = [
    (
        "SBD_PACEMAKER SBD_SYNC_RESOURCE_STARTUP -P -c",
        "the watchdog follows cmand's quorum, not Pacemaker",
    ),
    (
        "SBD_MOVE_TO_ROOT_CGROUP SBD_PIDFILE -p -D -R -v -5",
        "specific to sbd's process",
    ),
    (
        "-s -t -F",
        "a missing or failed disk is retried without a limit",
    ),
    ("-2 -3 -4", "sbd uses it only to create a disk"),
];

pub(super) fn translate(
    root: &Item,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    syntax::remark_on_shell(root, remarks);
    if root.children.is_empty() {
        let message = "the file has no settings, so it is not known whether sbd used disks; import \
                       the file of a node on which sbd runs";
        remarks.todo(root.place, message);
    }
    if draft.sbd.is_none() {
        let message = "no CIB was read, so sbd's fencing action, delays and hosts are not known; \
                       if the cluster has Pacemaker, add --cib FILE";
        remarks.note(Place::NONE, message);
    }
    let all = Settings::last_wins(&[root]);
    // Its options are settings of their own.
    all.get("SBD_OPTS").map(Item::read);
    device(&all, draft, remarks);
    let headers = disks::translate(&all, machine, draft, remarks);
    times::translate(&all, &headers, draft, remarks);
    causes_of_a_reset(&all, remarks);
    action(&all, remarks);
    startup(&all, remarks);
    slot_name(&all, draft, remarks);
    for (names, reason) in WITHOUT_EFFECT {
        all.dismiss(names, reason);
    }
    remarks.note(
        Place::NONE,
        "[watchdog] replaces sbd on every node, so check that the other nodes have the same file. \
         Disable sbd.service and enable fenced-watchdog.service. Unlike sbd, a node is reset \
         without a sync. Virtual machines also need allow_guest; see docs/watchdog.md",
    );
}

/// Reads the setting in effect. sbd ignores an empty variable.
fn get<'a>(all: &Settings<'a>, names: &[&str]) -> Option<&'a Item> {
    all.get_any(names).filter(|item| !item.read().is_empty())
}

/// Reads every use of an option.
fn repeated<'a>(all: &Settings<'a>, name: &str) -> Vec<&'a Item> {
    let uses = all.iter().filter(|item| item.name == name);
    uses.inspect(|item| _ = item.read()).collect()
}

/// The setting that switches a feature off: an even count of its option, or else its variable.
fn switched_off<'a>(
    all: &Settings<'a>,
    option: &str,
    variable: &str,
    remarks: &mut Remarks,
) -> Option<&'a Item> {
    let uses = Vec::from_iter(all.iter().filter(|item| item.name == option));
    if let Some(first) = uses.first() {
        return uses.len().is_multiple_of(2).then_some(first);
    }
    let item = all.get(variable).filter(|item| !item.peek().is_empty())?;
    let is_on = values::boolean(item.peek());
    let is_on = is_on.or_else(|| remarks.parse(item, "yes or no", values::boolean))?;
    (!is_on).then_some(item)
}

fn device(all: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let mut device = get(all, &["-w", "SBD_WATCHDOG_DEV"]);
    let null = device.take_if(|item| item.peek() == "/dev/null");
    if let Some(item) = switched_off(all, "-W", "SBD_WATCHDOG", remarks).or(null) {
        let message = "sbd ran without a watchdog, but one is needed here; give every node one, \
                       and check device in [watchdog]";
        remarks.todo(item.place, message);
    }
    all.dismiss("-W SBD_WATCHDOG", "the watchdog is always used");
    let is_path = |text: &str| text.starts_with('/') && !text.contains([' ', '\t', ';']);
    let path = |text: &str| is_path(text).then(|| text.to_owned());
    let device = device.and_then(|item| remarks.parse(item, "the path of a device", path));
    let device = device.as_deref().unwrap_or(DEVICE);
    draft.watchdog.push(("device", text(device)));
}

fn causes_of_a_reset(all: &Settings<'_>, remarks: &mut Remarks) {
    let pacemaker = switched_off(all, "-P", "SBD_PACEMAKER", remarks);
    if let Some(item) = pacemaker.or(switched_off(all, "-c", "", remarks)) {
        let message = format!(
            "{}: sbd did not watch the cluster. Here a quorate node survives the loss of its pill \
             disks, and without disks an inquorate node is reset; check that this is acceptable",
            item.name
        );
        remarks.todo(item.place, message);
    }
    for (option, problem) in [
        (
            "-z",
            "sbd reset an inquorate node although it could read the disks. Here that node keeps \
             running until it is fenced; remove the disks to have it reset",
        ),
        (
            "-Z",
            "sbd ran in debug mode, which changes or prevents resets. Here nodes are really reset",
        ),
    ] {
        if let Some(item) = repeated(all, option).first() {
            remarks.todo(item.place, format!("{option}: {problem}"));
        }
    }
}

fn action(all: &Settings<'_>, remarks: &mut Remarks) {
    if let Some(item) = get(all, &["-r", "SBD_TIMEOUT_ACTION"]) {
        let is_kept = |word| ["flush", "noflush", "reboot"].contains(&word);
        let (name, value) = (&item.name, item.peek());
        if value.split(',').map(str::trim).all(is_kept) {
            remarks.note(item.place, format!("{name}: the watchdog resets the node"));
        } else {
            let message = format!(
                "{name} is {value:?}, but here the watchdog always resets the node, without a \
                 crash dump. To keep a reset node out of the cluster, do not start cmand at boot"
            );
            remarks.todo(item.place, message);
        }
    }
    if let Some(item) = get(all, &["-C"]).filter(|item| item.peek() != "0") {
        let message = "-C: the watchdog is not extended for a crash dump, and cuts it short";
        remarks.todo(item.place, message);
    }
}

fn startup(all: &Settings<'_>, remarks: &mut Remarks) {
    let mode = get(all, &["-S", "SBD_STARTMODE"]);
    if let Some(item) = mode.filter(|item| !["always", "0"].contains(&item.peek())) {
        let message = format!(
            "{}: here a node clears its pill and rejoins after a reset; to prevent that, do not \
             start cmand at boot",
            item.name
        );
        remarks.todo(item.place, message);
    }
    let delay = get(all, &["SBD_DELAY_START"]);
    if let Some(item) = delay.filter(|item| values::boolean(item.peek()) != Some(false)) {
        let message = "SBD_DELAY_START: cmand starts without a delay. fenced needs none, but \
                       Pacemaker can have a node reset again that rejoins very soon. To keep the \
                       delay, give cmand.service an ExecStartPre that sleeps, and a longer \
                       TimeoutStartSec";
        remarks.todo(item.place, message);
    }
}

fn slot_name(all: &Settings<'_>, draft: &Draft, remarks: &mut Remarks) {
    let Some(item) = get(all, &["-n"]) else {
        return;
    };
    let mut names = draft.nodes.iter().map(|node| &node.name);
    let (name, rule) = (item.peek(), "each node uses the slot with its node name");
    if names.any(|node| node.eq_ignore_ascii_case(name)) {
        remarks.note(item.place, format!("-n: {rule}"));
    } else {
        let message = format!(
            "-n: sbd ran as {name:?}, which is not a node's name. Here {rule}; `fence_tool disk \
             add` creates one"
        );
        remarks.todo(item.place, message);
    }
}
