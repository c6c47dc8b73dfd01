// SPDX-License-Identifier: GPL-2.0-only
//! Extracts commands, options, exit statuses and configuration keys from help and manual pages.

/// The commands in a tool's `usage.txt`, and their options. `=` marks one that takes a value.
pub(super) fn commands(usage: &str) -> Vec<String> {
    let mut facts = Vec::new();
    let mut command = None;
    for line in usage.lines() {
        if let Some(typed) = line.strip_prefix("$ ") {
            command = typed
                .strip_suffix(" --help")
                .filter(|words| !words.contains(" -"));
            facts.extend(command.map(str::to_owned));
        }
        let Some(command) = command else { continue };
        if let Some((_, aliases)) = line.split_once("[alias") {
            let aliases = aliases.split([' ', ',', ']']).skip(1);
            let aliases = aliases.filter(|alias| !alias.is_empty());
            facts.extend(aliases.map(|alias| format!("{command} alias {alias}")));
        }
        if line.starts_with("  -") || line.starts_with("      --") {
            let head = line.trim_start().split("  ").next().unwrap();
            let value = if head.contains(" <") { "=" } else { "" };
            let names = head.split([' ', ',']).filter(|word| word.starts_with('-'));
            facts.extend(names.map(|name| format!("{command} {name}{value}")));
        }
    }
    facts
}

/// The exit statuses, configuration keys and options in a manual page.
pub(super) fn manual(page: &str) -> Vec<String> {
    let markup = ["\\fB", "\\fI", "\\fR", "\""];
    let plain = |page: String, mark: &&str| page.replace(mark, "");
    let page = markup.iter().fold(page.replace("\\-", "-"), plain);
    let mut facts = Vec::new();
    let (mut section, mut is_tag) = ("", false);
    for line in page.lines() {
        section = line.strip_prefix(".SH ").unwrap_or(section);
        let words = line.split([' ', ',', '=']);
        let mut words = words.filter(|word| !word.is_empty() && !word.starts_with('.'));
        if section == "EXIT STATUS" {
            // In running text, a longer number is a duration.
            let words = words.filter(|word| is_tag || word.len() == 1);
            let statuses = words.filter(|word| word.parse::<u8>().is_ok());
            facts.extend(statuses.map(|status| format!("exit {status}")));
        } else if let Some(table) = section.strip_prefix("SECTION ").filter(|_| is_tag) {
            facts.extend(words.next().map(|key| format!("{table} {key}")));
        } else if is_tag && section == "OPTIONS" {
            facts.extend(words.filter(|word| word.starts_with('-')).map(String::from));
        }
        is_tag = line.starts_with(".TP") || line.starts_with(".TQ");
    }
    facts
}
