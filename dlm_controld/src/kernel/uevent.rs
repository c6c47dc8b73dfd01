// SPDX-License-Identifier: GPL-2.0-only
//! The kernel's uevents. Those of subsystem `dlm` are the in-tree module's notifications.
//!
//! A datagram is `ACTION@DEVPATH`, a zero byte, then `KEY=VALUE` entries with a
//! zero byte each. Only what the kernel itself sent counts.

use cluster_rt::watch::watch;
use netlink_sys::Socket;
use netlink_sys::SocketAddr;
use netlink_sys::protocols::NETLINK_KOBJECT_UEVENT;
use nix::libc::BPF_ABS;
use nix::libc::BPF_B;
use nix::libc::BPF_JEQ;
use nix::libc::BPF_JMP;
use nix::libc::BPF_K;
use nix::libc::BPF_LD;
use nix::libc::BPF_RET;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::RcvBufForce;
use socket2::SockFilter;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::event::KernelEvent;

/// The kernel's own multicast group; udev's is another.
const GROUP: u32 = 1;

/// The size of the receive buffer. A lockspace has at most one unanswered request, so with the
/// filter this is enough for thousands of lockspaces.
const BUFFER: usize = 8 * 1024 * 1024;

/// The first bytes of the in-tree module's joins and leaves.
pub(crate) const REQUESTS: &[&[u8]] = &[b"online@/kernel/dlm/", b"offline@/kernel/dlm/"];

/// A classic BPF program that accepts only these prefixes, so that a storm of other devices' events
/// cannot fill the buffer while the daemon is stalled.
fn filter(prefixes: &[&[u8]]) -> Vec<SockFilter> {
    let instruction = |code: u32, skip: usize, k| SockFilter::new(code as u16, 0, skip as u8, k);
    let mut program = Vec::new();
    for prefix in prefixes {
        for (at, byte) in prefix.iter().enumerate() {
            // A mismatch skips the remaining comparisons and the return.
            let rest = 2 * (prefix.len() - at) - 1;
            program.push(instruction(BPF_LD | BPF_B | BPF_ABS, 0, at as u32));
            program.push(instruction(BPF_JMP | BPF_JEQ | BPF_K, rest, (*byte).into()));
        }
        program.push(instruction(BPF_RET | BPF_K, 0, u32::MAX));
    }
    program.push(instruction(BPF_RET | BPF_K, 0, 0));
    program
}

/// Opens a socket for the uevents that begin with one of the prefixes.
///
/// # Errors
/// The system's.
pub(crate) fn listen(prefixes: &[&[u8]]) -> std::io::Result<Socket> {
    let mut socket = Socket::new(NETLINK_KOBJECT_UEVENT)?;
    SockRef::from(&socket).attach_filter(&filter(prefixes))?;
    // SO_RCVBUF would be capped at net.core.rmem_max.
    setsockopt(&socket, RcvBufForce, &BUFFER)?;
    socket.bind(&SocketAddr::new(0, GROUP))?;
    socket.set_non_blocking(true)?;
    Ok(socket)
}

/// The uevents that begin with a prefix. The default value receives none.
#[derive(Default)]
pub(crate) struct Uevents(Option<AsyncFd<Socket>>);

impl Uevents {
    pub(crate) fn listen(prefix: &[u8]) -> std::io::Result<Self> {
        Ok(Self(Some(watch(listen(&[prefix])?, Interest::READABLE)?)))
    }

    /// The next datagram, which is empty if some were lost. Safe to cancel.
    pub(crate) async fn next(&self) -> Vec<u8> {
        let Some(socket) = &self.0 else {
            return std::future::pending().await;
        };
        let received = socket.async_io(Interest::READABLE, Socket::recv_from_full);
        received.await.map(|(bytes, _)| bytes).unwrap_or_default()
    }
}

/// The event in a datagram, if it is for us.
pub(crate) fn parse(datagram: &[u8]) -> Option<KernelEvent> {
    let text = std::str::from_utf8(datagram).ok()?;
    let value = |key: &str| {
        let mut entries = text.split('\0').skip(1);
        entries.find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
    };
    if value("SUBSYSTEM")? != "dlm" {
        return None;
    }
    value("DEVPATH")?;
    let name = value("LOCKSPACE")
        .filter(|name| !name.is_empty())?
        .to_owned();
    match value("ACTION")? {
        "online" => Some(KernelEvent::Join { name, flags: 0 }),
        "offline" => {
            let recover = value("RELEASE_RECOVER").is_some_and(|value| value != "0");
            Some(KernelEvent::Leave { name, recover })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn datagram(action: &str, extra: &[&str]) -> Vec<u8> {
        let mut text = format!("{action}@/kernel/dlm/web\0ACTION={action}\0");
        text += "DEVPATH=/kernel/dlm/web\0SUBSYSTEM=dlm\0";
        for entry in extra {
            text += &format!("{entry}\0");
        }
        text += "LOCKSPACE=web\0SEQNUM=7\0";
        text.into_bytes()
    }

    #[test]
    fn online_and_offline_are_join_and_leave() {
        let name = || "web".to_owned();
        let join = KernelEvent::Join {
            name: name(),
            flags: 0,
        };
        assert_eq!(parse(&datagram("online", &[])), Some(join));
        let cases: [(&[&str], bool); 3] = [
            (&[], false),
            (&["RELEASE_RECOVER=0"], false),
            (&["RELEASE_RECOVER=1"], true),
        ];
        for (extra, recover) in cases {
            let leave = KernelEvent::Leave {
                name: name(),
                recover,
            };
            assert_eq!(parse(&datagram("offline", extra)), Some(leave), "{extra:?}");
        }
    }

    #[test]
    fn other_events_are_not_for_us() {
        assert_eq!(parse(&datagram("add", &[])), None);
        assert_eq!(parse(&datagram("remove", &[])), None);
        let block = b"online@/x\0ACTION=online\0DEVPATH=/x\0SUBSYSTEM=block\0LOCKSPACE=web\0";
        assert_eq!(parse(block), None);
        let nameless = b"online@/x\0ACTION=online\0DEVPATH=/x\0SUBSYSTEM=dlm\0LOCKSPACE=\0";
        assert_eq!(parse(nameless), None);
        assert_eq!(parse(b""), None);
    }

    #[test]
    fn the_filter_passes_only_joins_and_leaves() {
        let (sender, receiver) = std::os::unix::net::UnixDatagram::pair().unwrap();
        SockRef::from(&receiver)
            .attach_filter(&filter(REQUESTS))
            .unwrap();
        let requests = [datagram("online", &[]), datagram("offline", &[])];
        let others = [
            datagram("add", &[]),
            b"online@/devices/system/cpu/cpu1\0ACTION=online\0".to_vec(),
            b"offline@/kernel/dlm_other\0ACTION=offline\0".to_vec(),
            b"on".to_vec(),
        ];
        for datagram in others.iter().chain(&requests) {
            sender.send(datagram).unwrap();
        }
        for request in requests {
            let mut bytes = [0; 512];
            let length = receiver.recv(&mut bytes).unwrap();
            assert_eq!(bytes[..length], request);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = parse(&bytes);
        }
    }
}
