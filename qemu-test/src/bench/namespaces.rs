// SPDX-License-Identifier: GPL-2.0-only
//! Nodes without a kernel of their own: namespaces of this host with a network between them, for
//! daemons alone.
//!
//! `namespaces.sh` makes them and is the first process of all that runs there. It ends with its
//! input, so nothing is left, not even when the bench is killed. Needs root. Not here: what runs
//! on nodes.

use std::fs;
use std::io::BufRead;
use std::io::BufReader;
use std::path::Path;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use tokio::process::Child;
use tokio::process::Command;

use crate::assets::Assets;

/// Pause between two looks at what is waited for; times are taken from the lines themselves.
const PAUSE: Duration = Duration::from_millis(5);

/// Nodes 1 to a count, which end when this is dropped.
#[derive(Debug)]
pub(super) struct Namespaces {
    /// Keeps the input of the first process open.
    _first: Child,
    pid: u32,
    place: PathBuf,
    nodes: u32,
}

impl Namespaces {
    /// Makes namespaces for nodes 1 to `nodes`; fails without root.
    pub(super) async fn new(assets: &Assets, nodes: u32) -> Result<Self> {
        let place = assets.target().join("bench/namespaces");
        fs::create_dir_all(&place).with_context(|| format!("creating {}", place.display()))?;
        let mut first = Command::new("unshare")
            .args([
                "--mount",
                "--pid",
                "--net",
                "--fork",
                "--kill-child",
                "--mount-proc",
            ])
            .args(["sh", "-c", include_str!("namespaces.sh"), "namespaces"])
            .args([assets.image_tree()?, assets.payload_tree()?])
            .arg(&place)
            .arg(nodes.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting unshare")?;
        let mut ready = String::new();
        let out = first.stdout.take().context("its output is piped")?;
        tokio::io::AsyncBufReadExt::read_line(&mut tokio::io::BufReader::new(out), &mut ready)
            .await
            .context("waiting for the namespaces")?;
        ensure!(
            ready == "ready\n",
            "no namespaces were made; that needs root"
        );
        let pid = child_of(first.id().context("it runs")?)?;
        Ok(Self {
            _first: first,
            pid,
            place,
            nodes,
        })
    }

    /// Ids of all nodes, from 1.
    pub(super) fn all(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.nodes
    }

    /// Address of a node.
    pub(super) fn address(node: u32) -> String {
        format!("10.9.0.{node}")
    }

    /// Writes a file that only root can read, in a directory of a node that can be written.
    pub(super) fn write(&self, node: u32, path: &str, text: &[u8]) -> Result<()> {
        use std::os::unix::fs::PermissionsExt;
        let root = format!("/proc/{}/root", self.pid);
        let place = Path::new(&root).join(self.place.strip_prefix("/")?);
        let file = place
            .join(node.to_string())
            .join(path.trim_start_matches('/'));
        let what = || format!("writing {path} on node {node}");
        fs::write(&file, text).with_context(what)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).with_context(what)
    }

    /// A command outside of the nodes, in the network that they share.
    fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args([
            "--pid",
            "--mount",
            "--net",
            "--target",
            &self.pid.to_string(),
        ]);
        command.kill_on_drop(true).stdin(Stdio::null());
        command
    }

    /// A command on a node.
    fn on(&self, node: u32, argv: &[&str]) -> Command {
        let mut command = self.command();
        command.args(["ip", "netns", "exec", &format!("n{node}"), "chroot"]);
        command.arg(self.place.join(node.to_string()));
        command.args(["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]);
        command.args(argv);
        command
    }

    /// Runs a program on a node to its end and returns its output.
    pub(super) async fn run(&self, node: u32, argv: &[&str], limit: Duration) -> Result<String> {
        let what = || format!("node {node}: {}", argv.join(" "));
        let output = tokio::time::timeout(limit, self.on(node, argv).output()).await;
        let output = output.with_context(what)?.with_context(what)?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("{}: {}: {}", what(), output.status, said.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Starts a daemon on a node.
    pub(super) async fn start(&self, node: u32, argv: &[&str]) -> Result<Daemon> {
        let (reader, writer) = std::io::pipe().context("making a pipe")?;
        let mut command = self.on(node, argv);
        let errors = writer.try_clone().context("making a pipe")?;
        let entered = command.stdout(writer).stderr(errors).spawn();
        let entered = entered.with_context(|| format!("starting {}", argv.join(" ")))?;
        // Or its end of the pipe would stay open here.
        drop(command);
        let lines = Arc::new(Mutex::default());
        let copy = Arc::clone(&lines);
        // A thread of its own for each: the time of a line is that of its arrival.
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                locked(&copy).push((Instant::now(), line));
            }
        });
        let parent = entered.id().context("it was just started")?;
        let pid = loop {
            if let Ok(pid) = child_of(parent) {
                break pid;
            }
            tokio::time::sleep(PAUSE).await;
        };
        Ok(Daemon {
            entered,
            pid,
            lines,
        })
    }

    /// Plugs the cable between a node and the switch in or out.
    pub(super) async fn plug(&self, node: u32, state: &str) -> Result<()> {
        let mut command = self.command();
        command.args(["ip", "link", "set", &format!("n{node}"), state]);
        let status = command.status().await.context("starting ip")?;
        ensure!(status.success(), "setting the cable of node {node} {state}");
        Ok(())
    }

    /// Starts so many processes that do nothing but work, until they are dropped.
    pub(super) fn busy(&self, count: usize) -> Result<Vec<Busy>> {
        let one = |_| {
            let mut command = self.command();
            command.args(["sh", "-c", "while :; do :; done"]);
            let entered = command.spawn().context("starting sh")?;
            Ok(Busy(entered))
        };
        (0..count).map(one).collect()
    }
}

/// A process that does nothing but work.
#[derive(Debug)]
pub(super) struct Busy(Child);

impl Drop for Busy {
    fn drop(&mut self) {
        // The process that enters a PID namespace stays outside it; the worker is its child.
        if let Some(Ok(pid)) = self.0.id().map(child_of) {
            end(pid);
        }
    }
}

/// The only child of a process.
fn child_of(pid: u32) -> Result<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let children = children.with_context(|| format!("looking for children of {pid}"))?;
    let child = children.split_whitespace().next();
    child
        .with_context(|| format!("process {pid} has no child"))?
        .parse()
        .context("a process id")
}

fn end(pid: u32) {
    // The process may have ended by itself.
    let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
}

type Lines = Arc<Mutex<Vec<(Instant, String)>>>;

fn locked(lines: &Lines) -> MutexGuard<'_, Vec<(Instant, String)>> {
    lines.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A daemon on a node, and what it has said.
#[derive(Debug)]
pub(super) struct Daemon {
    entered: Child,
    pid: u32,
    lines: Lines,
}

impl Daemon {
    /// Waits for a line said after an instant; gives when it came.
    pub(super) async fn said(
        &mut self,
        since: Instant,
        limit: Duration,
        is_it: impl Fn(&str) -> bool,
    ) -> Result<Instant> {
        let begin = Instant::now();
        loop {
            let is_new = |(at, line): &&(Instant, String)| *at >= since && is_it(line);
            let found = locked(&self.lines).iter().find(is_new).map(|(at, _)| *at);
            if let Some(at) = found {
                return Ok(at);
            }
            let ended = self.entered.try_wait().context("looking at a daemon")?;
            if ended.is_some() || begin.elapsed() > limit {
                let lines = locked(&self.lines);
                let last: Vec<&str> = lines.iter().rev().take(20).map(|l| l.1.as_str()).collect();
                let last: Vec<&str> = last.into_iter().rev().collect();
                let what = ended.map_or_else(|| "not in time".to_owned(), |end| end.to_string());
                bail!("{what}; it said last:\n{}", last.join("\n"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Ends the daemon with SIGKILL and waits until it is gone.
    pub(super) async fn kill(&mut self) -> Result<()> {
        end(self.pid);
        self.entered.wait().await.context("waiting for its end")?;
        Ok(())
    }

    /// Processor time of all its threads since their start, s.
    pub(super) fn cpu_time(&self) -> Result<f64> {
        let threads = format!("/proc/{}/task", self.pid);
        let mut total = 0;
        for thread in fs::read_dir(&threads).with_context(|| threads.clone())? {
            let path = thread.context("reading threads")?.path().join("schedstat");
            let text = fs::read_to_string(&path).unwrap_or_default();
            let first = text.split(' ').next().and_then(|ns| ns.parse::<u64>().ok());
            total += first.unwrap_or(0);
        }
        Ok(Duration::from_nanos(total).as_secs_f64())
    }

    /// The resident memory of the process, MB.
    pub(super) fn resident(&self) -> Result<f64> {
        let path = format!("/proc/{}/status", self.pid);
        let text = fs::read_to_string(&path).with_context(|| path.clone())?;
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        Ok(kib.with_context(|| format!("no VmRSS in {path}"))? * 1024.0 / 1e6)
    }
}
