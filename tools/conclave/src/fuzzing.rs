// SPDX-License-Identifier: MIT OR Apache-2.0
//! Runs the library's decoders on any bytes, for the fuzz target `library`.

use conclave_services::Service;
use conclave_services::Summary;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::decode;

use crate::Leader;
use crate::Token;
use crate::lock::record;
use crate::lock::record::Event;

/// A result of the DLM, and the leader in its value block.
pub fn result(bytes: &[u8]) -> Option<Leader> {
    let bytes = std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    assert!(Event::decode(&bytes, !record::serial(&bytes)).is_none());
    match Event::decode(&bytes, record::serial(&bytes))? {
        Event::Completion { value, .. } => Leader::decode(value),
        Event::Blocking(_) => None,
    }
}

/// An answer on cmand's token socket.
pub fn token(bytes: &[u8]) -> Option<Token> {
    crate::token::parse(bytes).ok()
}

/// Whether this is a valid record of a transaction log.
pub fn log_record(bytes: &[u8]) -> bool {
    let sealed = [bytes, &crate::group::log::hash(bytes)].concat();
    crate::group::log::parse("7", bytes).is_some()
        | crate::group::log::parse("7", &sealed).is_some()
}

/// A packet of groupd. Returns the number of services for which it is a valid notice.
pub fn packet(bytes: &[u8]) -> usize {
    use conclave_services as services;
    fn accepts<S: Service>(notice: &[u8]) -> bool {
        decode::<S::Notice>(notice).is_ok()
    }
    let Ok(ToProgram::Notice(notice)) = decode(bytes) else {
        return 0;
    };
    let decoders = [
        accepts::<services::barrier::Barrier>,
        accepts::<services::checkpoint::Checkpoint>,
        accepts::<services::events::Events>,
        accepts::<services::group::Group>,
        accepts::<services::queue::Queue>,
        accepts::<services::transaction::Coordinator>,
        accepts::<services::vote::Vote>,
        |notice: &[u8]| decode::<Summary>(notice).is_ok(),
    ];
    decoders.iter().filter(|accepts| accepts(notice)).count()
}
