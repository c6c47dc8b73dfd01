// SPDX-License-Identifier: GPL-2.0-only
//! The list of commands in `cman_tool --help`, grouped by task. clap has one heading for all.

use clap::Subcommand;

/// The last group takes the commands that no other names.
const TASKS: [(&str, &str); 6] = [
    (
        "Set up and prove a cluster",
        "init verify drill keygen import migrate",
    ),
    (
        "Start and stop",
        "start stop restart maintenance wait leave kill",
    ),
    (
        "Change a cluster",
        "node config key witness quorum expected votes",
    ),
    (
        "See its state",
        "status health top nodes links services groups version",
    ),
    ("Investigate a failure", "events timeline report dump"),
    ("For scripts and services", ""),
];

/// The help template.
pub(crate) fn template<T: Subcommand>() -> String {
    let tool = T::augment_subcommands(clap::Command::new(""));
    let mut rest = Vec::from_iter(tool.get_subcommands());
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in TASKS {
        text += &format!("\n{task}:\n");
        for name in names.split(' ') {
            for command in rest.extract_if(.., |it| name.is_empty() || it.get_name() == name) {
                text += &format!(
                    "  {:12} {}\n",
                    command.get_name(),
                    command.get_about().unwrap_or_default()
                );
            }
        }
    }
    text + "\nOptions:\n{options}{after-help}"
}
