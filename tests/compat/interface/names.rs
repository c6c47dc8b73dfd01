// SPDX-License-Identifier: GPL-2.0-only
//! Extracts the names that dashboards, alert rules and hooks depend on. The kinds of events are in
//! the JSON schema of `cman_tool events`.

/// The rows `NAME: rest` of the tables that a macro is called with.
fn rows<'a>(source: &'a str, call: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let (_, table) = source.split_once(call).expect(call);
    let lines = table.lines().take_while(|line| *line != "}");
    let rows = lines.filter_map(|line| line.trim_start().split_once(':'));
    rows.filter(|(name, _)| name.chars().all(|it| it.is_ascii_uppercase() || it == '_'))
}

/// The names of the health checks.
pub(super) fn checks(source: &str) -> Vec<String> {
    let rows = rows(source, "\nchecks! {");
    rows.map(|(name, _)| name.to_owned()).collect()
}

/// The type and the labels of each metric, and its full name from the manual. A test of the
/// exporter ties those names to what it serves.
pub(super) fn metrics(source: &str, manual: &str) -> Vec<String> {
    let cells = manual
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let mut facts = Vec::from_iter(cells.filter(|name| name.contains('_')).map(String::from));
    for (family, rest) in rows(source, "\nfamilies! {") {
        let (kind, labels) = rest.split(']').next().unwrap().split_once('[').unwrap();
        facts.push(format!("{family} is a {}", kind.trim()));
        let labels = labels.split_whitespace();
        facts.extend(labels.map(|label| format!("{family} has the label {label}")));
    }
    facts
}

/// The environment variables and hook settings that a source file names outside its tests.
pub(super) fn variables(source: &str) -> Vec<String> {
    let is_name = |text: &&str| {
        let rest = text
            .strip_prefix("CONCLAVE_")
            .or(text.strip_prefix("CRM_alert_"));
        rest.is_some_and(|rest| {
            !rest.is_empty() && rest.chars().all(|it| it.is_alphabetic() || it == '_')
        })
    };
    let code = super::rust::without_tests(source);
    code.split('"').filter(is_name).map(String::from).collect()
}
