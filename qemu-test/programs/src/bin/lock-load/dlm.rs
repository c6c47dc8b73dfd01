// SPDX-License-Identifier: GPL-2.0-only
//! A session with the lock manager, through the `conclave` library.

use anyhow::Result;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Value;

use crate::Held;
use crate::NAME;
use crate::Session;

pub(crate) struct Dlm {
    lockspace: Lockspace,
    /// Each holder leaves its name in the value block.
    name: String,
}

impl Dlm {
    pub(crate) fn open(name: &str) -> Result<Self> {
        Ok(Self {
            lockspace: Lockspace::open("programs")?,
            name: name.to_owned(),
        })
    }
}

impl Session for Dlm {
    fn with_lock(&mut self, work: &mut dyn FnMut(Held<'_>) -> Result<()>) -> Result<()> {
        let options = Options::new(Mode::Exclusive).with_value();
        let mut guard = self.lockspace.lock(NAME, options, None)?;
        let name = self.name.as_bytes();
        work(Held {
            is_handed_over: matches!(guard.value()?, Value::Valid(it) if !it.starts_with(name)),
            token: &|| Ok(guard.token(None)?.get()),
            is_lost: &|| !guard.is_held(),
        })?;
        guard.set_value(name)?;
        Ok(guard.unlock()?)
    }
}
