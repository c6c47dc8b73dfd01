// SPDX-License-Identifier: GPL-2.0-only
//! The task that kept a thread from its processor: `programs/scheduling.c`.

use std::time::Duration;

use crate::Error;
use crate::Source;
use crate::field;
use crate::object::Object;

/// The probe of one thread.
#[derive(Debug)]
pub struct Scheduling(Object);

/// A time of 50 ms or more in which the thread was ready and did not run.
#[derive(Debug)]
pub struct Wait {
    /// When the thread got a processor.
    pub ended: Duration,
    /// How long it had been ready by then.
    pub waited: Duration,
    /// The process that had the processor last.
    pub pid: u64,
    /// The name of its thread, which any user can choose.
    pub name: String,
}

impl Scheduling {
    /// Watches the calling thread.
    ///
    /// # Errors
    /// The build has no BPF programs, or the kernel refuses.
    pub fn watch_this_thread() -> Result<Self, Error> {
        let mut object = Object::load(Source::Scheduling)?;
        object.run("watch_caller")?;
        object.attach("cmand_switch")?;
        object.attach("cmand_wakeup")?;
        Ok(Self(object))
    }

    /// The last long wait, if there was one.
    #[must_use]
    pub fn last_wait(&self) -> Option<Wait> {
        let value = self.0.get("last_wait", &[0; 4])?;
        let mut rest = &value[..];
        let mut number = || field(&mut rest).map(u64::from_ne_bytes);
        let (ended_ns, waited_ns, pid) = (number()?, number()?, number()?);
        let name = rest.split(|byte| *byte == 0).next()?;
        (waited_ns > 0).then(|| Wait {
            ended: Duration::from_nanos(ended_ns),
            waited: Duration::from_nanos(waited_ns),
            pid,
            name: String::from_utf8_lossy(name).into_owned(),
        })
    }
}
