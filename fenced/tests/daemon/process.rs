// SPDX-License-Identifier: GPL-2.0-only
//! The daemon as a process: its end, its signals, its service manager, and strangers at its door.

use std::process::Stdio;
use std::time::Duration;

use cmand_client::Departure;
use cmand_client::Event;
use cmand_client::GroupView;
use cmand_client::NodeId;
use nix::sys::ptrace;
use nix::sys::wait::WaitPidFlag;
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use tokio::io::AsyncReadExt;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::process::Command;

use crate::cmand::Cmand;
use crate::lab::LIMIT;
use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::fenced;
use crate::lab::fenced_command;
use crate::lab::place;
use crate::lab::refused;
use crate::lab::state;
use crate::lab::subscribe;
use crate::lab::until;
use crate::lab::until_written;
use crate::lab::view;

#[tokio::test]
async fn garbage_on_the_socket_and_unknown_nodes_leave_the_daemon_at_work() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    let mut raw = UnixStream::connect(lab.dir.join("fenced.sock"))
        .await
        .unwrap();
    raw.write_all(b"\xff\xff\xff\xffgarbage").await.unwrap();
    let mut rest = Vec::new();
    tokio::time::timeout(LIMIT, raw.read_to_end(&mut rest))
        .await
        .unwrap()
        .unwrap();
    let unknown = fenced_client::Request::Fence {
        node: NodeId(9),
        boot_id: None,
        reason: "test".into(),
    };
    lab.ask(&unknown).await;
    let refusal = refused(&mut lab.client).await;
    assert_eq!(refusal, "node 9 is not in cluster.toml");
    lab.cmand.say(Event::Message {
        group: "fence:default".into(),
        from: NodeId(3),
        payload: b"not a message".to_vec(),
    });
    lab.fail(2, &[1, 3], &[2]).await;
}

#[tokio::test]
async fn the_daemon_says_what_is_wrong_and_ends_with_a_status_of_its_own() {
    let dir = place();
    let mut stranger = fenced(&dir, "nowhere");
    let status = tokio::time::timeout(LIMIT, stranger.wait())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(status.code(), Some(i32::from(cluster_rt::exit::CONFIG)));
    let mut lonely = fenced(&dir, "n1");
    let status = tokio::time::timeout(LIMIT, lonely.wait())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        status.code(),
        Some(i32::from(cluster_rt::exit::FAILED)),
        "no cmand"
    );
    let mut cmand = Cmand::bind(&dir);
    let mut expelled = fenced(&dir, "n1");
    cmand.admit().await;
    cmand.say(Event::Expelled {
        reason: "view 7 was made without n1".into(),
    });
    let status = tokio::time::timeout(LIMIT, expelled.wait())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(status.code(), Some(i32::from(cluster_rt::exit::RESET)));
}

#[tokio::test]
async fn it_drops_foreign_bytes_and_ends_at_a_message_that_others_may_have_read() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    let message = |payload: &str| Event::Message {
        group: "fence:default".into(),
        from: NodeId(2),
        payload: payload.into(),
    };
    lab.cmand.say(message("hello"));
    lab.cmand.say(view(2, &[1, 2, 3], &[]));
    lab.until(2, &[]).await;
    let later = r#"{"version":9,"message":{"unheard_of":{}}}"#;
    lab.cmand.say(message(later));
    let status = tokio::time::timeout(LIMIT, lab.daemon.wait()).await;
    let failed = i32::from(cluster_rt::exit::FAILED);
    assert_eq!(status.unwrap().unwrap().code(), Some(failed));
}

/// The domain without this node's daemon.
fn departed(number: u64) -> Event {
    Event::Group(GroupView {
        group: "fence:default".into(),
        number,
        view: 1,
        members: Vec::new(),
        joined: Vec::new(),
        departed: vec![(NodeId(1), Departure::Left)],
        lost: Vec::new(),
    })
}

#[tokio::test]
async fn it_leaves_the_domain_before_it_ends() {
    let dir = place();
    let mut cmand = Cmand::bind(&dir);
    let mut daemon = fenced(&dir, "n1");
    cmand.admit().await;
    let mut client = subscribe(&dir).await;
    until(&mut client, &state(1, &[])).await;
    let pid = nix::unistd::Pid::from_raw(i32::try_from(daemon.id().unwrap()).unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    let request = cmand.request().await;
    assert!(matches!(request, cmand_client::Request::GroupLeave { .. }));
    assert!(
        daemon.try_wait().unwrap().is_none(),
        "it waits until the others know"
    );
    cmand.say(departed(2));
    let status = tokio::time::timeout(LIMIT, daemon.wait())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(status.code(), Some(0));
}

/// An agent that cannot be told to end would outlive its time.
#[tokio::test]
async fn it_ignores_what_does_not_end_it_and_its_agents_do_not() {
    let dir = place();
    let file = |name: &str| dir.join(name).display().to_string();
    let script = format!(
        "[ $# = 0 ] || exit 1; cat >{}; grep -E 'Sig(Blk|Ign)' /proc/self/status >{}; echo done >>{1}",
        file("agent.log"),
        file("masks")
    );
    agent(&dir, &script);
    let mut cmand = Cmand::bind(&dir);
    let daemon = fenced(&dir, "n1");
    cmand.admit().await;
    let mut client = subscribe(&dir).await;
    until(&mut client, &state(1, &[])).await;
    let pid = nix::unistd::Pid::from_raw(i32::try_from(daemon.id().unwrap()).unwrap());
    for signal in nix::sys::signal::Signal::iterator() {
        use nix::sys::signal::Signal;
        let ends = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGKILL];
        let faults = [
            Signal::SIGILL,
            Signal::SIGTRAP,
            Signal::SIGABRT,
            Signal::SIGBUS,
            Signal::SIGFPE,
            Signal::SIGSEGV,
            Signal::SIGSYS,
        ];
        if !ends.contains(&signal) && !faults.contains(&signal) && signal != Signal::SIGSTOP {
            nix::sys::signal::kill(pid, signal).unwrap();
        }
    }
    cmand.say(view(2, &[1, 2], &[3]));
    let masks = until_written(&dir.join("masks"), "done").await;
    let masks: Vec<&str> = masks.split_whitespace().collect();
    assert_eq!(masks.len(), 5, "{masks:?}");
    // The C library keeps 32 and 33 for itself; a parent of this test may have them ignored.
    let own = 3 << 31;
    for (name, value) in [(masks[0], masks[1]), (masks[2], masks[3])] {
        let value = u64::from_str_radix(value, 16).unwrap();
        assert_eq!(value & !own, 0, "{name} {value:x}");
    }
}

/// The service manager ends a daemon that is silent, whatever its other threads do.
#[tokio::test]
async fn a_loop_that_is_stuck_keeps_nothing_alive() {
    let dir = place();
    let limit = Duration::from_millis(600);
    let manager = tokio::net::UnixDatagram::bind(dir.join("notify")).unwrap();
    let hear = async |time: Duration| {
        let mut line = [0; 64];
        let heard = tokio::time::timeout(time, manager.recv(&mut line)).await;
        heard.ok().map(|length| line[..length.unwrap()].to_vec())
    };
    let mut cmand = Cmand::bind(&dir);
    // Without an agent there is no SIGCHLD, which would stop a traced thread.
    std::fs::remove_file(dir.join("agent")).unwrap();
    // Only root can attach to a running fenced, so attach to a shell that then executes it.
    let fenced = fenced_command(&dir, "n1").into_std();
    let mut daemon = Command::new("sh")
        .args(["-c", "read -r line; exec \"$@\"", "sh"])
        .arg(fenced.get_program())
        .args(fenced.get_args())
        .env("NOTIFY_SOCKET", dir.join("notify"))
        .env("WATCHDOG_USEC", limit.as_micros().to_string())
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    // Its first thread alone, which runs the loop.
    let thread = Pid::from_raw(daemon.id().unwrap().cast_signed());
    ptrace::seize(thread, ptrace::Options::empty()).unwrap();
    drop(daemon.stdin.take());
    cmand.admit().await;
    assert_eq!(hear(LIMIT).await.unwrap(), b"READY=1\n");
    let mut heard = Vec::new();
    for _ in 0..4 {
        heard.push(String::from_utf8(hear(LIMIT).await.unwrap()).unwrap());
    }
    // Three keep-alives, and one request for twice the detection time.
    heard.retain(|line| line != "WATCHDOG=1\n");
    assert_eq!(heard, ["WATCHDOG_USEC=2000000\n"]);
    ptrace::interrupt(thread).unwrap();
    waitpid(thread, Some(WaitPidFlag::__WALL)).unwrap();
    // Drain the messages that were on their way.
    while hear(limit / 10).await.is_some() {}
    // The threads that still run may deliver a few more, however late.
    let mut late = 0;
    while hear(2 * limit).await.is_some() {
        late += 1;
        assert!(late < 5, "the keep-alives continue");
    }
    ptrace::detach(thread, None).unwrap();
    assert_eq!(hear(LIMIT).await.unwrap(), b"WATCHDOG=1\n");
}

#[tokio::test]
async fn one_that_was_told_to_end_and_stayed_gives_way_to_the_next() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    let reason = Some("lockspaces".to_owned());
    lab.ask(&fenced_client::Request::FenceWhenGone { reason })
        .await;
    let mut early = fenced(&dir, "n1");
    let status = tokio::time::timeout(LIMIT, early.wait()).await.unwrap();
    let running = i32::from(cluster_rt::exit::RUNNING);
    assert_eq!(status.unwrap().code(), Some(running), "nobody told it to");
    let pid = Pid::from_raw(lab.daemon.id().unwrap().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    lab.until_logged("refusing to stop").await;
    let _next = fenced(&dir, "n1");
    // It leaves as one that ends, and nobody is fenced for it.
    loop {
        let request = lab.cmand.request().await;
        if let cmand_client::Request::GroupSend { payload, .. } = &request {
            panic!("{}", String::from_utf8_lossy(payload));
        }
        if matches!(request, cmand_client::Request::GroupLeave { .. }) {
            break;
        }
    }
    lab.cmand.say(departed(2));
    let status = tokio::time::timeout(LIMIT, lab.daemon.wait())
        .await
        .unwrap();
    assert_eq!(status.unwrap().code(), Some(0));
    lab.cmand.admit_to(7).await;
    lab.client = subscribe(&dir).await;
    lab.until(1, &[]).await;
}
