// SPDX-License-Identifier: GPL-2.0-only
//! What only a few scenarios need, beside the modules and the payload.

use anyhow::Result;
use anyhow::bail;

use crate::arm64::Cross;
use crate::consumers;
use crate::deb;
use crate::dist;
use crate::fresh;
use crate::kmod;
use crate::kmod::Kind;
use crate::paths::Layout;
use crate::payload;
use crate::released;
use crate::series;
use crate::setup;

const LIBVIRT: &str =
    "libvirt-daemon libvirt-daemon-driver-qemu libvirt-clients qemu-system-x86 qemu-utils";
const SAMBA: &str = "samba ctdb smbclient";

/// The names of the extras that a scenario needs.
pub(crate) fn of(scenario: &str) -> Vec<String> {
    let names: &[&str] = match scenario {
        "arm64" | "consumers" | "next-protocol" | "samba" => &[scenario],
        "guide" | "linux-6.12" | "migration" | "migration-fenced" | "ocfs2-6.12" => &["deb"],
        "drbd" | "module-alone" | "pacemaker-two-node-stonith" => &["deb"],
        "debian-12" | "debian-13" => &["deb", "dist", scenario],
        "gfs2-mixed-kernels" | "gfs2-withdrawal" | "gfs2-withdrawal-stock-control" => {
            &["linux-6.1", "linux-6.12"]
        }
        "gfs2-withdrawal-other-mount" => &["linux-6.12"],
        "kvm-hosts" => &["libvirt"],
        "linux-6.1" => &["deb", scenario],
        _ if released::SCENARIOS.contains(&scenario) => &[released::NAME],
        _ => &[],
    };
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// The extras of several scenarios, each once and after those that it needs.
pub(crate) fn of_all(scenarios: &[String]) -> Vec<String> {
    let mut all = Vec::new();
    for name in scenarios.iter().flat_map(|scenario| of(scenario)) {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    all
}

/// Builds the extra of this name.
pub(crate) fn build(layout: &Layout, name: &str) -> Result<()> {
    let layout = &match name {
        "arm64" | "deb" | "dist" | "linux-6.12" => layout.for_stock(),
        "linux-6.1" => layout.for_stock().for_series(Some(series::OLDEST)),
        _ => layout.clone(),
    };
    let options = setup::Options {
        image: true,
        uml: name == released::NAME,
        ..setup::Options::default()
    };
    let prepared = &setup::run(layout, options)?;
    match name {
        "arm64" => Cross::prepare(layout, prepared)?.build_node(),
        "consumers" => payload::add(layout, prepared, &consumers::build(layout)?, name),
        "deb" => deb::build(layout, prepared),
        "debian-12" => fresh::DEBIAN_12.install(layout),
        "debian-13" => fresh::DEBIAN_13.install(layout),
        "dist" => dist::build_for_tests(layout, prepared),
        "libvirt" => payload::add_packages(layout, prepared, name, LIBVIRT),
        "linux-6.1" | "linux-6.12" => {
            kmod::build_for_nodes(layout, prepared, Kind::X86)?;
            payload::build(layout, prepared, &payload::compile(layout)?)
        }
        "next-protocol" => payload::add_featured(layout, prepared),
        "samba" => payload::add_packages(layout, prepared, name, SAMBA),
        released::NAME => payload::add(layout, prepared, &released::build(layout, prepared)?, name),
        _ => bail!("no extra {name:?}"),
    }
}
