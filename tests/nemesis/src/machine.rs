// SPDX-License-Identifier: GPL-2.0-only
//! One node: its power, its watchdog device, and a service manager like that of the shipped units.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::time::Instant;

use lab::Home;
use lab::Process;
use nix::sys::signal::Signal;

use crate::network::Namespace;
use crate::network::Network;
use crate::shape::WATCHDOG_TIMEOUT_S;

/// The daemons in the order of their start.
const DAEMONS: [&str; 4] = ["fenced-watchdog", "cmand", "fenced", "groupd"];
/// The exit codes after which a daemon is not restarted.
const FINAL: [i32; 5] = [0, 2, 3, 5, 6];
const RESTART: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the daemons.
const STOP_LIMIT: Duration = Duration::from_secs(20);
const QUERY_LIMIT: Duration = Duration::from_secs(1);

struct Boot {
    running: BTreeMap<&'static str, Process>,
    due: BTreeMap<&'static str, Instant>,
    namespace: Namespace,
    is_paused: bool,
    /// The start of a shutdown, and the daemon that was last told to stop.
    stopping: Option<(Instant, &'static str)>,
}

/// What a node without pending work reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settled {
    pub(crate) view: u64,
    pub(crate) members: usize,
}

pub(crate) struct Machine {
    id: u8,
    boot: Option<Boot>,
    home: Home,
}

impl Machine {
    pub(crate) fn new(id: u8, config: &str) -> Self {
        let home = Home::new(&format!("n{id}"));
        home.write("cluster.toml", config);
        Self {
            id,
            boot: None,
            home,
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.boot.is_some()
    }

    pub(crate) fn power_on(&mut self, network: &Network, watchdog: &Path) {
        let (home, watchdog) = (self.home.path().display(), watchdog.display());
        let script = format!(
            "cd {home}; rm -f *.tie *.armed; mkdir -p state; : >watchdog
             cat /proc/sys/kernel/random/uuid >boot; mount -B boot /proc/sys/kernel/random/boot_id
             mount -B state state; mount -B watchdog {watchdog}"
        );
        let unshare = lab::wrap(network.port(self.id).enter(), &lab::unshare("-m"));
        Network::plug(self.id, true);
        let starts = (0..).map(|rank| Instant::now() + RESTART * rank / 4);
        self.boot = Some(Boot {
            running: BTreeMap::new(),
            namespace: Namespace::new(unshare, &script),
            due: DAEMONS.into_iter().zip(starts).collect(),
            is_paused: false,
            stopping: None,
        });
    }

    pub(crate) fn power_off(&mut self) {
        // A machine without power sends no death notices.
        Network::plug(self.id, false);
        self.boot = None;
    }

    pub(crate) fn shut_down(&mut self) {
        if let Some(boot) = &mut self.boot {
            boot.stopping.get_or_insert((Instant::now(), ""));
        }
    }

    pub(crate) fn kill(&mut self, daemon: &str) {
        if let Some(process) = self.boot.as_ref().and_then(|it| it.running.get(daemon)) {
            process.signal(Signal::SIGKILL);
        }
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if let Some(boot) = self.boot.as_mut().filter(|it| it.is_paused != is_paused) {
            boot.is_paused = is_paused;
            let signal = if is_paused {
                Signal::SIGSTOP
            } else {
                Signal::SIGCONT
            };
            boot.running.values().for_each(|it| it.signal(signal));
        }
    }

    /// The remount fails during a write, and the fault then does not happen.
    pub(crate) fn set_read_only(&self, is_read_only: bool) {
        let (mode, state) = (
            if is_read_only { "ro" } else { "rw" },
            self.home.file("state"),
        );
        if let Some(boot) = &self.boot {
            boot.namespace.run(&format!(
                "mount -o remount,bind,{mode} {} || {is_read_only}",
                state.display()
            ));
        }
    }

    /// Whether the watchdog runs, and was not fed in time.
    pub(crate) fn has_expired(&self) -> bool {
        let fed = fs::metadata(self.home.file("watchdog")).and_then(|it| it.modified());
        let is_late = fed.is_ok_and(|at| {
            at.elapsed()
                .is_ok_and(|it| it.as_secs() >= WATCHDOG_TIMEOUT_S)
        });
        self.is_on() && is_late && self.home.read("watchdog").ends_with('.')
    }

    /// Starts, restarts and stops daemons.
    pub(crate) fn supervise(&mut self) {
        let Some(boot) = self.boot.as_mut().filter(|it| !it.is_paused) else {
            return;
        };
        for (daemon, mut process) in boot.running.extract_if(.., |_, it| it.status().is_some()) {
            assert!(
                !process.output().contains("panicked"),
                "{daemon} has panicked on n{}",
                self.id
            );
            if process.wait().is_none_or(|code| !FINAL.contains(&code)) {
                boot.due.insert(daemon, Instant::now() + RESTART);
            }
        }
        if let Some((since, told)) = &mut boot.stopping {
            match DAEMONS[1..]
                .iter()
                .rfind(|it| boot.running.contains_key(**it))
            {
                Some(last) if since.elapsed() < STOP_LIMIT => {
                    if std::mem::replace(told, last) != *last {
                        boot.running[last].signal(Signal::SIGTERM);
                    }
                }
                Some(_) | None => self.power_off(),
            }
            return;
        }
        for (daemon, _) in boot.due.extract_if(.., |_, at| *at <= Instant::now()) {
            let command = self
                .home
                .command_with_state(daemon, &self.home.file("state"));
            let (mut command, log) = (
                lab::wrap(boot.namespace.enter(), &command),
                format!("{daemon}.log"),
            );
            boot.running
                .insert(daemon, Process::logged(&mut command, &self.home.file(&log)));
        }
    }

    /// Opens a maintenance window for a node, or ends it. Returns whether cmand has accepted that.
    pub(crate) fn set_window(&self, node: u8, seconds: u32) -> bool {
        let request = cmand_client::Request::Maintenance {
            nodes: vec![cmand_client::NodeId(node.into())],
            seconds,
        };
        cmand_client::call_within(&self.home.file("cmand.sock"), QUERY_LIMIT, &request).is_ok()
    }

    pub(crate) fn is_window_confirmed(&self) -> bool {
        self.cmand().is_some_and(|it| it.uninformed.is_empty())
    }

    fn cmand(&self) -> Option<Box<cmand_client::Status>> {
        let reply = cmand_client::call_within(
            &self.home.file("cmand.sock"),
            QUERY_LIMIT,
            &cmand_client::Request::Status,
        );
        let Ok(cmand_client::Reply::Status(status)) = reply else {
            return None;
        };
        Some(status)
    }

    fn fenced(&self) -> Option<Box<fenced_client::Status>> {
        let reply = fenced_client::call(
            &self.home.file("fenced.sock"),
            &fenced_client::Request::Status,
        );
        let Ok(fenced_client::Reply::Status(status)) = reply else {
            return None;
        };
        Some(status)
    }

    /// `None` unless all daemons run, the node is quorate, and nobody waits for fencing.
    pub(crate) fn settled(&self) -> Option<Settled> {
        self.boot
            .as_ref()
            .filter(|it| it.running.len() == DAEMONS.len() && it.stopping.is_none())?;
        let (cmand, fenced) = (self.cmand().filter(|it| it.quorate)?, self.fenced()?);
        let (view, members) = (cmand.view, cmand.members);
        ((fenced.view, fenced.members.len(), fenced.victim_count) == (view, members, 0))
            .then_some(Settled { view, members })
    }

    pub(crate) fn token(&self) -> Option<u64> {
        let (mut socket, mut text) = (
            UnixStream::connect(self.home.file("cmand.tokens")).ok()?,
            String::new(),
        );
        socket.set_read_timeout(Some(QUERY_LIMIT)).ok()?;
        socket.read_to_string(&mut text).ok()?;
        text.trim().parse().ok()
    }

    pub(crate) fn describe(&self) -> String {
        let daemons = self.boot.as_ref().map(|it| it.running.keys());
        let cmand = self.cmand().map(|it| (it.view, it.members, it.reason));
        let fenced = self.fenced().map(|it| (it.victim_count, it.last_failure));
        format!(
            "\nn{}: {daemons:?}; cmand {cmand:?}; fenced {fenced:?}",
            self.id
        )
    }
}
