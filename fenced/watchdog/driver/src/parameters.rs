// SPDX-License-Identifier: GPL-2.0-only
//! Finds the value of a module parameter that is not in `/sys/module`.
//!
//! Some drivers log their parameters when they are loaded. If that message is gone or cannot be
//! read, the places from which modprobe takes options are the best evidence.

use std::collections::BTreeMap;
use std::fs;
use std::fs::File;
use std::io::ErrorKind;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;

/// In modprobe's order: a file hides those of the same name in later directories.
const MODPROBE_DIRECTORIES: [&str; 5] = [
    "etc/modprobe.d",
    "run/modprobe.d",
    "usr/local/lib/modprobe.d",
    "usr/lib/modprobe.d",
    "lib/modprobe.d",
];

/// The kernel refuses a read with less room than its next record needs.
const RECORD_MAX: usize = 8192;

pub(crate) fn value(root: &Path, module: &str, parameter: &str) -> Option<String> {
    logged(root, module, parameter)
        .or_else(|| on_command_line(root, module, parameter))
        .or_else(|| configured(root, module, parameter))
}

fn logged(root: &Path, module: &str, parameter: &str) -> Option<String> {
    let (log, prefix) = (kernel_log(root)?, format!("{module}: "));
    let messages = log.lines().filter_map(|line| line.split_once(';'));
    let own = messages.filter_map(|(_, message)| message.strip_prefix(&prefix));
    last_value(own.flat_map(|it| it.split([' ', '(', ')'])), parameter)
}

fn kernel_log(root: &Path) -> Option<String> {
    let mut options = File::options();
    options.read(true).custom_flags(OFlag::O_NONBLOCK.bits());
    let mut file = options.open(root.join("dev/kmsg")).ok()?;
    let (mut log, mut record) = (Vec::new(), [0; RECORD_MAX]);
    loop {
        match file.read(&mut record) {
            Ok(length @ 1..) => log.extend_from_slice(&record[..length]),
            // The next record was overwritten, and reading continues with the oldest one.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Ok(0) | Err(_) => return Some(String::from_utf8_lossy(&log).into_owned()),
        }
    }
}

fn on_command_line(root: &Path, module: &str, parameter: &str) -> Option<String> {
    let line = fs::read_to_string(root.join("proc/cmdline")).ok()?;
    last_value(line.split_whitespace(), &format!("{module}.{parameter}"))
}

fn configured(root: &Path, module: &str, parameter: &str) -> Option<String> {
    let mut files = BTreeMap::new();
    let directories = MODPROBE_DIRECTORIES.map(|it| fs::read_dir(root.join(it)));
    for entry in directories.into_iter().flatten().flatten().flatten() {
        if entry.path().extension().is_some_and(|it| it == "conf") {
            files.entry(entry.file_name()).or_insert(entry.path());
        }
    }
    let texts = Vec::from_iter(files.values().flat_map(fs::read_to_string));
    let text = texts.join("\n").replace("\\\n", " ");
    let options = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()? == "options" && is_same(words.next()?, module)).then_some(words)
    });
    last_value(options.flatten(), parameter)
}

fn last_value<'a>(words: impl Iterator<Item = &'a str>, name: &str) -> Option<String> {
    let pairs = words.filter_map(|word| word.split_once('='));
    let (_, value) = pairs.filter(|(key, _)| is_same(key, name)).last()?;
    Some(value.trim_matches('"').to_owned())
}

/// Hyphens and underscores are interchangeable in the names of modules and parameters.
fn is_same(written: &str, name: &str) -> bool {
    written.replace('-', "_") == name
}
