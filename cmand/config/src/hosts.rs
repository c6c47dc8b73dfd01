// SPDX-License-Identifier: GPL-2.0-only
//! Host names in place of addresses.
//!
//! Names are looked up in `/etc/hosts` and nowhere else. A name server may be a service of the
//! cluster, or be lost with the network, and no daemon may wait for one.

use std::net::IpAddr;

const PATH: &str = "/etc/hosts";

/// The address of a host name in `/etc/hosts`.
///
/// # Errors
/// The rest of a sentence that says why the name has none.
pub fn resolve(name: &str) -> Result<IpAddr, String> {
    let hosts = std::fs::read(PATH).unwrap_or_default();
    find(&crate::decode(&hosts), name)
}

/// Loopback addresses do not count: installers give one to the machine's own name.
fn find(hosts: &str, name: &str) -> Result<IpAddr, String> {
    let of_line = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        let is_meant = words.any(|word| word.eq_ignore_ascii_case(name));
        (is_meant && !address.is_loopback()).then_some(address)
    };
    let mut addresses: Vec<IpAddr> = hosts.lines().filter_map(of_line).collect();
    addresses.dedup();
    match addresses[..] {
        [address] => Ok(address),
        [] => Err(format!(
            "must be the node's own IP address, or a name with a non-loopback address in {PATH}"
        )),
        [one, other, ..] => Err(format!(
            "resolves to both {one} and {other} in {PATH}; use an IP address instead"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_needs_exactly_one_address_that_others_can_reach() {
        let hosts = "127.0.1.1 n1 n4\n10.0.0.1\tn1.example N1 # n2\n10.0.0.1 n1\n\
                     10.0.0.3 n3\nfd00::3 n3 n3-six\n";
        let found = |name| find(hosts, name).map(|address| address.to_string());
        assert_eq!(found("n1").unwrap(), "10.0.0.1");
        assert_eq!(found("n3-six").unwrap(), "fd00::3");
        assert!(
            found("n3")
                .unwrap_err()
                .contains("both 10.0.0.3 and fd00::3")
        );
        for name in ["n2", "n4", ""] {
            assert!(
                found(name)
                    .unwrap_err()
                    .contains("a name with a non-loopback address")
            );
        }
    }
}
