// SPDX-License-Identifier: GPL-2.0-only
//! The key file: the secret that all nodes of a cluster share.
//!
//! While the members agree on another one, that lies beside it with `.next` behind its name: so
//! nothing is left that could fail when all have agreed but to give it the name, and a daemon that
//! was killed in between starts with both.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use crate::files;

/// Fewest bytes of a key: the strength of the cipher.
const KEY_MIN: usize = 32;

/// Most bytes of a key file; more is some other file.
const KEY_MAX: u64 = 4096;

/// The key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The key file could not be read.
    #[error("cannot read the key file {path}: {source}{}", hint(source))]
    Read {
        /// Path of the key file.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// Others may read or write it.
    #[error("the key file {path} has mode {mode:04o}; run `chmod 0600 {path}`")]
    Mode {
        /// Path of the key file.
        path: PathBuf,
        /// Permission bits of the file; nobody but its owner may have any.
        mode: u32,
    },
    /// The key file is too short or too long.
    #[error(
        "the key file {path} has {length} bytes, but a key must have 32 to 4096; copy it from \
         another node, or for a new cluster create one with `cman_tool keygen`"
    )]
    Length {
        /// Path of the key file.
        path: PathBuf,
        /// Bytes that were read of the file; reading ends one byte after the longest allowed key.
        length: u64,
    },
}

fn hint(source: &std::io::Error) -> &'static str {
    if source.kind() == std::io::ErrorKind::NotFound {
        "; copy it from another node, or for a new cluster create one with `cman_tool keygen`"
    } else {
        ""
    }
}

/// Random bytes for a key or a nonce.
///
/// # Errors
/// `/dev/urandom` cannot be read; the message says so.
pub fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(|error| std::io::Error::other(format!("cannot read /dev/urandom: {error}")))?;
    Ok(bytes)
}

/// Whether so many bytes can be a key.
#[must_use]
pub fn has_right_length(key: &[u8]) -> bool {
    key.len() >= KEY_MIN && key.len() as u64 <= KEY_MAX
}

/// Where another key lies until it is in force.
#[must_use]
pub fn next(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".next");
    PathBuf::from(name)
}

/// Puts a key beside the present one, over a loss of power, too.
///
/// # Errors
/// The system's reason.
pub fn write_next(path: &Path, key: &[u8]) -> std::io::Result<()> {
    files::replace(&next(path), key, files::PRIVATE_FILE)
}

/// The key that lies beside the present one is the cluster's.
///
/// # Errors
/// The system's reason; which of the two is in the file is not known then.
pub fn take_next(path: &Path, key: &[u8]) -> std::io::Result<()> {
    // Somebody may have tidied up.
    files::rename(&next(path), path).or_else(|_| files::replace(path, key, files::PRIVATE_FILE))
}

/// The key in a file that nobody else may read.
///
/// # Errors
/// [`KeyError`]: there is none, or it is no key, or others may read it.
pub fn read(path: &Path) -> Result<Vec<u8>, KeyError> {
    let failed = |source| KeyError::Read {
        path: path.to_owned(),
        source,
    };
    let file = File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.mode() & 0o7777;
    if mode & 0o177 != 0 {
        let path = path.to_owned();
        return Err(KeyError::Mode { path, mode });
    }
    let mut key = Vec::new();
    let length = file.take(KEY_MAX + 1).read_to_end(&mut key);
    let length = length.map_err(failed)?;
    if !has_right_length(&key) {
        return Err(KeyError::Length {
            path: path.to_owned(),
            length: length as u64,
        });
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn with(length: usize, mode: u32) -> Result<Vec<u8>, String> {
        let name = format!("cmand-key-{}-{length}-{mode}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, vec![1; length]).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let key = read(&path).map_err(|error| error.to_string());
        std::fs::remove_file(&path).unwrap();
        key
    }

    #[test]
    fn a_key_must_be_secret_and_long_enough() {
        assert_eq!(with(32, 0o600).unwrap().len(), 32);
        assert_eq!(with(4096, 0o400).unwrap().len(), 4096);
        for (length, mode, expected) in [
            (32, 0o640, "chmod 0600"),
            (32, 0o604, "mode 0604"),
            (31, 0o600, "has 31 bytes"),
            (5000, 0o600, "32 to 4096"),
        ] {
            let error = with(length, mode).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let missing = read(Path::new("/nonexistent/key")).unwrap_err().to_string();
        assert!(missing.contains("cman_tool keygen"), "{missing}");
    }

    #[test]
    fn the_next_key_takes_the_place_of_the_present_one() {
        let directory = std::env::temp_dir().join(format!("cluster-rt-key-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let path = directory.join("cluster.key");
        files::replace(&path, &[1; 32], files::PRIVATE_FILE).unwrap();
        write_next(&path, &[2; 32]).unwrap();
        assert_eq!(read(&path).unwrap(), [1; 32]);
        assert_eq!(read(&next(&path)).unwrap(), [2; 32]);
        take_next(&path, &[2; 32]).unwrap();
        assert_eq!(read(&path).unwrap(), [2; 32]);
        assert!(!next(&path).exists());
        take_next(&path, &[3; 32]).unwrap();
        assert_eq!(read(&path).unwrap(), [3; 32]);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
