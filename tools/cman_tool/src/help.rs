// SPDX-License-Identifier: GPL-2.0-only
//! The lists of commands: the common ones in `cman_tool --help`, and all in `cman_tool help --all`.

use std::io::Write;

use clap::Command;
use cluster_cli::Cell;
use cluster_cli::Table;

/// A common command, as it would be typed.
pub(crate) struct Example {
    pub(crate) line: &'static str,
    effect: &'static str,
}

const fn example(line: &'static str, effect: &'static str) -> Example {
    Example { line, effect }
}

pub(crate) const COMMON: [(&str, &[Example]); 4] = [
    (
        "See how the cluster is",
        &[
            example("status", "Is it well, who is in it, what to do"),
            example("health", "Every problem, with its remedy"),
            example("top", "A live view"),
            example("node list", "The nodes and their states"),
            example("report --all", "Collect the logs of all nodes"),
        ],
    ),
    (
        "Create and test it",
        &[
            example("init alpha n1 n2 n3 --watchdog", "Create the cluster alpha"),
            example("verify", "Which failures would it survive?"),
            example("drill n2", "Reset n2, to prove its fencing"),
        ],
    ),
    (
        "Stop and start it",
        &[
            example("stop n2", "Stop n2; without a name, all nodes"),
            example("start n2", "Start n2; without a name, all nodes"),
            example("restart", "Restart one node after the other"),
            example(
                "maintenance begin --for 2m n2",
                "Let n2 pause without a reset",
            ),
        ],
    ),
    (
        "Change it",
        &[
            example("config edit", "Change any setting, on all nodes"),
            example("config secrets /root/bmc", "Change the fence passwords"),
            example(
                "node add n4 --each ip=bmc4",
                "Add a node, or repair its files",
            ),
            example("node remove n4", "Remove a node"),
            example("key rotate", "Replace the cluster's key"),
        ],
    ),
];

/// All commands by task. The last task takes those that no other names.
const TASKS: [(&str, &str); 7] = [
    (
        "See how the cluster is",
        "status health top nodes links services groups version",
    ),
    ("Create and test it", "init verify drill keygen destroy"),
    (
        "Stop and start it",
        "start stop restart maintenance wait leave",
    ),
    ("Change it", "node config key witness"),
    (
        "Handle a failure",
        "events timeline report dump quorum expected votes kill",
    ),
    ("Come from corosync", "import migrate corosync"),
    ("For scripts and services", ""),
];

const HEAD: &str = "{about}\n\n{usage-heading} {usage}\n";
const OPTIONS: &str = "\nGlobal options:\n{options}\n";

const EXIT_STATUS: &str = "
Exit status:
  0  success
  1  failure, invalid command line, or errors in a checked file
  2  `wait` or `leave` timed out; `links` found a failed link to a reachable node;
     `quorum what-if` found a single failure that loses quorum; `config diff` found that the
     file cannot be pushed; `import` left TO DO items; `corosync reload` lacks quorum;
     a verification found an error; `maintenance` was not confirmed
`health` exits with 0 (OK), 1 (WARNING) or 2 (CRITICAL).
";

/// The template of `--help`.
pub(crate) fn common() -> String {
    let mut table = Table::default();
    for (task, examples) in COMMON {
        table.push(["".into()]);
        table.push([format!("{task}:").into()]);
        for Example { line, effect } in examples {
            table.push(["", &format!("cman_tool {line}"), effect].map(Cell::from));
        }
    }
    let mut list = Vec::new();
    // Writing to a vector cannot fail.
    let _ = table.write(&mut list);
    format!("{HEAD}{}{OPTIONS}", String::from_utf8_lossy(&list))
        + "\n`cman_tool help --all` lists all commands, and `cman_tool COMMAND --help` explains \
           one.\n"
}

/// Whether the command line is `help --all`. clap's own `help` command cannot have options.
pub(crate) fn is_all_wanted() -> bool {
    std::env::args_os().skip(1).eq(["help", "--all"])
}

/// Writes the answer to `help --all`.
pub(crate) fn write_all(out: &mut impl Write, tool: Command) -> std::io::Result<()> {
    let mut rest = Vec::from_iter(tool.get_subcommands());
    let mut text = HEAD.to_owned();
    for (task, names) in TASKS {
        text += &format!("\n{task}:\n");
        for name in names.split(' ') {
            let is_meant = |command: &mut &Command| name.is_empty() || command.get_name() == name;
            for command in rest.extract_if(.., is_meant) {
                let about = command.get_about().unwrap_or_default();
                text += &format!("  {:12} {about}\n", command.get_name());
            }
        }
    }
    let help = tool
        .help_template(text + OPTIONS + EXIT_STATUS)
        .render_help();
    write!(out, "{help}")
}
