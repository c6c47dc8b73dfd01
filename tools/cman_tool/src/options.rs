// SPDX-License-Identifier: GPL-2.0-only
//! The options that all commands share, and the output that they choose.

use std::path::PathBuf;

use clap::Args;
use clap::builder::PathBufValueParser;
use clap::builder::TypedValueParser;
use cluster_cli::Output;
use cluster_rt::exit;
use cluster_rt::stand_in;
use serde::Serialize;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Control socket of cmand
    #[arg(long, value_name = "PATH", default_value = cmand_client::SOCKET, global = true,
          value_parser = PathBufValueParser::new().map(stand_in::socket))]
    pub(crate) socket: PathBuf,
    /// Seconds to wait for a reply
    #[arg(long, value_name = "SECONDS", default_value_t = 5,
          value_parser = clap::value_parser!(u64).range(1..=86_400), global = true)]
    pub(crate) timeout: u64,
    /// Print JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// Prints a result as JSON or with `render`.
pub(crate) fn show<T: Serialize>(
    options: &Options,
    result: &T,
    render: impl FnOnce(&mut Output, &T) -> std::io::Result<()>,
) -> anyhow::Result<u8> {
    let out = &mut Output::lock();
    if options.json {
        cluster_cli::json(out, result)?;
    } else {
        render(out, result)?;
    }
    Ok(exit::OK)
}
