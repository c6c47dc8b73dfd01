// SPDX-License-Identifier: GPL-2.0-only
//! Pacemaker's rules, one at a time, on a cluster of two nodes.

use super::*;

const MAP: &str = "pcmk_host_map=n1:1;n2:2";

fn two(properties: &str, resources: &str, sections: &str) -> Imported {
    import(
        &corosync_conf(2, ""),
        Some(&cib(properties, resources, sections)),
        None,
    )
}

fn race(properties: &str, resources: &str) -> Imported {
    import(
        &corosync_conf(2, "two_node: 1"),
        Some(&cib(properties, resources, "")),
        None,
    )
}

fn strip(id: &str, parameters: &str) -> String {
    device(id, "fence_apc", &format!("ip={id}|{MAP}|{parameters}"))
}

/// From `TARGET-ATTRIBUTES devices` for each level of index 1.
fn levels(levels: &[(&str, &str)]) -> String {
    let level = |(target, devices): &(&str, &str)| {
        format!("<fencing-level {target} index='1' devices='{devices}'/>")
    };
    format!(
        "<fencing-topology>{}</fencing-topology>",
        String::from_iter(levels.iter().map(level))
    )
}

fn inside(primitive: &str, inner: &str) -> String {
    primitive.replace("</primitive>", &format!("{inner}</primitive>"))
}

#[test]
fn the_agent_gets_the_node_where_pacemaker_passes_it() {
    for (agent, parameters, expected) in [
        ("fence_virsh", "", "a(plug=n1)"),
        ("fence_virsh", "pcmk_host_list=N1,n2", "a(plug=n1)"),
        ("fence_virsh", "pcmk_host_list=n1|plug=vm", "a()"),
        ("fence_virsh", "pcmk_host_list=n1|port=vm", "a()"),
        (
            "fence_virsh",
            "pcmk_host_list=n1|plug=Dynamic",
            "a(plug=n1)",
        ),
        (
            "fence_virsh",
            "pcmk_host_list=n1|pcmk_host_argument=none",
            "a()",
        ),
        (
            "fence_virsh",
            "pcmk_host_map=n1:my\\ vm|pcmk_host_argument=uuid",
            "a(uuid=my vm)",
        ),
        (
            "fence_virsh",
            "pcmk_host_map=n2:vm|pcmk_host_check=dynamic-list",
            "a(plug=n1)",
        ),
        (
            "fence_virsh",
            "pcmk_host_list=n2|pcmk_host_check=none",
            "a(plug=n1)",
        ),
        ("fence_virsh", "pcmk_host_map=n2:vm", ""),
        ("fence_virsh", "pcmk_host_check=static-list", ""),
        ("fence_ipmilan", "pcmk_host_list=n1|ip=x", "a()"),
        (
            "fence_ipmilan",
            "pcmk_host_map=n1:x;n2:y|port_as_ip=1",
            "a(plug=x)",
        ),
        (
            "fence_ipmilan",
            "pcmk_host_map=n1:x;n2:y|pcmk_host_argument=ip",
            "a(ip=x)",
        ),
        (
            "fence_mpath",
            "pcmk_host_map=n1:1;n2:2|pcmk_host_argument=key",
            "a(key=1)",
        ),
        ("fence_mpath", "pcmk_host_list=n1|key=1", "a()"),
        ("fence_kdump", "", "a()"),
        ("fence_pve", "pcmk_host_map=n1:7|nodename=x", "a(plug=7)"),
        ("fence_by_port", "", "a(port=n1)"),
        ("fence_by_nodename", "", "a()"),
    ] {
        let imported = two("", &device("a", agent, parameters), "");
        assert_eq!(imported.methods()[0], expected, "{agent} {parameters}");
    }
}

#[test]
fn a_device_for_one_machine_is_never_given_to_another_node() {
    let pair = |agent, one, two| device("a", agent, one) + &device("b", agent, two);
    let by_plug = two("", &pair("fence_virsh", "plug=n1", "port=N2"), "");
    assert_eq!(by_plug.assert_complete().methods(), ["a()", "b()"]);
    let controllers = pair("fence_ipmilan", "ip=x", "ip=y");
    let by_level = two(
        "",
        &controllers,
        &levels(&[("target='n1'", "a"), ("target='n2'", "b")]),
    );
    assert_eq!(by_level.assert_complete().methods(), ["a()", "b()"]);
    let same_address = pair(
        "fence_ilo4",
        "ip=x|pcmk_host_list=n1",
        "ip=x|pcmk_host_list=n2",
    );
    for (resources, sections, words) in [
        (controllers.clone(), String::new(), "does not say which"),
        (
            pair("fence_virsh", "plug=vm1", "plug=vm2"),
            String::new(),
            "does not say which",
        ),
        (
            controllers,
            levels(&[("target-pattern='n'", "a")]),
            "identical options",
        ),
        (same_address, String::new(), "identical options"),
        (
            device("a", "fence_apc", "plug=1|pcmk_host_list=n1 n2"),
            String::new(),
            "identical",
        ),
        (
            device("a", "fence_apc", "pcmk_host_map=n1:1;n2:1"),
            String::new(),
            "identical",
        ),
        (
            device("a", "fence_kdump", "nodename=x|pcmk_host_list=n1 n2"),
            String::new(),
            "identical",
        ),
        (strip("a", "plug=7"), String::new(), "disagrees"),
    ] {
        assert_eq!(
            two("", &resources, &sections).assert_todo(words).methods(),
            ["", ""]
        );
    }
}

#[test]
fn two_nodes_may_reset_each_other_over_a_cable() {
    let cable = device("a", "fence_rcd_serial", "pcmk_host_list=n1 n2");
    assert_eq!(race("", &cable).assert_complete().methods(), ["a()", "a()"]);
}

#[test]
fn a_disabled_device_is_not_used() {
    let stopped = set("meta_attributes", "target-role=stopped");
    let started = set("meta_attributes", "target-role=Started|failure-timeout=1");
    let (old, new) = (strip("old", ""), inside(&strip("new", ""), &started));
    for (resources, sections) in [
        (inside(&old, &stopped), String::new()),
        (
            format!("<group id='g'>{stopped}{old}</group>"),
            String::new(),
        ),
        (
            old.clone(),
            format!("<rsc_defaults>{stopped}</rsc_defaults>"),
        ),
    ] {
        let imported = two("", &(resources + &new), &sections);
        assert_eq!(
            imported.assert_complete().methods(),
            ["new(plug=1)", "new(plug=2)"]
        );
        assert_eq!(
            imported.config().fence_devices[0].options.lines(),
            "ip=new\n"
        );
    }
    let both = levels(&[("target-pattern='.'", "new,old")]);
    assert_eq!(
        two("", &(inside(&old, &stopped) + &new), &both).methods(),
        ["", ""]
    );
}

#[test]
fn a_device_that_no_node_may_run_is_a_todo() {
    let at = |node, score| format!("<rsc_location rsc='a' node='{node}' score='{score}'/>");
    let rule = "<rsc_location rsc-pattern='^a'><rule score='-INFINITY'>\
                <expression attribute='#uname' operation='ne' value='n1'/></rule></rsc_location>";
    for (properties, constraints, is_usable) in [
        ("", at("n1", "-INFINITY"), true),
        ("", at("n1", "-INFINITY") + &at("N2", "-5"), false),
        ("", rule.to_owned(), true),
        ("", at("n1", "-INFINITY") + rule, false),
        ("symmetric-cluster=false", String::new(), false),
        ("symmetric-cluster=false", at("n2", "0"), true),
    ] {
        let sections = format!("<constraints>{constraints}</constraints>");
        let imported = two(properties, &strip("a", ""), &sections);
        assert_eq!(
            imported.is_translated(),
            is_usable,
            "{constraints}\n{}",
            imported.toml
        );
    }
}

#[test]
fn a_node_has_the_levels_of_one_target() {
    let strips = strip("a", "") + &strip("b", "");
    let exact = levels(&[("target-pattern='n'", "a,b"), ("target='n1'", "b")]);
    let imported = two("", &strips, &exact);
    assert_eq!(
        imported.assert_complete().methods(),
        ["b(plug=1)", "a(plug=2)+b(plug=2)"]
    );
    let ambiguous = levels(&[("target-pattern='n'", "a,b"), ("target-pattern='1'", "b")]);
    assert_eq!(
        two("", &strips, &ambiguous)
            .assert_todo("both match n1")
            .methods()[0],
        ""
    );
    let misspelt = levels(&[("target='n1.example.org'", "a,b")]);
    two("", &strips, &misspelt).assert_todo("apply to no cluster node");
}

#[test]
fn actions_and_their_timeouts_follow_pacemaker() {
    let timeouts = "pcmk_reboot_timeout=11|pcmk_off_timeout=2min";
    for (properties, agent, parameters, expected, timeout_s) in [
        ("", "fence_apc", "", "a(plug=1)", 60),
        (
            "stonith-timeout=9|fencing-timeout=PT5M",
            "fence_apc",
            "",
            "a(plug=1)",
            300,
        ),
        ("", "fence_apc", timeouts, "a(plug=1)", 11),
        (
            "stonith-action=poweroff",
            "fence_apc",
            timeouts,
            "a(off plug=1)",
            120,
        ),
        ("", "fence_scsi", timeouts, "a(plug=1)", 120),
        (
            "",
            "fence_apc",
            "pcmk_reboot_action=off",
            "a(off plug=1)",
            60,
        ),
        ("", "fence_apc", "action=off", "a(off plug=1)", 60),
        (
            "fencing-action=off",
            "fence_apc",
            "pcmk_off_action=reboot",
            "a(plug=1)",
            60,
        ),
    ] {
        let imported = two(
            properties,
            &device("a", agent, &format!("{MAP}|{parameters}")),
            "",
        );
        assert_eq!(
            imported.assert_complete().methods()[0],
            expected,
            "{parameters}"
        );
        let config = imported.config();
        let method = &config.nodes[0].fence[0];
        assert_eq!(config.fence_devices[0].timeout_s, timeout_s, "{parameters}");
        assert_eq!((method.attempts, method.timeout_s), (2, Some(timeout_s)));
    }
    for action in ["on", "metadata", "diag"] {
        let imported = two("", &strip("a", &format!("pcmk_reboot_action={action}")), "");
        assert_eq!(imported.assert_todo("no equivalent").methods(), ["", ""]);
    }
}

#[test]
fn a_device_that_stays_off_does_so_in_a_level_too() {
    let both = levels(&[("target-pattern='.'", "a,b")]);
    for off in ["pcmk_reboot_action=off", "action=off"] {
        let imported = two("", &(strip("a", off) + &strip("b", "")), &both);
        let methods = imported.assert_complete().methods();
        assert_eq!(methods[0], "a(off plug=1)+b(plug=1)");
    }
}

#[test]
fn the_node_that_won_the_fence_race_still_wins() {
    let controller = |n, more| {
        device(
            &format!("b{n}"),
            "fence_ipmilan",
            &format!("ip={n}|pcmk_host_list=n{n}|{more}"),
        )
    };
    for resources in [
        strip("a", "pcmk_delay_base=n1:0;N2:10s"),
        controller(1, "") + &controller(2, "pcmk_delay_base=10"),
        controller(1, "") + &controller(2, "pcmk_delay_base=20|pcmk_delay_max=10"),
        controller(1, "") + &controller(2, "delay=10"),
    ] {
        let config = race("", &resources).assert_complete().config();
        assert!(config.nodes[1].fence_priority > config.nodes[0].fence_priority);
        assert_eq!(config.fence.tie_delay_ms, Some(20_825));
    }
}

#[test]
fn a_random_delay_for_one_node_prefers_it_and_controllers_are_asked_early() {
    let controller = |n, more| {
        device(
            &format!("b{n}"),
            "fence_ipmilan",
            &format!("ip={n}|pcmk_host_list=n{n}|{more}"),
        )
    };
    let config = race(
        "",
        &(controller(1, "") + &controller(2, "pcmk_delay_max=30")),
    )
    .config();
    assert!(config.nodes[1].fence_priority > config.nodes[0].fence_priority);
    assert!(config.fence_devices.iter().all(|device| device.ask_early));
    assert!(!race("", &strip("a", "")).config().fence_devices[0].ask_early);
}

#[test]
fn long_timeouts_do_not_silently_become_the_tie_delay() {
    let cloud = strip("a", "pcmk_reboot_timeout=900|pcmk_delay_max=15");
    let config = race("priority-fencing-delay=30s", &cloud)
        .assert_complete()
        .config();
    assert_eq!(config.fence.tie_delay_ms, Some(45_825));
    let delay_ms = |resources: &str| {
        race("", resources)
            .assert_complete()
            .config()
            .fence
            .tie_delay_ms
    };
    assert_eq!(
        [&cloud, &strip("a", "")].map(|it| delay_ms(it)),
        [Some(20_825), Some(5825)]
    );
}

#[test]
fn what_only_the_operator_can_settle_is_a_todo() {
    let unfencing = set("meta_attributes", "provides=unfencing");
    for (properties, resources, words) in [
        ("stonith-enabled=No", String::new(), "did not fence"),
        ("stonith-watchdog-timeout=10s", String::new(), "watchdog"),
        ("no-quorum-policy=ignore", String::new(), "two_node"),
        ("stonith-timeout=soon", String::new(), "not a duration"),
        ("stonith_timeout=10", String::new(), "not understood"),
        ("", device("b", "fence_sbd", ""), "SBD"),
        ("", device("b", "external/ipmi", ""), "Linux-HA"),
        (
            "",
            device("b", "fence_heuristics_ping", ""),
            "does nothing to a node",
        ),
        (
            "",
            device("b", "fence_aws", "missing_as_off=true"),
            "missing_as_off",
        ),
        ("", strip("b", "password=lrm://"), "cibsecret"),
        ("", inside(&strip("b", ""), &unfencing), "unfenced"),
        (
            "",
            inside(&strip("b", ""), "<meta_attributes id-ref='gone'/>"),
            "id-ref",
        ),
        (
            "",
            "<primitive id='b' template='gone'/>".to_owned(),
            "primitive b",
        ),
    ] {
        two(properties, &(strip("a", "") + &resources), "").assert_todo(words);
    }
    race("", &device("a", "fence_scsi", "")).assert_todo("cuts its power");
    let resources = format!("<resources>{}</resources>", strip("a", ""));
    import(&corosync_conf(2, ""), Some(&resources), None).assert_todo("only the resources");
}

#[test]
fn what_config_check_would_refuse_is_a_todo() {
    let unknown = device("a", "fence_by_port", &format!("{MAP}|ssl=1"));
    two("", &unknown, "").assert_todo("does not know the option");
    two("", &strip("a", "delay=60"), "").assert_todo("during its delay");
    let network = device("a", "fence_azure_arm", &format!("{MAP}|network-fencing=on"));
    race("", &network).assert_todo("decides a tie");
}

#[test]
fn kdump_goes_first_and_waits_as_long_as_before() {
    let imported = two(
        "stonith-timeout=600",
        &(strip("a", "") + &device("k", "fence_kdump", "")),
        "",
    );
    assert_eq!(imported.assert_complete().methods()[0], "k() a(plug=1)");
    imported.assert_has("options = { timeout = \"60\" }");
}

#[test]
fn nodes_without_a_name_get_pacemakers() {
    let conf = corosync_conf(2, "").replace("name: n2\nnodeid: 2\n", "");
    let nodes = "<nodes><node id='1' uname='n1'/><node id='3221225986' uname='n2'/></nodes>";
    let imported = import(&conf, Some(&cib("", &strip("a", ""), nodes)), None);
    assert_eq!(
        imported.assert_complete().methods(),
        ["a(plug=1)", "a(plug=2)"]
    );
    two(
        "",
        &strip("a", ""),
        "<nodes><node id='1' uname='x'/></nodes>",
    )
    .assert_todo("\"x\"");
}
