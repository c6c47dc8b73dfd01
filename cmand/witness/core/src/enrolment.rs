// SPDX-License-Identifier: GPL-2.0-only
//! The identity and the key that a witness shares with one cluster.

use std::fmt;

/// The longest cluster name, in bytes.
pub(crate) const NAME_LIMIT: usize = 63;

/// The public, random name of an enrolment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnrolmentId(pub u128);

impl EnrolmentId {
    /// Reads 32 lower-case hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        hex(text).map(Self)
    }
}

impl fmt::Display for EnrolmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

fn hex(text: &str) -> Option<u128> {
    let number = u128::from_str_radix(text, 16).ok()?;
    (format!("{number:032x}") == text).then_some(number)
}

/// The secret of an enrolment.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(pub [u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// One cluster's account with a witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolment {
    cluster: String,
    /// Names the enrolment in datagrams and in the cluster's configuration.
    pub id: EnrolmentId,
    /// Protects its datagrams.
    pub key: Key,
}

impl Enrolment {
    /// `None` unless `cluster` is a valid cluster name, which is safe to print.
    #[must_use]
    pub fn new(cluster: &str, id: EnrolmentId, key: Key) -> Option<Self> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_name = (1..=NAME_LIMIT).contains(&cluster.len()) && cluster.chars().all(is_legal);
        let cluster = cluster.to_owned();
        is_name.then_some(Self { cluster, id, key })
    }

    /// The cluster's name. Several enrolments may have the same one.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The secret line that an operator carries to the cluster: `CLUSTER:ID:KEY`.
    #[must_use]
    pub fn token(&self) -> String {
        let key = hex::encode(self.key.0);
        format!("{}:{}:{key}", self.cluster, self.id)
    }

    /// Reads a [`Self::token`].
    #[must_use]
    pub fn from_token(token: &str) -> Option<Self> {
        let (cluster, rest) = token.split_once(':')?;
        let (id, key) = rest.split_once(':')?;
        let key = Key(hex::decode(key).ok()?.try_into().ok()?);
        Self::new(cluster, EnrolmentId::parse(id)?, key)
    }
}
