// SPDX-License-Identifier: MIT OR Apache-2.0
//! Waits during which other Python threads and signal handlers run.

use std::time::Duration;
use std::time::Instant;

use conclave::Error;
use pyo3::prelude::*;

use crate::error::Failure;
use crate::error::InvalidArgument;
use crate::error::Result;

/// The seconds that even a shorter timeout allows for the cluster's answer.
pub(crate) const ANSWER_TIME: f64 = 2.0;

/// Divides a wait into calls of at most this length.
#[derive(Clone, Copy)]
pub(crate) struct Slices(Duration);

/// For a call that continues after a timeout.
pub(crate) const RESUMED: Slices = Slices(Duration::from_millis(50));

/// For a call that starts over after a timeout, and so needs time for its round trips.
pub(crate) const REPEATED: Slices = Slices(Duration::from_secs(2));

impl Slices {
    /// Calls `wait` until it has a result, or `timeout` seconds have passed.
    pub(crate) fn run<T: Send>(
        self,
        py: Python<'_>,
        timeout: Option<f64>,
        mut wait: impl FnMut(Option<Duration>) -> conclave::Result<T> + Send,
    ) -> Result<T> {
        let (start, timeout) = (Instant::now(), duration(timeout.unwrap_or(f64::INFINITY))?);
        loop {
            let left = timeout.saturating_sub(start.elapsed());
            match py.detach(|| wait(Some(left.min(self.0)))) {
                Err(Error::Timeout) if left > self.0 => py.check_signals()?,
                result => return Ok(result?),
            }
        }
    }
}

pub(crate) fn duration(seconds: f64) -> Result<Duration> {
    if seconds.is_nan() || seconds < 0.0 {
        return Err(InvalidArgument::new_err("a timeout or grace must be at least 0").into());
    }
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

/// Whether `wait_lost` reports a loss, or fails, within `timeout` seconds.
pub(crate) fn is_lost(
    py: Python<'_>,
    timeout: Option<f64>,
    wait_lost: impl Fn(Option<Duration>) -> conclave::Result<Option<Error>> + Sync,
) -> Result<bool> {
    match RESUMED.run(py, timeout, |it| wait_lost(it)?.ok_or(Error::Timeout)) {
        Err(Failure::Library(Error::Timeout)) => Ok(false),
        Err(signal @ Failure::Python(_)) => Err(signal),
        Ok(_) | Err(Failure::Library(_)) => Ok(true),
    }
}
