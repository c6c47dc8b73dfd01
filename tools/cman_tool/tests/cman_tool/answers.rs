// SPDX-License-Identifier: GPL-2.0-only
//! Commands of the field's tool, as its scripts use them, with daemons that say what a case needs.

use std::path::PathBuf;
use std::process::Command;
use std::process::Output;

use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_client::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A directory with the sockets of a node.
struct Place(PathBuf);

impl Place {
    fn new(name: &str) -> Self {
        let name = format!("cman_tool-answers-{}-{name}", std::process::id());
        let place = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&place).unwrap();
        Self(place)
    }

    fn run(&self, arguments: &str) -> tokio::task::JoinHandle<Output> {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_cman_tool"));
        tool.args(arguments.split(' '));
        tool.arg("--socket").arg(self.0.join("cmand.sock"));
        tokio::task::spawn_blocking(move || tool.output().unwrap())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Answers one request.
async fn answer<Q, R>(daemon: &mut Server<Q>, say: &mut impl FnMut(Q) -> Result<R, Refusal>)
where
    Q: DeserializeOwned + Send + 'static,
    R: Serialize,
{
    let input = daemon.next().await;
    if let Input::Request {
        client,
        id,
        request,
        ..
    } = input
    {
        daemon.reply(client, id, say(request));
    }
}

/// Runs the tool against a cmand that gives these answers.
async fn with_cmand(
    place: &Place,
    arguments: &str,
    mut say: impl FnMut(Request) -> Result<Reply, Refusal>,
) -> (i32, String, String) {
    let mut cmand: Server<Request> = Server::bind(&place.0.join("cmand.sock")).unwrap();
    let mut tool = place.run(arguments);
    loop {
        tokio::select! {
            output = &mut tool => return said(output.unwrap()),
            () = answer(&mut cmand, &mut say) => {}
        }
    }
}

fn said(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

fn status(membership: &str, quorate: bool, reason: &str) -> Reply {
    let text = include_str!("../../fixtures/status-alone.json");
    let mut status: serde_json::Value = serde_json::from_str(text).unwrap();
    status["membership"] = membership.into();
    status["quorate"] = quorate.into();
    status["reason"] = reason.into();
    Reply::Status(serde_json::from_value(status).unwrap())
}

/// n1, a member, and n3, which is not.
fn nodes() -> Reply {
    Reply::Nodes(serde_json::from_str(include_str!("../../fixtures/nodes.json")).unwrap())
}

#[tokio::test]
async fn unblocking_says_why_a_node_still_lacks_quorum() {
    let place = Place::new("unblock");
    let warning = "this node is not quorate yet: 2 of 3 votes needed\n";
    for (quorate, expected) in [(true, ""), (false, warning)] {
        let mut is_unblocked = false;
        let (code, _, why) = with_cmand(&place, "quorum unblock", |request| {
            Ok(if matches!(request, Request::Unblock) {
                is_unblocked = true;
                Reply::Done
            } else {
                status("member", quorate && is_unblocked, "2 of 3 votes needed")
            })
        })
        .await;
        assert_eq!((code, &*why), (0, expected));
    }
}

#[tokio::test]
async fn waiting_ends_when_the_node_may_act_or_the_time_is_over() {
    let place = Place::new("wait");
    let mut asked = 0;
    let (code, ..) = with_cmand(&place, "-q -t 60 wait", |_| {
        asked += 1;
        Ok(status("member", asked == 3, "n2 is silent"))
    })
    .await;
    assert_eq!((code, asked), (0, 3));
    let (code, ..) = with_cmand(&place, "wait", |_| Ok(status("member", false, "alone"))).await;
    assert_eq!(code, 0, "a member, whether it may act or not");
    let (code, _, why) = with_cmand(&place, "wait -q -t 1", |_| {
        Ok(status("joining", false, "n2 is silent"))
    })
    .await;
    assert_eq!(
        (code, why.as_str()),
        (2, "cman_tool: timed out after 1 s: n2 is silent\n")
    );
    let (code, _, why) = with_cmand(&place, "wait -q", |_| {
        Ok(status("expelled", false, "n2 said so"))
    })
    .await;
    assert_eq!(code, 1);
    assert!(why.contains("must be reset: n2 said so"), "{why}");
}

#[tokio::test]
async fn nodes_are_chosen_and_listed_as_asked() {
    let place = Place::new("nodes");
    let mut say = |request| {
        let is_nodes = matches!(request, Request::Nodes);
        Ok(if is_nodes {
            nodes()
        } else {
            status("member", true, "")
        })
    };
    for (arguments, expected) in [
        (
            "nodes -F id,name,type,state",
            "1 n1 M Member \n3 n3 X Dead \n",
        ),
        ("nodes -n n3 -F addr,votes,exp", "192.0.2.13 1 3 \n"),
        ("-F name nodes -n 1 -n n3", "n1 \nn3 \n"),
    ] {
        let (code, answer, _) = with_cmand(&place, arguments, &mut say).await;
        assert_eq!((code, answer.as_str()), (0, expected), "{arguments}");
    }
    let (code, answer, why) = with_cmand(&place, "nodes -n n9", &mut say).await;
    assert_eq!((code, answer.as_str()), (1, ""));
    assert_eq!(
        why,
        "cman_tool: there is no node \"n9\"; the configured nodes are 1 (n1), 3 (n3)\n"
    );
}

#[tokio::test]
async fn status_is_an_answer_also_where_the_node_may_not_act() {
    let place = Place::new("status");
    let (code, answer, _) =
        with_cmand(&place, "status", |_| Ok(status("member", false, "alone"))).await;
    assert_eq!(code, 0);
    assert!(
        answer.contains("\nQuorum: 2 Activity blocked\n"),
        "{answer}"
    );
    let (code, answer, _) = with_cmand(&place, "version", |_| Ok(status("member", true, ""))).await;
    assert_eq!((code, answer.as_str()), (0, "0.5.0 config 7\n"));
}

#[tokio::test]
async fn leaving_waits_for_the_end_of_the_daemon() {
    let place = Place::new("leave");
    let mut forced = None;
    let mut say = |request| {
        let Request::Leave { force } = request else {
            return Ok(status("leaving", false, ""));
        };
        forced = Some(force);
        Ok(Reply::Done)
    };
    let (code, _, why) = with_cmand(&place, "-w -t 1 leave force", &mut say).await;
    assert_eq!((code, forced), (2, Some(true)), "{why}");
    assert!(why.starts_with("cman_tool: timed out after 1 s: "), "{why}");
    // One that ends with its first answer.
    let mut cmand: Server<Request> = Server::bind(&place.0.join("cmand.sock")).unwrap();
    let tool = place.run("leave -w -t 60");
    let mut is_asked = false;
    while !is_asked {
        let mut say = |_| {
            is_asked = true;
            Ok(Reply::Done)
        };
        answer(&mut cmand, &mut say).await;
    }
    for socket in ["cmand.sock", "cmand.sock.root"] {
        std::fs::remove_file(place.0.join(socket)).unwrap();
    }
    let (code, _, why) = said(tool.await.unwrap());
    assert_eq!(code, 0, "{why}");
}

#[tokio::test]
async fn a_time_beyond_all_clocks_is_for_ever() {
    let place = Place::new("clocks");
    let most = format!("wait -t {}", u64::MAX);
    let (code, _, why) = with_cmand(&place, &most, |_| Ok(status("member", true, ""))).await;
    assert_eq!(code, 0, "{why}");
}

#[tokio::test]
async fn killed_nodes_are_fenced_and_a_wrong_name_stops_nobody() {
    let place = Place::new("kill");
    let mut fenced: Server<fenced_client::Request> =
        Server::bind(&place.0.join("fenced.sock")).unwrap();
    let killed = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = killed.clone();
    tokio::spawn(async move {
        let mut say = |request| {
            let fenced_client::Request::Fence { node, .. } = request else {
                panic!("{request:?}");
            };
            seen.lock().unwrap().push(node.0);
            let busy = || Refusal::new(RefusalKind::Busy, "it is a victim already".to_owned());
            (node.0 == 3)
                .then_some(fenced_client::Reply::Done)
                .ok_or_else(busy)
        };
        loop {
            answer(&mut fenced, &mut say).await;
        }
    });
    let (code, answer, why) = with_cmand(&place, "kill -n n9 -n 1 -n n3", |_| Ok(nodes())).await;
    assert_eq!((code, answer.as_str()), (1, ""), "{why}");
    let lines: Vec<&str> = why.lines().collect();
    assert!(
        lines[0].starts_with("cman_tool: there is no node \"n9\""),
        "{why}"
    );
    assert_eq!(lines[1], "cman_tool: killing n1: it is a victim already");
    assert!(lines[2].starts_with("fencing of n3 requested"), "{why}");
    assert_eq!(*killed.lock().unwrap(), [1, 3]);
}

/// n1 to n3, of which n3 is away.
const FILE: &str = "[cluster]\nname = \"alpha\"\nconfig_version = 7\n\
                    [[node]]\nid = 1\nname = \"n1\"\naddress = \"192.0.2.11\"\n\
                    [[node]]\nid = 2\nname = \"n2\"\naddress = \"192.0.2.12\"\n\
                    # Slow.\n[[node]]\nid = 3\nname = \"n3\"\naddress = \"192.0.2.13\"\n";

/// The configuration that a command pushes to all members, and the command's output.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all else that is asked here is the status"
)]
async fn pushed(place: &Place, arguments: &str, quorate: bool) -> (i32, String, Vec<String>) {
    let (mut file, mut said) = (FILE.to_owned(), Vec::new());
    let say = |request| {
        Ok(match request {
            Request::Nodes => nodes(),
            Request::Config => Reply::Config(file.clone()),
            Request::PushConfig { text } => {
                file.clone_from(&text);
                said.push(text);
                Reply::Done
            }
            Request::Leave { .. } => {
                said.push("leave".to_owned());
                Reply::Done
            }
            _ => status("member", quorate, if quorate { "" } else { "n2 is silent" }),
        })
    };
    let (code, out, why) = with_cmand(place, arguments, say).await;
    (code, out + &why, said)
}

#[tokio::test]
async fn expected_votes_change_in_the_file_that_is_in_force() {
    let place = Place::new("expected");
    for arguments in ["expected 4", "expected -e 4"] {
        let (code, out, said) = pushed(&place, arguments, true).await;
        let new = FILE.replace("version = 7\n", "version = 8\nexpected_votes = 4\n");
        assert_eq!((code, said), (0, vec![new]), "{out}");
    }
    let (code, out, said) = pushed(&place, "expected 2", true).await;
    assert_eq!((code, said.len()), (0, 1), "{out}");
    assert!(
        said[0].contains("\nabsent = [3] # maintained by cmand"),
        "{said:?}"
    );
    let (code, out, said) = pushed(&place, "expected 1", false).await;
    assert_eq!((code, said.len()), (1, 0), "{out}");
    for part in ["n2 is silent", "repair the network", "LOST QUORUM"] {
        assert!(out.contains(part), "{out}");
    }
}

#[tokio::test]
async fn a_node_gives_up_its_votes_before_it_leaves_or_stays() {
    let place = Place::new("remove");
    for arguments in ["leave remove force", "leave --remove --force"] {
        let (code, out, said) = pushed(&place, arguments, true).await;
        assert_eq!((code, said.len()), (0, 2), "{out}");
        assert!(said[0].contains("\nabsent = [1] #"), "{said:?}");
        assert_eq!(said[1], "leave");
    }
    let (code, out, said) = pushed(&place, "leave remove force", false).await;
    assert_eq!((code, said.len()), (1, 0), "{out}");
    // The fixture has programs in groups.
    let (code, out, said) = pushed(&place, "leave remove", true).await;
    assert_eq!((code, said.len()), (1, 0), "{out}");
    assert!(out.contains("stop them first"), "{out}");
}
