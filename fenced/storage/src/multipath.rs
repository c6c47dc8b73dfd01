// SPDX-License-Identifier: GPL-2.0-only
//! The state of dm-multipath's maps, and multipathd's copy of the reservation key.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::io;
use std::io::Read;
use std::io::Write;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt;
use storage_core::Key;
use storage_core::disk::Error;

const SOCKET: &str = "/org/kernel/linux/storage/multipathd";
const TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_LIMIT: usize = 4096;

/// The device numbers of each map's failed paths, by the map's name.
pub(crate) type Maps = BTreeMap<String, BTreeSet<String>>;

/// Sysfs does not have the state of paths. These options keep `dmsetup` from causing any I/O.
pub(crate) fn maps() -> Maps {
    let arguments = ["status", "--noflush", "--target", "multipath"];
    let output = Command::new("dmsetup")
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    parse(&String::from_utf8_lossy(
        &output.map(|it| it.stdout).unwrap_or_default(),
    ))
}

pub(crate) fn parse(status: &str) -> Maps {
    let map = |line: &str| {
        let (name, rest) = line
            .split_once(": ")
            .filter(|it| it.1.contains(" multipath "))?;
        let words = Vec::from_iter(rest.split(' '));
        let failed = words
            .windows(2)
            .filter(|it| it[1] == "F")
            .map(|it| it[0].to_owned());
        Some((name.to_owned(), failed.collect()))
    };
    status.lines().filter_map(map).collect()
}

/// Has multipathd register a key on a path before it lets the map use that path.
pub(crate) fn set_key(map: &str, key: Key, is_persistent: bool) -> Result<(), Error> {
    let failed = |error: io::Error| Error::Failed(format!("cannot query multipathd: {error}"));
    let stream = connect().map_err(failed)?;
    let ask = |verb: &str, rest: &str| {
        call(&stream, &format!("{verb} map \"{map}\"{rest}")).map_err(failed)
    };
    // Each registration sets the persistence of the whole LUN.
    let wanted = format!("{key}{}", if is_persistent { ":aptpl" } else { "" });
    let present = ask("getprkey", "")?;
    if present != wanted && ask("setprkey", &format!(" key {wanted}"))? != "ok" {
        return Err(refusal(map, key, &present));
    }
    ask("setprstatus", "").map(drop)
}

/// The error if multipathd does not accept `key`. `present` is its reply to `getprkey`.
fn refusal(map: &str, key: Key, present: &str) -> Error {
    match Key::parse(present.trim_end_matches(":aptpl")) {
        Some(other) if other != key => Error::OtherKey(other),
        Some(_) | None => Error::Failed(format!(
            "multipathd would not register a new path of {map}; set `reservation_key file` in \
             multipath.conf, and run `multipathd reconfigure`"
        )),
    }
}

fn connect() -> io::Result<UnixStream> {
    let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(SOCKET)?)?;
    // Any user can bind an abstract name.
    if getsockopt(&stream, sockopt::PeerCredentials)?.uid() != 0 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// A message is a native `size_t`, and a string of that length that ends with a NUL.
fn call(mut stream: &UnixStream, request: &str) -> io::Result<String> {
    let mut length = (request.len() + 1).to_ne_bytes();
    stream.write_all(&[&length, request.as_bytes(), &[0]].concat())?;
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; usize::from_ne_bytes(length).min(REPLY_LIMIT)];
    stream.read_exact(&mut reply)?;
    Ok(String::from_utf8_lossy(&reply)
        .trim_matches(['\0', '\n'])
        .to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_only_a_key_that_is_not_the_nodes() {
        for present in ["0x7", "0x7:aptpl"] {
            assert_eq!(refusal("a", Key(1), present), Error::OtherKey(Key(7)));
        }
        for present in ["0x1", "0x1:aptpl", "none", "fail"] {
            assert!(matches!(refusal("a", Key(1), present), Error::Failed(_)));
        }
    }
}
