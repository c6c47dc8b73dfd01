// SPDX-License-Identifier: GPL-2.0-only
//! Finds the node that an operator means by an id or a name.

use anyhow::bail;

/// Finds which of these nodes, each with its id and name, is meant by an id or a name. A name can
/// be the id of another node, and then neither is meant: one of them could be fenced for the other.
pub fn choose(nodes: &[(u32, &str)], meant: &str) -> anyhow::Result<usize> {
    let is_meant = |at: &usize| nodes[*at].1 == meant || meant.parse() == Ok(nodes[*at].0);
    let mut found: Vec<usize> = (0..nodes.len()).filter(is_meant).collect();
    // A mistyped id must not be taken for the first label of a name.
    if found.is_empty() && meant.parse::<u64>().is_err() {
        let names: Vec<&str> = nodes.iter().map(|(_, name)| *name).collect();
        found = cmand_config::host_name::best_matches(&names, meant);
    }
    let list = |places: &[usize]| {
        let nodes = places.iter().map(|at| nodes[*at]);
        let nodes: Vec<String> = nodes.map(|(id, name)| format!("{id} ({name})")).collect();
        nodes.join(", ")
    };
    match found.as_slice() {
        [at] => Ok(*at),
        [] => {
            let all: Vec<usize> = (0..nodes.len()).collect();
            bail!(
                "there is no node {meant:?}; the configured nodes are {}",
                list(&all)
            )
        }
        several => bail!(
            "{meant:?} matches several nodes: {}; use an id or a name that is unique",
            list(several)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_chosen_by_id_or_name_and_never_by_chance() {
        let nodes = [(1, "n1"), (2, "3"), (3, "n3")];
        let chosen = |meant| choose(&nodes, meant).map_err(|error| error.to_string());
        assert_eq!(
            [chosen("n1"), chosen("1"), chosen("2"), chosen("n3")],
            [0, 0, 1, 2].map(Ok)
        );
        assert_eq!(chosen("N3.example.org"), Ok(2));
        let unknown = "there is no node \"n2\"; the configured nodes are 1 (n1), 2 (3), 3 (n3)";
        assert_eq!(chosen("n2"), Err(unknown.to_owned()));
        let both = chosen("3").unwrap_err();
        assert!(
            both.ends_with(": 2 (3), 3 (n3); use an id or a name that is unique"),
            "{both}"
        );
        assert!(chosen("").is_err() && chosen("4294967297").is_err());
    }
}
