// SPDX-License-Identifier: GPL-2.0-only
//! A cluster of two cmand on loopback, with a groupd on the node that programs use.
//!
//! The second node exists so that quorum can be lost: stopping it leaves one vote of two.

use std::fs;
use std::io::Read;
use std::io::Write;
use std::net::UdpSocket;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// At the end of its input, kills the processes that it has read and removes the directory `$1`.
/// Nothing is therefore left behind, whichever signal ends the stand-in.
const CLEANER: &str = r#"trap '' HUP INT TERM; kill -9 $(cat) 2>/dev/null; rm -rf -- "$1""#;

/// Long enough that a busy machine does not lose quorum by accident.
const DETECTION_MS: u32 = 5000;

/// A wait that takes this long has hung.
const HUNG: Duration = Duration::from_secs(60);

/// The longest `TMPDIR` that leaves room for the sockets' names in the 108 bytes of an address.
const TMPDIR_MAX: usize = 60;

const PEER: &str = "peer";

/// Dropping this ends the daemons and removes their directory.
#[derive(Debug)]
pub(crate) struct Daemons {
    dir: PathBuf,
    cleaner: Child,
    /// The daemons, by the names of their logs.
    running: Vec<(&'static str, Child)>,
    /// Keeps the port from other stand-ins. The nodes use it on other addresses.
    port: UdpSocket,
}

impl Daemons {
    /// Returns when tokens and group services work.
    pub(crate) fn start() -> Result<Self> {
        let port = UdpSocket::bind("127.0.0.1:0").context("cannot use the loopback interface")?;
        let dir = new_directory()?;
        let mut cleaner = Command::new("/bin/sh");
        cleaner.args(["-c", CLEANER, "sh"]).arg(&dir);
        cleaner.stdin(Stdio::piped()).stdout(Stdio::null());
        let mut this = Self {
            cleaner: cleaner
                .process_group(0)
                .spawn()
                .context("cannot run /bin/sh")?,
            dir,
            running: Vec::new(),
            port,
        };
        this.configure().context("cannot write the configuration")?;
        let common = "--kernel off --config cluster.toml";
        this.spawn(
            "cmand",
            "cmand",
            &format!("{common} --node local --state . --socket ./cmand.sock"),
        )?;
        this.spawn(
            PEER,
            "cmand",
            &format!("{common} --node peer --state peer --socket peer/cmand.sock"),
        )?;
        this.wait_for("no quorum", |dir| {
            conclave::QuorumWatch::open_in(dir).is_ok()
        })?;
        this.spawn(
            "groupd",
            "groupd",
            "--no-corosync --cmand ./cmand.sock --fenced ./fenced.sock --buffers .",
        )?;
        this.wait_for("no group services", |dir| {
            conclave::group::list_in(dir, Some(HUNG)).is_ok()
        })?;
        Ok(this)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Stops or continues the second node.
    pub(crate) fn set_quorum(&self, is_wanted: bool) {
        let signal = if is_wanted {
            Signal::SIGCONT
        } else {
            Signal::SIGSTOP
        };
        for (_, peer) in self.running.iter().filter(|(name, _)| *name == PEER) {
            // The requester notices a failure.
            let _ = nix::sys::signal::kill(Pid::from_raw(peer.id().cast_signed()), signal);
        }
    }

    fn configure(&self) -> std::io::Result<()> {
        let mut key = [0; 32];
        fs::File::open("/dev/urandom")?.read_exact(&mut key)?;
        let mut options = fs::File::options();
        options.write(true).create_new(true).mode(0o600);
        options
            .open(self.dir.join("cluster.key"))?
            .write_all(&key)?;
        fs::create_dir(self.dir.join(PEER))?;
        let port = self.port.local_addr()?.port();
        let text = format!(
            r#"[cluster]
name = "local"
port = {port}
detection_ms = {DETECTION_MS}
key_file = "/proc/self/cwd/cluster.key"

[fence]
enabled = false

[[node]]
id = 1
name = "local"
address = "127.0.0.11"

[[node]]
id = 2
name = "peer"
address = "127.0.0.12"
"#
        );
        options
            .open(self.dir.join("cluster.toml"))?
            .write_all(text.as_bytes())
    }

    fn spawn(&mut self, name: &'static str, program: &str, arguments: &str) -> Result<()> {
        let child = Command::new(find(program)?)
            .args(arguments.split(' '))
            .current_dir(&self.dir)
            // The daemons must not report to a service manager, or get the terminal's signals.
            .env_clear()
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(self.log(name))?)
            .spawn()
            .with_context(|| format!("cannot run {program}"))?;
        let input = self
            .cleaner
            .stdin
            .as_mut()
            .context("the cleaner has no input")?;
        writeln!(input, "{}", child.id())?;
        self.running.push((name, child));
        Ok(())
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    fn wait_for(&mut self, problem: &str, is_met: impl Fn(&Path) -> bool) -> Result<()> {
        wait_until(problem, || {
            let mut all = self.running.iter_mut();
            let exit = all.find_map(|(name, it)| Some((*name, it.try_wait().ok()??)));
            if let Some((name, status)) = exit {
                let log = fs::read_to_string(self.log(name)).unwrap_or_default();
                bail!(
                    "{name} has exited ({status}): {}",
                    log.lines().last().unwrap_or_default()
                );
            }
            Ok(is_met(&self.dir))
        })
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        // Waiting closes the cleaner's input first.
        let _ = self.cleaner.wait();
        for (_, child) in &mut self.running {
            let _ = child.wait();
        }
    }
}

fn new_directory() -> Result<PathBuf> {
    let wanted = std::path::absolute(std::env::temp_dir())?;
    let (parent, why) = match wanted.as_os_str().len() {
        ..=TMPDIR_MAX => (wanted, ""),
        _ => ("/tmp".into(), ", and TMPDIR is too long for a socket"),
    };
    let dir = nix::unistd::mkdtemp(&parent.join("conclave-XXXXXX"));
    dir.with_context(|| format!("cannot create a directory in {}{why}", parent.display()))
}

/// A daemon beside this program, or else an installed one.
fn find(program: &str) -> Result<PathBuf> {
    let own = std::env::current_exe()?.with_file_name("");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = [own].into_iter().chain(std::env::split_paths(&path));
    let mut paths = directories
        .chain(["/usr/sbin".into()])
        .map(|it| it.join(program));
    let found = paths.find(|path| path.is_file());
    let found =
        found.with_context(|| format!("cannot find {program}; install it beside this program"));
    Ok(std::path::absolute(found?)?)
}

pub(crate) fn wait_until(problem: &str, mut is_met: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !is_met()? {
        ensure!(
            start.elapsed() < HUNG,
            "{problem} after {} s",
            HUNG.as_secs()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
