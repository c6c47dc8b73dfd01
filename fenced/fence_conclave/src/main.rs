// SPDX-License-Identifier: GPL-2.0-only
//! The fence agent through which Pacemaker uses fenced, so that a failed node is reset only once.
//!
//! It operates no device and decides nothing: `reboot` and `off` succeed only if fenced confirms
//! [`Request::EnsureFenced`]. A timeout, an unexpected reply or a closed connection is a failure.

mod options;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use anyhow::anyhow;
use anyhow::bail;
use fenced_client::CallError;
use fenced_client::Node;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_client::Request;

use crate::options::Action;
use crate::options::Options;

/// Exit status of `status` for a node that is fenced.
const EXIT_OFF: u8 = 2;

/// The reason that `fence_tool history` shows.
const REASON: &str = "requested through fence_conclave";

const UNEXPECTED: &str = "unexpected reply from fenced; restart fenced if it was upgraded";

fn main() -> ExitCode {
    match Options::read().and_then(|options| run(&options)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("fence_conclave: {error}");
            ExitCode::FAILURE
        }
    }
}

#[expect(
    clippy::print_stdout,
    reason = "an agent's answer is its standard output"
)]
fn run(options: &Options) -> anyhow::Result<ExitCode> {
    match options.action {
        Action::Metadata => print!("{}", include_str!("metadata.xml")),
        // Parsing has validated the options. A resource can be created while fenced is stopped.
        Action::ValidateAll => {}
        Action::Monitor => {
            // The list of nodes alone does not show that fenced can answer about one.
            is_fenced(options, nodes(options)?.first().context(UNEXPECTED)?)?;
        }
        Action::List => {
            for node in nodes(options)? {
                println!("{},", node.name);
            }
        }
        Action::Status => {
            if is_fenced(options, options.target(&nodes(options)?)?)? {
                println!("Status: OFF");
                return Ok(ExitCode::from(EXIT_OFF));
            }
            println!("Status: ON");
        }
        Action::Reboot | Action::Off => fence(options, options.target(&nodes(options)?)?)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn nodes(options: &Options) -> anyhow::Result<Vec<Node>> {
    let Reply::Status(status) = fenced_client::call(&options.socket, &Request::Status)? else {
        bail!(UNEXPECTED);
    };
    Ok(status.nodes)
}

fn is_fenced(options: &Options, target: &Node) -> anyhow::Result<bool> {
    let request = Request::IsFenced { node: target.node };
    let reply = fenced_client::call(&options.socket, &request).map_err(explain)?;
    let Reply::Fenced(is_fenced) = reply else {
        bail!(UNEXPECTED);
    };
    Ok(is_fenced)
}

fn fence(options: &Options, target: &Node) -> anyhow::Result<()> {
    let request = Request::EnsureFenced {
        node: target.node,
        accept_fabric: options.accept_fabric,
        reason: REASON.to_owned(),
    };
    let (name, timeout_s) = (&target.name, options.power_timeout);
    let timeout = Duration::from_secs(timeout_s.into());
    match fenced_client::call_within(&options.socket, timeout, &request) {
        Ok(Reply::Fenced(true)) => Ok(()),
        Ok(_) => bail!(UNEXPECTED),
        Err(CallError::NoAnswer { .. }) => {
            bail!(
                "{name} was not fenced within {timeout_s} s; if its fencing has begun, it \
                 continues: see `fence_tool why {name}`"
            )
        }
        Err(error) => Err(explain(error)),
    }
}

fn explain(error: CallError) -> anyhow::Error {
    if matches!(&error, CallError::Refused(refusal) if refusal.kind == RefusalKind::Invalid) {
        return anyhow!("fenced is too old for this agent; upgrade and restart it ({error})");
    }
    error.into()
}
