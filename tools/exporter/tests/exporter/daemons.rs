// SPDX-License-Identifier: GPL-2.0-only
//! Control sockets with canned replies, for states that real daemons on loopback cannot reach:
//! lockspaces, many nodes and hostile names. Node 2 has failed, and link 1 to node 3 is one-way.

use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;

use cluster_rt::server::Input;
use cluster_rt::server::Server;
use serde_json::Value;
use serde_json::json;
use tokio::runtime::Builder;
use tokio::runtime::Runtime;

pub(crate) const HOSTILE: &str = "<b id=x>\"'\\\n\x1b]2;x\x07\u{9b}2J\u{202e}日本";

/// How [`HOSTILE`] must appear to a reader.
pub(crate) const ESCAPED: &str = r#"<b id=x>"'\\n\u{1b}]2;x\u{7}\u{9b}2J\u{202e}日本"#;

pub(crate) struct Daemons {
    runtime: Option<Runtime>,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The requests so far, such as `cmand status`.
    pub(crate) asked: Vec<String>,
    /// A request that is never answered.
    pub(crate) hung: &'static str,
}

impl Daemons {
    /// `text` is used wherever a user or an agent chooses the text, except for most node names.
    pub(crate) fn start(nodes: u32, text: &str) -> Self {
        let mut daemons = Self {
            runtime: None,
            dir: tempfile::tempdir().unwrap(),
            state: Arc::default(),
        };
        daemons.resume(nodes, text);
        daemons
    }

    pub(crate) fn resume(&mut self, nodes: u32, text: &str) {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let _context = self.runtime.insert(runtime).enter();
        for (name, replies) in [
            ("cmand", cmand(nodes, text)),
            ("fenced", fenced(text)),
            ("dlm_controld", dlm_controld(text)),
        ] {
            let server = Server::bind(&self.dir.path().join(format!("{name}.sock"))).unwrap();
            tokio::spawn(serve(name, server, replies, Arc::clone(&self.state)));
        }
    }

    pub(crate) fn stop(&mut self) {
        self.runtime = None;
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("cmand.sock")
    }

    pub(crate) fn count(&self, request: &str) -> usize {
        let state = self.state.lock().unwrap();
        state.asked.iter().filter(|it| *it == request).count()
    }
}

async fn serve(name: &str, mut server: Server<String>, replies: Value, state: Arc<Mutex<State>>) {
    loop {
        if let Input::Request {
            client,
            id,
            request,
            ..
        } = server.next().await
        {
            let (mut state, asked) = (state.lock().unwrap(), format!("{name} {request}"));
            if asked != state.hung {
                server.reply(client, id, Ok(json!({ &request: replies[&request] })));
            }
            state.asked.push(asked);
        }
    }
}

/// A tool's fixture, with some fields replaced. The text `n2` or `web` becomes `text`.
fn fixture(tool: &str, name: &str, text: &str, changes: Value) -> Value {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(tool);
    let json = std::fs::read_to_string(path.join(format!("fixtures/{name}.json"))).unwrap();
    let text = json!(text).to_string();
    let json = json.replace("\"n2\"", &text).replace("\"web\"", &text);
    let mut value: Value = serde_json::from_str(&json).unwrap();
    for (key, new) in changes.as_object().unwrap() {
        value[key] = new.clone();
    }
    value
}

fn cmand(count: u32, text: &str) -> Value {
    let link = |id: u32, link: u8| {
        let state = match (id, link) {
            (1, _) => "own",
            (2, _) => "down",
            (3, 1) => "mute",
            (5, 0) => "unsteady",
            _ => "up",
        };
        json!({"link": link, "address": format!("127.0.{link}.{id}"), "state": state,
            "used": true, "silent_ms": 40})
    };
    let nodes = (1..=count).map(|id| {
        json!({"node": id, "name": if id == 2 { text.into() } else { format!("n{id}") },
            "address": "", "votes": 1, "member": id != 2, "heard": id != 2, "joined_view": 1,
            "longest_silent_ms": 130, "links": [link(id, 0), link(id, 1)]})
    });
    let mut times = cmand_client::RoundTrips::default();
    [200, 200, 3000].into_iter().for_each(|us| times.record(us));
    let times = |node| [0, 1].map(|link| json!({"node": node, "link": link, "round_trips": times}));
    let status = json!({"cluster": text, "version": env!("CARGO_PKG_VERSION"), "quorate": true,
        "expected_votes": count, "total_votes": count - 1, "quorum": count / 2 + 1, "foreign": [],
        "counters": {"dropped_length": 4}, "witness": {"address": "", "id": "", "state": "ready"}});
    let health = cmand_client::health::Health {
        detection_ms: 1000,
        fencing_enabled: true,
        ..Default::default()
    };
    json!({
        "status": fixture("cman_tool", "status-alone", text, status),
        "nodes": Vec::from_iter(nodes),
        "round_trips": Vec::from_iter((2..=count).flat_map(times)),
        "health": health,
        "timeline": {"view": 148, "time_ms": 0, "failed": [{"id": 2, "name": text}], "omitted": 0,
            "missing": [], "steps": [
                {"at_ms": 1250, "took_ms": 250, "kind": "fence_failed", "message": text},
            ]},
    })
}

fn fenced(text: &str) -> Value {
    let failure = format!("{text}: {text}");
    json!({
        "status": fixture("fence_tool", "ls", text, json!({"last_failure": failure})),
        "storage": fixture("fence_tool", "storage-status", text, json!({})),
        "history": [fixture("fence_tool", "history", text, json!({}))[0]],
    })
}

fn dlm_controld(text: &str) -> Value {
    let wait = |id: usize, behind: &[usize]| {
        json!({"id": id, "lockspace": "data", "resource": {"name": text}, "mode": "EX",
            "process": {"node": 1, "pid": 71 + id, "name": "tar"}, "age_ms": 4200,
            "more_blockers": 0,
            "blockers": [{"process": {"node": 1, "pid": 70 + behind.len()}, "mode": "PR",
                "queued": false, "waits": behind}]})
    };
    let status = json!({"kernel": "configfs", "version": env!("CARGO_PKG_VERSION")});
    json!({
        "status": fixture("dlm_tool", "status", text, status),
        "lockspaces": fixture("dlm_tool", "ls", text, json!({})),
        "blockers": {"lockspaces": [], "cycles": [], "redacted": true, "cached_ms": 0,
            "nodes": [{"node": 3, "name": "n3", "answered": false, "problems": ["no answer"]}],
            "waits": [wait(0, &[]), wait(1, &[0]), wait(2, &[])]},
    })
}
