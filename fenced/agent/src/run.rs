// SPDX-License-Identifier: GPL-2.0-only
//! One run of an agent, from its start to its end or its time limit.

use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use fence_device::find;
use fence_device::search_path;
use nix::unistd::Pid;
use tokio::io::AsyncRead;
use tokio::io::AsyncReadExt;
use tokio::io::AsyncWriteExt;
use tokio::process::Child;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::timeout_at;

use crate::Helpers;
use crate::Outcome;
use crate::Source;
use crate::group;
use crate::group::ControlGroup;
use crate::helper::Variables;
use crate::metadata::Metadata;
use crate::metadata::MetadataError;
use cluster_rt::config::Action;
use cluster_rt::config::Options;
use cluster_rt::config::is_secret;

/// How much of an agent's output is kept, bytes of each stream.
const OUTPUT_LIMIT: usize = 4096;

/// How much of an agent's metadata is read, bytes. The longest of the stock agents has 30,000.
const METADATA_LIMIT: usize = 1 << 20;

/// How long the output of an agent that has ended, with all it started, may still take to be read.
const DRAIN_LIMIT: Duration = Duration::from_millis(500);

/// How long an agent may take to print its metadata: it asks no device for that. A stock agent
/// takes half a second, and several of them start with the cluster on a busy machine.
const METADATA_TIMEOUT: Duration = Duration::from_secs(15);

/// Exit status of `status` for a node that is off.
const EXIT_OFF: i32 = 2;

/// What the stock agents print if `off` has found the node off, and so has switched nothing.
const ALREADY_OFF: &str = "Success: Already OFF";

/// How long a device's secrets may take to be read. After that, the planned ones are used.
const SECRETS_LIMIT: Duration = Duration::from_secs(2);

/// Variables of a service's environment that belong to the service alone: its manager's sockets
/// and its credentials.
const OWN_VARIABLES: [&str; 8] = [
    "CREDENTIALS_DIRECTORY",
    "LISTEN_FDNAMES",
    "LISTEN_FDS",
    "LISTEN_PID",
    "MEMORY_PRESSURE_WATCH",
    "NOTIFY_SOCKET",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
];

/// How the names of the options begin that every agent is given, whatever it knows.
const GIVEN_TO_ALL: [&str; 2] = ["agent", "node"];

/// How to call an agent about one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentCall {
    /// Name of the device, for messages.
    pub device: String,
    /// The agent: a name on `PATH`, or an absolute path.
    pub agent: String,
    /// The agent's options, except the action.
    pub options: Options,
    /// How long one run may take.
    pub timeout: Duration,
    /// Set if the device has an `options_file`, which each run reads again.
    pub source: Option<Arc<Source>>,
    /// Set if the agent would put its secrets on the command line of a helper.
    pub helpers: Option<Arc<Helpers>>,
}

/// Runs one agent to its end or its time limit. Dropping the future ends the run: its processes
/// are killed.
pub async fn run(call: &AgentCall, action: Action) -> Outcome {
    let deadline = Instant::now() + call.timeout;
    let timed_out = || {
        let seconds = call.timeout.as_secs();
        Outcome::Failure(format!("timed out after {seconds} s and was killed"))
    };
    let mut options = current_options(call)
        .await
        .unwrap_or_else(|| call.options.clone());
    let (mut running, sent) = match timeout_at(deadline, start(call, &mut options)).await {
        Ok(Ok(started)) => started,
        Ok(Err(error)) => return Outcome::Failure(format!("cannot be started: {error}")),
        Err(_) => return timed_out(),
    };
    let input = sent.lines_with(action.name());
    let ended = timeout_at(deadline, running.converse(&input)).await;
    let said = running.end().await;
    let found_off = action == Action::Off && said.stdout.contains(ALREADY_OFF);
    match ended {
        Err(_) => timed_out(),
        Ok(Err(error)) => Outcome::Failure(format!("cannot wait for the agent: {error}")),
        Ok(Ok(status)) if status.success() && found_off => Outcome::Off,
        Ok(Ok(status)) if status.success() => Outcome::Success,
        Ok(Ok(status)) if action == Action::Status && status.code() == Some(EXIT_OFF) => {
            Outcome::Off
        }
        Ok(Ok(status)) => Outcome::Failure(failure(status, &said, &options)),
    }
}

/// Starts the agent, and returns it with the options to send. `options` gain the secrets that their
/// scripts print.
async fn start(call: &AgentCall, options: &mut Options) -> io::Result<(Running, Options)> {
    let (sent, variables) = match &call.helpers {
        Some(helpers) => {
            for (name, script) in helpers.take_scripts(options) {
                options.set(name, &output_of(script, call.timeout).await?, true);
            }
            let mut sent = options.clone();
            let variables = helpers.hide(&mut sent)?;
            (sent, variables)
        }
        None => (options.clone(), Variables::new()),
    };
    let program = Program {
        variables,
        ..Program::new(&call.agent, &[])
    };
    let room = OUTPUT_LIMIT + options.longest_secret();
    Ok((Running::start(program, room, call.timeout).await?, sent))
}

/// What a shell command prints. Like the stock agents, this ignores its exit status.
async fn output_of(script: String, limit: Duration) -> io::Result<String> {
    let shell = Program::new("/bin/sh", &["-c", &script]);
    let mut running = Running::start(shell, OUTPUT_LIMIT, limit).await?;
    running.converse("").await?;
    Ok(running.end().await.stdout.trim_end().to_owned())
}

/// Reads the secrets on another thread, because their disk may have stalled.
async fn current_options(call: &AgentCall) -> Option<Options> {
    call.source.as_ref()?;
    let limit = SECRETS_LIMIT.min(call.timeout / 2);
    let (call, (sender, receiver)) = (call.clone(), oneshot::channel());
    // Unlike a blocking task, a thread does not delay the daemon's exit.
    let read = move || drop(sender.send(call.current_options()));
    thread::Builder::new().spawn(read).ok()?;
    tokio::time::timeout(limit, receiver).await.ok()?.ok()?
}

/// Asks an agent for its metadata.
///
/// # Errors
/// The agent cannot be started or does not end in time, or its output is not metadata.
pub async fn metadata(agent: &str) -> Result<Metadata, MetadataError> {
    if agent == fence_device::RESERVATION {
        return Metadata::parse(crate::reservation::METADATA);
    }
    let deadline = Instant::now() + METADATA_TIMEOUT;
    let program = Program::new(agent, &["-o", "metadata"]);
    let start = Running::start(program, METADATA_LIMIT, METADATA_TIMEOUT);
    let mut running = timeout_at(deadline, start)
        .await
        .map_err(|_| MetadataError::Time(METADATA_TIMEOUT))?
        .map_err(|error| MetadataError::Start(format!("cannot be started: {error}")))?;
    let ended = timeout_at(deadline, running.converse("")).await;
    let said = running.end().await;
    match ended {
        Err(_) => Err(MetadataError::Time(METADATA_TIMEOUT)),
        Ok(Err(error)) => Err(MetadataError::Start(error.to_string())),
        Ok(Ok(status)) if status.success() => Metadata::parse(&said.stdout),
        Ok(Ok(status)) => Err(MetadataError::Status(status)),
    }
}

fn failure(status: ExitStatus, said: &Said, options: &Options) -> String {
    let streams = [&said.stderr, &said.stdout].into_iter();
    let mut lines = streams.map(|said| in_one_line(&options.scrub(said)));
    let mut clean = lines.find(|line| !line.is_empty()).unwrap_or_default();
    clean.truncate(clean.floor_char_boundary(OUTPUT_LIMIT));
    format!("{status}, output: {clean:?}")
}

/// An agent's output, without its complaints about options that every agent is given.
fn in_one_line(said: &str) -> String {
    let is_expected = |line: &str| {
        let mut given = GIVEN_TO_ALL.iter();
        line.contains("Ignoring") && given.any(|name| line.contains(&format!("option '{name}")))
    };
    let lines = said.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !is_expected(line));
    lines.collect::<Vec<_>>().join(" / ")
}

/// A program to start.
struct Program {
    /// A name on `PATH`, or an absolute path.
    name: String,
    arguments: Vec<String>,
    variables: Variables,
}

impl Program {
    fn new(name: &str, arguments: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            variables: Variables::new(),
        }
    }

    /// Its command, in the environment that this service has, less what is the service's own.
    fn command(self) -> io::Result<Command> {
        let missing = || io::Error::other(format!("no executable {:?} found on PATH", self.name));
        let mut command = Command::new(find(&self.name).ok_or_else(missing)?);
        for (name, _) in std::env::vars_os() {
            if !is_for_agents(&name.to_string_lossy()) {
                command.env_remove(&name);
            }
        }
        command.env("PATH", search_path());
        command.envs(self.variables).args(self.arguments);
        Ok(command)
    }
}

/// Whether a variable of this service's environment may reach an agent.
fn is_for_agents(name: &str) -> bool {
    !OWN_VARIABLES.contains(&name) && !is_secret(name)
}

/// An agent that was started. Dropping it kills the agent with all it started.
struct Running {
    child: Child,
    process_group: Option<Pid>,
    control_group: Option<ControlGroup>,
    stdout: Reader,
    stderr: Reader,
    /// Keeps the thread alive that has started the agent. The agent is killed when that ends.
    _parent: mpsc::Sender<()>,
}

/// The output of an agent.
struct Said {
    stdout: String,
    stderr: String,
}

impl Running {
    /// Starts it on a thread of its own, because finding and loading a program waits for the disk.
    /// At most `room` bytes of each of its streams are kept.
    async fn start(program: Program, room: usize, limit: Duration) -> io::Result<Self> {
        let runtime = Handle::current();
        let (sender, started) = oneshot::channel();
        thread::Builder::new().spawn(move || {
            let _context = runtime.enter();
            let (parent, dropped) = mpsc::channel();
            let running = program
                .command()
                .and_then(|mut command| Self::spawn(&mut command, room, limit, parent));
            // If the caller has given up, this kills the agent before it has its options.
            drop(sender.send(running));
            let _ = dropped.recv();
        })?;
        started.await.map_err(io::Error::other)?
    }

    fn spawn(
        command: &mut Command,
        room: usize,
        limit: Duration,
        parent: mpsc::Sender<()>,
    ) -> io::Result<Self> {
        command
            .current_dir(Path::new("/"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let control_group = ControlGroup::new()
            .inspect_err(
                |error| tracing::debug!(%error, "cannot create a control group for an agent"),
            )
            .ok();
        let mut child = match &control_group {
            Some(group) => inside(command, group, limit).spawn()?,
            None => command.spawn()?,
        };
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Ok(Self {
            process_group: id.map(Pid::from_raw),
            control_group,
            stdout: Reader::new(child.stdout.take(), room),
            stderr: Reader::new(child.stderr.take(), room),
            child,
            _parent: parent,
        })
    }

    /// Feeds it and waits until its own process has ended.
    async fn converse(&mut self, input: &str) -> io::Result<ExitStatus> {
        let stdin = self.child.stdin.take();
        let feed = async move {
            if let Some(mut stdin) = stdin {
                // An agent that does not read all of its options may still succeed.
                let _ = stdin.write_all(input.as_bytes()).await;
                drop(stdin);
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            status = self.child.wait() => status,
            () = feed => unreachable!("feeding never returns"),
        }
    }

    /// Kills the agent's remaining processes and returns its output.
    async fn end(mut self) -> Said {
        if let Some(group) = self.process_group.take() {
            group::kill_process_group(group);
        }
        if let Some(group) = self.control_group.take() {
            group.end().await;
        }
        // It is no zombie afterwards, whatever ended it.
        let _ = self.child.wait().await;
        let (stdout, stderr) = tokio::join!(self.stdout.text(), self.stderr.text());
        Said { stdout, stderr }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.process_group {
            group::kill_process_group(group);
        }
    }
}

/// Enters the control group `$0` and becomes the rest, which has `$1` seconds.
const ENTER: &str = "echo 0 >\"$0\" || exit
    limit=$1; shift; die=/usr/bin/setpriv; time=/usr/bin/timeout
    if [ -x $die ]; then set -- $die --pdeathsig KILL \"$@\"; fi
    if [ -x $time ]; then set -- $time -s KILL $limit \"$@\"; fi
    if [ -x $die ]; then set -- $die --pdeathsig KILL \"$@\"; fi
    exec \"$@\"";

/// Wraps the command so that it enters a control group before it becomes the agent: even the
/// agent's first children are then in the group. The agent dies with this daemon, however it
/// handles SIGTERM. It also dies when its time is over, even if this daemon hangs: another node may
/// begin then.
fn inside(command: &Command, group: &ControlGroup, limit: Duration) -> Command {
    let command = command.as_std();
    let mut outer = Command::new("/bin/sh");
    outer
        .args(["-c", ENTER])
        .arg(group.entrance())
        .arg(limit.as_secs().saturating_add(1).to_string())
        .arg(command.get_program())
        .args(command.get_args())
        .current_dir(Path::new("/"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}

/// Reads a stream to its end, so that the agent never blocks on a full pipe, and keeps the
/// beginning.
struct Reader {
    kept: Arc<Mutex<Vec<u8>>>,
    task: Option<JoinHandle<()>>,
}

impl Reader {
    fn new<R: AsyncRead + Unpin + Send + 'static>(stream: Option<R>, room: usize) -> Self {
        let kept = Arc::new(Mutex::new(Vec::new()));
        let task = stream.map(|stream| tokio::spawn(collect(stream, Arc::clone(&kept), room)));
        Self { kept, task }
    }

    /// The text that was read. A process that got away and keeps the stream open is not waited for.
    async fn text(&mut self) -> String {
        if let Some(task) = self.task.take()
            && tokio::time::timeout(DRAIN_LIMIT, task).await.is_err()
        {
            tracing::debug!("a leftover process keeps the output of an agent open");
        }
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&kept).into_owned()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

async fn collect<R: AsyncRead + Unpin>(mut stream: R, kept: Arc<Mutex<Vec<u8>>>, room: usize) {
    // As much as a pipe holds: an agent that prints without end costs few turns.
    let mut chunk = vec![0; 65536];
    while let Ok(n @ 1..) = stream.read(&mut chunk).await {
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        let left = room.saturating_sub(kept.len());
        kept.extend_from_slice(&chunk[..n.min(left)]);
    }
}

#[cfg(test)]
pub(crate) mod tests;
