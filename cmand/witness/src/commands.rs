// SPDX-License-Identifier: GPL-2.0-only
//! `witnessd enrol`, `list` and `remove`.

use std::io::Write;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_rt::key::random;
use serde_json::json;
use witness_core::Enrolment;
use witness_core::EnrolmentId;
use witness_core::Key;

use crate::store::Store;

/// The id and the key are always new, so no command can recreate an enrolment without its record.
pub(crate) fn enrol(out: &mut impl Write, store: &Store, cluster: &str) -> Result<()> {
    let id = EnrolmentId(u128::from_le_bytes(random()?));
    let enrolment = Enrolment::new(cluster, id, Key(random()?)).with_context(|| {
        format!(
            "cluster name {cluster:?} must have 1 to 63 letters, digits, dots, dashes or \
             underscores"
        )
    })?;
    store.create(&enrolment)?;
    writeln!(out, "{}", enrolment.token()).or_else(|error| {
        store.remove(id)?;
        Err(error).context("cannot print the token")
    })
}

pub(crate) fn list(out: &mut impl Write, store: &Store, as_json: bool) -> Result<()> {
    let (mut lines, mut objects, mut unusable) = (String::new(), Vec::new(), 0);
    for id in store.ids()? {
        let mut object = json!({ "id": id.to_string() });
        let text = match store.read(id) {
            Ok((enrolment, latest)) => {
                object["cluster"] = json!(enrolment.cluster());
                let grant = latest.map_or("no grant".to_owned(), |grant| {
                    let nodes: Vec<u32> = grant.nodes.iter().map(|node| node.0).collect();
                    object["grant"] = json!({ "view": grant.number, "nodes": nodes });
                    format!("view {} granted to nodes {nodes:?}", grant.number)
                });
                format!("{:16}  {grant}", enrolment.cluster())
            }
            Err(error) => {
                unusable += 1;
                object["error"] = json!(error.to_string());
                format!("unusable: {error}")
            }
        };
        lines += &format!("{id}  {text}\n");
        objects.push(object);
    }
    if as_json {
        lines = format!("{:#}\n", json!(objects));
    }
    out.write_all(lines.as_bytes())?;
    ensure!(unusable == 0, "unusable records: {unusable}");
    Ok(())
}

pub(crate) fn remove(store: &Store, id: &str) -> Result<()> {
    let ids = store.ids()?;
    let known = EnrolmentId::parse(id).filter(|id| ids.contains(id));
    store.remove(
        known.with_context(|| format!("no enrolment has the id {id:?}; see `witnessd list`"))?,
    )
}
