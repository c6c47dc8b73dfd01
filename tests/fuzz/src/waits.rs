// SPDX-License-Identifier: GPL-2.0-only
//! The inputs of a wait report: the kernel's listings, other nodes' answers, and their fragments.

use dlm_controld_core::Instant;
use dlm_controld_core::NodeId;
use dlm_controld_core::deadlock::Detector;
use dlm_controld_core::waits::exchange::Exchange;
use dlm_controld_core::waits::exchange::ROUND_MS;
use dlm_waits::Findings;
use dlm_waits::file_locks::FileLock;
use dlm_waits::gfs2;
use dlm_waits::hot::Tally;
use dlm_waits::report::Details;
use dlm_waits::report::NodeReport;

/// Passes the same bytes to every decoder, and renders what they accept.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let (own, other, now, fx) = (NodeId(1), NodeId(2), Instant(0), &mut Vec::new());
    let mut exchange = Exchange::new(own, 0);
    exchange.handle_group(now, &[own, other], fx);
    exchange.ask(now, &[other].into(), Vec::new(), ROUND_MS, fx);
    for fragment in data.split(|byte| *byte == b'\n') {
        exchange.handle_message(now, other, fragment, fx);
    }

    let text = String::from_utf8_lossy(data);
    let lines = || text.lines().map(str::to_owned);
    let _ = (
        FileLock::parse(&text),
        dlm_waits::names::decode("lvm_a", data),
    );
    let mut tally = Tally::default();
    tally.add_lockspace(7, "a", None);
    text.lines().for_each(|line| _ = tally.count(line));
    let _ = (tally.watch(), tally.anonymous_glocks(), tally.finish(0));
    let (mut report, mut details): (NodeReport, Details) =
        serde_json::from_slice(data).unwrap_or_default();
    let space = report.lockspaces.entry("a".into()).or_default();
    let _ = dlm_waits::scan::contended(lines(), own, u64::MAX, &mut space.resources);
    space.trim(own, 20);
    let _ = dlm_waits::scan::records(&text, own, u64::MAX);
    search(own, data);
    details
        .glocks
        .entry("a".into())
        .or_default()
        .extend(gfs2::glocks(lines(), |_| true));
    let findings = Findings {
        reports: [(own, report)].into(),
        details: [(own, details)].into(),
        ..Findings::default()
    };
    let _ = findings.wanted();
    let report = findings.report();
    let _ = dlm_waits::hang::cause(&report, "a", own, false);
    assert!(
        report
            .tree()
            .iter()
            .all(|line| !line.text.contains(char::is_control))
    );
    assert!(
        !crate::is_planted() || report.cycles.is_empty(),
        "planted: a cycle"
    );
}

/// Runs a deadlock search on an epoch and the answers of its rounds.
fn search(own: NodeId, data: &[u8]) {
    if let Ok((epoch, rounds)) = serde_json::from_slice::<(_, Vec<_>)>(data) {
        let mut detector = Detector::new(own, "a");
        detector.handle_timeout(Instant(0), epoch, 100);
        for answers in rounds.iter().cycle().take(4) {
            detector.handle_answers(Instant(0), answers);
        }
    }
}

/// An input for each kind of decoder.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "rsb 0 0 0 0 0 0 0 24 str        2              2a\n\
         lkb 1 0 0 7 0 0 0 2 5 -1 0 0 0 0 0 0\nlkb 2 2 3 8 0 0 0 1 -1 5 0 0 0 0 0 0\n\
         G:  s:EX n:2/2a f: t:EX\n H: s:EX f:H e:0 p:6\n H: s:SH f:W e:0 p:7\n",
        "[{\"lockspaces\":{\"a\":{\"members\":[1],\"stall\":{\"for\":\"fencing\",\"nodes\":[3]},\
         \"omitted\":1,\"resources\":[],\"posix\":[[1,0,9,[1,7,true],5,[[2,8,false]]]]}},\
         \"problems\":[],\"cost_ms\":0},[{\"7\":[6,\"x\"]},{},[],[],0]]",
        r#"[{"change":1,"members":[1]},[{"1":{"truncated":false,
        "resources":[[[[[1,1],["Ex",null],0],0,9],[[[1,2],[null,"Ex"],0],0,9]]],
        "owners":[[[[1,1],["Ex",null],0],{"Xid":1}],[[[1,2],[null,"Ex"],0],{"Xid":1}]]}}]]"#,
        "1: FLOCK  ADVISORY  WRITE 7 08:01:42 0 EOF",
        "M0000000000000000001267deadbeef",
        "\x02\0\x02\x01\0\0\0\0\0\0\0\0\0\0\0a\n\x02\x01\x02\x01\0\0\0\0\0\0\0\0\0\0\0b",
    ];
    seeds.map(Vec::from).into()
}
