// SPDX-License-Identifier: GPL-2.0-only
//! Generated clusters, each written in a random one of the ways that a CIB allows. The import must
//! find the methods that the cluster was generated from.

use super::*;

const SEEDS: u64 = 400;

/// A power strip on which node `n` has the outlet `offset + n`.
struct Strip {
    id: String,
    offset: usize,
    timeout_s: Option<u32>,
}

struct Cluster {
    count: usize,
    strips: Vec<Strip>,
    /// The levels of odd and of even nodes, as indexes of strips.
    levels: [Vec<Vec<usize>>; 2],
    timeout_s: Option<u32>,
}

impl Cluster {
    fn generate(random: &mut Random) -> Self {
        let timeout =
            |random: &mut Random| random.coin().then(|| 60 * (1 + random.below(9) as u32));
        let strips: Vec<Strip> = (0..2 + random.below(3))
            .map(|index| Strip {
                id: format!("strip{index}"),
                offset: 10 * random.below(4),
                timeout_s: timeout(random),
            })
            .collect();
        let levels = [(); 2].map(|()| {
            let level = |_| {
                let first = random.below(strips.len());
                Vec::from_iter(first..=first + random.below(strips.len() - first))
            };
            (0..2).map(level).collect()
        });
        Self {
            count: 2 + random.below(5),
            strips,
            levels,
            timeout_s: timeout(random),
        }
    }

    fn expected(&self, node: usize) -> String {
        let used = |strip: &usize| {
            let Strip { id, offset, .. } = &self.strips[*strip];
            format!("{id}(plug={})", offset + node)
        };
        let level = |level: &Vec<usize>| Vec::from_iter(level.iter().map(used)).join("+");
        Vec::from_iter(self.levels[node % 2].iter().map(level)).join(" ")
    }

    fn cib(&self, random: &mut Random) -> String {
        let name = *random.pick(&["fencing-timeout", "stonith-timeout"]);
        let timeout = self
            .timeout_s
            .map(|s| format!("{name}={}", duration(s, random)));
        let strips = self.strips.iter().map(|strip| self.resource(strip, random));
        let strips: String = strips.collect();
        let node = |n: usize| {
            let rack = set("instance_attributes", &format!("rack={}", n % 2));
            format!("<node id='{n}' uname='n{n}'>{rack}</node>")
        };
        let nodes: String = (1..=self.count).map(node).collect();
        let levels = self.topology(0, random) + &self.topology(1, random);
        let sections =
            format!("<nodes>{nodes}</nodes><fencing-topology>{levels}</fencing-topology>");
        cib(&timeout.unwrap_or_default(), &strips, &sections)
    }

    fn resource(&self, strip: &Strip, random: &mut Random) -> String {
        let Strip { id, offset, .. } = strip;
        let entries = (1..=self.count).map(|n| {
            let (letter, colon) = (*random.pick(&['n', 'N']), *random.pick(&[':', '=']));
            format!(
                "{letter}{n}{colon}{}{}",
                offset + n,
                random.pick(&[";", " ", "; "])
            )
        });
        let map: String = entries.collect();
        let mut pairs = format!("ip={id}|pcmk_host_map={map}");
        for action in ["reboot", "off", "on"] {
            let timeout = strip.timeout_s.map(|s| duration(s, random));
            pairs.extend(timeout.map(|timeout| format!("|pcmk_{action}_timeout={timeout}")));
        }
        let right = set("instance_attributes", &pairs);
        let wrong = set("instance_attributes", "ip=wrong|pcmk_host_map=n1:99");
        let agent = "class='stonith' type='fence_apc_snmp'";
        let primitive = |inner: &str| format!("<primitive id='{id}' {agent}>{inner}</primitive>");
        let from_template = |shared: &str, own: &str| {
            format!(
                "<primitive id='{id}' template='t{id}'>{own}</primitive>\
                 <template id='t{id}' {agent}>{shared}</template>"
            )
        };
        let other =
            |inner: String| format!("<primitive id='o{id}' class='ocf'>{inner}</primitive>");
        let with = |attribute: &str| right.replacen('>', &format!(" {attribute}>"), 1);
        match random.below(9) {
            0 => from_template(&right, ""),
            1 => from_template(&wrong, &right),
            2 => format!("<group id='g{id}'>{right}{}</group>", primitive("")),
            3 => format!("<clone id='c{id}'>{}{wrong}</clone>", primitive(&right)),
            4 => primitive(&(with("score='5'") + &wrong)),
            5 => primitive(&format!("{wrong}{right}")),
            6 => {
                primitive(&format!("<instance_attributes id-ref='s{id}'/>"))
                    + &other(with(&format!("id='s{id}'")))
            }
            7 => {
                let pair = format!("name='ip' value='{id}'");
                let shared =
                    format!("<meta_attributes><nvpair id='p{id}' {pair}/></meta_attributes>");
                other(shared) + &primitive(&right.replace(&pair, &format!("id-ref='p{id}'")))
            }
            _ => primitive(&right),
        }
    }

    fn topology(&self, parity: usize, random: &mut Random) -> String {
        let nodes = (1..=self.count).filter(|n| n % 2 == parity);
        let targets = match random.below(4) {
            0 => nodes.map(|n| format!("target='n{n}'")).collect(),
            1 => nodes.map(|n| format!("target='N{n}'")).collect(),
            2 => vec![format!("target-pattern='^n[{}]$'", ["246", "135"][parity])],
            _ => vec![format!("target-attribute='rack' target-value='{parity}'")],
        };
        let mut elements = String::new();
        // The later level comes first in the file, and a level may be spread over elements.
        for (index, level) in self.levels[parity].iter().enumerate().rev() {
            let ids = Vec::from_iter(level.iter().map(|strip| self.strips[*strip].id.as_str()));
            for target in &targets {
                for part in ids.chunks(1 + random.below(4)) {
                    let (index, part) = (1 + 4 * index, part.join(","));
                    elements +=
                        &format!("<fencing-level {target} index='{index}' devices='{part}'/>");
                }
            }
        }
        elements
    }
}

fn duration(seconds: u32, random: &mut Random) -> String {
    match random.below(4) {
        0 => seconds.to_string(),
        1 => format!("{seconds}s"),
        2 => format!("{}ms", seconds * 1000),
        _ => format!("{}min", seconds / 60),
    }
}

#[test]
fn every_spelling_of_a_topology_gives_its_methods() {
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let cluster = Cluster::generate(random);
        let cib = cluster.cib(random);
        let imported = import(&corosync_conf(cluster.count, ""), Some(&cib), None);
        let context = format!("seed {seed}\n{cib}\n{}", imported.toml);
        let expected = Vec::from_iter((1..=cluster.count).map(|node| cluster.expected(node)));
        assert_eq!(imported.methods(), expected, "{context}");
        assert!(imported.is_translated(), "{context}");
        let config = imported.config();
        for strip in cluster.levels.iter().flatten().flatten() {
            let strip = &cluster.strips[*strip];
            let device = config.fence_device(&strip.id).unwrap();
            let timeout_s = strip.timeout_s.or(cluster.timeout_s).unwrap_or(60);
            assert_eq!(device.timeout_s, timeout_s, "{context}");
            assert_eq!(
                device.options.lines(),
                format!("ip={}\n", strip.id),
                "{context}"
            );
        }
    }
}

#[test]
fn a_level_is_never_written_in_part() {
    let damages = [
        ("strip1'", "gone'"),
        ("type='fence_apc_snmp'", "type='external/rackpdu'"),
        ("name='pcmk_host_map'", "name='pcmk_host_list'"),
        ("<instance_attributes>", "<instance_attributes><rule/>"),
        (
            "<instance_attributes>",
            "<instance_attributes><nvpair id-ref='gone'/>",
        ),
        ("template='", "template='gone"),
        ("index='", "index='x"),
        (" target", " tarket"),
        ("pattern='", "pattern='\\d"),
    ];
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let cluster = Cluster::generate(random);
        let (old, new) = *random.pick(&damages);
        let cib = cluster.cib(random).replacen(old, new, 1);
        let imported = import(&corosync_conf(cluster.count, ""), Some(&cib), None);
        let without_plugs = |text: &str| text.split('+').count();
        for (node, methods) in (1..).zip(imported.methods()) {
            let sizes = Vec::from_iter(cluster.levels[node % 2].iter().map(Vec::len));
            let is_whole = |method| sizes.contains(&without_plugs(method));
            let context = format!("seed {seed}\n{cib}\n{}", imported.toml);
            assert!(methods.split_whitespace().all(is_whole), "{context}");
        }
    }
}
