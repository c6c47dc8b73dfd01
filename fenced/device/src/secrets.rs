// SPDX-License-Identifier: GPL-2.0-only
//! Reads the secret options of a device from its `options_file` and its `credential`.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use cmand_config::Config;
use cmand_config::FenceDevice;
use cmand_config::Options;
use cmand_config::OptionsError;

use crate::complaint::Complaint;

/// Permission bits that let anybody but the owner read a file of secrets.
const FOR_OTHERS: u32 = 0o077;

/// Largest file of options, bytes.
const OPTIONS_LIMIT: u64 = 64 * 1024;

/// The location of the credentials that the service manager passes to fenced.
#[derive(Debug, Clone, Copy)]
pub enum Credentials<'a> {
    /// This directory, or `None` if no credentials were passed.
    Here(Option<&'a Path>),
    /// This process is not fenced and cannot read them.
    Elsewhere,
}

/// The secret options of a device cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SecretsError {
    /// A file cannot be read.
    #[error("fence device {device}: reading {path}: {source}")]
    Read {
        /// Name of the fence device.
        device: String,
        /// Path of the file with the secret options.
        path: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// Others may read a file.
    #[error(
        "fence device {device}: {path} has mode {mode:04o}, so other users may be able to read \
         its secrets; run `chmod 0600 {path}`"
    )]
    Open {
        /// Name of the fence device.
        device: String,
        /// Path of the file with the secret options.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A file does not hold options.
    #[error("fence device {device}: {path}: {source}")]
    Form {
        /// Name of the fence device.
        device: String,
        /// Path of the file with the secret options.
        path: PathBuf,
        /// The error in the options.
        source: OptionsError,
    },
    /// The daemon was started without the directory in which credentials are handed over.
    #[error(
        "fence device {device}: credential {name:?} is not available, because the service \
         manager passed no credentials; add LoadCredential={name}:PATH to the service, or use \
         options_file"
    )]
    NoCredentials {
        /// Name of the fence device.
        device: String,
        /// Name of the credential, as the configuration has it.
        name: String,
    },
}

/// One error for each device whose `options_file` cannot be used.
pub fn unreadable_secrets(config: &Config) -> impl Iterator<Item = Complaint> {
    config.fence_devices.iter().filter_map(|device| {
        let error = add_secrets(device, Credentials::Elsewhere, &mut Options::default()).err()?;
        Some(Complaint::error(device.line, error.to_string()))
    })
}

/// Adds the options of a device that are in its file and its credential.
///
/// # Errors
/// The first file that cannot be used. Options from an earlier file have been added.
pub fn add_secrets(
    device: &FenceDevice,
    credentials: Credentials<'_>,
    options: &mut Options,
) -> Result<(), SecretsError> {
    if let Some(path) = &device.options_file {
        add_file(device, path, true, options)?;
    }
    match (&device.credential, credentials) {
        (None, _) => Ok(()),
        (Some(_), Credentials::Elsewhere) => {
            options.set_partial();
            Ok(())
        }
        (Some(name), Credentials::Here(directory)) => {
            let none = || SecretsError::NoCredentials {
                device: device.name.clone(),
                name: name.clone(),
            };
            let path = directory.ok_or_else(none)?.join(name);
            // The service manager sets its permissions.
            add_file(device, &path, false, options)
        }
    }
}

fn add_file(
    device: &FenceDevice,
    path: &Path,
    is_checked: bool,
    options: &mut Options,
) -> Result<(), SecretsError> {
    let device = || device.name.clone();
    let read = || {
        let file = fs::File::open(path)?;
        let mode = file.metadata()?.mode() & 0o7777;
        let mut bytes = Vec::new();
        file.take(OPTIONS_LIMIT).read_to_end(&mut bytes)?;
        Ok((bytes, mode))
    };
    let path = path.to_owned();
    match read() {
        Err(source) => Err(SecretsError::Read {
            device: device(),
            path,
            source,
        }),
        Ok((_, mode)) if is_checked && mode & FOR_OTHERS != 0 => Err(SecretsError::Open {
            device: device(),
            path,
            mode,
        }),
        Ok((bytes, _)) => options
            .add_secret_lines(&bytes)
            .map_err(|source| SecretsError::Form {
                device: device(),
                path,
                source,
            }),
    }
}
