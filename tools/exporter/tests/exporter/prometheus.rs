// SPDX-License-Identifier: GPL-2.0-only
//! The alert rules and the dashboard, against the real promtool and Prometheus.

use std::process::Command;

use conclave_exporter::server::serve;
use serde_json::Value;
use serde_json::json;
use tokio::net::TcpListener;

use crate::daemons::HOSTILE;
use crate::support::*;

const RULES: &str = include_str!("../../prometheus/alerts.yaml");
const RULE_TESTS: &str = include_str!("../alerts.yaml");

#[test]
#[ignore = "needs promtool"]
fn every_alert_passes_its_rule_tests() {
    output(Command::new("promtool").args(["test", "rules", "tests/alerts.yaml"]));
    for (_, name) in RULES.lines().filter_map(|it| it.split_once("- alert: ")) {
        assert_has(RULE_TESTS, &[name]);
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn every_query_of_the_dashboard_and_metric_of_the_rules_has_data() {
    let text = crate::metrics::complete(HOSTILE);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let config = json!({"scrape_configs": [{"job_name": "conclave", "scrape_interval": "1s",
        "static_configs": [{"targets": [listener.local_addr().unwrap()]}]}]});
    runtime.spawn(serve(listener, Vec::new(), move |_| text.clone().into()));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config"), config.to_string()).unwrap();
    let mut command = Command::new("prometheus");
    command.current_dir(&dir).arg("--config.file=config");
    command.args([
        "--storage.tsdb.path=data",
        "--web.listen-address=127.0.0.1:0",
    ]);
    let prometheus = Server::start(&mut command, "\"Listening on\" address=127.0.0.1:");
    let wait_for_data = |query: &str| {
        let query = query
            .replace("$instance", ".+")
            .replace("$__rate_interval", "5m");
        let encoded = String::from_iter(query.bytes().map(|it| format!("%{it:02x}")));
        let path = format!("/api/v1/query?query={encoded}");
        let read = || format!("{query}\n{}", prometheus.get(&path));
        until(read, |it| it.contains(r#""result":[{"#))
    };
    let dashboard = include_str!("../../prometheus/dashboard.json");
    let dashboard: Value = serde_json::from_str(dashboard).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().unwrap() {
            let result = wait_for_data(target["expr"].as_str().unwrap());
            for part in target["legendFormat"].as_str().unwrap().split("{{").skip(1) {
                let label = part.split_once("}}").unwrap().0;
                assert_has(&result, &[&format!("\"{label}\":")]);
            }
        }
    }
    let others = format!("{RULES} {}", dashboard["templating"]);
    let words = others.split(|it: char| !it.is_ascii_lowercase() && it != '_');
    for name in words.filter(|it| it.starts_with("conclave_")) {
        wait_for_data(name);
    }
}
