// SPDX-License-Identifier: GPL-2.0-only
//! The fixtures of the daemon's tests: a directory with a configuration and an agent, the daemon,
//! and requests and replies.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cmand_client::BootId;
use cmand_client::Departed;
use cmand_client::Departure;
use cmand_client::Event;
use cmand_client::Incarnation;
use cmand_client::Member;
use cmand_client::NodeId;
use cmand_client::View;
use fenced_client::State;
use tokio::process::Child;
use tokio::process::Command;

use crate::cmand::Cmand;

pub(crate) use lab::LIMIT;

/// Polls until a condition holds.
pub(crate) async fn wait_until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    while !holds().await {
        let is_in_time = tokio::time::Instant::now() < deadline;
        assert!(is_in_time, "not within {LIMIT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Directory of one test, with a configuration and an agent that writes what it
/// was told into `agent.log` and ends as `agent.exit` says.
pub(crate) fn place() -> lab::Home {
    let dir = lab::Home::new("n1");
    let d = dir.display();
    let nodes: String = (1..=3)
        .map(|id| {
            format!(
                "[[node]]\nid = {id}\nname = \"n{id}\"\naddress = \"127.0.0.{id}\"\n\
                 [[node.fence]]\nname = \"power\"\n\
                 devices = [ {{ device = \"d\", plug = \"n{id}\" }} ]\n"
            )
        })
        .collect();
    let config = format!(
        "[cluster]\nname = \"alpha\"\n{nodes}\n[fence]\nclean_start = true\n\
         [[fence_device]]\nname = \"d\"\nagent = \"{d}/agent\"\ntimeout_s = 20\n"
    );
    std::fs::write(dir.join("cluster.toml"), config).unwrap();
    let script = format!("cat >>{d}/agent.log; exit $(cat {d}/agent.exit)");
    agent(&dir, &script);
    std::fs::write(dir.join("agent.exit"), "0").unwrap();
    dir
}

/// Makes the agent of the test's configuration do something else.
pub(crate) fn agent(dir: &Path, script: &str) {
    let written = std::process::Command::new("sh")
        .args([
            "-c",
            "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod 755 \"$0\"",
        ])
        .arg(dir.join("agent"))
        .arg(script)
        .status();
    assert!(written.unwrap().success());
}

/// The configuration with other words in it.
pub(crate) fn reconfigure(dir: &Path, from: &str, to: &str) {
    let path = dir.join("cluster.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(&path, text.replace(from, to)).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&path, mode).unwrap();
}

/// Waits until a file that the agent writes has this in it.
pub(crate) async fn until_written(path: &Path, wanted: &str) -> String {
    let mut text = String::new();
    wait_until(wanted, async || {
        text = std::fs::read_to_string(path).unwrap_or_default();
        text.contains(wanted)
    })
    .await;
    text
}

/// Waits until there is a file of this name.
pub(crate) async fn until_exists(path: &Path) {
    wait_until(&path.display().to_string(), async || path.exists()).await;
}

pub(crate) fn fenced(dir: &Path, node: &str) -> Child {
    fenced_command(dir, node).spawn().unwrap()
}

pub(crate) fn fenced_command(dir: &Path, node: &str) -> Command {
    let mut command = Command::from(lab::command("fenced", node, dir, dir));
    command.arg("--debug").kill_on_drop(true);
    command
}

pub(crate) fn member(id: u32) -> Member {
    Member {
        node: NodeId(id),
        incarnation: Incarnation(u64::from(id) * 10),
        boot: BootId(u128::from(id).to_be_bytes()),
    }
}

pub(crate) fn view(number: u64, ids: &[u32], failed: &[u32]) -> Event {
    let departed = |id: &u32| Departed {
        fenced: None,
        member: member(*id),
        why: Departure::NodeFailed,
    };
    Event::View(View {
        number,
        tag: 0,
        members: ids.iter().map(|id| member(*id)).collect(),
        joined: Vec::new(),
        departed: failed.iter().map(departed).collect(),
        quorate: true,
    })
}

pub(crate) async fn subscribe(dir: &Path) -> fenced_client::Connection {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        if let Ok(mut connection) = fenced_client::connect(&dir.join("fenced.sock")).await {
            let request = fenced_client::Request::Subscribe {
                client: "test".into(),
            };
            connection.0.send(&request).await.unwrap();
            return connection;
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "fenced does not listen"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn until(connection: &mut fenced_client::Connection, wanted: &State) {
    loop {
        let frame = tokio::time::timeout(LIMIT, connection.1.next())
            .await
            .unwrap()
            .unwrap();
        if let cluster_rt::client::ServerFrame::Event(fenced_client::Event::State(state)) = frame
            && (state.view, &state.victims) == (wanted.view, &wanted.victims)
            && state.awaits_unfencing == wanted.awaits_unfencing
            && wanted
                .stopping
                .iter()
                .all(|node| state.stopping.contains(node))
        {
            return;
        }
    }
}

/// The daemon's status, as text.
pub(crate) async fn status(dir: &Path) -> String {
    let socket = dir.join("fenced.sock");
    let ask = move || fenced_client::call_within(&socket, LIMIT, &fenced_client::Request::Status);
    let reply = tokio::task::spawn_blocking(ask).await.unwrap().unwrap();
    serde_json::to_string(&reply).unwrap()
}

/// The text of the next refusal.
pub(crate) async fn refused(connection: &mut fenced_client::Connection) -> String {
    loop {
        let frame = tokio::time::timeout(LIMIT, connection.1.next())
            .await
            .unwrap()
            .unwrap();
        if let cluster_rt::client::ServerFrame::Reply {
            reply: Err(refusal),
            ..
        } = frame
        {
            return refusal.message;
        }
    }
}

pub(crate) fn state(view: u64, victims: &[u32]) -> State {
    State {
        view,
        victims: victims.iter().map(|id| NodeId(*id)).collect(),
        awaits_unfencing: false,
        needs_cover: true,
        stopping: Vec::new(),
    }
}

/// The requests that the agents recorded.
pub(crate) fn asked(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("agent.log")).unwrap_or_default()
}

/// n1 with its daemon, which has founded the domain, and a client that is told of the state.
pub(crate) struct Lab {
    pub(crate) dir: PathBuf,
    pub(crate) cmand: Cmand,
    pub(crate) daemon: Child,
    pub(crate) client: fenced_client::Connection,
}

impl Lab {
    /// Begins in a [`place`], whatever was made of that since.
    pub(crate) async fn begin(dir: &Path) -> Self {
        let mut cmand = Cmand::bind(dir);
        let daemon = fenced(dir, "n1");
        cmand.admit().await;
        let mut lab = Self {
            dir: dir.to_owned(),
            cmand,
            daemon,
            client: subscribe(dir).await,
        };
        lab.until(1, &[]).await;
        lab
    }

    /// Kills the daemon and starts another one, which founds the domain again with this number of
    /// the group view.
    pub(crate) async fn restart(&mut self, number: u64) {
        self.daemon.kill().await.unwrap();
        // A child that has not executed its agent yet still shares the instance lock.
        let lock = self.dir.join("fenced.lock");
        let is_free = async || std::fs::File::open(&lock).unwrap().try_lock().is_ok();
        wait_until("the release of the instance lock", is_free).await;
        self.daemon = fenced(&self.dir, "n1");
        self.cmand.admit_to(number).await;
        self.client = subscribe(&self.dir).await;
    }

    /// Waits for this state.
    pub(crate) async fn until(&mut self, view: u64, victims: &[u32]) {
        until(&mut self.client, &state(view, victims)).await;
    }

    /// Waits until a node is fenced from its disks, while its programs may still run.
    pub(crate) async fn until_cut_off(&mut self, view: u64, node: u32) {
        let stopping = vec![NodeId(node)];
        until(
            &mut self.client,
            &State {
                stopping,
                ..state(view, &[])
            },
        )
        .await;
    }

    /// Nodes are gone from the next view, and become victims.
    pub(crate) async fn fail(&mut self, number: u64, members: &[u32], failed: &[u32]) {
        self.cmand.say(view(number, members, failed));
        self.until(number, failed).await;
    }

    pub(crate) async fn ask(&mut self, request: &fenced_client::Request) {
        self.client.0.send(request).await.unwrap();
    }

    /// The daemon's status, as text.
    pub(crate) async fn status(&self) -> String {
        status(&self.dir).await
    }

    /// Waits until the daemon's status contains this text.
    pub(crate) async fn until_status(&self, text: &str) {
        wait_until(text, async || self.status().await.contains(text)).await;
    }

    /// Waits until the daemon's log contains this text.
    pub(crate) async fn until_logged(&self, text: &str) {
        wait_until(text, async || self.dump().await.contains(text)).await;
    }

    /// The answer to a question.
    pub(crate) async fn answer(&self, request: fenced_client::Request) -> fenced_client::Reply {
        let socket = self.dir.join("fenced.sock");
        let ask = move || fenced_client::call_within(&socket, LIMIT, &request);
        tokio::task::spawn_blocking(ask).await.unwrap().unwrap()
    }

    /// Its debug log.
    pub(crate) async fn dump(&self) -> String {
        let fenced_client::Reply::Dump(text) = self.answer(fenced_client::Request::Dump).await
        else {
            panic!("another answer")
        };
        text
    }

    /// The requests that the agents recorded.
    pub(crate) fn asked(&self) -> String {
        asked(&self.dir)
    }
}
