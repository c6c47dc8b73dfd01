// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool fence --wait`: done when the node was fenced, failed when it was not, or nobody
//! knows.

use std::path::Path;
use std::path::PathBuf;
use std::process::Output;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering;

use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cmand_client::NodeId;
use fenced_client::How;
use fenced_client::Past;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_client::Status;
use fenced_client::Wait;
use fenced_client::Why;

/// A socket path that was not used before. The lock of a previous server may still be held by a
/// child that another test is starting.
fn new_socket(directory: &Path) -> PathBuf {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    directory.join(format!("fenced-{number}.sock"))
}

fn status() -> Status {
    serde_json::from_str(
        r#"{"members":[1],"victim_count":0,"victim_now":0,"master":1,"wait":"none","view":3,
            "nodes":[{"node":2,"name":"n2","member":true,"victim":false,"reason":"",
                      "how":null,"by":0,"at":0}],"last_failure":""}"#,
    )
    .unwrap()
}

/// The report of fenced on the node: whether it is a victim, how many seconds after the epoch it
/// was fenced last, and what the next victim waits for.
type Said = (bool, Option<u64>, Wait);

fn why((victim, last, wait): Said) -> Why {
    let text = r#"{"node":2,"name":"n2","victim":true,"reason":"","since_ms":0,"member":false,
        "cut_off":false,"wait":"fencing","tie":null,"by":"n1","doing":"","failure":"no answer",
        "next_ms":null,"methods":[],"last":null}"#;
    let past = |at| Past {
        node: NodeId(2),
        name: "n2".into(),
        reason: String::new(),
        how: How::Agent,
        by: "n1".into(),
        method: "power".into(),
        at,
        took_ms: Some(1),
        view: 2,
        cut_off: false,
        refuted: false,
    };
    let why = serde_json::from_str(text).unwrap();
    Why {
        victim,
        wait,
        last: last.map(past),
        ..why
    }
}

/// Runs the tool, with a fenced that says one after the other of these, and the last one for ever.
/// Answers how often it had been asked when it was to fence the node, and in all.
async fn fence(directory: &Path, wait_s: &str, said: &[Said]) -> (Output, usize, usize) {
    let socket = new_socket(directory);
    let mut fenced: Server<Request> = Server::bind(&socket).unwrap();
    let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_fence_tool"));
    tool.args(["fence", "n2", "--yes", "--wait", wait_s]);
    tool.args(["--timeout", "60", "--socket"]).arg(socket);
    let mut waits = tokio::task::spawn_blocking(move || tool.output().unwrap());
    let (mut asked, mut fenced_at) = (0, 0);
    loop {
        let input = tokio::select! {
            output = &mut waits => return (output.unwrap(), fenced_at, asked),
            input = fenced.next() => input,
        };
        let Input::Request {
            client,
            id,
            request,
            ..
        } = input
        else {
            continue;
        };
        let reply = if matches!(request, Request::Status) {
            Reply::Status(Box::new(status()))
        } else if matches!(request, Request::Why { .. }) {
            asked += 1;
            Reply::Why(Box::new(why(said[asked.min(said.len()) - 1])))
        } else {
            assert!(matches!(request, Request::Fence { .. }), "{request:?}");
            fenced_at = asked;
            Reply::Done
        };
        fenced.reply(client, id, Ok(reply));
    }
}

#[tokio::test]
async fn it_ends_when_the_node_is_fenced_and_fails_when_it_is_not() {
    let name = format!("fence_tool-waits-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let victim = (true, Some(5), Wait::Fencing);
    let (none, fenced) = ((false, Some(5), Wait::None), (false, Some(6), Wait::None));
    let unknown = (false, None, Wait::Messages);
    let (output, ..) = fence(&directory, "60", &[none, victim, victim, fenced]).await;
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    // A fenced that has just joined knows neither victims nor what was done before.
    let (output, fenced_at, asked) =
        fence(&directory, "60", &[unknown, none, unknown, none, fenced]).await;
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!((fenced_at, asked), (2, 5));
    for (said, want) in [
        (
            &[none, victim][..],
            "n2 was not fenced within 1 s; fenced keeps trying. no answer",
        ),
        // A tie that has ended by itself.
        (
            &[victim, none],
            "n2 was not fenced within 1 s and is no longer a victim",
        ),
        (&[unknown], "nothing was done"),
    ] {
        let (output, ..) = fence(&directory, "1", said).await;
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains(want), "{text}");
    }
    std::fs::remove_dir_all(&directory).unwrap();
}

/// Runs `fence_tool join`, with a fenced that knows the domain when it is asked for the third time.
async fn join(directory: &Path, arguments: &str) -> (Option<i32>, String) {
    let socket = new_socket(directory);
    let mut fenced: Server<Request> = Server::bind(&socket).unwrap();
    let mut tool = std::process::Command::new(env!("CARGO_BIN_EXE_fence_tool"));
    tool.args(arguments.split(' '));
    tool.args(["--timeout", "60", "--socket"]).arg(socket);
    let mut waits = tokio::task::spawn_blocking(move || tool.output().unwrap());
    let mut asked = 0;
    loop {
        let input = tokio::select! {
            output = &mut waits => {
                let Output { status, stderr, .. } = output.unwrap();
                return (status.code(), String::from_utf8(stderr).unwrap());
            }
            input = fenced.next() => input,
        };
        if let Input::Request { client, id, .. } = input {
            asked += 1;
            let wait = if asked < 4 {
                Wait::Messages
            } else {
                Wait::None
            };
            let status = Status { wait, ..status() };
            fenced.reply(client, id, Ok(Reply::Status(Box::new(status))));
        }
    }
}

#[tokio::test]
async fn joining_ends_when_the_node_is_in_the_domain() {
    let name = format!("fence_tool-joins-{}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let joined = join(&directory, "-w -1 join -m 5").await;
    assert_eq!(joined, (Some(0), String::new()));
    let (code, why) = join(&directory, "join -w 0").await;
    assert_eq!((code, why.as_str()), (Some(0), ""), "it is not waited for");
    let (code, why) = join(&directory, "join -q 1").await;
    assert_eq!(code, Some(1));
    assert!(why.contains("cmand is not running"), "{why}");
    std::fs::remove_dir_all(&directory).unwrap();
}
