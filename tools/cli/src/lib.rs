// SPDX-License-Identifier: GPL-2.0-only
//! Code shared by the tools: command-line parsing, output and error reporting.
//!
//! Options may precede the command, as with the stock tools. For a stock command that is missing
//! here, the error names its replacement. A closed or full output never causes a panic.

mod choose;
mod colour;
mod failure;
pub mod fencing;
mod local_time;
pub mod schema;
mod table;
#[cfg(feature = "testing")]
pub mod testing;
pub mod troubles;

use std::error::Error;
use std::ffi::OsString;
use std::io;
use std::io::StdoutLock;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::ExitCode;

use anstream::AutoStream;
use anstream::ColorChoice;
use clap::Arg;
use clap::Command;
use clap::Parser;
use clap_complete::Shell;
use cluster_rt::exit;
use cluster_rt::text;
use serde::Serialize;

pub use choose::choose;
pub use cluster_rt::text::one_line;
pub use colour::Colour;
pub use colour::Screen;
pub use failure::Advise;
pub use failure::Failure;
pub use failure::describe;
pub use local_time::local_time;
pub use table::Cell;
pub use table::Table;

/// Commands of the field's tools that are not there: their names, and what to use instead. The
/// manual page says the same.
pub type Gone = [(&'static str, &'static str)];

/// Reads the command line and carries it out. `run` returns the exit status.
pub fn main<T: Parser>(gone: &Gone, run: impl FnOnce(&T) -> anyhow::Result<u8>) -> ExitCode {
    main_with_usage_statuses(gone, &[], run)
}

/// Like [`main`]. The commands in `usage` have their own exit status for a usage error.
pub fn main_with_usage_statuses<T: Parser>(
    gone: &Gone,
    usage: &[(&str, u8)],
    run: impl FnOnce(&T) -> anyhow::Result<u8>,
) -> ExitCode {
    let status = parse(gone, usage).and_then(|options| {
        run(&options).map_err(|error| {
            complain(T::command().get_name(), &error);
            exit::FAILED
        })
    });
    ExitCode::from(status.unwrap_or_else(|status| status))
}

/// Prints an answer as JSON, and a new line.
pub fn json<T: Serialize + ?Sized>(out: &mut impl Write, answer: &T) -> anyhow::Result<()> {
    let json = serde_json::to_string_pretty(answer)?;
    Ok(writeln!(out, "{}", text::printable_source(&json))?)
}

/// Prints the completions of the tool for a shell.
pub fn complete<T: Parser>(out: &mut impl Write, shell: Shell) -> io::Result<()> {
    let mut tool = T::command();
    let name = tool.get_name().to_owned();
    // clap_complete treats a write error as a bug, so it writes to a buffer.
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut tool, name, &mut text);
    out.write_all(&text)
}

/// The options, or the exit status when there is nothing to do.
fn parse<T: Parser>(gone: &Gone, usage: &[(&str, u8)]) -> Result<T, u8> {
    let mut command = T::command();
    command.build();
    let (arguments, verb) = in_order(&command, std::env::args_os().collect());
    let own = usage.iter().find(|(name, _)| verb.as_deref() == Some(name));
    if verb.is_none_or(|verb| command.find_subcommand(verb).is_none())
        && let Some((verb, instead)) = typed(gone, &arguments)
    {
        let tool = command.get_name();
        tell(&format!("{tool}: there is no command {verb}; {instead}\n"));
        return Err(exit::FAILED);
    }
    T::try_parse_from(arguments).map_err(|error| {
        let _ = error.print();
        // clap's own status for a wrong command line means "no" here.
        if error.use_stderr() {
            own.map_or(exit::FAILED, |(_, status)| *status)
        } else {
            exit::OK
        }
    })
}

/// The command among these arguments that is not there. Options that belong to it are not known
/// either, nor what follows them.
fn typed<'a>(gone: &'a Gone, arguments: &[OsString]) -> Option<&'a (&'static str, &'static str)> {
    let is_typed = |name: &str| arguments.iter().skip(1).any(|argument| argument == name);
    gone.iter().find(|(name, _)| is_typed(name))
}

/// The arguments with each option behind the command that knows it, and the command.
fn in_order(tool: &Command, arguments: Vec<OsString>) -> (Vec<OsString>, Option<String>) {
    let (mut before, mut behind) = (Vec::new(), Vec::new());
    let mut rest = arguments.into_iter();
    before.extend(rest.next());
    while let Some(argument) = rest.next() {
        let text = argument.to_string_lossy().into_owned();
        if text == "--" || !text.starts_with('-') {
            before.push(argument);
            before.append(&mut behind);
            before.extend(rest);
            return (before, (text != "--").then_some(text));
        }
        let place = if is_known(tool, &text) {
            &mut before
        } else {
            &mut behind
        };
        place.push(argument);
        if wants_value(tool, &text) {
            place.extend(rest.next());
        }
    }
    before.append(&mut behind);
    (before, None)
}

/// Whether the tool itself knows an option, whatever the command. Help is that of the command.
fn is_known(tool: &Command, text: &str) -> bool {
    let mut known = tool.get_arguments().filter(|arg| arg.get_id() != "help");
    match long_name(text) {
        Some(long) => known.any(|arg| arg.get_long() == Some(long)),
        None => known.any(|arg| {
            arg.get_short()
                .is_some_and(|short| text[1..].starts_with(short))
        }),
    }
}

/// Whether the next argument belongs to this option.
fn wants_value(tool: &Command, text: &str) -> bool {
    if let Some(long) = long_name(text) {
        return !text.contains('=') && has_value(tool, &|arg| arg.get_long() == Some(long));
    }
    // The first letter with a value has the rest of the word for it, if there is any.
    let is_valued = |letter| has_value(tool, &|arg| arg.get_short() == Some(letter));
    let valued = text[1..].find(is_valued);
    valued.is_some_and(|at| text[1 + at..].chars().count() == 1)
}

/// The name of an option with two dashes.
fn long_name(text: &str) -> Option<&str> {
    text.strip_prefix("--")?.split('=').next()
}

/// Whether this option of the tool, or of one of its commands, must have a value.
fn has_value(command: &Command, is_meant: &impl Fn(&Arg) -> bool) -> bool {
    let must = |arg: &Arg| {
        let least = arg.get_num_args().map_or(1, |range| range.min_values());
        arg.get_action().takes_values() && least > 0
    };
    let mut commands = command.get_subcommands();
    command
        .get_arguments()
        .any(|arg| is_meant(arg) && must(arg))
        || commands.any(|command| has_value(command, is_meant))
}

/// Standard output, without what a terminal takes for commands.
///
/// The reader may stop when it has seen enough, as `head` does: further output is dropped, and the
/// work goes on.
pub struct Output {
    out: StdoutLock<'static>,
    is_read: bool,
}

impl Output {
    /// Locks standard output.
    pub fn lock() -> Self {
        Self {
            out: io::stdout().lock(),
            is_read: true,
        }
    }

    /// `false` once a write has found that the reader is gone.
    pub fn is_read(&self) -> bool {
        self.is_read
    }

    fn or_dropped(&mut self, result: io::Result<()>) -> io::Result<()> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.is_read = false;
                Ok(())
            }
            Err(error) => {
                let text = format!("writing the output: {error}");
                Err(io::Error::new(error.kind(), text))
            }
            Ok(()) => Ok(()),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_read {
            let written = bytes.utf8_chunks().try_for_each(|chunk| {
                let valid = text::printable(chunk.valid());
                self.out.write_all(valid.as_bytes())?;
                self.out.write_all(chunk.invalid())
            });
            self.or_dropped(written)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.out.flush();
        self.or_dropped(flushed)
    }
}

impl Screen for Output {
    fn paint(&mut self, colour: Colour, text: &str) -> io::Result<()> {
        if AutoStream::choice(&self.out) == ColorChoice::Never {
            return self.write_all(text.as_bytes());
        }
        let style = colour.style();
        let written = write!(self.out, "{style}{}{style:#}", one_line(text));
        self.or_dropped(written)
    }
}

/// Reports an error on standard error.
pub fn complain(tool: &str, error: &anyhow::Error) {
    tell(&describe(tool, error));
}

/// An error with its causes, and what helps where only root may do something.
pub fn explain(error: &(dyn Error + 'static)) -> String {
    let is_denied = |error: &(dyn Error + 'static)| {
        let error = error.downcast_ref::<io::Error>();
        error.is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    let text = exit::chain(error);
    let is_root = || std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0);
    if causes.any(is_denied) && !text.contains("run as root") && !is_root() {
        return format!("{text}; run as root");
    }
    text
}

/// Writes to standard error. When that cannot be written to, nobody can be told.
pub fn tell(text: &str) {
    let mut out = io::stderr().lock();
    let _ = out
        .write_all(text::printable(text).as_bytes())
        .and(out.flush());
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    fn tool() -> Command {
        let flag = |name: &'static str, letter| {
            let flag = Arg::new(name).long(name).short(letter);
            flag.action(ArgAction::SetTrue)
        };
        let value = |name: &'static str, letter| Arg::new(name).long(name).short(letter);
        let maybe = value("reload", 'r').num_args(0..=1);
        let mut tool = Command::new("tool")
            .arg(value("socket", 's').global(true))
            .subcommand(
                Command::new("wait")
                    .arg(flag("quorate", 'q'))
                    .arg(value("limit", 't')),
            )
            .subcommand(Command::new("version").arg(maybe));
        tool.build();
        tool
    }

    #[test]
    fn options_may_stand_before_the_command() {
        let cases = [
            ("tool -t 300 -q wait", "tool wait -t 300 -q"),
            ("tool -qt wait wait", "tool wait -qt wait"),
            ("tool -t300 wait -q", "tool wait -t300 -q"),
            ("tool -s x -q wait --limit=1", "tool -s x wait -q --limit=1"),
            (
                "tool --limit 1 --socket x wait",
                "tool --socket x wait --limit 1",
            ),
            ("tool -r version", "tool version -r"),
            ("tool -h wait", "tool wait -h"),
            ("tool -h", "tool -h"),
            ("tool --bogus wait", "tool wait --bogus"),
            ("tool -q", "tool -q"),
            ("tool", "tool"),
        ];
        for (typed, expected) in cases {
            let typed = typed.split(' ').map(OsString::from).collect();
            let (arguments, _) = in_order(&tool(), typed);
            let arguments: Vec<_> = arguments
                .iter()
                .map(|word| word.to_string_lossy())
                .collect();
            assert_eq!(arguments.join(" "), expected);
        }
    }
}
