// SPDX-License-Identifier: GPL-2.0-only
//! Generated documents in which no line may vanish.
//!
//! These tests look only at the output, so they also catch a translator that reads a setting and
//! then forgets it: a change to any setting must change the result, or a remark must point to it.

use super::*;

const SEEDS: u64 = 40;

// Each setting is `name=one/two`, with two valid values.
const TOTEM: &str = "cluster_name=a/b config_version=1/2 token=2000/5000 token_coefficient=1/9 \
    consensus=1/2 transport=knet/udpu crypto_cipher=none/aes256 link_mode=active/passive \
    ip_version=ipv4/ipv6 netmtu=1400/1500 keyfile=a/b version=2/3";
const INTERFACE: &str =
    "mcastport=5405/5410 knet_link_priority=1/5 knet_transport=udp/sctp ttl=1/2";
const NODE: &str = "quorum_votes=1/2";
const QUORUM: &str = "expected_votes=3/9 two_node=0/1 wait_for_all=0/1 auto_tie_breaker=0/1 \
    auto_tie_breaker_node=lowest/2 last_man_standing=0/1 last_man_standing_window=5000/9000 \
    allow_downscale=0/1 expected_votes_tracking=0/1 votes=1/2";
const DLM: &str = "log_debug=0/1 protocol=tcp/sctp port=21064/1 mark=0/1 enable_plock=0/1 \
    plock_rate_limit=0/9 plock_ownership=0/1 drop_resources_time=500/900 drop_resources_count=1/9 \
    drop_resources_age=500/900 post_join_delay=1/9 enable_fencing=0/1 enable_startup_fencing=0/1 \
    enable_concurrent_fencing=0/1 enable_quorum_fencing=0/1 enable_quorum_lockspace=0/1 \
    repeat_failed_fencing=0/1 enable_helper=0/1 daemon_debug=0/1";
const PROPERTIES: &str = "stonith-enabled=true/false fencing-enabled=true/false \
    stonith-action=reboot/off fencing-action=reboot/off startup-fencing=true/false \
    stonith-watchdog-timeout=0/10s fencing-watchdog-timeout=0/-1 have-watchdog=true/false \
    priority-fencing-delay=5s/15s no-quorum-policy=ignore/freeze concurrent-fencing=true/false \
    stonith-max-attempts=1/5 fence-reaction=stop/panic symmetric-cluster=true/false";
const PARAMETERS: &str = "username=a/b pcmk_host_argument=plug/vm pcmk_delay_base=1/2 \
    pcmk_delay_max=5/9 pcmk_reboot_action=reboot/off pcmk_off_action=off/diag \
    pcmk_on_action=on/metadata pcmk_reboot_timeout=100/2min pcmk_off_timeout=200/300 \
    pcmk_on_timeout=400/500 pcmk_reboot_retries=3/4 pcmk_off_retries=5/6 pcmk_on_retries=1/2 \
    pcmk_monitor_timeout=1/2 pcmk_list_action=a/b pcmk_action_limit=1/2 stonith-timeout=1/2 \
    action=reboot/off";
const DEVICE: &str = "model=net/disk votes=1/2 timeout=5000/9000 sync_timeout=1000/9000";
const NET: &str = "host=a/b port=1/2 tls=on/off algorithm=ffsplit/lms tie_breaker=lowest/2 \
    connect_timeout=1/2 force_ip_version=4/6 keep_active_partition_tie_breaker=on/off";
const HEURISTICS: &str = "mode=on/off timeout=1/2 sync_timeout=3/4 interval=5/6 exec_a=a/b";
const SBD: &str = "SBD_PACEMAKER=yes/no SBD_STARTMODE=always/clean SBD_DELAY_START=no/30 \
    SBD_WATCHDOG=yes/no SBD_WATCHDOG_TIMEOUT=5/15 SBD_TIMEOUT_ACTION=flush/noflush \
    SBD_MOVE_TO_ROOT_CGROUP=auto/no SBD_SYNC_RESOURCE_STARTUP=yes/no SBD_PIDFILE=a/b \
    SBD_OPTS=-I2/-I9";
const SBD_PARAMETERS: &str = "delay=5/9 pcmk_delay_base=1/2 pcmk_delay_max=5/9 crashdump=0/1 \
    method=cycle/onoff action=reboot/off pcmk_reboot_action=reboot/off pcmk_off_action=reboot/off \
    pcmk_host_list=n1/n2 pcmk_host_map=n1:n1/n1:a plug=n1/a power_timeout=1/2 timeout_bypass=0/1 \
    pcmk_reboot_timeout=100/200 pcmk_host_argument=plug/port";
const META: &str = "target-role=Started/Stopped provides=unfencing/x failure-timeout=1/2";

/// A line of a generated document, and the same line with another value.
struct Line {
    name: &'static str,
    text: String,
    other: String,
}

struct Generator {
    random: Random,
    lines: Vec<Line>,
}

impl Generator {
    fn fixed(&mut self, text: &str) {
        self.lines.extend(text.lines().map(|line| Line {
            name: "",
            text: line.to_owned(),
            other: line.to_owned(),
        }));
    }

    /// Some of the settings, in `form`, between the two parts of `frame`.
    fn some(&mut self, frame: (&str, &str), settings: &'static str, form: &str) {
        self.fixed(frame.0);
        for setting in settings.split_whitespace() {
            let (name, values) = setting.split_once('=').unwrap();
            let mut values = <[&str; 2]>::from(values.split_once('/').unwrap());
            values.rotate_left(self.random.below(2));
            let [text, other] = values.map(|value| {
                let (before, after) = form.split_once('V').unwrap();
                before.replace('N', name) + value + after
            });
            if self.random.below(3) == 0 {
                self.lines.push(Line { name, text, other });
            }
        }
        self.fixed(frame.1);
    }

    fn corosync(&mut self) {
        const FORM: &str = "N: V";
        self.some(("totem {", ""), TOTEM, FORM);
        self.some(("interface {\nlinknumber: 0", "}"), INTERFACE, FORM);
        self.some(
            ("interface {\nlinknumber: 1", "}\n}\nnodelist {"),
            INTERFACE,
            FORM,
        );
        for n in 1..=2 + self.random.below(2) {
            let head = format!(
                "node {{\nname: n{n}\nnodeid: {n}\nring0_addr: host{n}\nring1_addr: 198.51.100.{n}"
            );
            self.some((&head, "}"), NODE, FORM);
        }
        self.some(
            ("}\nquorum {\nprovider: corosync_votequorum", ""),
            QUORUM,
            FORM,
        );
        if self.random.coin() {
            self.some(("device {", ""), DEVICE, FORM);
            self.some(("net {", "}"), NET, FORM);
            self.some(("heuristics {", "}\n}"), HEURISTICS, FORM);
        }
        self.fixed("}");
        self.some(("logging {", "}"), "debug=on/off to_syslog=yes/no", FORM);
    }

    fn dlm(&mut self) {
        self.some(("", ""), DLM, "N=V");
        self.some(("", ""), "nodir=0/1", "lockspace a N=V");
        self.some(
            ("lockspace b", ""),
            "weight=1/2 node=1/2",
            "master b node=2 N=V",
        );
        self.some(("", ""), "mark=1/2", "node id=1 N=V");
        self.some(("", ""), "ip=a/b", "device one fence_apc N=V");
        self.some(
            ("device two fence_apc", ""),
            "port=1/2",
            "connect two node=1 N=V",
        );
    }

    fn sbd(&mut self) {
        self.fixed("SBD_OPTS=\nSBD_WATCHDOG_DEV=/dev/watchdog");
        self.some(("", ""), "SBD_WATCHDOG_DEV=0/1", "N=/dev/watchdogV");
        self.some(("", ""), "SBD_DEVICE=30/60", "N=/dev/waitV");
        self.some(("", ""), SBD, "N=V");
    }

    fn cib(&mut self) {
        const FORM: &str = "<nvpair name='N' value='V'/>";
        let head = "<cib>\n<configuration>\n<crm_config>\n<cluster_property_set>";
        let tail = "</cluster_property_set>\n</crm_config>\n<resources>";
        self.some((head, tail), PROPERTIES, FORM);
        for id in ["a", "b"] {
            let head = format!(
                "<primitive id='{id}' class='stonith' type='fence_apc'>\n<instance_attributes>\n\
                 <nvpair name='ip' value='{id}'/>\n<nvpair name='pcmk_host_list' value='n1 n2'/>"
            );
            self.some((&head, "</instance_attributes>"), PARAMETERS, FORM);
            self.some(("<meta_attributes>", "</meta_attributes>"), META, FORM);
            let frame = ("<operations>", "</operations>\n</primitive>");
            self.some(frame, "interval=30s/1h", "<op name='monitor' N='V'/>");
        }
        if self.random.coin() {
            let head =
                "<primitive id='pill' class='stonith' type='fence_sbd'>\n<instance_attributes>";
            let tail = "</instance_attributes>\n</primitive>";
            self.some((head, tail), SBD_PARAMETERS, FORM);
        }
        self.fixed("</resources>\n<fencing-topology>");
        let level = format!(
            "<fencing-level target='n1' index='1' devices='{}'/>",
            self.random.pick(&["a", "a,b"])
        );
        self.fixed(&level);
        self.fixed("</fencing-topology>\n</configuration>\n</cib>");
    }
}

fn generate(origin: Origin, seed: u64) -> Vec<Line> {
    let mut generator = Generator {
        random: Random(seed),
        lines: Vec::new(),
    };
    match origin {
        Origin::Corosync => generator.corosync(),
        Origin::Cib => generator.cib(),
        Origin::Dlm => generator.dlm(),
        Origin::Sbd => generator.sbd(),
    }
    generator.lines
}

fn import_as(origin: Origin, lines: &[&str]) -> Imported {
    let (text, conf) = (lines.join("\n"), corosync_conf(2, "two_node: 1"));
    match origin {
        Origin::Corosync => import(&text, None, None),
        Origin::Cib if text.contains("fence_sbd") => {
            import_sbd(&conf, "SBD_DEVICE=/dev/wait60", Some(&text))
        }
        Origin::Cib => import(&conf, Some(&text), None),
        Origin::Dlm => import(&conf, None, Some(&text)),
        Origin::Sbd => import_sbd(&conf, &text, None),
    }
}

/// Whether a remark has the name or the line of an item, or says that its device was left out.
fn is_remarked(imported: &Imported, origin: Origin, lines: &[&str], at: usize, name: &str) -> bool {
    let starts_or_ends = |line: &&str| line.contains("primitive");
    let device = lines[..=at].iter().rposition(starts_or_ends);
    let device = device.filter(|device| lines[*device].starts_with("<primitive"));
    imported
        .remarks
        .iter()
        .any(|Remark { place, message, .. }| {
            let mut words = message.split(|c: char| !draft::is_name_character(c));
            let is_disabled = device.is_some_and(|device| *place == origin.at(device + 1))
                && message.contains("is disabled");
            *place == origin.at(at + 1) || words.any(|word| word == name) || is_disabled
        })
}

#[test]
fn every_setting_changes_the_result_or_has_a_remark() {
    for (origin, seed) in all_seeds() {
        let document = generate(origin, seed);
        let lines = Vec::from_iter(document.iter().map(|line| line.text.as_str()));
        let before = import_as(origin, &lines);
        for (at, line) in document
            .iter()
            .enumerate()
            .filter(|(_, line)| !line.name.is_empty())
        {
            let mut changed = lines.clone();
            changed[at] = &line.other;
            let after = import_as(origin, &changed);

            let is_method_missing = line.name.starts_with("pcmk_")
                && before
                    .remarks
                    .iter()
                    .any(|remark| remark.message.contains("methods that need it"));
            assert!(
                before.toml != after.toml
                    || is_method_missing
                    || is_remarked(&before, origin, &lines, at, line.name),
                "seed {seed}, line {}: {}\n{}\n{}",
                at + 1,
                line.text,
                lines.join("\n"),
                before.toml
            );
        }
    }
}

#[test]
fn anything_unknown_is_a_todo_with_its_line() {
    for (origin, seed) in all_seeds() {
        let document = generate(origin, seed);
        let lines = Vec::from_iter(document.iter().map(|line| line.text.as_str()));
        let random = &mut Random(seed);
        for _ in 0..10 {
            let at = 1 + random.below(lines.len() - 1);
            let attribute = lines[at].replacen("<fencing-level ", "<fencing-level novel='1' ", 1);
            let attribute = attribute.replacen("<primitive ", "<primitive novel='1' ", 1);
            let novelty = match origin {
                Origin::Corosync => *random.pick(&["novel: 1", "novel {\n}"]),
                Origin::Dlm | Origin::Sbd => "novel=1",
                Origin::Cib if attribute != lines[at] => &attribute,
                Origin::Cib if lines[at].contains("pcmk_") => {
                    "<nvpair name='pcmk_novel' value=''/>"
                }
                Origin::Cib if lines[at].contains("stonith-") => {
                    "<nvpair name='pcmk_fencing_novel' value=''/>"
                }
                Origin::Cib => "<novel/>",
            };
            let mut changed = lines.clone();
            changed.splice(at..at + usize::from(novelty == attribute), [novelty]);
            let imported = import_as(origin, &changed);
            let mut open = imported.remarks.iter().filter(|remark| remark.open);
            assert!(
                open.any(|remark| remark.place == origin.at(at + 1))
                    || (imported.toml.contains("is disabled")
                        && is_remarked(&imported, origin, &changed, at, "novel")),
                "seed {seed}, line {}\n{}\n{}",
                at + 1,
                changed.join("\n"),
                imported.toml
            );
        }
    }
}

fn all_seeds() -> impl Iterator<Item = (Origin, u64)> {
    let origins = [Origin::Corosync, Origin::Cib, Origin::Dlm, Origin::Sbd].into_iter();
    origins.flat_map(|origin| (0..SEEDS).map(move |seed| (origin, seed)))
}
