// SPDX-License-Identifier: GPL-2.0-only
//! Reads corosync's `uidgid` files, which name the users and groups that may connect.

use std::io;
use std::path::Path;

use groupd_core::LocalFiles;
use nix::unistd::Group;
use nix::unistd::User;

pub(crate) const DIRECTORY: &str = "/etc/corosync/uidgid.d";

/// Reads all files. An invalid line grants nothing, and the first one is reported.
pub(crate) fn read(directory: &Path) -> LocalFiles {
    let mut files = LocalFiles::default();
    let unreadable = |path: &Path, error| Some(format!("cannot read {}: {error}", path.display()));
    match directory.read_dir() {
        Ok(entries) => {
            for path in entries
                .flatten()
                .map(|entry| entry.path())
                .filter(|path| path.is_file())
            {
                match std::fs::read(&path) {
                    Ok(bytes) => parse(&path, &bytes, &mut files),
                    Err(error) => files.error = unreadable(&path, error),
                }
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => files.error = unreadable(directory, error),
    }
    if let Some(error) = &files.error {
        tracing::warn!("{error}");
    }
    files
}

fn parse(path: &Path, file: &[u8], files: &mut LocalFiles) {
    for (number, line) in (1..).zip(cluster_rt::config::decode(file).lines().map(str::trim)) {
        let is_bracket = line == "}" || line.strip_suffix('{').map(str::trim) == Some("uidgid");
        if !line.is_empty() && !line.starts_with('#') && !is_bracket && grant(line, files).is_none()
        {
            let place = format!("{}: line {number}", path.display());
            files.error.get_or_insert(format!(
                "{place}: expected the uid or gid of a known account"
            ));
        }
    }
}

fn grant(line: &str, files: &mut LocalFiles) -> Option<()> {
    let (key, name) = line.split_once(':')?;
    let name = name.trim();
    let user = || Some(User::from_name(name).ok()??.uid.as_raw());
    let group = || Some(Group::from_name(name).ok()??.gid.as_raw());
    match key.trim() {
        "uid" => files.uids.insert(name.parse().ok().or_else(user)?),
        "gid" => files.gids.insert(name.parse().ok().or_else(group)?),
        _ => return None,
    };
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_grant_access_and_errors_name_their_line() {
        let text = "\u{feff}# uid: 5\r\nuidgid{\r\n\tuid : root\r\n uid: no one\r\n gid:77 \r\n}";
        let mut files = LocalFiles::default();
        parse(Path::new("app"), text.as_bytes(), &mut files);
        assert_eq!((files.uids, files.gids), ([0].into(), [77].into()));
        assert!(files.error.unwrap().starts_with("app: line 4: "));
    }
}
