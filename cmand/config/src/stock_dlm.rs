// SPDX-License-Identifier: GPL-2.0-only
//! The options of the stock dlm_controld, as resource agents and crmsh pass them.
//!
//! None of them changes anything here. An option is accepted if it agrees with the configuration,
//! or if it concerns only logging or the stock daemon's own fencing.

use crate::Config;

/// What an option means for Conclave.
#[derive(Clone, Copy)]
enum Meaning {
    /// It must have the value of this key in `[dlm]`.
    Key(&'static str, fn(&Config) -> u32),
    /// It must have one of these values.
    OneOf(&'static [&'static str]),
    /// It has no effect. The text is the value that describes Conclave's behaviour.
    Ignored(&'static str),
}

use Meaning::Ignored;
use Meaning::Key;
use Meaning::OneOf;

/// The long name, the short name if any, and the meaning of each option.
const OPTIONS: &[(&str, &str, Meaning)] = &[
    ("daemon_debug", "D", Ignored("0")),
    ("foreground", "", Ignored("0")),
    (
        "log_debug",
        "K",
        Key("log_debug", |it| it.dlm.log_debug.into()),
    ),
    ("protocol", "r", OneOf(&["tcp", "detect", "0", "2"])),
    ("port", "R", OneOf(&["21064"])),
    ("debug_logfile", "L", Ignored("0")),
    ("mark", "", OneOf(&["0"])),
    (
        "enable_plock",
        "p",
        Key("enable_plock", |it| it.dlm.enable_plock.into()),
    ),
    ("plock_debug", "P", Ignored("0")),
    (
        "plock_rate_limit",
        "l",
        Key("plock_rate_limit", |it| it.dlm.plock_rate_limit),
    ),
    (
        "plock_ownership",
        "o",
        Key("plock_ownership", |it| it.dlm.plock_ownership.into()),
    ),
    (
        "drop_resources_time",
        "t",
        Key("drop_resources_time_ms", |it| it.dlm.drop_resources_time_ms),
    ),
    (
        "drop_resources_count",
        "c",
        Key("drop_resources_count", |it| it.dlm.drop_resources_count),
    ),
    (
        "drop_resources_age",
        "a",
        Key("drop_resources_age_ms", |it| it.dlm.drop_resources_age_ms),
    ),
    ("post_join_delay", "j", Ignored("0")),
    ("enable_fencing", "f", Ignored("1")),
    ("enable_concurrent_fencing", "", Ignored("1")),
    ("enable_startup_fencing", "s", Ignored("0")),
    ("repeat_failed_fencing", "", Ignored("1")),
    ("enable_quorum_fencing", "q", Ignored("1")),
    (QUORUM_LOCKSPACE, "", Ignored("1")),
    ("enable_helper", "", Ignored("1")),
];

/// The option that makes the stock daemon wait for quorum before it restarts a lockspace.
pub const QUORUM_LOCKSPACE: &str = "enable_quorum_lockspace";

/// The options whose value may be left out.
const SWITCHES: [&str; 5] = [
    "daemon_debug",
    "foreground",
    "log_debug",
    "debug_logfile",
    "plock_debug",
];

impl Meaning {
    fn value(self, config: &Config) -> String {
        match self {
            Key(_, of) => of(config).to_string(),
            OneOf(values) => values[0].to_owned(),
            Ignored(value) => value.to_owned(),
        }
    }
}

/// Every option with the value that is in effect.
pub fn values(config: &Config) -> impl Iterator<Item = (&'static str, String)> {
    OPTIONS
        .iter()
        .map(|(name, _, meaning)| (*name, meaning.value(config)))
}

/// Checks one setting, and returns a warning if it is ignored.
///
/// # Errors
/// Why it cannot be had, and what to do instead.
pub fn check(name: &str, value: &str, config: &Config) -> Result<Option<String>, String> {
    let found = OPTIONS.iter().find(|(known, ..)| *known == name);
    let (.., meaning) = found.ok_or_else(|| format!("unknown option {name:?}"))?;
    let setting = format!("{name}={}", value.escape_debug());
    match *meaning {
        _ if value == meaning.value(config) => Ok(None),
        Ignored(_) => Ok(Some(format!(
            "{setting} has no effect; see dlm_controld(8)"
        ))),
        OneOf(values) if values.contains(&value) => Ok(None),
        OneOf(values) => Err(format!(
            "{setting} is not supported; use {name}={}",
            values[0]
        )),
        Key(key, _) => Err(format!(
            "{setting} differs from the configuration; set {key} in [dlm] of cluster.toml"
        )),
    }
}

/// Splits an argument into an option's long name and the value that is attached to it.
fn option(argument: &str) -> Option<(&'static str, Option<&str>)> {
    OPTIONS.iter().find_map(|(name, short, _)| {
        let value = match argument.strip_prefix("--") {
            Some(long) if long == *name => "",
            Some(long) => long.strip_prefix(name)?.strip_prefix('=')?,
            None if short.is_empty() => return None,
            None => argument.strip_prefix('-')?.strip_prefix(short)?,
        };
        Some((*name, Some(value).filter(|it| !it.is_empty())))
    })
}

/// Whether this argument is an option of the stock daemon.
#[must_use]
pub fn is_option(argument: &str) -> bool {
    option(argument).is_some()
}

/// A command line that has been accepted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The daemon must not detach.
    pub is_foreground: bool,
    /// One line for each option that is ignored.
    pub warnings: Vec<String>,
}

/// Checks the arguments of the stock daemon.
///
/// # Errors
/// The first argument that is malformed or refused by [`check`].
pub fn check_arguments(arguments: &[&str], config: &Config) -> Result<Invocation, String> {
    let mut invocation = Invocation::default();
    let mut arguments = arguments.iter().copied().peekable();
    while let Some(argument) = arguments.next() {
        let (name, value) =
            option(argument).ok_or_else(|| format!("unknown option {argument:?}"))?;
        let value = value
            .or_else(|| arguments.next_if(|next| !next.starts_with('-')))
            .or(SWITCHES.contains(&name).then_some("1"))
            .ok_or_else(|| format!("{argument} needs a value"))?;
        if ["foreground", "daemon_debug"].contains(&name) {
            invocation.is_foreground |= value != "0";
        } else {
            invocation.warnings.extend(check(name, value, config)?);
        }
    }
    Ok(invocation)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        let text = "[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'n'\naddress = '::1'\n\
                    [dlm]\nplock_rate_limit = 7";
        crate::parse(text).unwrap()
    }

    fn run(line: &str) -> Result<Invocation, String> {
        check_arguments(&Vec::from_iter(line.split_whitespace()), &config())
    }

    #[test]
    fn what_agrees_with_the_configuration_is_accepted_in_every_spelling() {
        for line in [
            "",
            "-s 0",
            "-s0 -l7",
            "--plock_rate_limit 7 --protocol=detect",
        ] {
            assert_eq!(run(line), Ok(Invocation::default()), "{line}");
        }
        for (name, value) in values(&config()) {
            assert_eq!(check(name, &value, &config()), Ok(None), "{name}");
        }
        assert_eq!(run("-q 0 -f 0").unwrap().warnings.len(), 2);
        for (line, expected) in [("-D -s 0", true), ("--foreground", true), ("-D 0", false)] {
            assert_eq!(run(line).unwrap().is_foreground, expected, "{line}");
        }
    }

    #[test]
    fn a_refusal_names_the_remedy() {
        for (line, words) in [
            ("-s 0 -l 8", "set plock_rate_limit in [dlm]"),
            ("-K", "set log_debug in [dlm]"),
            ("-r sctp", "use protocol=tcp"),
            ("-s -q 0", "-s needs a value"),
            ("--portal 1", "unknown option"),
            ("-", "unknown option"),
        ] {
            assert!(run(line).unwrap_err().contains(words), "{line}");
        }
    }

    #[test]
    fn no_option_of_the_own_daemon_is_taken_for_a_stock_one() {
        let own = "--config --node --socket --cmand --fenced --no-load --debug -h -V";
        assert!(!own.split(' ').any(is_option));
    }
}
