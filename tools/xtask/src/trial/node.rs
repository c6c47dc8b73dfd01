// SPDX-License-Identifier: GPL-2.0-only
//! One boot of a simulated node: a process group with cmand and fenced in it.
//!
//! The leader of the group is a shell that kills the group at end-of-file on a pipe from this
//! process. No daemon therefore outlives this process, whichever signal ends it.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::ExitStatus;
use std::process::Stdio;

use anyhow::Context;
use anyhow::Result;
use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::directory::Directory;

/// Kills its process group at the end of its input. It must survive SIGHUP, which the kernel sends
/// to an orphaned group that has stopped members.
const LEADER: &str = "trap '' HUP INT TERM; read -r _; kill -9 0";

/// The exporter, and the name of its group and directory.
pub(super) const EXPORTER: &str = "conclave-exporter";
pub(super) const MONITOR: &str = "monitor";

/// Gives a new UUID with each read.
const RANDOM_UUID: &str = "/proc/sys/kernel/random/uuid";

/// The processes of a node; dropping it kills them.
#[derive(Debug)]
pub(super) struct Node {
    name: &'static str,
    dir: PathBuf,
    leader: Child,
    daemons: Vec<(&'static str, Child)>,
}

impl Node {
    /// Creates the process group, publishes it to the fence agent, and starts cmand in it.
    pub(super) fn boot(name: &'static str, programs: &Path, directory: &Directory) -> Result<Node> {
        let mut node = Node::empty(name, directory)?;
        let boot = fs::read_to_string(RANDOM_UUID).context(RANDOM_UUID)?;
        let args = ["--kernel", "off", "--boot", boot.trim()];
        node.start("cmand", &args, programs, directory)?;
        Ok(node)
    }

    /// Starts the exporter of n1 in a group of its own, so that it survives the fencing of n1.
    pub(super) fn exporter(programs: &Path, directory: &Directory) -> Result<Node> {
        let mut node = Node::empty(MONITOR, directory)?;
        let args = ["--listen", "127.0.0.1:0", "--socket", "../n1/cmand.sock"];
        node.spawn(EXPORTER, &args, programs, directory)?;
        Ok(node)
    }

    fn empty(name: &'static str, directory: &Directory) -> Result<Node> {
        let leader = Command::new("/bin/sh")
            .args(["-c", LEADER])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("starting /bin/sh")?;
        let node = Node {
            name,
            dir: directory.path().join(name),
            leader,
            daemons: Vec::new(),
        };
        let group = format!("{}\n", node.leader.id());
        directory.write(&format!("{name}/power"), 0o600, group.as_bytes())?;
        Ok(node)
    }

    /// Starts fenced; cmand must be listening.
    pub(super) fn start_fenced(&mut self, programs: &Path, directory: &Directory) -> Result<()> {
        self.start("fenced", &["--cmand", "./cmand.sock"], programs, directory)
    }

    fn start(
        &mut self,
        daemon: &'static str,
        args: &[&str],
        programs: &Path,
        directory: &Directory,
    ) -> Result<()> {
        let identity = ["--node", self.name, "--config", "./cluster.toml"];
        let files = ["--state", ".", "--socket", &format!("./{daemon}.sock")];
        self.spawn(
            daemon,
            &[&identity, &files, args].concat(),
            programs,
            directory,
        )
    }

    fn spawn(
        &mut self,
        daemon: &'static str,
        args: &[&str],
        programs: &Path,
        directory: &Directory,
    ) -> Result<()> {
        let (program, log) = (programs.join(daemon), self.log(daemon));
        let file = fs::File::options().append(true).create(true).open(&log);
        let child = Command::new(&program)
            // Relative paths keep the sockets within the 108 bytes of a socket address.
            .current_dir(&self.dir)
            .args(args)
            // The daemons must not report to a service manager that started this process.
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .stdin(Stdio::null())
            .stdout(directory.lease()?)
            .stderr(file.with_context(|| format!("opening {}", log.display()))?)
            .process_group(pid(&self.leader).as_raw())
            .spawn()
            .with_context(|| format!("starting {}", program.display()))?;
        self.daemons.push((daemon, child));
        Ok(())
    }

    /// The name in the configuration.
    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Stops the daemons with SIGSTOP.
    pub(super) fn hang(&self) -> Result<()> {
        for (daemon, child) in &self.daemons {
            kill(pid(child), Signal::SIGSTOP).with_context(|| format!("stopping {daemon}"))?;
        }
        Ok(())
    }

    /// Collects the daemons that have exited since the last call. The fence agent waits for this,
    /// because a zombie still belongs to its process group.
    pub(super) fn reap(&mut self) -> Vec<(&'static str, ExitStatus)> {
        // Unlike `wait`, this leaves the leader's pipe open.
        let _ = self.leader.try_wait();
        let mut exits = Vec::new();
        self.daemons.retain_mut(|(daemon, child)| {
            let status = child.try_wait().ok().flatten();
            exits.extend(status.map(|status| (*daemon, status)));
            status.is_none()
        });
        exits
    }

    /// Whether the fence agent has switched the node off, and no daemon is left.
    pub(super) fn is_off(&self) -> bool {
        self.daemons.is_empty() && !self.dir.join("power").exists()
    }

    /// The log file of a daemon, for all boots of the node.
    pub(super) fn log(&self, daemon: &str) -> PathBuf {
        self.dir.join(format!("{daemon}.log"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The group id may be reused after this, so the agent must not find it.
        let _ = fs::remove_file(self.dir.join("power"));
        // Waiting closes the pipe first.
        let _ = self.leader.wait();
        for (_, child) in &mut self.daemons {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}
