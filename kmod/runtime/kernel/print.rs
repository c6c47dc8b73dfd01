// SPDX-License-Identifier: GPL-2.0-only
//! The kernel log (`include/linux/printk.h`), and panics.

use core::fmt;

/// printk's own limit for one record.
const LINE_LEN_MAX: usize = 1024;

/// printk's log levels.
#[allow(missing_docs)]
pub enum Level {
    Emergency = 0,
    Error = 3,
    Warning = 4,
    Info = 6,
    Debug = 7,
}

/// Logs a line. Without `CONFIG_RUST`, printk cannot format Rust arguments, so this needs a buffer.
#[inline(never)]
pub fn log(level: Level, args: fmt::Arguments<'_>) {
    let (mut line, mut len) = ([0u8; LINE_LEN_MAX], 0);
    let _ = crate::str::format_pieces(args, |piece| {
        let count = piece.len().min(line.len() - len);
        line[len..][..count].copy_from_slice(&piece[..count]);
        len += count;
        true
    });
    // SAFETY: `line` has at least `len` bytes.
    unsafe { bindings::rt_log(level as i32, line.as_ptr(), len as i32) };
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    log(Level::Emergency, format_args!("{info}\n"));
    loop {
        // SAFETY: BUG() may be called in any context.
        unsafe { bindings::rt_bug_on(true) };
    }
}

/// `format_args!`.
#[macro_export]
macro_rules! fmt {
    ($($args:tt)*) => { ::core::format_args!($($args)*) };
}

/// Logs an error.
#[macro_export]
macro_rules! pr_err {
    ($($args:tt)*) => { $crate::print::log($crate::print::Level::Error, format_args!($($args)*)) };
}

/// Logs a warning.
#[macro_export]
macro_rules! pr_warn {
    ($($args:tt)*) => {
        $crate::print::log($crate::print::Level::Warning, format_args!($($args)*))
    };
}

/// Logs information.
#[macro_export]
macro_rules! pr_info {
    ($($args:tt)*) => { $crate::print::log($crate::print::Level::Info, format_args!($($args)*)) };
}

/// Logs a line in a build with debug assertions.
#[macro_export]
macro_rules! pr_debug {
    ($($args:tt)*) => {
        if cfg!(debug_assertions) {
            $crate::print::log($crate::print::Level::Debug, format_args!($($args)*))
        }
    };
}

/// Logs an error the first time that this line runs.
#[macro_export]
macro_rules! pr_err_once {
    ($($args:tt)*) => { $crate::once!($crate::pr_err!($($args)*)) };
}

/// Logs a warning the first time that this line runs.
#[macro_export]
macro_rules! pr_warn_once {
    ($($args:tt)*) => { $crate::once!($crate::pr_warn!($($args)*)) };
}

/// Evaluates the expression the first time that this line runs.
#[macro_export]
macro_rules! once {
    ($action:expr) => {{
        static HAS_RUN: $crate::sync::SetOnce<()> = $crate::sync::SetOnce::new();
        if HAS_RUN.populate(()) {
            $action
        }
    }};
}
