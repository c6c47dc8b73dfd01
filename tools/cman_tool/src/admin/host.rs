// SPDX-License-Identifier: GPL-2.0-only
//! Runs a command as root on a machine: directly on this one, and otherwise with the system's ssh.

use std::io::Write;
use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::process::Command;
use std::process::Output;
use std::process::Stdio;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use clap::Args;
use cluster_cli::one_line;
use cmand_config as config;
use serde::de::DeserializeOwned;

use super::request::REPLY;
use super::request::Request;

/// ssh never prompts, and gives up on a machine that has been silent for 30 s.
const SSH_OPTIONS: [&str; 4] = [
    "-T",
    "-oBatchMode=yes",
    "-oConnectTimeout=30",
    "-oServerAliveInterval=10",
];

/// Stays below sshd's default of ten unauthenticated connections, if a jump host is shared.
const PARALLEL: usize = 8;

#[derive(Debug, Clone, Args)]
pub(crate) struct Ssh {
    /// Log in to the other machines as this user, who needs sudo without a password
    #[arg(long, value_name = "USER", value_parser = name)]
    user: Option<String>,
}

/// Accepts what is a plain word for ssh, the shell and TOML.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let is_valid = (1..=config::NAME_LIMIT).contains(&text.len())
        && text.chars().all(is_plain)
        && !text.starts_with('-');
    let rule = "use 1 to 63 letters, digits, dots, dashes or underscores";
    is_valid.then(|| text.to_owned()).ok_or(rule.to_owned())
}

/// Whether a machine with this host name is the node with this name.
pub(super) fn is_named(name: &str, host_name: &str) -> bool {
    !config::host_name::best_matches(&[name], host_name).is_empty()
}

#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// For a name that does not resolve.
    address: Option<IpAddr>,
    ssh: Ssh,
}

impl Host {
    pub(super) fn new(name: &str, address: Option<IpAddr>, ssh: &Ssh) -> Self {
        let (name, ssh) = (name.to_owned(), ssh.clone());
        Self { name, address, ssh }
    }

    fn is_local(&self) -> bool {
        let own = nix::unistd::gethostname().unwrap_or_default();
        nix::unistd::geteuid().is_root() && is_named(&self.name, &own.to_string_lossy())
    }

    pub(crate) fn call<R: DeserializeOwned>(&self, request: &Request) -> Result<R> {
        let input = serde_json::to_vec(request)?;
        let output = if self.is_local() {
            run(Command::new("/proc/self/exe").arg("agent"), &input)
        } else {
            run(&mut self.command("cman_tool agent"), &input)
        };
        let reply = output.and_then(|output| {
            let text = String::from_utf8_lossy(&output.stdout);
            let line = text.lines().rev().find_map(|line| line.strip_prefix(REPLY));
            let reply = serde_json::from_str::<Result<R, String>>(line.ok_or(failure(&output))?);
            let reply = reply
                .ok()
                .context("unknown reply; install the same release on all nodes")?;
            reply.map_err(|message| anyhow!(one_line(&message)))
        });
        reply.with_context(|| self.name.clone())
    }

    /// The output of a command, which must consist of plain words.
    pub(super) fn output_of(&self, words: &str) -> Result<String> {
        let output = run(&mut self.command(words), &[]).and_then(|output| {
            ensure!(output.status.success(), failure(&output));
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        });
        output.with_context(|| self.name.clone())
    }

    fn command(&self, words: &str) -> Command {
        let is_unknown = |_: &IpAddr| (self.name.as_str(), 0).to_socket_addrs().is_err();
        let address = self.address.filter(is_unknown).map(|it| it.to_string());
        let mut command = Command::new("ssh");
        command.args(SSH_OPTIONS);
        command.args(self.ssh.user.iter().flat_map(|user| ["-l", user]));
        command.args(["--", address.as_ref().unwrap_or(&self.name)]);
        // The login shell need not be a Bourne shell.
        command.arg(format!(
            "sh -c 'PATH=$PATH:/usr/local/sbin:/usr/sbin; \
             test $(id -u) = 0 || exec sudo -n {words}; exec {words}'"
        ));
        command
    }
}

fn run(command: &mut Command, input: &[u8]) -> Result<Output> {
    let command = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .context("cannot run ssh; install it, or see `init --output`")?;
    let mut stdin = child.stdin.take().expect("it is piped");
    std::thread::scope(|scope| {
        // A command that does not read its input has failed, and says why.
        scope.spawn(move || stdin.write_all(input));
        Ok(child.wait_with_output()?)
    })
}

/// The last line of a failed command, which follows any banner, and a remedy.
fn failure(output: &Output) -> anyhow::Error {
    let errors = String::from_utf8_lossy(&output.stderr);
    let last = errors.lines().rfind(|line| !line.trim().is_empty());
    let remedies = [
        (
            "IDENTIFICATION HAS CHANGED",
            "its host key has changed; find out why before you trust it",
        ),
        (
            "Host key verification failed",
            "log in once with ssh, and check its host key",
        ),
        (
            "Permission denied (",
            "install your ssh key there, or name another account with --user",
        ),
        ("sudo: ", "log in as root, or allow sudo without a password"),
        ("not found", "install Conclave's packages there"),
        (
            "unrecognized subcommand",
            "install the same release on all nodes",
        ),
    ];
    let remedy = remedies.into_iter().find(|(sign, _)| errors.contains(sign));
    let remedy = remedy.map_or_else(String::new, |(_, remedy)| format!("; {remedy}"));
    let last = last.map_or_else(|| format!("no reply ({})", output.status), str::to_owned);
    anyhow!("{}{remedy}", one_line(last.trim().trim_end_matches('.')))
}

/// Runs an action for all items at once, and returns the results in their order.
pub(crate) fn at_once<T: Sync, R: Send>(items: &[T], action: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| action(item))));
        let results = threads
            .into_iter()
            .map(|it| it.join().expect("an action does not panic"));
        results.collect()
    })
}

/// The same for a few items at a time.
pub(super) fn for_each<T: Sync, R: Send>(items: &[T], action: impl Fn(&T) -> R + Sync) -> Vec<R> {
    items
        .chunks(PARALLEL)
        .flat_map(|some| at_once(some, &action))
        .collect()
}
