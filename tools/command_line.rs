// SPDX-License-Identifier: GPL-2.0-only
//! Code common to all tools: reading the command line, answering, complaining.
//!
//! Mounted by the `main.rs` of each tool. Rules: options may stand before the command, as the
//! field's tools let them; a user who types a command of theirs that is not there is told what to
//! use; and whatever standard output and standard error lead to, the work is done and nothing
//! panics.

use std::borrow::Cow;
use std::error::Error;
use std::ffi::OsString;
use std::io;
use std::io::StdoutLock;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::ExitCode;

use clap::Arg;
use clap::Command;
use clap::Parser;
use clap_complete::Shell;
use cluster_rt::exit;
use serde::Serialize;

/// Commands of the field's tools that are not there: their names, and what to use instead. The
/// manual page says the same.
pub(crate) type Gone = [(&'static str, &'static str)];

/// Reads the command line and carries it out. `run` returns the exit status.
pub(crate) fn main<T: Parser>(gone: &Gone, run: impl FnOnce(&T) -> anyhow::Result<u8>) -> ExitCode {
    let status = parse(gone).and_then(|options| {
        run(&options).map_err(|error| {
            complain(T::command().get_name(), &error);
            exit::FAILED
        })
    });
    ExitCode::from(status.unwrap_or_else(|status| status))
}

/// Prints an answer as JSON, and a new line.
pub(crate) fn json<T: Serialize + ?Sized>(out: &mut impl Write, answer: &T) -> anyhow::Result<()> {
    serde_json::to_writer_pretty(&mut *out, answer)?;
    Ok(writeln!(out)?)
}

/// Prints the completions of the tool for a shell.
pub(crate) fn complete<T: Parser>(out: &mut impl Write, shell: Shell) -> io::Result<()> {
    let mut tool = T::command();
    let name = tool.get_name().to_owned();
    // clap_complete treats a write error as a bug, so it writes to a buffer.
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut tool, name, &mut text);
    out.write_all(&text)
}

/// The options, or the exit status when there is nothing to do.
fn parse<T: Parser>(gone: &Gone) -> Result<T, u8> {
    let mut command = T::command();
    command.build();
    let (arguments, verb) = in_order(&command, std::env::args_os().collect());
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
            exit::FAILED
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

/// Standard output.
///
/// The reader may stop when it has seen enough, as `head` does: further output is dropped, and the
/// work goes on.
pub(crate) struct Output {
    out: StdoutLock<'static>,
    is_read: bool,
}

impl Output {
    pub(crate) fn new() -> Self {
        Self {
            out: io::stdout().lock(),
            is_read: true,
        }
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
            let written = self.out.write_all(&plain(bytes));
            self.or_dropped(written)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.out.flush();
        self.or_dropped(flushed)
    }
}

/// Says an error in one line.
pub(crate) fn complain(tool: &str, error: &anyhow::Error) {
    tell(&format!("{tool}: {}\n", explain(error.as_ref())));
}

/// An error with its causes, and what helps where only root may do something.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> String {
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
pub(crate) fn tell(text: &str) {
    let mut out = io::stderr().lock();
    let _ = out.write_all(&plain(text.as_bytes())).and(out.flush());
}

/// Text without what a terminal takes for commands: names come from programs and other nodes.
fn plain(bytes: &[u8]) -> Cow<'_, [u8]> {
    let is_command = |at: usize| match bytes[at] {
        b'\n' | b'\t' => false,
        // The second half of the control characters, as UTF-8 has them.
        0xc2 => bytes
            .get(at + 1)
            .is_some_and(|next| matches!(next, 0x80..=0x9f)),
        byte => byte.is_ascii_control(),
    };
    if !(0..bytes.len()).any(is_command) {
        return Cow::Borrowed(bytes);
    }
    let mut shown = Vec::with_capacity(bytes.len() + 16);
    let mut at = 0;
    while at < bytes.len() {
        let length = if bytes[at] == 0xc2 { 2 } else { 1 };
        if is_command(at) {
            let escaped = bytes[at..at + length].iter();
            shown.extend(escaped.flat_map(|byte| format!("\\x{byte:02x}").into_bytes()));
            at += length;
        } else {
            shown.push(bytes[at]);
            at += 1;
        }
    }
    Cow::Owned(shown)
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::ArgAction;

    use super::*;

    /// Checks that the manual page says of each command what the tool says of it.
    pub(crate) fn are_in_the_manual(gone: &Gone, page: &str) {
        let markup = ["\\fB", "\\fI", "\\fR"];
        let text = markup.iter().fold(page.replace("\\-", "-"), |text, mark| {
            text.replace(mark, "")
        });
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for (verb, instead) in gone {
            let line = format!(".TP .B {verb} {}", instead.replace('`', ""));
            assert!(
                words.contains(&line),
                "the manual page does not say: {line}"
            );
        }
    }

    /// A command and all below it, each with the words by which it is called.
    fn verbs(command: &Command) -> Vec<(String, &Command)> {
        let name = command.get_name();
        let below = command.get_subcommands().flat_map(verbs);
        let below = below.map(|(words, below)| (format!("{name} {words}"), below));
        [(name.to_owned(), command)]
            .into_iter()
            .chain(below)
            .collect()
    }

    /// Checks that there is a schema for each command but those that answer nothing, or no JSON.
    pub(crate) fn have_schemas(tool: &Command, without: &[&str]) {
        let schemas = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../schemas");
        let last = verbs(tool).into_iter();
        for (words, _) in last.filter(|(_, command)| !command.has_subcommands()) {
            let command = words.replace(' ', "-");
            let is_there = schemas.join(format!("{command}.json")).exists();
            let is_needed = !without.contains(&&command[tool.get_name().len() + 1..]);
            assert_eq!(is_there, is_needed, "{command}");
        }
    }

    /// Checks that the help of each command is in `fixtures/usage.txt`, the file under review.
    pub(crate) fn have_reviewed_help(tool: &Command) {
        let usage = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/usage.txt");
        let usage = std::fs::read_to_string(usage).unwrap();
        let wanted = verbs(tool).into_iter();
        let wanted = wanted.map(|(words, _)| format!("$ {words} --help"));
        let missing = wanted.filter(|wanted| usage.lines().all(|line| line != wanted));
        let missing = missing.collect::<Vec<_>>().join("\n");
        assert!(
            missing.is_empty(),
            "add these lines to fixtures/usage.txt, and run the tests with REWRITE=1:\n{missing}"
        );
    }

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

    #[test]
    fn a_terminal_is_given_no_commands() {
        let shown = |text: &str| String::from_utf8(plain(text.as_bytes()).into_owned()).unwrap();
        assert_eq!(shown("é \t£ ü\n"), "é \t£ ü\n");
        assert_eq!(shown("\u{1b}[2J\r\u{7f}"), "\\x1b[2J\\x0d\\x7f");
        assert_eq!(shown("a\u{9b}2J\u{a0}"), "a\\xc2\\x9b2J\u{a0}");
    }
}
