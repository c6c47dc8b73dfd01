// SPDX-License-Identifier: GPL-2.0-only
//! The cost of a quorum witness that serves 500 idle two-node clusters.

use std::time::Duration;
use std::time::Instant;

use anyhow::Result;

use super::figure::Figure;
use super::figure::Of;
use super::figure::Sheet;
use super::namespaces::Namespaces;
use super::sample::Size;
use crate::assets::Assets;
use crate::stack::BIN;
use crate::stack::Module;

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("resident, 500 clusters", "MB")
        .with_bar(Of::Ours, 20.0)
        .without_peer(),
    Figure::cost("idle CPU, 500 clusters", "%")
        .with_bar(Of::Ours, 1.0)
        .without_peer(),
];

const LIMIT: Duration = Duration::from_secs(120);

pub(super) async fn measure(assets: &Assets, size: Size, sheet: &mut Sheet) -> Result<()> {
    let nodes = Namespaces::new(assets, 1).await?;
    let (clusters, seconds) = size.pick((500, 30), (60, 1));
    let witnessd = format!("{BIN}/witnessd");
    let enrol = format!("for i in $(seq {clusters}); do {witnessd} enrol c$i; done >/tmp/tokens");
    nodes.run(1, &["sh", "-ec", &enrol], LIMIT).await?;
    let started = Instant::now();
    let mut daemon = nodes.start(1, &[&witnessd, "serve"]).await?;
    daemon
        .said(started, LIMIT, |line| line.contains("listening"))
        .await?;

    let load = format!("{BIN}/group-load witness {seconds} </tmp/tokens");
    let before = daemon.cpu_time()?;
    nodes.run(1, &["sh", "-c", &load], LIMIT).await?;
    let percent = 100.0 * (daemon.cpu_time()? - before) / f64::from(seconds);
    sheet.add(Module::Ours, FIGURES[0].name, daemon.resident()?)?;
    sheet.add(Module::Ours, FIGURES[1].name, percent)
}
