// SPDX-License-Identifier: GPL-2.0-only
//! Booleans, scores and durations as Pacemaker writes them.

use jiff::Span;
use jiff::SpanRelativeTo;

/// The score that stands for "must"; its negative stands for "must not".
pub(super) const INFINITY: i64 = 1_000_000;

pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "y" | "1" => Some(true),
        "false" | "off" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

pub(super) fn score(text: &str) -> Option<i64> {
    match text.trim().to_ascii_uppercase().as_str() {
        "INFINITY" | "+INFINITY" => Some(INFINITY),
        "-INFINITY" => Some(-INFINITY),
        number => Some(number.parse::<i64>().ok()?.clamp(-INFINITY, INFINITY)),
    }
}

/// A number with an optional unit, by default seconds. Like Pacemaker, this drops a fraction and
/// looks only at the first letters of the unit.
pub(crate) fn duration_ms(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let text = text.strip_prefix('+').unwrap_or(&text);
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u64 = text.strip_suffix(rest)?.parse().ok()?;
    let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    match unit.trim_start().as_bytes() {
        [b'u', b's', ..] => Some(number / 1000),
        [b'm', b's', ..] => Some(number),
        [] | [b's', ..] => Some(number.saturating_mul(1000)),
        [b'm', ..] => Some(number.saturating_mul(60_000)),
        [b'h', ..] => Some(number.saturating_mul(3_600_000)),
        _ => None,
    }
}

/// The same, or an ISO 8601 duration of at most weeks, such as `PT2M30S`.
pub(super) fn interval_ms(text: &str) -> Option<u64> {
    if !text.starts_with('P') {
        return duration_ms(text);
    }
    let span: Span = text.parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_pacemakers_units() {
        for (text, expected) in [
            ("5", Some(5000)),
            (" 5 s ", Some(5000)),
            ("5SEC", Some(5000)),
            ("1500ms", Some(1500)),
            ("2000usec", Some(2)),
            ("2m", Some(120_000)),
            ("10min", Some(600_000)),
            ("1.5min", Some(60_000)),
            ("1hr", Some(3_600_000)),
            ("PT2M30S", Some(150_000)),
            ("P1DT1S", Some(86_401_000)),
            ("P1W", Some(604_800_000)),
            ("P1M", None),
            ("P", None),
            ("-5", None),
            ("5d", None),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(interval_ms(text), expected, "{text:?}");
        }
    }
}
