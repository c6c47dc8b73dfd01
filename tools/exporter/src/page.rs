// SPDX-License-Identifier: GPL-2.0-only
//! Renders the status page. maud escapes every value; nothing here bypasses that.

mod layout;

use cluster_observe::overview::Node;
use cluster_observe::overview::Overview;
use cluster_observe::overview::Row;
use cluster_observe::overview::Section;
use cluster_observe::overview::Tone;
use maud::DOCTYPE;
use maud::Markup;
use maud::html;

use layout::Layout;

pub(crate) const STYLE: &str = include_str!("page/page.css");
pub(crate) const SCRIPT: &str = include_str!("page/page.js");
pub(crate) const ICON: &str = include_str!("page/icon.svg");

/// The script updates the elements of class `live`, by id.
pub(crate) fn render(overview: &Overview) -> String {
    let [
        storage,
        health,
        nodes,
        fencing,
        lockspaces,
        blockers,
        timeline,
    ] = &overview.sections;
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (&*overview.tiles[0].value) " · " (&*overview.cluster) }
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="page.css";
                script type="module" src="page.js" {}
            }
            body {
                p #stale role="alert" hidden {}
                header {
                    img src="icon.svg" alt="";
                    hgroup #cluster .live { h1 { (&*overview.cluster) } p { (&*overview.origin) } }
                    span #updated { "Not live: reload to update" }
                }
                main {
                    div #tiles .live {
                        @for tile in &overview.tiles {
                            section .(class(tile.tone)) {
                                h2 { (tile.label) }
                                strong { (badge(tile.tone)) (&*tile.value) }
                                p { (&*tile.detail) }
                            }
                        }
                    }
                    (card(storage, table(storage, plain)))
                    (card(health, table(health, remedy)))
                    (card(nodes, html! { (picture(&overview.nodes)) (table(nodes, list)) }))
                    div {
                        (card(fencing, table(fencing, plain)))
                        (card(lockspaces, table(lockspaces, plain)))
                        (card(blockers, tree(&blockers.rows)))
                        (card(timeline, table(timeline, plain)))
                    }
                }
                footer { "Conclave " (env!("CARGO_PKG_VERSION")) ", read-only" }
            }
        }
    };
    page.into_string()
}

fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Plain => "neutral",
        Tone::Good => "ok",
        Tone::Warn => "warning",
        Tone::Bad => "critical",
    }
}

fn badge(tone: Tone) -> Markup {
    html! { span .badge.(class(tone)) role="img" aria-label=(class(tone)) { (tone.symbol()) } }
}

fn card(section: &Section, content: Markup) -> Markup {
    html! {
        section .live id=(section.title.to_lowercase()) {
            h2 { (section.title) }
            @if !section.note.is_empty() { p { (&*section.note) } }
            @if !section.rows.is_empty() { (content) }
        }
    }
}

fn plain(text: &str) -> Markup {
    html! { (text) }
}

/// Marks up the commands between backticks.
fn remedy(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Lets lines break between the items of a list.
fn list(text: &str) -> Markup {
    html! { @for item in text.split_inclusive(", ") { span .item { (item) } " " } }
}

fn table(section: &Section, last_cell: fn(&str) -> Markup) -> Markup {
    html! {
        table {
            @if !section.columns.is_empty() {
                tr { td {} @for column in section.columns { th { (column) } } }
            }
            @for row in &section.rows {
                @if let Some((last, cells)) = row.cells.split_last() {
                    tr {
                        td { (badge(row.tone)) }
                        @for cell in cells { td { (&**cell) } }
                        td { (last_cell(last)) }
                    }
                }
            }
        }
    }
}

/// Nests rows that are in depth-first order.
fn tree(mut rows: &[Row]) -> Markup {
    let branches = std::iter::from_fn(|| {
        let root = rows.split_off_first()?;
        let count = rows.iter().take_while(|it| it.depth > root.depth).count();
        Some((root, rows.split_off(..count)?))
    });
    html! {
        ul {
            @for (root, below) in branches {
                li {
                    @if root.depth == 0 { (badge(root.tone)) }
                    (&*root.cells[0])
                    @if !below.is_empty() { (tree(below)) }
                }
            }
        }
    }
}

fn picture(nodes: &[Node]) -> Markup {
    let local = nodes.iter().position(|it| it.is_local).unwrap_or(0);
    let layout = Layout::new(nodes.len(), local);
    html! {
        svg viewBox=(layout.view_box()) role="img" aria-label="The nodes and links listed below" {
            @for (index, node) in nodes.iter().enumerate() {
                @for (number, (tone, text)) in node.links.iter().enumerate() {
                    path .(class(*tone)) d=(layout.link(index, number, node.links.len())) {
                        title { (&*node.name) ", link " (text) }
                    }
                }
            }
            @for (index, node) in nodes.iter().enumerate() {
                @let (x, y) = layout.label(index);
                g .(class(node.tone)) transform=(layout.transform(index)) {
                    title { (&*node.name) ": " (node.state) }
                    @if node.is_local { circle .local r="26" {} }
                    circle r="20" {}
                    text .symbol { (node.tone.symbol()) }
                    @if layout.is_dense() {
                        text .id x=(x) y=(y) { (shorten(&node.id.to_string(), 3)) }
                    } @else {
                        text x=(x) y=(y) { (shorten(&node.name, 12)) }
                    }
                }
            }
        }
        p .legend {
            "This node's links:"
            span .ok { "up" } span .warning { "unsteady" } span .critical { "failed" }
        }
    }
}

/// Keeps the end of a host name's first label, which is where the nodes of a cluster differ.
fn shorten(name: &str, limit: usize) -> String {
    if name.chars().count() <= limit {
        return name.to_owned();
    }
    let host = name
        .split('.')
        .next()
        .filter(|it| it.parse::<u8>().is_err())
        .unwrap_or(name);
    match host.chars().count().saturating_sub(limit) {
        0 => host.to_owned(),
        excess => "…".chars().chain(host.chars().skip(excess + 1)).collect(),
    }
}
