// SPDX-License-Identifier: GPL-2.0-only
//! The directory of one node, and the command lines of its daemons.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::built;
use crate::process::Process;
use crate::unshare;
use crate::wrap;

/// Holds `cluster.toml`, the state files, and `DAEMON.sock` and `DAEMON.log` for each daemon. It is
/// kept if the test fails.
#[derive(Debug)]
pub struct Home {
    name: String,
    directory: TempDir,
}

impl Home {
    /// An empty directory for the node with this name, which other users may enter.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let directory = tempfile::Builder::new()
            .prefix(&format!("lab-{name}-"))
            .tempdir()
            .expect("a temporary directory");
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).expect("it is ours");
        Self {
            name: name.to_owned(),
            directory,
        }
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// A file in it.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// The text of a file; empty if it does not exist.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Writes a file that only its owner may read, and returns its path.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.file(name);
        fs::write(&path, content).expect("a writable directory");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
        path
    }

    /// Runs a built program in this directory. A daemon gets its paths here, and uses neither the
    /// kernel module nor a real watchdog.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        self.command_with_state(program, self.path())
    }

    /// The same with another directory for the state files.
    #[must_use]
    pub fn command_with_state(&self, program: &str, state: &Path) -> Command {
        command(program, &self.name, self, state)
    }

    /// Starts a daemon with an empty log.
    pub fn start(&self, daemon: &str, command: &mut Command) -> Process {
        Process::logged(command, &self.write(&format!("{daemon}.log"), ""))
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("logs are kept in {}", self.path().display());
        }
    }
}

impl Deref for Home {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.path()
    }
}

/// [`Home::command`] for any node name and directories.
#[must_use]
pub fn command(program: &str, node: &str, home: &Path, state: &Path) -> Command {
    let mut command = Command::new(built(program));
    command.current_dir(home);
    match program {
        "cmand" => command.args(["--kernel", "off"]),
        "fenced" | "groupd" => command.arg("--cmand").arg(home.join("cmand.sock")),
        "fenced-watchdog" => command.arg("--simulate"),
        _ => return command,
    };
    if program == "groupd" {
        command.arg("--fenced").arg(home.join("fenced.sock"));
        // Its abstract sockets need a network namespace.
        return wrap(unshare("-n"), command.arg("--buffers").arg(home));
    }
    if program != "fenced-watchdog" {
        command.args(["--node", node, "--state"]).arg(state);
        command.arg("--config").arg(home.join("cluster.toml"));
    }
    command
        .arg("--socket")
        .arg(home.join(format!("{program}.sock")));
    command
}
