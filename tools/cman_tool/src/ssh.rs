// SPDX-License-Identifier: GPL-2.0-only
//! Reaches the machines: this one directly, and the others with the system's ssh.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::io::BufReader;
use std::io::Write;
use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::process::Child;
use std::process::Command;
use std::process::Output;
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use cluster_admin::Held;
use cluster_admin::Host;
use cluster_admin::Machines;
use cluster_admin::request::REPLY;
use cluster_admin::request::Request;
use cluster_cli::one_line;
use cluster_rt::stand_in;
use cmand_config as config;
use serde_json::Value;
use witness_core::Enrolment;

use crate::agent::HOLD_LIMIT;
use crate::options::Options;

/// ssh never prompts, ignores the settings for interactive logins, and gives up on a machine that
/// has been silent for 30 s.
const SSH_OPTIONS: [&str; 6] = [
    "-T",
    "-oBatchMode=yes",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "-oConnectTimeout=30",
    "-oServerAliveInterval=10",
];

/// The exit status of ssh's own errors.
const SSH_FAILED: i32 = 255;

/// Stays below sshd's default of ten unauthenticated connections, if a jump host is shared.
const PARALLEL: usize = 8;

/// What the stand-in of `conclave-local` lacks.
const MACHINES: &str = "the cluster's machines";

pub(crate) struct Ssh<'a> {
    options: &'a Options,
    user: Option<&'a str>,
    /// By node name, the destination that has worked.
    routes: Mutex<BTreeMap<String, String>>,
}

fn host_name() -> String {
    nix::unistd::gethostname()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

impl<'a> Ssh<'a> {
    pub(crate) fn new(options: &'a Options, user: Option<&'a str>) -> Self {
        Self {
            options,
            user,
            routes: Mutex::default(),
        }
    }

    fn ssh(&self, destination: &str, line: &str) -> Command {
        let mut command = Command::new("ssh");
        command.args(SSH_OPTIONS);
        command.args(self.user.iter().flat_map(|user| ["-l", user]));
        command.args(["--", destination, line]);
        command
    }

    /// The name, unless only the address works. ssh's configuration or a jump host may know a name
    /// that does not resolve here.
    fn destination(&self, Host { name, address }: &Host) -> Result<String> {
        let routes = || self.routes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = routes().get(name) {
            return Ok(known.clone());
        }
        let Some(address) = address.filter(|_| (name.as_str(), 0).to_socket_addrs().is_err())
        else {
            return Ok(name.clone());
        };
        let mut errors = Vec::new();
        for destination in [name.clone(), address.to_string()] {
            let output = run(self.ssh(&destination, "true"), &[])?;
            if output.status.code() != Some(SSH_FAILED) {
                routes().insert(name.clone(), destination.clone());
                return Ok(destination);
            }
            errors.push(failure(&output));
        }
        Err(anyhow!("{} (by name: {})", errors[1], errors[0]))
    }

    /// Runs plain words as root.
    fn as_root(&self, host: &Host, words: &str) -> Result<Command> {
        stand_in::refuse(MACHINES)?;
        // The login shell need not be a Bourne shell.
        let line = format!(
            "sh -c 'PATH=$PATH:/usr/local/sbin:/usr/sbin; \
             test $(id -u) = 0 || exec sudo -n {words}; exec {words}'"
        );
        Ok(self.ssh(&self.destination(host)?, &line))
    }

    fn agent(&self, host: &Host) -> Result<Command> {
        stand_in::refuse(MACHINES)?;
        let is_local = !config::host_name::best_matches(&[&host.name], &host_name()).is_empty();
        if !is_local || !nix::unistd::geteuid().is_root() {
            return self.as_root(host, "cman_tool agent");
        }
        let mut command = Command::new("/proc/self/exe");
        command.arg("agent");
        Ok(command)
    }
}

impl Machines for Ssh<'_> {
    fn home(&self) -> Result<(String, String)> {
        stand_in::refuse(MACHINES)?;
        let text = match crate::expected::present(self.options) {
            Ok(text) => text,
            Err(_) => config::load_text(config::PATH.as_ref())?.1,
        };
        Ok((host_name(), text))
    }

    fn call(&self, host: &Host, request: &Request) -> Result<Value> {
        let output = run(self.agent(host)?, &serde_json::to_vec(request)?)?;
        read_reply(&output.stdout[..]).ok_or_else(|| failure(&output))?
    }

    fn call_each(&self, hosts: &[&Host], request: &Request) -> Vec<Result<Value>> {
        let count = if matches!(request, Request::Probe { .. }) {
            usize::MAX
        } else {
            PARALLEL
        };
        let at_once = |some: &[&Host]| {
            std::thread::scope(|scope| {
                let threads =
                    Vec::from_iter(some.iter().map(|it| scope.spawn(|| self.call(it, request))));
                Vec::from_iter(
                    threads
                        .into_iter()
                        .map(|it| it.join().expect("a call does not panic")),
                )
            })
        };
        hosts.chunks(count).flat_map(at_once).collect()
    }

    fn hold(&self, host: &Host, request: &Request) -> Result<(Value, Held)> {
        let mut input = serde_json::to_vec(request)?;
        let mut child = spawn(self.agent(host)?, Stdio::null())?;
        let (mut stdin, stdout) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .expect("they are piped");
        let (stop, stopped) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            while stdin.write_all(&input).is_ok()
                && stopped.recv_timeout(HOLD_LIMIT / 6) == Err(mpsc::RecvTimeoutError::Timeout)
            {
                input = b"\n".to_vec();
            }
        });
        let holder = Holder { child, _stop: stop };
        let reply = read_reply(BufReader::new(stdout)).context("no reply")??;
        Ok((reply, Box::new(holder)))
    }

    fn enrol(&self, host: &Host, cluster: &str) -> Result<Enrolment> {
        let output = run(
            self.as_root(host, &format!("witnessd enrol {cluster}"))?,
            &[],
        )?;
        ensure!(output.status.success(), failure(&output));
        crate::witness::find_token(&String::from_utf8_lossy(&output.stdout), cluster)
    }

    fn resolve(&self, name: &str) -> Vec<IpAddr> {
        (name, 0)
            .to_socket_addrs()
            .into_iter()
            .flatten()
            .map(|it| it.ip())
            .filter(|it| !it.is_loopback())
            .collect()
    }

    fn new_key(&self) -> Result<Vec<u8>> {
        crate::keygen::draw().map(Vec::from)
    }

    fn time_s(&self) -> u64 {
        cluster_rt::events::time_ms() / 1000
    }

    fn pause(&self) {
        std::thread::sleep(Duration::from_secs(2));
    }
}

/// An agent that holds something, and the thread that keeps it alive.
struct Holder {
    child: Child,
    _stop: mpsc::Sender<()>,
}

impl Drop for Holder {
    fn drop(&mut self) {
        // It may have ended with its machine.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// `None` if the output ends without a reply.
fn read_reply(output: impl BufRead) -> Option<Result<Value>> {
    let line = output
        .split(b'\n')
        .map_while(Result::ok)
        .find(|it| it.starts_with(REPLY.as_bytes()))?;
    let reply: Result<Value, String> = serde_json::from_slice(&line[REPLY.len()..]).ok()?;
    Some(reply.map_err(|message| anyhow!(one_line(&message))))
}

fn spawn(mut command: Command, errors: Stdio) -> Result<Child> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(errors);
    command
        .spawn()
        .context("cannot run ssh; install it, or see `init --output`")
}

fn run(command: Command, input: &[u8]) -> Result<Output> {
    let mut child = spawn(command, Stdio::piped())?;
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
