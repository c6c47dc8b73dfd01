// SPDX-License-Identifier: GPL-2.0-only
//! Writes a [`Draft`] as a cluster.toml. Text from the input stays inside its string or comment.

use cluster_rt::text::printable_source;
use toml_writer::ToTomlValue;
use toml_writer::TomlKeyBuilder;
use toml_writer::TomlStringBuilder;

use super::draft::Device;
use super::draft::Draft;
use super::draft::Method;
use super::draft::Node;
use super::draft::Options;
use super::draft::Table;
use super::remarks::Remark;

/// Width of the text of comments.
const WIDTH: usize = 96;

/// A TOML string.
pub(super) fn text(value: &str) -> String {
    printable_source(&TomlStringBuilder::new(value).as_basic().to_toml_value()).into_owned()
}

fn pairs(options: &Options) -> impl Iterator<Item = String> {
    options.iter().map(|(name, value)| {
        let bare = TomlKeyBuilder::new(name).as_unquoted();
        let key = bare.map_or_else(|| text(name), |_| name.clone());
        format!("{key} = {}", text(value))
    })
}

/// The file without remarks.
pub(super) fn body(draft: &Draft) -> String {
    let mut cluster = draft.cluster.clone();
    cluster.extend(
        draft
            .detection_ms
            .map(|ms| ("detection_ms", ms.to_string())),
    );
    let mut sections = vec![
        table("cluster", &cluster),
        table("quorum", &draft.quorum),
        table("fence", &draft.fence),
        table("watchdog", &draft.watchdog),
        table("storage", &draft.storage()),
        table("dlm", &draft.dlm),
        table("groupd", &draft.groupd),
    ];
    for (link, priority) in &draft.link_priorities {
        sections.push(format!(
            "[[link]]\nnumber = {link}\npriority = {priority}\n"
        ));
    }
    sections.extend(draft.nodes.iter().map(|one| node(one, &draft.devices)));
    sections.extend(draft.devices.iter().map(device));
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

fn table(name: &str, table: &Table) -> String {
    if table.is_empty() {
        return String::new();
    }
    let lines = table
        .iter()
        .map(|(key, value)| format!("{key} = {value}\n"));
    format!("[{name}]\n{}", lines.collect::<String>())
}

fn node(node: &Node, devices: &[Device]) -> String {
    let mut out = format!("[[node]]\nid = {}\nname = {}\n", node.id, text(&node.name));
    for (link, address) in &node.addresses {
        out += &match link {
            0 if node.addresses.len() == 1 => format!("address = {}\n", text(address)),
            link => format!("ring{link}_addr = {}\n", text(address)),
        };
    }
    if node.votes != 1 {
        out += &format!("votes = {}\n", node.votes);
    }
    out.extend(node.weight.map(|weight| format!("weight = {weight}\n")));
    if node.wins_ties {
        out += "fence_priority = 1\n";
    }
    out.extend(node.methods.iter().map(|one| method(one, devices)));
    out
}

fn method(method: &Method, devices: &[Device]) -> String {
    let uses = method.uses.iter().map(|used| {
        let mut parts = vec![format!("device = {}", text(&devices[used.device].name))];
        parts.extend(used.action.map(|action| format!("action = \"{action}\"")));
        parts.extend(pairs(&used.options));
        format!("{{ {} }}", parts.join(", "))
    });
    let (name, uses) = (text(&method.name), uses.collect::<Vec<_>>().join(", "));
    let mut out = format!("[[node.fence]]\nname = {name}\ndevices = [ {uses} ]\n");
    if let Some((attempts, timeout_s)) = method.retries {
        out += &format!("attempts = {attempts}\ntimeout_s = {timeout_s}\n");
    }
    if method.delay_base_ms > 0 {
        out += &format!("delay_base_ms = {}\n", method.delay_base_ms);
    }
    if method.delay_max_ms > method.delay_base_ms {
        out += &format!("delay_max_ms = {}\n", method.delay_max_ms);
    }
    out
}

fn device(device: &Device) -> String {
    let (name, agent, timeout_s) = (text(&device.name), text(&device.agent), device.timeout_s);
    let mut out =
        format!("[[fence_device]]\nname = {name}\nagent = {agent}\ntimeout_s = {timeout_s}\n");
    out.extend(device.monitor_s.map(|s| format!("monitor_s = {s}\n")));
    if fence_device::can_ask_early(&device.agent) {
        out += "ask_early = true\n";
    }
    if !device.options.is_empty() {
        let pairs: Vec<String> = pairs(&device.options).collect();
        out += &format!("options = {{ {} }}\n", pairs.join(", "));
    }
    out
}

/// The file with all remarks and CIB commands at the top.
pub(super) fn with_remarks(body: &str, remarks: &[Remark], commands: &[String]) -> String {
    let mut head = String::from("# Made by `cman_tool import`; see cluster.toml(5).\n#\n");
    for remark in remarks {
        let mark = if remark.open { "TO DO: " } else { "" };
        let place = remark.place.origin.map_or_else(String::new, |origin| {
            format!("{} line {}: ", origin.name(), remark.place.line)
        });
        let lines = wrapped(&format!("{mark}{place}{}.", remark.message));
        head += &format!("# - {}\n", lines.join("\n#   "));
    }
    if !commands.is_empty() {
        head += &format!("#\n# {}\n#\n", super::CIB_ADVICE);
        head.extend(commands.iter().map(|command| format!("#   {command}\n")));
    }
    format!("{head}\n{body}")
}

fn wrapped(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= WIDTH => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}
