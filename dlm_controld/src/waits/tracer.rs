// SPDX-License-Identifier: GPL-2.0-only
//! A private buffer of the kernel's event tracing. Its events cost nothing once it is dropped.

use std::fs;
use std::fs::File;
use std::io;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;

use nix::libc;

const INSTANCES: &str = "/sys/kernel/tracing/instances";

/// Begins the names of this daemon's instances.
const PREFIX: &str = "dlm_controld-";

/// The most text that one call of [`Tracer::read`] takes, which bounds its processor time.
const READ_LIMIT: u64 = 512 << 10;

pub(super) struct Tracer {
    pipe: File,
    /// The beginning of a line whose rest is not read yet.
    partial: Vec<u8>,
    /// Dropped after the pipe, which keeps it busy.
    instance: Instance,
}

struct Instance(PathBuf);

impl Tracer {
    /// `buffer_kb` is the size for each processor.
    pub(super) fn new(name: &str, buffer_kb: u32) -> io::Result<Self> {
        let path = Path::new(INSTANCES).join(format!("{PREFIX}{name}"));
        fs::create_dir_all(&path)?;
        let instance = Instance(path);
        fs::write(instance.0.join("buffer_size_kb"), buffer_kb.to_string())?;
        fs::write(instance.0.join("trace_clock"), "mono")?;
        let mut options = File::options();
        options.read(true).custom_flags(libc::O_NONBLOCK);
        Ok(Self {
            pipe: options.open(instance.0.join("trace_pipe"))?,
            partial: Vec::new(),
            instance,
        })
    }

    /// Removes what a daemon has left that crashed during a sample.
    pub(super) fn remove_leftovers() {
        let all = dlm_users::files::entries(Path::new(INSTANCES)).into_iter();
        let own = all.filter(|path| dlm_users::files::name(path).starts_with(PREFIX));
        own.map(Instance).for_each(drop);
    }

    /// Records only those events of a kind, such as `dlm/dlm_ast`, in which a field has one of
    /// these values.
    pub(super) fn select(&self, event: &str, field: &str, values: &[u64]) -> io::Result<()> {
        let terms = Vec::from_iter(values.iter().map(|value| format!("{field}=={value}")));
        fs::write(self.event(event).join("filter"), terms.join("||"))
    }

    pub(super) fn enable(&self, event: &str, is_on: bool) -> io::Result<()> {
        fs::write(
            self.event(event).join("enable"),
            u8::from(is_on).to_string(),
        )
    }

    fn event(&self, event: &str) -> PathBuf {
        self.instance.0.join("events").join(event)
    }

    /// The lines that have arrived.
    pub(super) fn read(&mut self) -> String {
        // The read ends with an error once the buffer is empty, and keeps what it has.
        let _ = (&self.pipe).take(READ_LIMIT).read_to_end(&mut self.partial);
        let end = self.partial.iter().rposition(|byte| *byte == b'\n');
        let rest = self.partial.split_off(end.map_or(0, |at| at + 1));
        String::from_utf8_lossy(&std::mem::replace(&mut self.partial, rest)).into_owned()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "cannot stop tracing");
        }
    }
}
