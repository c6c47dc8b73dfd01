// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool report`: what is needed to understand a failure, of this node, in one archive.
//!
//! Logs, the daemons' own logs in memory, what the tools and the system say, and the configuration.
//! Rules: nothing secret is in it (`redact`), nothing in it was changed by asking, and what cannot
//! be had is said in its place: a daemon that does not answer is a finding.
//!
//! Other nodes are reached by ssh and not by cmand: a report is wanted when the cluster is broken.

pub(crate) mod redact;

use std::fs::File;
use std::fs::OpenOptions;
use std::io::Read;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

use anyhow::Context;
use cluster_admin::Host;
use cluster_cli::Failure;
use cluster_cli::tell;
use cluster_rt::daemons::Daemon;
use cmand_config as config;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use self::redact::BootSecrets;
use self::redact::Secrets;
use crate::ssh::Ssh;

/// Time limit of one command: long enough for a journal of days, and a daemon that hangs is not
/// waited for longer.
const LIMIT: Duration = Duration::from_secs(30);

/// The first bytes of an archive. A login script may print text before them.
const GZIP_MAGIC: &[u8] = b"\x1f\x8b\x08";

/// Most of one command's output that is kept, its end.
const OUTPUT_LIMIT: usize = 64 << 20;

/// Between two looks whether a command has ended.
const LOOK: Duration = Duration::from_millis(20);

/// Each command, and the file its answer goes to. `HOURS` stands for how far logs go back.
/// A word that ends in `UNITS` is repeated for each unit of the daemons.
const COMMANDS: [(&str, &[&str]); 32] = [
    ("cman_tool/status.json", &["cman_tool", "status", "--json"]),
    ("cman_tool/nodes.json", &["cman_tool", "nodes", "--json"]),
    ("cman_tool/health.txt", &["cman_tool", "health"]),
    ("cman_tool/groups.txt", &["cman_tool", "groups"]),
    ("cman_tool/events.txt", &["cman_tool", "events"]),
    ("cman_tool/timeline.txt", &["cman_tool", "timeline"]),
    ("cman_tool/dump.txt", &["cman_tool", "dump"]),
    ("cman_tool/check.txt", &["cman_tool", "config", "check"]),
    ("fence_tool/ls.json", &["fence_tool", "ls", "--json"]),
    (
        "fence_tool/history.json",
        &["fence_tool", "history", "--json"],
    ),
    (
        "fence_tool/storage.json",
        &["fence_tool", "storage", "status", "--json"],
    ),
    ("fence_tool/dump.txt", &["fence_tool", "dump"]),
    (
        "fence_tool/watchdog.txt",
        &["fence_tool", "watchdog", "status"],
    ),
    ("dlm_tool/ls.json", &["dlm_tool", "ls", "--json"]),
    ("dlm_tool/status.json", &["dlm_tool", "status", "--json"]),
    ("dlm_tool/blockers.txt", &["dlm_tool", "blockers"]),
    ("dlm_tool/dump.txt", &["dlm_tool", "dump"]),
    (
        "journal/daemons.txt",
        &[
            "journalctl",
            "--no-pager",
            "--output=short-iso-precise",
            "--since=HOURS",
            "--unit=UNITS",
            "--unit=pacemaker",
            "--unit=cman-hooks",
        ],
    ),
    (
        "journal/kernel.txt",
        &[
            "journalctl",
            "--no-pager",
            "--output=short-iso-precise",
            "--since=HOURS",
            // Unlike --dmesg, this includes the boots that a reset has ended.
            "_TRANSPORT=kernel",
        ],
    ),
    (
        "system/units.txt",
        &["systemctl", "--no-pager", "--lines=0", "status", "UNITS"],
    ),
    ("system/links.txt", &["ip", "-statistics", "address"]),
    (
        "system/routes.txt",
        &["ip", "route", "show", "table", "all"],
    ),
    ("system/neighbours.txt", &["ip", "neighbour"]),
    (
        "system/sockets.txt",
        &["ss", "--numeric", "--tcp", "--udp", "--all", "--processes"],
    ),
    ("system/clock.txt", &["timedatectl"]),
    ("system/module.txt", &["modinfo", "dlm"]),
    (
        "system/packages.txt",
        &[
            "dpkg-query",
            "--show",
            "conclave*",
            "linux-image-*",
            "fence-agents*",
            "gfs2-utils",
            "ocfs2-tools",
            "lvm2*",
            "libdlm*",
            "corosync*",
            "pacemaker*",
            "dlm-controld",
        ],
    ),
    ("system/kernel.txt", &["uname", "-a"]),
    ("system/uptime.txt", &["uptime"]),
    (
        "system/disk.txt",
        &["df", "-h", "-x", "gfs2", "-x", "ocfs2"],
    ),
    (
        "system/processes.txt",
        &["ps", "-eo", "pid,cls,rtprio,stat,wchan:32,etime,rss,comm"],
    ),
    (
        "system/journals.txt",
        &["systemctl", "--no-pager", "--failed"],
    ),
];

/// Files as they are; of directories, all in them.
const FILES: [&str; 9] = [
    "/etc/os-release",
    "/proc/cmdline",
    "/proc/meminfo",
    "/proc/modules",
    "/proc/mounts",
    "/proc/pressure",
    "/sys/kernel/config/dlm/cluster",
    "/sys/kernel/debug/dlm",
    "/sys/kernel/dlm",
];

/// Deepest directory that is looked into, below those of [`FILES`].
const DEPTH_LIMIT: u32 = 6;

/// The parameters of the report.
pub(crate) struct Request<'a> {
    /// The archive; in the current directory and with a name of its own unless given.
    pub(crate) output: Option<&'a Path>,
    /// The nodes whose reports go into this one.
    pub(crate) others: &'a [Host],
    /// The way to them.
    pub(crate) ssh: &'a Ssh<'a>,
    /// How far back logs go.
    pub(crate) hours: u32,
    /// Path of the configuration file, which goes into the archive without its secrets.
    pub(crate) config: &'a Path,
}

/// All configured nodes but the one that is called like this machine.
pub(crate) fn other_nodes(file: &Path) -> anyhow::Result<Vec<Host>> {
    let config = config::load(file)?;
    let own = config.local_node(None).ok();
    let others = config.nodes.iter().filter(|node| Some(*node) != own);
    let hosts = others.map(|node| Host {
        name: node.name.clone(),
        address: Some(node.address),
    });
    Ok(hosts.collect())
}

/// A finished archive.
#[derive(Debug)]
pub(crate) struct Written {
    /// `None` if it went to standard output.
    pub(crate) path: Option<PathBuf>,
    /// The names of the nodes whose reports could not be fetched.
    pub(crate) missing: Vec<String>,
}

pub(crate) fn write(request: &Request<'_>) -> anyhow::Result<Written> {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let host = nix::unistd::gethostname().unwrap_or_default();
    let name = format!("conclave-{}-{now}", host.to_string_lossy());
    let place = match request.output {
        Some(place) if place == "-" => {
            let missing = fill(request, &mut std::io::stdout(), &name, now);
            let missing = missing.context("writing the archive")?;
            return Ok(Written {
                path: None,
                missing,
            });
        }
        Some(place) => place.to_owned(),
        None => PathBuf::from(format!("{name}.tar.gz")),
    };
    let mut options = OpenOptions::new();
    // Without secrets, but with names and addresses that are nobody's business.
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&place);
    let mut file = file.with_context(|| format!("creating {}", place.display()))?;
    let written = fill(request, &mut file, &name, now).and_then(|missing| {
        file.sync_all()?;
        Ok(missing)
    });
    if written.is_err() {
        // Half an archive would be taken for a whole one.
        let _ = std::fs::remove_file(&place);
    }
    let missing = written.with_context(|| format!("writing {}", place.display()))?;
    Ok(Written {
        path: Some(place),
        missing,
    })
}

/// Returns the names of the nodes that are missing from the archive.
fn fill(
    request: &Request<'_>,
    file: &mut dyn Write,
    name: &str,
    now: u64,
) -> anyhow::Result<Vec<String>> {
    let text = std::fs::read(request.config).and_then(|bytes| {
        if bytes.contains(&0) {
            // Its secrets would not be found.
            return Err(std::io::Error::other("omitted: the file is not UTF-8"));
        }
        Ok(bytes)
    });
    let text = text.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let secrets = Secrets::of(text.as_deref().unwrap_or_default());
    let command_line = std::fs::read("/proc/cmdline").unwrap_or_default();
    let mut archive = Archive {
        builder: tar::Builder::new(GzEncoder::new(file, Compression::default())),
        secrets,
        boot_secrets: BootSecrets::of(&String::from_utf8_lossy(&command_line)),
        name,
        now,
    };
    let shown = match &text {
        Ok(text) => redact::configuration(text),
        Err(error) => format!("{}: {error}\n", request.config.display()),
    };
    archive.add("cluster.toml", &shown)?;
    for (file, words) in COMMANDS {
        let since = format!("--since=-{}h", request.hours);
        let words = words
            .iter()
            .flat_map(|word| match word.strip_suffix("UNITS") {
                Some(prefix) => {
                    let units = Daemon::ALL.into_iter().flat_map(Daemon::units);
                    units.map(|unit| format!("{prefix}{unit}")).collect()
                }
                None if *word == "--since=HOURS" => vec![since.clone()],
                None => vec![(*word).to_owned()],
            });
        let words = Vec::from_iter(words);
        archive.add(
            file,
            &said(&Vec::from_iter(words.iter().map(String::as_str))),
        )?;
    }
    for path in FILES {
        archive.add_path(Path::new(path), 0)?;
    }
    let mut missing = Vec::new();
    for host in request.others {
        let node = &host.name;
        match fetch(request, host) {
            Ok(bytes) => archive.add_node(node, &bytes)?,
            Err(error) => {
                let cause = Failure::of(&error).cause;
                tell(&format!("cannot fetch the report of {node}: {cause}\n"));
                archive.add(&format!("nodes/{node}.txt"), &format!("{cause}\n"))?;
                missing.push(node.clone());
            }
        }
    }
    archive.builder.into_inner()?.finish()?.flush()?;
    Ok(missing)
}

/// The archive of another node, which has removed its secrets itself. Every release has this
/// command, so that a report also works during an upgrade.
fn fetch(request: &Request<'_>, host: &Host) -> anyhow::Result<Vec<u8>> {
    let words = format!("cman_tool report --hours {} -o -", request.hours);
    let mut output = request.ssh.output(host, &words, "write its report")?;
    let mut starts = output.windows(GZIP_MAGIC.len());
    let start = starts.position(|bytes| bytes == GZIP_MAGIC);
    let archive = output.split_off(start.context("the output is not an archive")?);
    std::io::copy(&mut GzDecoder::new(&archive[..]), &mut std::io::sink())
        .context("the archive is damaged")?;
    Ok(archive)
}

struct Archive<'a> {
    builder: tar::Builder<GzEncoder<&'a mut dyn Write>>,
    secrets: Secrets,
    boot_secrets: BootSecrets,
    name: &'a str,
    now: u64,
}

impl Archive<'_> {
    fn add(&mut self, file: &str, text: &str) -> std::io::Result<()> {
        let text = self.secrets.scrub(&self.boot_secrets.scrub(text));
        self.append(file, text.as_bytes())
    }

    fn append(&mut self, file: &str, bytes: &[u8]) -> std::io::Result<()> {
        let mut header = self.header(bytes.len() as u64);
        let place = format!("{}/{}", self.name, file.trim_start_matches('/'));
        self.builder.append_data(&mut header, place, bytes)
    }

    /// Adds another node's archive twice: as one file to pass on, and as a directory beside this
    /// node's, so that the logs of all nodes can be searched together.
    fn add_node(&mut self, node: &str, bytes: &[u8]) -> std::io::Result<()> {
        self.append(&format!("nodes/{node}.tar.gz"), bytes)?;
        let directory = PathBuf::from(format!("conclave-{node}-{}", self.now));
        for entry in tar::Archive::new(GzDecoder::new(bytes)).entries()? {
            let entry = entry?;
            // The other node chooses neither the directory, nor the type or mode of a file.
            let path = directory.join(PathBuf::from_iter(entry.path()?.components().skip(1)));
            let mut header = self.header(entry.size());
            self.builder.append_data(&mut header, path, entry)?;
        }
        Ok(())
    }

    fn header(&self, size: u64) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(self.now);
        header
    }

    fn add_path(&mut self, path: &Path, depth: u32) -> std::io::Result<()> {
        let file = path.to_string_lossy().into_owned();
        if path.is_dir() {
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
            paths.sort();
            if depth < DEPTH_LIMIT {
                paths
                    .iter()
                    .try_for_each(|path| self.add_path(path, depth + 1))?;
            }
            return Ok(());
        }
        if path.is_symlink() {
            return Ok(());
        }
        // Files of the kernel have no size before they are read.
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| {
            let mut file = file.take(OUTPUT_LIMIT as u64);
            file.read_to_end(&mut bytes)
        });
        match read {
            Ok(_) => self.add(&file, &String::from_utf8_lossy(&bytes)),
            Err(error) => self.add(&file, &format!("{error}\n")),
        }
    }
}

/// The output of a command, errors included.
fn said(words: &[&str]) -> String {
    let line = words.join(" ");
    let text = |output: [Vec<u8>; 2]| String::from_utf8_lossy(&output.concat()).into_owned();
    match run(words, LIMIT) {
        Ok((output, None)) => text(output),
        Ok((output, Some(end))) => format!("{}\n[{line}: {end}]\n", text(output)),
        Err(error) => format!("[{line}: {error}]\n"),
    }
}

/// Standard output and error of a command, and how it ended if not well.
fn run(words: &[&str], limit: Duration) -> std::io::Result<([Vec<u8>; 2], Option<String>)> {
    let [program, arguments @ ..] = words else {
        return Ok(Default::default());
    };
    let path = std::env::var("PATH").unwrap_or_default();
    let mut child = Command::new(program)
        .args(arguments)
        .env("PATH", format!("{path}:/usr/sbin:/usr/bin:/sbin:/bin"))
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let out = std::thread::spawn(move || end_of(out));
    let err = std::thread::spawn(move || end_of(err));
    let begun = Instant::now();
    let end = loop {
        if let Some(status) = child.try_wait()? {
            break (!status.success()).then(|| status.to_string());
        }
        if begun.elapsed() >= limit {
            child.kill()?;
            child.wait()?;
            break Some(format!(
                "timed out after {} s and was killed",
                limit.as_secs()
            ));
        }
        std::thread::sleep(LOOK);
    };
    let bytes = [out, err].map(|reader| reader.join().unwrap_or_default());
    Ok((bytes, end))
}

/// Reads to the end and keeps the last of it.
fn end_of(pipe: Option<impl Read>) -> Vec<u8> {
    let mut kept = Vec::new();
    let Some(mut pipe) = pipe else {
        return kept;
    };
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = pipe.read(&mut buffer) {
        kept.extend_from_slice(&buffer[..length]);
        if kept.len() > 2 * OUTPUT_LIMIT {
            kept.drain(..kept.len() - OUTPUT_LIMIT);
        }
    }
    let surplus = kept.len().saturating_sub(OUTPUT_LIMIT);
    kept.drain(..surplus);
    kept
}

/// Prints the result for the operator.
pub(crate) fn render(
    out: &mut impl Write,
    place: &Path,
    is_of_all: bool,
    missing: &[String],
) -> std::io::Result<()> {
    let place = place.display();
    writeln!(
        out,
        "created {place}; it contains names and addresses, but no passwords or keys"
    )?;
    if !is_of_all {
        writeln!(out, "It is of this node only; --all adds the others.")?;
    } else if !missing.is_empty() {
        let names = missing.join(", ");
        writeln!(out, "It lacks {names}; run `cman_tool report` there.")?;
    }
    Ok(())
}

/// The configuration that daemons read.
pub(crate) const CONFIG: &str = config::PATH;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_has_every_answer_and_no_secret() {
        let name = format!("cman_tool-report-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let (config, output) = (directory.join("cluster.toml"), directory.join("r.tar.gz"));
        let text = "[cluster]\nname = \"a\"\n[[fence_device]]\nname = \"p\"\nagent = \"x\"\n\
                    options = { password = \"hunter2\", ip = \"192.0.2.1\" } # was hunter1\n";
        std::fs::write(&config, text).unwrap();
        let options = crate::options::Options {
            socket: PathBuf::new(),
            timeout: 5,
            json: false,
        };
        let request = Request {
            output: Some(&output),
            others: &[],
            ssh: &Ssh::new(&options, None),
            hours: 1,
            config: &config,
        };
        write(&request).unwrap();
        let file = File::open(&output).unwrap();
        let mut archive = tar::Archive::new(GzDecoder::new(file));
        let mut names = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            names.push(entry.path().unwrap().display().to_string());
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            assert!(!text.contains("hunter"), "{names:?}: {text}");
            if names.len() == 1 {
                assert!(text.contains("192.0.2.1"), "{text}");
            }
        }
        for (file, _) in COMMANDS {
            assert!(
                names.iter().any(|name| name.ends_with(file)),
                "{file}: {names:?}"
            );
        }
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&config, wide).unwrap();
        let (mut packed, mut all) = (Vec::new(), Vec::new());
        fill(&request, &mut packed, "r", 0).unwrap();
        GzDecoder::new(&packed[..]).read_to_end(&mut all).unwrap();
        assert!(!String::from_utf8_lossy(&all).contains("h\0u\0n\0t\0"));
        let again = write(&request).unwrap_err().to_string();
        assert!(again.contains("creating"), "{again}");
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn what_cannot_be_had_is_said_in_its_place() {
        assert!(said(&["/nonexistent/tool", "x"]).contains("/nonexistent/tool x: "));
        let both = said(&["sh", "-c", "echo one; echo two >&2; exit 3"]);
        assert!(both.starts_with("one\ntwo\n"), "{both}");
        assert!(both.contains("exit status: 3"), "{both}");
    }
}
