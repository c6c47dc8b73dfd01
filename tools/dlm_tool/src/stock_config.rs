// SPDX-License-Identifier: GPL-2.0-only
//! `dump_config` and `set_config` of the stock tool, which crmsh runs before it stops an inquorate
//! node.

use std::io::Write;
use std::path::Path;

use anyhow::anyhow;
use anyhow::bail;
use cluster_cli::complain;
use cluster_rt::config;
use cluster_rt::config::Config;
use cluster_rt::config::stock_dlm;
use dlm_controld_client::Lockspace;
use dlm_controld_client::Wait;

/// The active configuration, from the cmand beside dlm_controld's socket.
pub(crate) fn active(socket: &Path) -> anyhow::Result<Config> {
    let cmand = socket.with_file_name("cmand.sock");
    let reply = cmand_client::call(&cmand, &cmand_client::Request::Config)?;
    let cmand_client::Reply::Config(text) = reply else {
        bail!("unexpected reply from cmand")
    };
    config::parse(&text)
        .map_err(|errors| anyhow!("cannot parse cmand's configuration: {}", errors[0]))
}

pub(crate) fn dump(out: &mut impl Write, config: &Config) -> anyhow::Result<()> {
    for (name, value) in stock_dlm::values(config) {
        writeln!(out, "{name}={value}")?;
    }
    Ok(())
}

/// Succeeds if the caller can continue as if the settings had been applied.
pub(crate) fn set(
    settings: &[String],
    config: &Config,
    lockspaces: &[Lockspace],
) -> anyhow::Result<()> {
    for setting in settings.iter().flat_map(|it| it.split_whitespace()) {
        let Some((name, value)) = setting.split_once('=') else {
            bail!("expected NAME=VALUE instead of {setting:?}")
        };
        let warning = stock_dlm::check(name, value, config).map_err(|error| anyhow!(error))?;
        // The caller wants to unmount next, which would hang until Pacemaker fences the node.
        if (name, value) == (stock_dlm::QUORUM_LOCKSPACE, "0")
            && let Some(blocked) = lockspaces.iter().find(|it| it.wait == Wait::Quorum)
        {
            bail!(
                "lockspace {:?} waits for quorum, and cannot be left without it; restore quorum \
                 (see LOST QUORUM in cman_tool(8)), or reset this node",
                blocked.name
            );
        }
        if let Some(warning) = warning {
            complain("dlm_tool", &anyhow!(warning));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crmsh_may_stop_a_node_unless_a_lockspace_waits_for_quorum() {
        let text = "[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'n'\naddress = '::1'";
        let config = config::parse(text).unwrap();
        let mut dumped = Vec::new();
        dump(&mut dumped, &config).unwrap();
        let dumped = String::from_utf8(dumped).unwrap();
        assert!(dumped.contains("\nenable_quorum_fencing=1\nenable_quorum_lockspace=1\n"));

        let mut all: Vec<Lockspace> =
            serde_json::from_str(include_str!("../fixtures/ls.json")).unwrap();
        let settings = ["enable_quorum_fencing=0 enable_quorum_lockspace=0".to_owned()];
        all.truncate(1);
        all[0].wait = Wait::None;
        set(&settings, &config, &all).unwrap();
        all[0].wait = Wait::Quorum;
        let error = set(&settings, &config, &all).unwrap_err().to_string();
        assert!(error.contains("LOST QUORUM"), "{error}");
    }
}
