// SPDX-License-Identifier: GPL-2.0-only
//! conclave-exporter: the command line, startup and exit.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use cluster_rt::exit;
use cluster_rt::notify::State;
use cluster_rt::stand_in;
use conclave_exporter::Cache;
use conclave_exporter::server;
use tokio::net::TcpListener;

/// Serve Prometheus metrics and a read-only status page.
#[derive(Debug, Parser)]
#[command(name = "conclave-exporter", version)]
struct Args {
    /// Listen here; there is no authentication or encryption
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:5407")]
    listen: SocketAddr,
    /// Also accept requests for this host name; may be repeated
    #[arg(long, value_name = "NAME", value_parser = server::parse_host)]
    allow_host: Vec<String>,
    /// Control socket of cmand; those of the other daemons are in the same directory
    #[arg(long, value_name = "PATH", default_value = cmand_client::SOCKET)]
    socket: PathBuf,
}

fn main() -> ExitCode {
    let args = Args::parse();
    cluster_rt::daemon::run(
        "conclave-exporter",
        false,
        async |_, mut signals, manager| {
            stand_in::protect(&args.socket).map_err(|error| (exit::FAILED, error.into()))?;
            let failure = |error| {
                let text = format!("cannot listen on {}: {error}; check --listen", args.listen);
                (exit::FAILED, text.into())
            };
            let listener = TcpListener::bind(args.listen).await.map_err(failure)?;
            let address = listener.local_addr().map_err(failure)?;
            tracing::info!("listening on http://{address}/");
            manager.tell(State::Ready);
            let mut cache = Cache::new(&args.socket);
            tokio::select! {
                () = server::serve(listener, args.allow_host, move |it| cache.get(it)) => {}
                _ = signals.told_to_end() => {}
            }
            Ok(())
        },
    )
}
