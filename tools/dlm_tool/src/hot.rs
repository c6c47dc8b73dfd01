// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool hot`: prints the locks that cost the most waiting.

use std::io;

use cluster_cli::Cell;
use cluster_cli::Screen;
use cluster_cli::Table;
use cluster_cli::one_line;
use cluster_rt::text::duration;
use dlm_controld_client::blockers::node_name;
use dlm_controld_client::blockers::warnings;
use dlm_controld_client::hot::Hot;
use dlm_controld_client::hot::HotUser;

pub(crate) fn print(out: &mut impl Screen, report: &Hot) -> io::Result<()> {
    let user = |user: &HotUser| match (node_name(&report.nodes, user.node), &user.programs[..]) {
        (node, []) => node,
        (node, programs) => format!("{node} ({})", programs.join(", ")),
    };
    let mut table = Table::default();
    let heading = format!("Lost in {}", duration(report.sample_ms));
    table.push([Cell::right(heading), Cell::right("Moves/s"), "Lock".into()]);
    let mut advised = Vec::new();
    for lock in &report.locks {
        table.push([
            Cell::right(duration(lock.lost_ms)),
            Cell::right(format!("{:.1}", lock.moves_per_s)),
            format!("{} in {}", lock.resource, lock.lockspace).into(),
        ]);
        let users = Vec::from_iter(lock.users.iter().map(user)).join(", ");
        table.push(["".into(), "".into(), format!("  used by {users}").into()]);
        if let Some(cure) = lock.cure.as_ref().filter(|cure| !advised.contains(cure)) {
            table.push(["".into(), "".into(), format!("  cure: {cure}").into()]);
            advised.push(cure);
        }
    }
    if report.locks.is_empty() {
        let advice = "`dlm_tool blockers` shows requests that hang";
        writeln!(out, "no lock has moved back and forth; {advice}")?;
    } else {
        table.write(out)?;
    }
    for warning in warnings(&report.nodes) {
        writeln!(out, "warning: {}", one_line(&warning))?;
    }
    if report.cached_ms > 0 {
        let age = duration(report.cached_ms);
        writeln!(out, "warning: this sample is {age} old")?;
    }
    if report.redacted && !report.locks.is_empty() {
        writeln!(out, "run as root to see all names and paths")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_as_reviewed() {
        let report = serde_json::from_str(include_str!("../fixtures/hot.json")).unwrap();
        let mut out = Vec::new();
        print(&mut out, &report).unwrap();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/hot.txt");
        cluster_cli::testing::is_as_reviewed(path, &String::from_utf8(out).unwrap());
    }
}
