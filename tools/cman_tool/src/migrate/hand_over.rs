// SPDX-License-Identifier: GPL-2.0-only
//! After a migration corosync's files decide, so they get what `import` and `keygen` have prepared.

use anyhow::Result;
use cmand_config::Config;
use cmand_config::Layout;

use crate::corosync::local::Local;

const REMEDY: &str = "If this file was edited after the import, move cluster.toml away and import \
                      again. If cluster.toml is right, run `cman_tool corosync restore`";

/// What corosync's files must say.
pub(super) struct HandOver {
    pub(super) config: Config,
    /// Whether the settings in `corosync.conf` are replaced.
    pub(super) is_edit: bool,
}

/// Returns `None` if the files stay as they are. Fails if they contradict `cluster.toml`, because
/// either may be the newer one.
pub(super) fn plan(local: &Local, stored: &Config) -> Result<Option<HandOver>> {
    let mut config = stored.clone();
    let Ok(conf) = local.load(Some(stored)) else {
        let is_edit = true;
        return Ok(Some(HandOver { config, is_edit }));
    };
    if stored.is_permissive() && local.key_path(&conf).exists() {
        return Ok(None);
    }
    let detection_ms = conf.proposal.layout.detection_ms;
    let layout = Layout {
        detection_ms,
        ..Layout::of(stored)
    };
    if let Some(difference) = conf.proposal.difference(&layout) {
        return Err(local.error(&format!(
            "{difference}, compared with cluster.toml. {REMEDY}"
        )));
    }
    // The shorter of the two timeouts could get a healthy node fenced.
    config.cluster.detection_ms = detection_ms.max(stored.cluster.detection_ms);
    let is_edit = config.cluster.detection_ms != detection_ms;
    Ok(Some(HandOver { config, is_edit }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_after_the_import_is_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("corosync.conf");
        let toml = "[cluster]\nname = 'a'\ndetection_ms = 5000\n\
                    [[node]]\nid = 1\nname = 'n1'\naddress = '10.0.0.1'";
        let stored = cmand_config::parse(toml).unwrap();
        let with = |token: u32, id: u32| {
            let text = format!(
                "totem {{\ncluster_name: a\ntoken: {token}\n}}\n\
                 quorum {{\nprovider: corosync_votequorum\n}}\n\
                 nodelist {{\nnode {{\nnodeid: {id}\nname: n{id}\nring0_addr: 10.0.0.{id}\n}}\n}}\n"
            );
            std::fs::write(&path, text).unwrap();
            let planned = plan(&Local::new(&path), &stored)?.unwrap();
            anyhow::Ok((planned.config.cluster.detection_ms, planned.is_edit))
        };
        assert_eq!(with(5000, 1).unwrap(), (5000, false));
        assert_eq!(with(9000, 1).unwrap(), (9000, false));
        assert_eq!(with(3000, 1).unwrap(), (5000, true));
        let error = with(5000, 2).unwrap_err().to_string();
        assert!(error.contains("node n1 is removed"), "{error}");
    }
}
