// SPDX-License-Identifier: GPL-2.0-only
//! Error numbers as messages and status blocks carry them: negative, and the same on every machine.
//!
//! Functions inside the core fail with [`crate::platform::Error`].

/// No such lock.
pub const ENOENT: i32 = -2;
/// A signal has ended the wait.
pub const EINTR: i32 = -4;
/// The file system has withdrawn.
pub const EIO: i32 = -5;
/// Not to be had at once.
pub const EAGAIN: i32 = -11;
/// No memory, and nothing changed.
pub const ENOMEM: i32 = -12;
/// This node is not the master of the resource.
pub const ENOTBLK: i32 = -15;
/// The lock is not in a state for it.
pub const EBUSY: i32 = -16;
/// The new master has the lock already.
pub const EEXIST: i32 = -17;
/// The message or the arguments make no sense.
pub const EINVAL: i32 = -22;
/// There is room for no more.
pub const ENOSPC: i32 = -28;
/// The conversion would wait for ever.
pub const EDEADLK: i32 = -35;
/// Too many POSIX locks or requests.
pub const ENOLCK: i32 = -37;
/// The node does not have the resource, or not yet.
pub const EBADR: i32 = -53;
/// Members are configured otherwise: what a creator gets to hear.
pub const EPROTO: i32 = -71;
/// This module does not have that.
pub const EOPNOTSUPP: i32 = -95;
/// This node, or a member, has no address yet.
pub const ENOTCONN: i32 = -107;
/// A member did not answer during a join.
pub const ETIMEDOUT: i32 = -110;
/// The operation waits in its queue.
pub const EINPROGRESS: i32 = -115;
/// The waiting operation was cancelled.
pub const ECANCEL: i32 = -0x1_0001;
/// The lock was given up.
pub const EUNLOCK: i32 = -0x1_0002;
