// SPDX-License-Identifier: GPL-2.0-only
//! Times for people.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Seconds since the epoch as local time.
#[must_use]
pub fn local_time(seconds: u64) -> String {
    match seconds.try_into().map(Timestamp::from_second) {
        Ok(Ok(time)) => time
            .to_zoned(TimeZone::system())
            .strftime("%F %T")
            .to_string(),
        Ok(Err(_)) | Err(_) => format!("@{seconds}"),
    }
}
