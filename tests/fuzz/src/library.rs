// SPDX-License-Identifier: GPL-2.0-only
//! What the `conclave` library reads: the DLM's results, tokens, groupd's packets and its log.

use conclave::fuzzing;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::encode;
use dlm_uapi::device::Layout;
use dlm_uapi::device::LockResult;
use dlm_uapi::device::RESULT_MAX;

/// Passes the same bytes to every decoder.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    if let Some(leader) = fuzzing::result(data) {
        assert!(!leader.id.ends_with('\0') && leader.token.is_none_or(|token| token.get() != 0));
    }
    if let Some(token) = fuzzing::token(data) {
        assert!(data.ends_with(format!("{token}\n").as_bytes()));
    }
    let (is_record, notices) = (fuzzing::log_record(data), fuzzing::packet(data));
    assert!(
        !crate::is_planted() || !is_record || notices == 0,
        "planted: a notice that is also a record"
    );
}

/// An input for each decoder.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let result = LockResult::default().encode(Layout::Native, Some(&[b'a'; 32]), RESULT_MAX);
    vec![
        result.map(|it| it.bytes().to_vec()).unwrap_or_default(),
        b"3000000000001\n".to_vec(),
        b"\x01\x01a\x02xy\x01\x00\x00".to_vec(),
        encode(&ToProgram::Notice(&encode(&("key", b"value".to_vec())))),
    ]
}
