// SPDX-License-Identifier: GPL-2.0-only
//! Lays out the overview as lines of a given width. Long cells wrap, so no text is lost.

use cluster_observe::overview::Overview;
use cluster_observe::overview::Section;
use cluster_observe::overview::Tone;
use ratatui::style::Stylize;
use ratatui::text::Line;
use ratatui::text::Span;

/// Wider cells do not widen their column.
const COLUMN_MAX: usize = 22;

pub(super) fn render(overview: &Overview, width: usize) -> Vec<Line<'static>> {
    let title = format!("{}  {}", &*overview.cluster, &*overview.origin);
    let mut lines = vec![Line::from(title).bold()];
    for it in &overview.tiles {
        let text = format!("{:8} {:10} {}", it.label, &*it.value, &*it.detail);
        lines.extend(wrap(mark(it.tone), &text, width));
    }
    for section in &overview.sections {
        let title = format!("{} ", section.title).bold();
        lines.extend([Line::default(), title + "─".repeat(width).dim()]);
        lines.extend(wrap("  ".into(), &section.note, width));
        lines.extend(table(section, width));
    }
    lines
}

fn mark(tone: Tone) -> Span<'static> {
    let symbol = format!("{} ", tone.symbol());
    match tone {
        Tone::Plain => symbol.dim(),
        Tone::Good => symbol.green(),
        Tone::Warn => symbol.yellow().bold(),
        Tone::Bad => symbol.red().bold(),
    }
}

fn width_of(text: &str) -> usize {
    Span::raw(text).width()
}

fn table(section: &Section, width: usize) -> Vec<Line<'static>> {
    let Some(first) = section.rows.first() else {
        return Vec::new();
    };
    let widths = Vec::from_iter((0..first.cells.len()).map(|index| {
        let cells = section.rows.iter().map(|row| &*row.cells[index]);
        let widths = cells
            .chain(section.columns.get(index).copied())
            .map(width_of);
        widths.filter(|it| *it <= COLUMN_MAX).max().unwrap_or(0)
    }));
    let pad = |(cell, width): (&str, &usize)| {
        cell.to_owned() + &" ".repeat(width.saturating_sub(width_of(cell)) + 2)
    };
    let heading = String::from_iter(section.columns.iter().copied().zip(&widths).map(pad));
    let mut lines = Vec::from_iter(
        wrap("  ".into(), &heading, width)
            .into_iter()
            .map(Line::dim),
    );
    for row in &section.rows {
        let prefix = match row.depth {
            0 => mark(row.tone),
            depth => format!("{}└ ", "  ".repeat(depth)).dim(),
        };
        let text = String::from_iter(row.cells.iter().map(|it| &**it).zip(&widths).map(pad));
        lines.extend(wrap(prefix, &text, width));
    }
    lines
}

/// Wraps with a hanging indent, which ratatui's paragraphs lack.
fn wrap(mut prefix: Span<'static>, text: &str, width: usize) -> Vec<Line<'static>> {
    let indent = Span::from(" ".repeat(prefix.width() + 2));
    let (mut lines, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let mut used = prefix.width();
        let overflow = rest.char_indices().find(|(at, character)| {
            used += width_of(character.encode_utf8(&mut [0; 4]));
            *at > 0 && used > width
        });
        let end = overflow.map_or(rest.len(), |(at, _)| rest[..at].rfind(' ').unwrap_or(at));
        lines.push(prefix + Span::from(rest[..end].to_owned()));
        (prefix, rest) = (indent.clone(), rest[end..].trim_start());
    }
    lines
}
