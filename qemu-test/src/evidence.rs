// SPDX-License-Identifier: GPL-2.0-only
//! What the nodes of a failed scenario were doing, and their last output. It is printed with the
//! verdict, because a machine that runs tests for others keeps no logs for them, and often only a
//! part of what was printed: so what tells most comes first.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::node::Node;

/// Lines shown of each log; of a list of processes all are.
const LINES: usize = 12;

/// Bytes shown of each line.
const WIDTH: usize = 240;

/// The end of the name of a node's list of processes.
const PROCESSES: &str = "processes.log";

/// How long a node may take to list its processes. It may be paused, or its kernel dead; the others
/// go on meanwhile, and their logs with them.
const PROCESSES_LIMIT: Duration = Duration::from_secs(5);

/// The scripts that run on each node, with the ends of the names of their results. The locks are
/// too many to print, so they are no log.
const SCRIPTS: [(&str, &str); 2] = [
    (include_str!("evidence/processes.sh"), PROCESSES),
    (include_str!("evidence/locks.sh"), "locks.txt"),
];

/// Writes beside the logs what each process of each node waits for, and the node's locks. For a
/// node that is off or does not answer, the files say that.
pub async fn save_processes(cluster: &Cluster) {
    for (script, suffix) in SCRIPTS {
        let mut asked = JoinSet::new();
        for node in cluster.nodes() {
            let file = cluster.dir().join(format!("{}.{suffix}", node.name()));
            asked.spawn(save_output(node.clone(), script, file));
        }
        asked.join_all().await;
    }
}

async fn save_output(node: Node, script: &str, file: PathBuf) {
    let asked = node.sh(script);
    let text = match tokio::time::timeout(PROCESSES_LIMIT, asked).await {
        Ok(Ok(output)) => output.text(),
        Ok(Err(error)) => format!("{error:#}"),
        Err(_) => format!("no answer within {PROCESSES_LIMIT:?}"),
    };
    // A full disk must not cost the verdict.
    let _ = fs::write(file, text + "\n");
}

/// The ends of all logs below a directory, each line with the log's name; without what is said
/// for debugging only. The nodes that `error` names come first, and of each node its processes.
#[must_use]
pub fn tails(logs: &Path, error: &str) -> Vec<String> {
    let entries = fs::read_dir(logs).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "log"));
    files.sort_by_cached_key(|file| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let (node, rest) = name.split_once('.').unwrap_or_default();
        let mut words = error.split(|c: char| !c.is_ascii_alphanumeric());
        let is_named = words.any(|word| word == node);
        (
            !is_named,
            node.to_owned(),
            rest != PROCESSES,
            rest.to_owned(),
        )
    });
    files.iter().flat_map(|file| tail(file)).collect()
}

fn tail(file: &Path) -> Vec<String> {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let bytes = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().map(str::trim_end);
    let telling = |line: &&str| !line.is_empty() && !line.contains(" debug ");
    let lines: Vec<&str> = lines.filter(telling).collect();
    let is_list = file.to_string_lossy().ends_with(PROCESSES);
    let shown = if is_list { lines.len() } else { LINES };
    let last = &lines[lines.len().saturating_sub(shown)..];
    last.iter()
        .map(|line| format!("{name}: {}", &line[..line.floor_char_boundary(WIDTH)]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_all_logs_are_told_with_their_names() {
        let dir = std::env::temp_dir().join(format!("evidence-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let many: String = (1..=20)
            .map(|n| format!("line {n}\nn debug {n}\n"))
            .collect();
        fs::write(dir.join("n1.cmand.log"), many).unwrap();
        fs::write(dir.join("n2.cmand.log"), "ä".repeat(WIDTH)).unwrap();
        fs::write(dir.join("notes.txt"), "not a log\n").unwrap();
        let told = tails(&dir, "");
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(told.len(), LINES + 1);
        assert_eq!(told[0], "n1.cmand: line 9");
        assert_eq!(told[LINES - 1], "n1.cmand: line 20");
        assert_eq!(told[LINES], format!("n2.cmand: {}", "ä".repeat(WIDTH / 2)));
        assert!(tails(Path::new("/nonexistent"), "").is_empty());
    }

    #[test]
    fn the_node_that_the_error_names_comes_first_with_its_processes() {
        let dir = std::env::temp_dir().join(format!("evidence-order-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        for name in ["n1.cmand", "n2.cmand", "n2.processes"] {
            fs::write(dir.join(format!("{name}.log")), "x\n").unwrap();
        }
        let told = tails(&dir, "cmand on n2 does not end; n10 is off");
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(told, ["n2.processes: x", "n2.cmand: x", "n1.cmand: x"]);
    }
}
