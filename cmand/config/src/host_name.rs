// SPDX-License-Identifier: GPL-2.0-only
//! Matches a host name against node names, with or without domain and in any case.

/// The positions of the `names` that match `host` best. More than one means that it is ambiguous.
///
/// Names match if they are equal, or if one has no domain and equals the first label of the other.
/// Two different domains never match. The same case and the same form are preferred, in that order.
#[must_use]
pub fn best_matches(names: &[&str], host: &str) -> Vec<usize> {
    let ranks = names.iter().map(|name| rank(name, host));
    let best = ranks.clone().flatten().min();
    let places = ranks.enumerate();
    places
        .filter(|(_, rank)| rank.is_some() && *rank == best)
        .map(|(place, _)| place)
        .collect()
}

/// How well a name matches; lower is better.
fn rank(name: &str, host: &str) -> Option<usize> {
    let [name, host] = [name, host].map(|text| text.strip_suffix('.').unwrap_or(text));
    let forms = [(name, host), (name, label(host)), (label(name), host)];
    let same_case = forms[..2].iter().map(|(a, b)| a == b);
    let any_case = forms.iter().map(|(a, b)| a.eq_ignore_ascii_case(b));
    same_case.chain(any_case).position(|is_match| is_match)
}

/// A name without its domain. An IPv4 address has none.
fn label(name: &str) -> &str {
    match name.split_once('.') {
        Some((label, _)) if name.parse::<std::net::Ipv4Addr>().is_err() => label,
        Some(_) | None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_and_case_are_optional_where_that_is_unambiguous() {
        let names = [
            "n1", "n2.a.org", "n3.a.org", "n3.b.org", "N4", "n4", "10.0.0.5",
        ];
        let cases: [(&str, &[usize]); 13] = [
            ("n1", &[0]),
            ("N1.example.org", &[0]),
            ("n1.example.org.", &[0]),
            ("n2", &[1]),
            ("N2.A.ORG", &[1]),
            ("n2.b.org", &[]),
            ("n3", &[2, 3]),
            ("n3.B.org", &[3]),
            ("N4", &[4]),
            ("n4.a.org", &[5]),
            ("10", &[]),
            ("n", &[]),
            ("", &[]),
        ];
        for (host, places) in cases {
            assert_eq!(best_matches(&names, host), places, "{host}");
        }
    }
}
