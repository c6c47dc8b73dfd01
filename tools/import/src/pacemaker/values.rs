// SPDX-License-Identifier: GPL-2.0-only
//! Booleans, scores and durations as Pacemaker writes them.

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
    let (number, rest) = leading_number(text)?;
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
    let Some(iso) = text.strip_prefix('P').filter(|rest| !rest.is_empty()) else {
        return duration_ms(text);
    };
    let (date, time) = iso.split_once('T').unwrap_or((iso, ""));
    let date_s = iso_seconds(date, &[('W', 604_800), ('D', 86_400)])?;
    let time_s = iso_seconds(time, &[('H', 3600), ('M', 60), ('S', 1)])?;
    Some(date_s.saturating_add(time_s).saturating_mul(1000))
}

fn iso_seconds(mut text: &str, units: &[(char, u64)]) -> Option<u64> {
    let mut total = 0_u64;
    while !text.is_empty() {
        let (number, rest) = leading_number(text)?;
        let mut units = units.iter();
        let (rest, factor) = units.find_map(|(unit, s)| Some((rest.strip_prefix(*unit)?, *s)))?;
        total = total.saturating_add(number.saturating_mul(factor));
        text = rest;
    }
    Some(total)
}

fn leading_number(text: &str) -> Option<(u64, &str)> {
    let length = text.find(|c: char| !c.is_ascii_digit());
    let (digits, rest) = text.split_at(length.unwrap_or(text.len()));
    Some((digits.parse().ok()?, rest))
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
