// SPDX-License-Identifier: GPL-2.0-only
//! The fingerprint of the cluster key, which cmand reports and the tools compare.

use hkdf::Hkdf;
use sha2::Sha256;

/// The public name of a secret, by which people compare keys: it tells nothing else about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint([u8; 4]);

impl Fingerprint {
    /// The fingerprint of a secret.
    #[must_use]
    pub fn of(secret: &[u8]) -> Self {
        let extracted = Hkdf::<Sha256>::new(Some(b"conclave key fingerprint 1"), secret);
        let mut name = [0; 4];
        extracted
            .expand(&[], &mut name)
            .expect("4 bytes are within what HKDF can give");
        Self(name)
    }
}

impl std::fmt::Display for Fingerprint {
    /// Eight hexadecimal digits.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}
