// SPDX-License-Identifier: GPL-2.0-only
//! The state that outlives all fence daemons of the cluster: victims and how nodes were fenced, as
//! this daemon knew it last. A domain that is founded anew gets it from the daemons that found it.

use std::io;
use std::path::Path;

use cluster_rt::keeper::Keeper;
use fenced_core::snapshot::Contents;
use serde::Deserialize;
use serde::Serialize;

/// Version of the file.
const VERSION: u32 = 1;

/// Name of the file in the directory that [`Memory::open`] is given.
const FILE: &str = "fenced.state";

#[derive(Serialize, Deserialize)]
struct Kept {
    version: u32,
    /// Name of the cluster: a machine may have been in another one.
    cluster: String,
    state: Contents,
}

/// The file, and what is in it or on its way there.
#[derive(Debug)]
pub(crate) struct Memory {
    last: Contents,
    cluster: String,
    keeper: Keeper,
}

impl Memory {
    /// Reads what an earlier daemon of this cluster kept in this directory.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub(crate) fn open(directory: &Path, cluster: &str) -> io::Result<Self> {
        let path = directory.join(FILE);
        let last = read(&path, cluster).unwrap_or_else(|why| {
            let aside = path.with_extension("unread");
            let is_aside = std::fs::rename(&path, &aside);
            let remedy = "nodes that were to be fenced, or are cut off from storage, may be \
                          forgotten: look after them, then remove the file";
            tracing::error!(path = %aside.display(), ?is_aside, why, remedy, "what was kept is not used");
            Contents::default()
        });
        let cost = "should all fence daemons end now, nodes that must be fenced may be forgotten";
        Ok(Self {
            last,
            cluster: cluster.to_owned(),
            keeper: Keeper::start(path, cost)?,
        })
    }

    /// The state saved last.
    pub(crate) fn last(&self) -> &Contents {
        &self.last
    }

    /// Keeps this, if it is something else.
    pub(crate) fn keep(&mut self, state: Contents) {
        if state == self.last {
            return;
        }
        let kept = Kept {
            version: VERSION,
            cluster: self.cluster.clone(),
            state,
        };
        match serde_json::to_vec(&kept) {
            Ok(text) => self.keeper.keep(text),
            Err(error) => tracing::error!(%error, "the state has no text"),
        }
        self.last = kept.state;
    }
}

fn read(path: &Path, cluster: &str) -> Result<Contents, String> {
    let text = match std::fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Contents::default()),
        Err(error) => return Err(error.to_string()),
    };
    let kept: Kept = serde_json::from_slice(&text).map_err(|error| error.to_string())?;
    let version = kept.version;
    if version != VERSION {
        return Err(format!(
            "it is of version {version}, this daemon knows {VERSION}"
        ));
    }
    if kept.cluster != cluster {
        return Err(format!(
            "it is of the cluster {:?}, this is {cluster:?}",
            kept.cluster
        ));
    }
    Ok(kept.state)
}

#[cfg(test)]
mod tests {
    use fenced_core::NodeId;

    use super::*;

    #[test]
    fn the_last_state_comes_back_and_nonsense_is_nothing() {
        let directory = std::env::temp_dir().join(format!("fenced-memory-{}", std::process::id()));
        let kept = || Memory::open(&directory, "alpha").unwrap().last().clone();
        assert!(kept().is_empty());
        let state = |node| Contents {
            awaited: vec![NodeId(node)],
            ..Contents::default()
        };
        let mut memory = Memory::open(&directory, "alpha").unwrap();
        (1..=9).for_each(|node| memory.keep(state(node)));
        drop(memory);
        assert_eq!(kept(), state(9));
        let of_another = Memory::open(&directory, "beta").unwrap();
        assert!(of_another.last().is_empty());
        drop(of_another);
        assert!(directory.join("fenced.unread").exists());
        for nonsense in [
            "",
            "{}",
            r#"{"version":2,"state":{"victims":[],"history":[]}}"#,
        ] {
            std::fs::write(directory.join(FILE), nonsense).unwrap();
            assert!(kept().is_empty(), "{nonsense}");
        }
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
