// SPDX-License-Identifier: GPL-2.0-only
//! Deletes the secrets of a machine that has left its cluster for good.

use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::files;
use cmand_config::Config;

use crate::report::redact;

/// The agents' options that name a file with a secret, or a command that prints one.
const NAMING_OPTIONS: [&str; 4] = [
    "identity_file",
    "passwd_script",
    "password_script",
    "snmp_priv_passwd_script",
];

/// Deletes the key, the secret files beside the configuration, and all their older copies. The
/// configuration stays as `*.former`, without its secrets.
pub(super) fn delete(config: &Path, key: &Path) -> Result<()> {
    let bytes = std::fs::read(config).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let named = cmand_config::parse(&text).map(|config| named_files(&config));
    let mut secrets = named.unwrap_or_default();
    secrets.push(key.to_owned());
    secrets.extend(config.exists().then(|| config.to_owned()));
    let directory = config.parent().context("the file has no directory")?;
    for entry in std::fs::read_dir(directory).into_iter().flatten() {
        let path = entry?.path();
        if path != config && secrets.iter().any(|secret| is_copy(&path, secret)) {
            remove(&path)?;
        }
    }
    // This goes last, so that an interrupted attempt is repeated.
    if config.exists() {
        let shown = redact::configuration(&text);
        files::replace(
            &config.with_added_extension("former"),
            shown.as_bytes(),
            0o600,
        )?;
        remove(config)?;
    }
    Ok(())
}

/// The key, the devices' secrets files, and the ssh keys and scripts that their options name.
fn named_files(config: &Config) -> Vec<PathBuf> {
    let mut files = vec![config.cluster.key_file.clone()];
    for device in &config.fence_devices {
        files.extend(device.options_file.clone());
        let mut options = device.options.clone();
        for value in NAMING_OPTIONS
            .iter()
            .filter_map(|name| options.remove(name))
        {
            files.extend(value.split_whitespace().map(PathBuf::from));
        }
    }
    files
}

/// Whether this is the file itself, or one with a suffix such as `.old.1` or `~`.
fn is_copy(path: &Path, original: &Path) -> bool {
    let [bytes, original] = [path, original].map(|path| path.as_os_str().as_encoded_bytes());
    !path.is_dir() && matches!(bytes.strip_prefix(original), Some([] | [b'.' | b'~', ..]))
}

fn remove(path: &Path) -> Result<()> {
    std::fs::remove_file(path).with_context(|| format!("deleting {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_stays_beside_the_configuration_and_no_other_file_goes() {
        let [home, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let at = |name: &str| home.path().join(name);
        let shared = elsewhere.path().join("secrets");
        let device = |name: &str, file: &Path| {
            format!(
                "[[fence_device]]\nname = '{name}'\nagent = 'fence_x'\noptions_file = {file:?}\n\
                 options = {{ password = 'hunter2', password_script = 'cat {}' }}\n",
                at("printed").display()
            )
        };
        let text = "[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'a'\naddress = '10.0.0.1'\n";
        let text = [text, &device("d", &at("bmc")), &device("e", &shared)].concat();
        for name in [
            "key",
            "key.former",
            "bmc",
            "bmc.old.1",
            "bmc~",
            "printed",
            "toml.old.2",
            "bmc-notes",
        ] {
            std::fs::write(at(name), "hunter2").unwrap();
        }
        std::fs::write(&shared, "hunter2").unwrap();
        std::fs::write(at("toml"), text).unwrap();
        for _ in 0..2 {
            delete(&at("toml"), &at("key")).unwrap();
        }
        let entries = std::fs::read_dir(home.path()).unwrap();
        let mut left = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
        left.sort();
        assert_eq!(left, ["bmc-notes", "toml.former"]);
        let former = std::fs::read_to_string(at("toml.former")).unwrap();
        assert!(former.contains("fence_x") && !former.contains("hunter2"));
        assert!(shared.exists());
    }
}
