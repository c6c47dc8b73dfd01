// SPDX-License-Identifier: GPL-2.0-only
//! The status page.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::sys::signal::killpg;
use nix::unistd::Pid;
use serde_json::json;

use crate::browser::Browser;
use crate::daemons::*;
use crate::support::*;

#[test]
fn text_is_escaped_and_bounded() {
    let daemons = Daemons::start(3, &HOSTILE.repeat(500));
    let exporter = Server::exporter(&daemons.socket());
    let response = exporter.wait("/", &["Quorate", "Pending", "pid 70 blocks"]);
    let page = response.split_once("\r\n\r\n").unwrap().1;
    assert_has(page, &["&lt;b id=x&gt;&quot;", "n3: no answer"]);
    assert!(!page.contains("<b ") && !page.contains(char::is_control));
    assert_eq!(page.contains("(tar)"), !nix::unistd::geteuid().is_root());
    assert!(page.len() < 40_000, "{}", page.len());
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_follows_real_daemons_through_a_node_failure() {
    let browser = Browser::start();
    let mut command = Command::new(lab::built_in_workspace("xtask"));
    command
        .args(["try", "--shell", "--programs"])
        .arg(built(""));
    let cluster = Server::start(&mut command, "http://127.0.0.1:");
    let dir = cluster.printed("    cd ");
    let dir = Path::new(dir.trim_matches('\''));
    browser.open(&cluster);
    browser.wait("#tiles", "3 of 3 votes");
    browser.wait("#nodes table", " ms");
    browser.check_layout("whole", 1100, "dark");

    // The agent reads n2's process group from this file. As a pipe, it holds the agent up.
    let power = dir.join("n2/power");
    let group = fs::read_to_string(&power).unwrap();
    fs::remove_file(&power).unwrap();
    nix::unistd::mkfifo(&power, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let id = Pid::from_raw(group.trim().parse().unwrap());
    killpg(id, Signal::SIGSTOP).unwrap();
    browser.wait("#tiles", "2 of 3 votes");
    browser.wait("svg g.critical", "n2: to be fenced");
    browser.wait("#health", "FENCE_PENDING");
    browser.wait("#timeline", "n2 is being fenced");
    browser.check_layout("failure", 1100, "light");
    browser.check_layout("failure-phone", 360, "dark");
    let metrics = [
        r#"victim_age_seconds{node="n2"}"#,
        r#"round_trip_seconds_count{peer="n3""#,
    ];
    cluster.wait("/metrics", &metrics);

    let pipe = fs::File::options().read(true).write(true).open(power);
    pipe.as_ref().unwrap().write_all(group.as_bytes()).unwrap();
    browser.wait("#timeline", "n2 was fenced");
    browser.wait("#tiles", "no victims");
    browser.wait("#tiles", "3 of 3 votes");
    assert_eq!(browser.errors(), json!([]));
    drop(cluster);
    browser.wait("#stale", "Stale data");
}

#[test]
#[ignore = "needs Chromium"]
fn hostile_names_stay_text_and_every_size_fits_and_stale_data_is_marked() {
    let browser = Browser::start();
    let mut daemons = Daemons::start(3, "before");
    let exporter = Server::exporter(&daemons.socket());
    browser.open(&exporter);
    for (count, name) in [(2, "n2"), (32, "n2"), (8, HOSTILE)] {
        daemons.stop();
        browser.wait("#nodes", "cmand is not running");
        daemons.resume(count, name);
        browser.wait("#tiles", &format!("of {count} votes"));
        browser.wait("#blockers li li li", "pid 72");
        assert_eq!(browser.count("svg g"), count);
        assert_eq!(browser.count("svg path"), 2 * (count - 1));
        browser.check_layout(&format!("{count}-phone"), 360, "light");
        browser.check_layout(&count.to_string(), 1280, "dark");
    }
    browser.wait("#fencing", "last error: <b");
    for part in [
        "h1",
        "#health",
        "#nodes",
        "#fencing",
        "#lockspaces",
        "#timeline",
    ] {
        browser.wait(part, ESCAPED);
    }
    assert_eq!(
        (browser.count("#x"), browser.errors()),
        (json!(0), json!([]))
    );

    browser.eval("document.head.appendChild(document.createElement('script')).text = 'ran = 1'");
    assert_eq!(browser.eval("typeof ran"), "undefined", "the policy");

    kill(exporter.pid(), Signal::SIGSTOP).unwrap();
    browser.wait("#stale", "Stale data");
    browser.check_layout("stale", 1100, "light");
    kill(exporter.pid(), Signal::SIGCONT).unwrap();
    browser.wait("#stale[hidden] ~ header", "Live");
}
