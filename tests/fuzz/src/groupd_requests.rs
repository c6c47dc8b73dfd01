// SPDX-License-Identifier: GPL-2.0-only
//! Requests of corosync's client libraries, on two connections to each of groupd's services.

use groupd_core::ClientId;
use groupd_core::Groupd;
use groupd_core::Instant;
use groupd_core::NodeId;
use groupd_core::Service;
use groupd_core::ipc::Fields;
use groupd_core::ipc::MESSAGE_LIMIT;
use groupd_core::ipc::Message;
use sim::groupd::host;
use sim::groupd::host::Recorder;

use crate::input::Input;

/// Each step is a connection's number and a request.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let (mut input, mut host) = (Input(data), Recorder::default());
    let mut core = Groupd::new(NodeId(1), host::cluster(3), &mut host);
    while let Some(number) = input.byte() {
        let (client, service) = (
            ClientId(u64::from(number % 10)),
            Service::ALL[usize::from(number % 5)],
        );
        core.connect(client, service);
        if core
            .handle_request(client, service, input.bytes(), &mut host)
            .is_err()
        {
            core.disconnect(client);
        }
        core.advance(Instant(0), &mut host);
    }
    check(&host);
    assert!(!core.ring().is_quorate, "a client made the node quorate");
}

/// The libraries trust the sizes in groupd's output.
pub(crate) fn check(host: &Recorder) {
    for (_, bytes) in host.responses.iter().chain(&host.events) {
        assert!(bytes.len() <= MESSAGE_LIMIT);
        assert_eq!(Message(bytes).u64(8), Ok(bytes.len() as u64));
        assert!(
            !crate::is_planted() || !bytes.ends_with(b"ping!"),
            "planted: a message"
        );
    }
}

/// One step of an input.
pub(crate) fn step(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number][..], &(bytes.len() as u16).to_le_bytes(), bytes].concat()
}

/// Requests of all services.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let key = Fields::new().name(b"key", 256).count(4).count(6).u32(9);
    let ones = (0..20).fold(Fields::new(), |fields, _| fields.count(1));
    let each = |number, fields: &Fields, ids: &[u32]| {
        ids.iter()
            .flat_map(|id| step(number, &fields.request(*id)))
            .collect::<Vec<u8>>()
    };
    let join = step(2, &host::join(b"g", 1));
    vec![
        [
            each(0, &key, &[7, 0, 2, 3, 4]),
            each(0, &ones, &[5, 6, 8, 9]),
        ]
        .concat(),
        [each(6, &ones, &[10]), each(1, &ones, &[2, 3, 4, 5, 7, 9])].concat(),
        [join.clone(), step(2, &host::mcast(b"ping?"))].concat(),
        [join, each(2, &ones, &[3, 5, 6, 7, 12, 1, 8])].concat(),
        [each(3, &ones, &[4, 0, 1, 2]), each(4, &ones, &[0, 3, 4])].concat(),
    ]
}
