// SPDX-License-Identifier: GPL-2.0-only
//! What cmand and its clients agree on about groups: reserved names, and the shares of its queue.
//!
//! cmand refuses a message if too many bytes of its node are undelivered. Bulk senders cannot
//! recover from that, so each keeps to a window. All groups share one total order, so a window also
//! bounds the delay for the others.

/// The prefix of the groups whose failed members may still hold locks, and are never forgotten.
pub const LOCKS_PREFIX: &str = "dlm:";

/// The prefix of the group of a lockspace.
pub const LOCKSPACE_PREFIX: &str = "dlm:ls:";

/// The group of the nodes that serve corosync's clients. Its members are preferred in a tie.
pub const SERVING: &str = "groupd";

/// The group whose members never wait for fencing, so that its failure prevents no clean leave.
pub const UNGUARDED: &str = "groupd:programs";

/// The most undelivered bytes of one node.
pub const QUEUE_LIMIT: usize = 4 * 1024 * 1024;

/// Additional room for stateless members, which other clients cannot fill.
pub const STATELESS_RESERVE: usize = 1024 * 1024;

/// The window for POSIX locks. A thousand requests are a twentieth of it.
pub const PLOCK_WINDOW: usize = 1024 * 1024;

/// The window for reports of lock waits.
pub const WAITS_WINDOW: usize = 8 * 1024;

/// The window for CPG messages. Their sender is stateless.
pub const CPG_WINDOW: usize = 256 * 1024;

/// The window for groupd's services to programs. Their sender is stateless.
pub const PROGRAMS_WINDOW: usize = 64 * 1024;

// The other half is for headers, and for senders without a window.
const _: () = assert!(CPG_WINDOW + PROGRAMS_WINDOW <= STATELESS_RESERVE / 2);
const _: () = assert!(PLOCK_WINDOW + WAITS_WINDOW + STATELESS_RESERVE / 2 <= QUEUE_LIMIT / 2);
