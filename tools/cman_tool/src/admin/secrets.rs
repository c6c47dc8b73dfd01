// SPDX-License-Identifier: GPL-2.0-only
//! Reads the secrets of `cman_tool init` and `config secrets`.

use std::io::Read;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use clap::Args;
use cluster_admin::Progress;
use cluster_admin::Session;
use cluster_admin::procedures::secrets;

const BYTES_MAX: u64 = 64 * 1024;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// File with all secrets of the device as KEY=VALUE lines, or - for standard input
    file: PathBuf,
    /// The fence device, if the devices have different options files
    #[arg(long, value_name = "NAME")]
    device: Option<String>,
}

pub(crate) fn run(
    session: Session<'_>,
    Arguments { file, device }: &Arguments,
) -> Result<Progress> {
    secrets::run(session, device.as_deref(), &read(session, file)?)
}

/// The errors omit the path, in case a password was typed in its place.
pub(super) fn read(session: Session<'_>, path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let mut read_from = |input: &mut dyn Read| input.take(BYTES_MAX + 1).read_to_end(&mut bytes);
    let read = if path == "-" {
        read_from(&mut std::io::stdin())
    } else {
        std::fs::File::open(path).and_then(|mut file| read_from(&mut file))
    };
    read.context("cannot read the secrets file")?;
    ensure!(
        bytes.len() as u64 <= BYTES_MAX,
        "the secrets have more than 64 KiB"
    );
    let text = cmand_config::decode(&bytes).into_owned();
    ensure!(!text.contains('\0'), "save the secrets file as UTF-8");
    secrets::check(session, &text).context("in the secrets file")?;
    Ok(text)
}
