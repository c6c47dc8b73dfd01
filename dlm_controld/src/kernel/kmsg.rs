// SPDX-License-Identifier: GPL-2.0-only
//! Finds the in-tree module's pending leaves in the kernel log.
//!
//! That module sends one uevent for a leave and then waits without a timeout. Neither sysfs nor
//! configfs shows the wait, so the log is the only other evidence. The log loses its oldest records
//! first, so it can miss a pending leave, but cannot show one that has ended.

use std::fmt::Write;

/// The module's message when it starts to wait for the answer to a leave.
const LEAVING: &str = "leaving the lockspace group...";

/// The beginnings of its messages that end that wait, or belong to a later lockspace.
const NOT_LEAVING: [&str; 2] = ["group event done ", "joining the lockspace group..."];

/// Priorities from this one on have a facility that user space can write.
const USER_PRIORITY: u32 = 8;

/// Whether a lockspace waits for the answer to its leave. `log` has the records of `/dev/kmsg`.
pub(super) fn is_leaving(log: &str, lockspace: &str) -> bool {
    let prefix = format!("dlm: {}: ", escape(lockspace));
    let messages = log.lines().rev().filter_map(kernel_message);
    messages
        .filter_map(|message| message.strip_prefix(&prefix))
        .take_while(|text| !NOT_LEAVING.iter().any(|start| text.starts_with(start)))
        .any(|text| text == LEAVING)
}

/// The text of a record `PRIORITY,SEQUENCE,TIME,FLAGS;TEXT`, if the kernel wrote it.
fn kernel_message(record: &str) -> Option<&str> {
    let (header, text) = record.split_once(';')?;
    let priority: u32 = header.split(',').next()?.parse().ok()?;
    (priority < USER_PRIORITY).then_some(text)
}

/// A name as `/dev/kmsg` shows it.
fn escape(name: &str) -> String {
    let mut text = String::new();
    for byte in name.bytes() {
        if (b' '..=b'~').contains(&byte) && byte != b'\\' {
            text.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kernels_last_request_of_that_lockspace_counts() {
        let leaving = "6,7,100,-;dlm: web: leaving the lockspace group...\n";
        assert!(is_leaving(leaving, "web"));
        assert!(!is_leaving(leaving, "we"));
        assert!(!is_leaving("", "web"));
        assert!(!is_leaving(&leaving.replacen('6', "14", 1), "web"));
        for (later, is_pending) in [
            ("6,8,101,-;dlm: web: dlm_recover 5", true),
            ("6,8,101,-;dlm: db: group event done 0", true),
            ("6,8,101,-;dlm: web: group event done 0", false),
            ("6,8,101,-;dlm: web: group event done 0 0", false),
            ("6,8,101,-;dlm: web: joining the lockspace group...", false),
        ] {
            let log = format!("{leaving}{later}\n");
            assert_eq!(is_leaving(&log, "web"), is_pending, "{later}");
        }
    }

    #[test]
    fn names_are_compared_as_the_log_escapes_them() {
        let log = "6,7,100,-;dlm: a\\x0a\\x5c\\xc3\\xa4: leaving the lockspace group...\n";
        assert!(is_leaving(log, "a\n\\ä"));
    }
}
