// SPDX-License-Identifier: GPL-2.0-only
//! Recognizes `stonith_admin --confirm` in the messages of Pacemaker's fencer.
//!
//! Pacemaker runs no agent for a manual confirmation, so fenced would keep waiting. The fencer that
//! receives the command broadcasts the result once, with "a human" as the delegate. That message is
//! part of Pacemaker's rolling upgrades, so it is the same in releases 2 and 3.

/// The name of the fencer's group, with the terminator that Pacemaker includes.
const GROUP: &[u8] = b"stonith-ng\0";

/// The message is a few hundred bytes. Histories, which also name delegates, can be much longer.
const LENGTH_LIMIT: usize = 4096;

/// The name of the node that a message of a local client confirms as fenced.
pub(crate) fn target(group: &[u8], payload: &[u8]) -> Option<String> {
    if group != GROUP || payload.len() > LENGTH_LIMIT {
        return None;
    }
    let text = String::from_utf8_lossy(payload);
    // XML escapes quotes and brackets within values.
    let attribute = |element: &str, name: &str| {
        let tag = text
            .split_once(&format!("<{element}"))?
            .1
            .split_once('>')?
            .0;
        Some(tag.split_once(&format!(" {name}=\""))?.1.split_once('"')?.0)
    };
    let result = |name| attribute("st_notify_fence", name);
    let is_confirmation = attribute("st-reply", "st_op") == Some("st_notify")
        && result("st_delegate") == Some("a human")
        && result("rc-code") == Some("0");
    result("st_target")
        .filter(|_| is_confirmation)
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_manual_confirmation_has_a_target() {
        let message = "\0\x01<st-reply t=\"st_notify\" st_op=\"st_notify\"><st_calldata>\
                       <st_notify_fence st_target=\"n2\" st_delegate=\"a human\" rc-code=\"0\"/>";
        assert_eq!(target(GROUP, message.as_bytes()).as_deref(), Some("n2"));
        assert_eq!(target(b"cib\0", message.as_bytes()), None);
        for (from, to) in [
            ("a human", "n1"),
            ("\"0\"", "\"1\""),
            ("op=\"st_notify", "op=\"st_fence_history"),
        ] {
            assert_eq!(target(GROUP, message.replace(from, to).as_bytes()), None);
        }
    }
}
