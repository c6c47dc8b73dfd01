// SPDX-License-Identifier: GPL-2.0-only
//! The membership daemon, built as a library for its `main` and its tests.
//!
//! ```text
//!  UDP ◄─► engine (real-time thread: cmand-core) ──► kernel (thread: dlm-client) ──► last-words
//!             ▲  commands      │ notices, in order                                    (process)
//!             │                ▼
//!          service (tokio: control socket, signals) ◄──► clients
//! ```
//! The core makes all membership decisions, and `engine` executes its effects. `service` serves the
//! clients and drives configuration pushes and key rotation. `kernel` passes membership and quorum
//! to the module. The `last-words` process sends death notices to the peers when cmand exits.

mod address;
mod args;
mod companion;
mod convert;
mod datagrams;
mod engine;
mod error;
mod identity;
mod kernel;
mod known;
pub mod last_words;
mod mailbox;
mod memory;
mod notices;
mod observer;
mod service;

pub use args::Args;
pub use args::KernelUse;
pub use error::Error;

use std::path::Path;

use cluster_rt::config;
use cluster_rt::config::Config;
use cluster_rt::key;
use cluster_rt::log::Log;
use cluster_rt::notify::Manager;
use cluster_rt::signals::Blocked;
use cmand_core::seal::Fingerprint;
use cmand_core::seal::Secret;

/// Runs the daemon until it has left the cluster or cannot go on, in the process's first thread.
///
/// # Errors
/// [`Error`]; its [`Error::status`] is the exit status.
pub fn run(args: &Args, log: &Log, blocked: Blocked) -> Result<(), Error> {
    let (config, text) = config::load_text(&args.config)?;
    let node = config.local_node(args.node.as_deref())?.clone();
    let key = Secret(key::read(&config.cluster.key_file)?);
    let next_key = doubted_key(&config.cluster.key_file, &key);
    if args.kernel == KernelUse::Auto {
        kernel::refuse_leftover_lockspaces()?;
    }
    let memory = memory::Memory::open(&args.state).map_err(|source| Error::System {
        what: "cannot start a thread",
        source,
    })?;
    let identity = identity::Identity::new(args.boot)?;
    if let Some(boot) = args.boot {
        tracing::warn!(%boot, "boot id set by --boot; this is safe only in a test cluster");
    }
    let core = convert::core_config(&config, &node, key.0.clone(), &identity, &memory);
    let sockets = address::Sockets::new(&node, config.cluster.port)?;
    // One thread: what a client says goes through its reader and the service to the membership
    // thread, and each change of threads on the way would cost more than the work.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| Error::System {
            what: "cannot start the async runtime",
            source,
        })?;
    let manager = Manager::of_this_process().map_err(|source| Error::System {
        what: "cannot start a thread",
        source,
    })?;
    let (kernel, findings) =
        kernel::start(args.kernel, &config, &node, &key, identity.incarnation.0);
    let setup = service::Setup {
        args,
        config: config.clone(),
        node: node.clone(),
        text,
        log,
        memory,
        manager,
        findings,
        next_key: next_key.clone(),
        key: key.clone(),
    };
    describe(&config, &node, &identity, &key);
    runtime.block_on(service::run(setup, blocked, |notices| {
        let engine = engine::start(core, sockets, notices, kernel)?;
        if let Some(key) = next_key {
            engine.command(engine::Command::DoubtKey(key))?;
        }
        if config.fence.enabled && config.nodes.iter().any(|node| !node.fence.is_empty()) {
            // Until fenced has spoken, nobody knows who has to be fenced.
            engine.command(engine::Command::KeepListed {
                view: 0,
                nodes: Vec::new(),
            })?;
        }
        Ok(engine)
    }))
}

/// The key that an earlier incarnation agreed to, if it did not live to hear whether all others
/// did.
fn doubted_key(path: &Path, present: &Secret) -> Option<Secret> {
    let next = key::next(path);
    if !next.exists() {
        return None;
    }
    match key::read(&next) {
        Ok(key) if key != present.0 => {
            let key = Secret(key);
            let name = Fingerprint::of(&key.0);
            tracing::warn!(
                key = %name,
                "a key rotation was in progress when cmand last exited; this node will use the new \
                 key if the other nodes do"
            );
            Some(key)
        }
        Ok(_) => {
            let _ = std::fs::remove_file(next);
            None
        }
        Err(error) => {
            tracing::error!(%error, "cannot read the new key of an interrupted key rotation");
            None
        }
    }
}

fn describe(config: &Config, node: &config::Node, identity: &identity::Identity, key: &Secret) {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        cluster = config.cluster.name,
        node = node.id,
        name = node.name,
        address = %node.address,
        links = node.addresses().count(),
        incarnation = %identity.incarnation,
        key = %Fingerprint::of(&key.0),
        detection_ms = config.cluster.detection_ms,
        expected_votes = config.cluster.expected_votes,
        "starting"
    );
}

/// Keeps tests that start a process apart from those that close a socket and open its port again.
/// A child has copies of all descriptors until it runs its program.
#[cfg(test)]
fn alone_with_descriptors() -> std::sync::MutexGuard<'static, ()> {
    static LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());
    LOCK.lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
