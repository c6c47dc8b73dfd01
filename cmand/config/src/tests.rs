// SPDX-License-Identifier: GPL-2.0-only
//! Every mistake is named with its line.

use super::*;

const GOOD: &str = r#"
[cluster]
name = "alpha"
expected_votes = 3
[[node]]
id = 2
name = "n2"
address = "10.77.1.2"
[[node]]
id = 1
name = "n1"
address = "10.77.1.1"
[[node.fence]]
name = "power"
devices = [ { device = "vm", plug = "n1", delay = 3, verbose = true } ]
[[node]]
id = 3
name = "n3.example"
address = "10.77.1.3"
[[fence_device]]
name = "vm"
agent = "fence_vm"
options = { monitor = "/run/m" }
[fence]
clean_start = true
"#;

fn mistakes(text: &str) -> Vec<String> {
    let found = parse(text).expect_err("a mistake");
    found.iter().map(ToString::to_string).collect()
}

/// The good text with one line (from 1) replaced.
fn with(line: usize, replacement: &str) -> String {
    let mut lines: Vec<&str> = GOOD.lines().collect();
    lines[line - 1] = replacement;
    lines.join("\n")
}

#[test]
fn a_good_file_is_read_with_its_defaults() {
    let config = parse(GOOD).unwrap();
    assert_eq!(config.cluster.detection_ms, DETECTION_MS);
    assert_eq!(config.cluster.answer_ms, ANSWER_MS);
    assert!(!config.cluster.bpf);
    assert_eq!(config.cluster.port, PORT);
    assert_eq!(config.cluster.key_file, Path::new(KEY_FILE));
    assert_eq!(config.quorum(), 2);
    let ids: Vec<u32> = config.nodes.iter().map(|node| node.id).collect();
    assert_eq!(ids, [1, 2, 3]);
    let device = &config.nodes[0].fence[0].devices[0];
    assert_eq!(device.device, "vm");
    assert_eq!(device.options.lines(), "delay=3\nplug=n1\nverbose=1\n");
    let vm = config.fence_device("vm").unwrap();
    assert_eq!(vm.options.open("monitor"), Some("/run/m"));
    assert_eq!((vm.action, vm.monitor_s), (None, 0));
    assert!(!config.has_secrets());
    assert_eq!(config.fence.post_join_delay_ms, POST_JOIN_DELAY_MS);
    assert!(config.fence.clean_start);
}

#[test]
fn a_file_with_many_mistakes_names_each_with_its_line() {
    let text = r#"[cluster]
name = "al pha"
detecton_ms = 500
port = 70000
[[node]]
id = 1
name = "n1"
address = "10.0.0.1"
[[node]]
id = 1
name = "n1"
address = "somewhere"
votes = "two"
[[node.fence]]
name = "power"
devices = [ { device = "vm" } ]
[[fence_device]]
name = "ipmi"
"#;
    assert_eq!(
        mistakes(text),
        [
            "line 2: name \"al pha\" must have 1 to 63 letters, digits, dots, dashes or \
             underscores",
            "line 3: [cluster] has no key \"detecton_ms\"; valid keys: answer_ms, bpf, \
             config_version, detection_ms, dscp, expected_votes, key_file, name, port",
            "line 4: port is 70000; it must be 1 to 65535",
            "line 10: node id 1 is used twice",
            "line 11: node name n1 is used twice",
            "line 12: address \"somewhere\" must be the node's own IP address, or a name with a \
             non-loopback address in /etc/hosts",
            "line 13: votes must be an integer",
            "line 16: no [[fence_device]] is named \"vm\"",
            "line 17: [[fence_device]] has no agent (a string)",
        ]
    );
}

#[test]
fn a_line_that_does_not_parse_does_not_hide_the_mistakes_after_it() {
    let text = with(3, "name = = \"alpha\"").replace("id = 3", "id = 2");
    let found = mistakes(&text);
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].starts_with("line 3: "), "{found:?}");
    assert_eq!(found[1], "line 17: node id 2 is used twice");
}

#[test]
fn single_mistakes_are_found_where_they_are() {
    for (line, replacement, expected) in [
        (
            4,
            "expected_votes = 2",
            "two partitions could both be quorate",
        ),
        (4, "expected_votes = 6", "so 4 votes are needed"),
        (4, "expected_votes = -1", "must be 1 to 64000"),
        (
            4,
            "[[node]]\nwire = \"open\"",
            "wire is \"open\"; it must be \"authenticated\" or \"in-tree\"",
        ),
        (
            4,
            "[[node]]\nweight = 101",
            "weight is 101; it must be 0 to 100",
        ),
        (
            4,
            "[dlm]\nnodir = \"web\"",
            "nodir must be a list of lockspace names, such as [\"web\"]",
        ),
        (
            4,
            "[dlm]\nnodir = [\"web\", \"\"]",
            "nodir: \"\" is not a valid lockspace name",
        ),
        (
            4,
            "answer_ms = 4999",
            "answer_ms is 4999; it must be 5000 to 3600000",
        ),
        (
            4,
            "detection_ms = 100",
            "detection_ms is 100; it must be 200 to 60000",
        ),
        (4, "detection_ms = 1.5", "detection_ms must be an integer"),
        (4, "key_file = \"cluster.key\"", "absolute path"),
        (6, "id = 0", "id is 0; it must be 1 to 2147483647"),
        (
            8,
            "address = \"10.77.1.1\"",
            "address 10.77.1.1 is used twice",
        ),
        (
            8,
            "address = \"0.0.0.0\"",
            "must be the node's own IP address",
        ),
        (15, "devices = []", "has no devices"),
        (
            15,
            "devices = [ { device = \"vm\", x = [1] } ]",
            "option x must be a single-line string",
        ),
        (
            22,
            "agent = \"sbin/fence_vm\"",
            "program name or an absolute path",
        ),
        (
            15,
            "devices = [ { device = \"vm\", action = \"status\" } ]",
            "action \"status\" does not fence the node",
        ),
        (
            15,
            "devices = [ { device = \"vm\", action = \"on\" } ]",
            "a fence method that only switches devices on cannot fence a node",
        ),
        (
            23,
            "monitor_s = 1",
            "monitor_s is 1; it must be 10 to 86400",
        ),
        (
            23,
            "options_file = \"pdu\"",
            "options_file must be an absolute path",
        ),
        (
            23,
            "credential = \"../x\"",
            "must be a name from LoadCredential=",
        ),
        (23, "timeout_s = 0", "timeout_s is 0; it must be 1 to 3600"),
        (25, "clean_start = 1", "clean_start must be true or false"),
        (25, "post_fail_delay_ms = -1", "post_fail_delay_ms is -1"),
        (25, "tie_delay_ms = -1", "tie_delay_ms is -1"),
    ] {
        let found = mistakes(&with(line, replacement)).join("\n");
        assert!(found.contains(expected), "{replacement}: {found}");
        // The first of two equal values comes first in the text.
        let line = match (line, replacement) {
            (8, "address = \"10.77.1.1\"") => 12,
            (4, text) if text.contains("nodir") => 5,
            (15, "devices = []" | "devices = [ { device = \"vm\", action = \"on\" } ]") => 13,
            _ => line,
        };
        assert!(
            found.contains(&format!("line {line}: ")),
            "{replacement}: {found}"
        );
    }
}

const PAIR: &str = r#"[cluster]
name = "pair"
[[node]]
id = 1
name = "n1"
address = "10.77.1.1"
[[node]]
id = 2
name = "n2"
address = "10.77.1.2"
[quorum]
"#;

#[test]
fn the_rules_for_ties_are_read() {
    let quorum = |text: &str| parse(&format!("{PAIR}{text}")).unwrap().quorum;
    assert_eq!(quorum(""), Quorum::default());
    assert!(quorum("two_node = true").two_node);
    assert!(quorum("wait_for_all = true").wait_for_all);
    for (text, breaker) in [
        ("", TieBreaker::Lowest),
        ("auto_tie_breaker_node = \"highest\"", TieBreaker::Highest),
        (
            "auto_tie_breaker_node = [2, 1]",
            TieBreaker::FirstOf(vec![2, 1]),
        ),
    ] {
        let text = format!("auto_tie_breaker = true\n{text}");
        assert_eq!(quorum(&text).tie_breaker, Some(breaker));
    }
}

#[test]
fn rules_that_could_let_two_parts_act_are_refused_with_their_line() {
    for (text, expected) in [
        (
            "two_node = true\nauto_tie_breaker = true",
            "line 12: two_node and auto_tie_breaker both decide",
        ),
        (
            "two_node = true\nwait_for_all = false",
            "line 13: wait_for_all cannot be false with two_node",
        ),
        (
            "two_node = true\n[[node]]\nid = 3\nname = \"n3\"\naddress = \"10.77.1.3\"",
            "line 12: two_node needs exactly two nodes with votes, but there are 3",
        ),
        (
            "two_node = true\n[[node]]\nid = 3\nname = \"n3\"\naddress = \"10.77.1.3\"\nvotes = 0",
            "",
        ),
        (
            "auto_tie_breaker_node = \"lowest\"",
            "line 12: auto_tie_breaker_node requires",
        ),
        (
            "auto_tie_breaker = true\nauto_tie_breaker_node = [1, 7]",
            "line 13: auto_tie_breaker_node: no voting node has the id 7",
        ),
        (
            "auto_tie_breaker = true\nauto_tie_breaker_node = \"middle\"",
            "line 13: auto_tie_breaker_node must be \"lowest\", \"highest\" or a list",
        ),
        (
            "auto_tie_breaker = true\nauto_tie_breaker_node = []",
            "line 13: auto_tie_breaker_node must be",
        ),
        (
            "last_man_standing = true\nauto_tie_breaker = true",
            "line 13: auto_tie_breaker needs the votes of all nodes to count",
        ),
        (
            "last_man_standing = true\nwait_for_all = false",
            "line 13: wait_for_all cannot be false with last_man_standing",
        ),
        (
            "last_man_standing_window_s = 5",
            "line 12: last_man_standing_window_s requires",
        ),
        (
            "last_man_standing = true\nlast_man_standing_window_s = 0",
            "line 13: last_man_standing_window_s is 0; it must be 1 to 3600",
        ),
        ("absent = 1", "line 12: absent must be a list of node ids"),
        (
            "absent = [2, 2]",
            "line 12: absent: id 2 is listed twice or is not a voting node",
        ),
        ("absent = [1, 2]", "line 1: no node has votes"),
        (
            "two_nodes = true",
            "line 12: [quorum] has no key \"two_nodes\"",
        ),
    ] {
        let text = format!("{PAIR}{text}");
        if expected.is_empty() {
            assert!(parse(&text).unwrap().quorum.two_node);
            continue;
        }
        let found = mistakes(&text);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with(expected), "{found:?}");
    }
    let uneven = PAIR.replace("id = 2\n", "id = 2\nvotes = 2\n") + "two_node = true";
    let found = mistakes(&uneven).join("\n");
    assert!(found.contains("they have 1 and 2"), "{found}");
    let more = PAIR.replace("name = \"pair\"", "name = \"pair\"\nexpected_votes = 3");
    let found = mistakes(&(more + "two_node = true")).join("\n");
    assert!(
        found.contains("needs expected_votes to be 2, the sum of both"),
        "{found}"
    );
}

#[test]
fn absent_nodes_do_not_count_and_two_that_are_left_go_on_by_fencing() {
    let third = "[[node]]\nid = 3\nname = \"n3\"\naddress = \"10.77.1.3\"";
    let config = |text: &str| parse(&format!("{PAIR}{text}\n{third}")).unwrap();
    let standing = config("last_man_standing = true");
    assert_eq!(standing.quorum.last_man_standing_s, Some(10));
    assert!(standing.quorum.wait_for_all && !standing.quorum.two_node);
    let left = config("last_man_standing = true\nabsent = [2]");
    assert!(left.quorum.two_node);
    assert_eq!((left.cluster.expected_votes, left.quorum()), (2, 2));
    assert!(!config("absent = [2]").quorum.two_node);
    // Of the two of a pair one is left, and needs nobody.
    let alone = parse(&format!("{PAIR}two_node = true\nabsent = [1]")).unwrap();
    assert!(!alone.quorum.two_node);
    assert_eq!((alone.cluster.expected_votes, alone.quorum()), (1, 1));
    // The configured number includes the votes of all nodes.
    let more = PAIR.replace("name = \"pair\"", "name = \"pair\"\nexpected_votes = 3");
    let more = parse(&format!("{more}absent = [1]\n{third}")).unwrap();
    assert_eq!(more.cluster.expected_votes, 2);
}

#[test]
fn a_cluster_without_votes_or_nodes_is_refused() {
    let text = "[cluster]\nname = \"a\"\n[[node]]\nid = 1\nname = \"n\"\n\
                address = \"::1\"\nvotes = 0\n";
    assert_eq!(
        mistakes(text),
        ["line 1: no node has votes, so the cluster could never be quorate"]
    );
    assert_eq!(
        mistakes(""),
        [
            "line 1: at least one [[node]] section is required",
            "line 1: the [cluster] section is missing"
        ]
    );
}

#[test]
fn mixed_address_families_are_refused() {
    let found = mistakes(&with(8, "address = \"fd00::2\"")).join("\n");
    assert!(found.contains("IPv4"), "{found}");
}

#[test]
fn a_node_is_found_by_name_host_or_short_host() {
    let config = parse(GOOD).unwrap();
    assert_eq!(config.local_node(Some("n2")).unwrap().id, 2);
    assert_eq!(config.hosted("n1.some.domain").unwrap().id, 1);
    assert_eq!(config.hosted("n3.example").unwrap().id, 3);
    assert_eq!(config.hosted("N3").unwrap().id, 3);
    let error = config.hosted("n3.other").unwrap_err().to_string();
    assert!(error.contains("n1, n2, n3.example"), "{error}");
}

#[test]
fn an_unreadable_file_is_named() {
    let error = load(Path::new("/nonexistent/cluster.toml")).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("cannot read /nonexistent/cluster.toml: ")
    );
}

#[test]
fn secrets_are_known_by_name_or_by_word_and_shown_nowhere() {
    let by_name = parse(&with(
        15,
        "devices = [ { device = \"vm\", password = \"hunter2\" } ]",
    ));
    let by_name = by_name.unwrap();
    assert!(by_name.has_secrets());
    assert!(!format!("{by_name:?}").contains("hunter2"));
    let by_word = parse(&with(23, "secret = true")).unwrap();
    let vm = by_word.fence_device("vm").unwrap();
    assert_eq!(vm.options.open("monitor"), None);
    let used = &by_word.nodes[0].fence[0].devices[0].options;
    assert_eq!(
        used.open("plug"),
        None,
        "a use of a secret device is secret, too"
    );
}

#[test]
fn a_file_with_secrets_that_everybody_may_read_is_refused() {
    use std::os::unix::fs::PermissionsExt;
    let path = std::env::temp_dir().join(format!("cluster-toml-{}", std::process::id()));
    let text = with(
        15,
        "devices = [ { device = \"vm\", passwd = \"hunter2\" } ]",
    );
    std::fs::write(&path, text).unwrap();
    let set = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode));
    set(0o644).unwrap();
    let error = load(&path).unwrap_err().to_string();
    assert!(
        error.contains("chmod 0600") && !error.contains("hunter2"),
        "{error}"
    );
    set(0o640).unwrap();
    load(&path).unwrap();
    std::fs::write(&path, GOOD).unwrap();
    set(0o644).unwrap();
    load(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn a_node_may_have_several_links() {
    let lines = "ring0_addr = \"10.77.1.1\"\nring1_addr = \"fd00::1\"\nring7_addr = \"10.78.1.1\"";
    let text = with(12, lines) + "\n[[link]]\nnumber = 1\npriority = 10\n[[link]]\nnumber = 7\n";
    let config = parse(&text).unwrap();
    let addresses: Vec<String> = config.nodes[0]
        .addresses()
        .map(|(link, address)| format!("{link} {address}"))
        .collect();
    assert_eq!(addresses, ["0 10.77.1.1", "1 fd00::1", "7 10.78.1.1"]);
    assert_eq!(config.links, BTreeMap::from([(1, 10), (7, LINK_PRIORITY)]));
    // One network, by either name.
    let [old, new] = ["address", "ring0_addr"].map(|key| {
        let text = with(12, &format!("{key} = \"10.77.1.1\""));
        parse(&text).unwrap()
    });
    assert_eq!(old, new);
}

#[test]
fn mistakes_with_links_are_found() {
    let address = "address = \"10.77.1.1\"\n";
    let link = "[[link]]\nnumber = 1\n";
    for (lines, more, expected) in [
        (
            "ring0_addr = \"10.77.1.1\"\naddress = \"10.77.1.1\"",
            "",
            "line 12: address and ring0_addr are synonyms; remove one of them",
        ),
        (
            "ring1_addr = \"10.77.1.1\"",
            "",
            "line 9: [[node]] has no address (a string)",
        ),
        (
            &format!("{address}ring1_addr = \"10.77.1.2\""),
            "",
            "line 13: address 10.77.1.2 is used twice",
        ),
        (
            &format!("{address}ring1_addr = \"n1-storage\""),
            "",
            "line 13: ring1_addr \"n1-storage\" must be the node's own IP address",
        ),
        (
            &format!("{address}ring8_addr = \"10.78.1.1\""),
            "",
            "line 13: [[node]] has no key \"ring8_addr\"",
        ),
        (
            "ring0_addr = \"fd00::1\"\nring1_addr = \"fd01::1\"",
            "",
            "line 1: on link 0 some nodes have IPv4 addresses and some IPv6",
        ),
        (
            address,
            link,
            "no node has a ring1_addr, so there is no link 1",
        ),
        (
            address,
            "[[link]]\nnumber = 0\n[[link]]\nnumber = 0\n",
            "link 0 is used twice",
        ),
        (
            address,
            "[[link]]\nnumber = 8\n",
            "number is 8; it must be 0 to 7",
        ),
        (
            address,
            "[[link]]\nnumber = 0\npriority = 256\n",
            "priority is 256; it must be 0 to 255",
        ),
    ] {
        let found = mistakes(&(with(12, lines) + "\n" + more));
        assert!(found[0].contains(expected), "{expected}: {found:?}");
        assert_eq!(found.len(), 1, "{found:?}");
    }
}

#[test]
fn limits_of_a_fence_method_are_read_and_bounded() {
    let with = |keys: &str| GOOD.replacen("[[node.fence]]", &format!("[[node.fence]]\n{keys}"), 1);
    let limits = |keys: &str| {
        let method = parse(&with(keys)).unwrap().nodes[0].fence.remove(0);
        (method.attempts, method.timeout_s)
    };
    assert_eq!(limits(""), (1, None));
    assert_eq!(limits("attempts = 3\ntimeout_s = 90"), (3, Some(90)));
    for wrong in [
        "attempts = 0",
        "attempts = 11",
        "timeout_s = 0",
        "timeout_s = 3601",
    ] {
        let found = mistakes(&with(wrong));
        let (key, _) = wrong.split_once(' ').unwrap();
        assert!(found.len() == 1 && found[0].contains(key), "{found:?}");
    }
}

#[test]
fn delays_and_priorities_of_fencing_are_read_and_bounded() {
    let with = |keys: &str| GOOD.replacen("[[node.fence]]", &format!("[[node.fence]]\n{keys}"), 1);
    let delays = |keys: &str| {
        let method = parse(&with(keys)).unwrap().nodes[0].fence.remove(0);
        (method.delay_base_ms, method.delay_max_ms)
    };
    assert_eq!(delays(""), (0, 0));
    assert_eq!(delays("delay_base_ms = 2000"), (2000, 2000));
    assert_eq!(delays("delay_max_ms = 9000"), (0, 9000));
    let found = mistakes(&with("delay_base_ms = 2000\ndelay_max_ms = 1000"));
    assert!(
        found.len() == 1 && found[0].contains("it must be 2000 to 60000"),
        "{found:?}"
    );
    let text = GOOD.replacen("id = 3", "id = 3\nfence_priority = 7", 1);
    let text = text.replace("clean_start", "skip_undefined");
    let config = parse(&text).unwrap();
    let priorities = config.nodes.iter().map(|node| node.fence_priority);
    assert!(priorities.eq([0, 0, 7]) && config.fence.skip_undefined);
}

#[test]
fn addresses_and_names_that_could_mean_another_machine_are_refused() {
    let option = |option| format!("options = {{ {option} }}");
    for (line, text, said) in [
        (8, "address = \"255.255.255.255\"", "own IP address"),
        (8, "address = \"127.0.1.1\"", "is a loopback address"),
        (8, "address = \"::ffff:127.0.0.1\"", "is a loopback address"),
        (
            8,
            "address = \"localhost\"",
            "a name with a non-loopback address in /etc/hosts",
        ),
        (11, "name = \"N2\"", "n2 and N2 differ only by case"),
        (23, &option(r#""x\naction" = "status""#), "option name"),
        (23, &option(r#""action " = "status""#), "option name"),
        (
            23,
            &option(r#"x = "1\raction=status""#),
            "a single-line string",
        ),
    ] {
        let found = mistakes(&with(line, text));
        let is_it = |one: &String| one.starts_with(&format!("line {line}: ")) && one.contains(said);
        assert!(found.iter().any(is_it), "{text}: {found:?}");
    }
}

#[test]
fn another_encoding_is_named_with_its_line_and_the_remedy() {
    for (bytes, line) in [(&b"[cluster]\n# M\xfcller\n"[..], 2), (b"\xff\xfe[\0", 1)] {
        let mistake = utf8(bytes.to_vec()).unwrap_err();
        assert_eq!(mistake.line, line);
        assert!(mistake.message.contains("as UTF-8"), "{mistake}");
    }
    let of_windows = format!("\u{feff}{}", GOOD.replace('\n', "\r\n"));
    assert_eq!(parse(&utf8(of_windows.into()).unwrap()), parse(GOOD));
}
