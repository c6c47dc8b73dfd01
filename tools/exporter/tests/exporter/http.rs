// SPDX-License-Identifier: GPL-2.0-only
//! The server's limits, and its behaviour when daemons fail.

use std::process::Command;
use std::time::Instant;

use crate::daemons::Daemons;
use crate::support::*;

const SCRAPE: &str = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";

fn start(nodes: u32) -> (Daemons, Server) {
    let daemons = Daemons::start(nodes, "n2");
    let exporter = Server::exporter(&daemons.socket());
    (daemons, exporter)
}

#[test]
fn only_small_reads_for_this_host_are_served() {
    let (_daemons, exporter) = start(3);
    let huge = format!("Host: localhost\r\nCookie: {}", "x".repeat(100_000));
    for (line, headers, status) in [
        ("GET /", "Host: 127.0.0.1:80", 200),
        ("HEAD /metrics", "Host: [::1]:5407", 200),
        ("GET /page.js?x", "Host: n1.TEST:1", 200),
        ("GET /", "Host: other.test", 421),
        ("GET /", "Host: localhost.other.test", 421),
        ("GET /", "Host: 192.0.2.1", 421),
        ("GET /", "Host: localhost\r\nHost: other.test", 421),
        ("GET http://other.test/", "Host: localhost", 421),
        ("GET /", "Accept: */*", 421),
        ("POST /", "Host: localhost", 405),
        (
            "GET /",
            "Host: localhost\r\nContent-Length: 9000000000",
            413,
        ),
        (
            "GET /",
            "Host: localhost\r\nTransfer-Encoding: chunked",
            413,
        ),
        ("GET /../Cargo.toml", "Host: localhost", 404),
        ("GET /", &huge, 431),
        ("\0", "", 400),
    ] {
        let reply = response(exporter.send(&format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n")));
        let is_expected = reply.starts_with(&format!("HTTP/1.1 {status} "));
        assert!(is_expected, "{line} {headers:.60}: {reply}");
    }
    assert_has(&exporter.get("/"), &["policy: default-src 'none'"]);
}

#[test]
fn slow_clients_are_dropped_and_neither_fill_memory_nor_block_a_scrape() {
    let (_daemons, exporter) = start(32);
    let partial = format!("GET / HTTP/1.1\r\nCookie: {}", "x".repeat(15_000));
    let slow = Vec::from_iter((0..400).map(|_| exporter.send(&partial)));
    assert_has(&exporter.get("/metrics"), &["# EOF"]);
    let process = format!("/proc/{}", exporter.pid());
    assert!(std::fs::read_dir(format!("{process}/fd")).unwrap().count() < 100);
    // The size of the code depends on the build profile, so it is left out.
    let status = std::fs::read_to_string(format!("{process}/status")).unwrap();
    let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
    assert!(
        words.nth(1).unwrap().parse::<u32>().unwrap() < 8000,
        "{status}"
    );
    assert!(slow.into_iter().all(|it| response(it).is_empty()));
}

#[test]
fn clients_share_one_poll_and_a_scrape_asks_no_other_node() {
    let (daemons, exporter) = start(3);
    let start = Instant::now();
    for stream in Vec::from_iter((0..40).map(|_| exporter.send(SCRAPE))) {
        assert_has(&response(stream), &["# EOF"]);
    }
    assert!(daemons.count("cmand status") as u64 <= 1 + start.elapsed().as_secs());
    assert_eq!(daemons.count("dlm_controld blockers"), 0);
}

#[test]
fn a_hung_or_dead_daemon_is_reported_and_the_rest_is_still_served() {
    let (mut daemons, exporter) = start(3);
    daemons.state.lock().unwrap().hung = "dlm_controld blockers";
    exporter.wait("/", &["Quorate", "Waiting for the report"]);
    daemons.state.lock().unwrap().hung = "fenced status";
    exporter.wait("/", &["fenced does not answer", "Quorate"]);
    daemons.stop();
    let text = exporter.wait("/metrics", &[r#"conclave_daemon_up{daemon="cmand"} 0"#]);
    assert!(!text.contains("_quorate"), "{text}");
    exporter.wait("/", &["cmand is not running"]);
    daemons.state.lock().unwrap().hung = "";
    daemons.resume(3, "n2");
    exporter.wait("/metrics", &["conclave_quorate 1"]);
}

#[test]
fn a_busy_port_or_a_bad_host_name_is_explained() {
    let (daemons, exporter) = start(3);
    for (host, status, text) in [
        ("n1", 1, "cannot listen on"),
        ("n1:80", 2, "without scheme"),
    ] {
        let mut command = Command::new(built("conclave-exporter"));
        command.arg(format!("--listen=127.0.0.1:{}", exporter.port));
        command.args(["--allow-host", host, "--socket"]);
        let output = command.arg(daemons.socket()).output().unwrap();
        assert_eq!(output.status.code(), Some(status));
        assert_has(&String::from_utf8_lossy(&output.stderr), &[text]);
    }
}
