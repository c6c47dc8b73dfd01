// SPDX-License-Identifier: GPL-2.0-only
//! The kernel's library of ciphers (`include/crypto/chacha20poly1305.h`, `sha2.h`), and its random
//! numbers (`include/linux/random.h`).

use crate::ffi::own;
use crate::lockcore::secure::{
    Cipher,
    Key,
    NONCE_LEN,
    RECORD_TAG, //
};

/// The computations of a connection, by the library: it takes the fastest code the processor has,
/// and may be called from any task.
pub(crate) struct Library;

impl Cipher for Library {
    fn mac(key: &Key, data: &[u8]) -> [u8; 32] {
        let mut out = [0; 32];
        let key: &[u8; 32] = key.bytes();
        // SAFETY: key, data and output are read and written within their lengths.
        unsafe { own::own_hmac_sha256(key.as_ptr(), data.as_ptr(), data.len(), out.as_mut_ptr()) };
        out
    }

    fn seal(key: &Key, nonce: u64, associated: &[u8], plain: &[u8], out: &mut [u8]) {
        assert!(out.len() == plain.len() + RECORD_TAG);
        // SAFETY: the output has room for what is sealed and the tag, as was just seen; the key
        // has 32 bytes.
        unsafe {
            own::chacha20poly1305_encrypt(
                out.as_mut_ptr(),
                plain.as_ptr(),
                plain.len(),
                associated.as_ptr(),
                associated.len(),
                nonce,
                key.bytes().as_ptr(),
            )
        };
    }

    fn open(key: &Key, nonce: u64, associated: &[u8], sealed: &[u8], out: &mut [u8]) -> bool {
        if sealed.len() != out.len() + RECORD_TAG {
            return false;
        }
        // SAFETY: the output has room for what is sealed without the tag, as was just seen; the
        // key has 32 bytes.
        unsafe {
            own::chacha20poly1305_decrypt(
                out.as_mut_ptr(),
                sealed.as_ptr(),
                sealed.len(),
                associated.as_ptr(),
                associated.len(),
                nonce,
                key.bytes().as_ptr(),
            )
        }
    }
}

/// Random bytes that nobody can guess. Waits until the kernel has gathered enough for that, which
/// it has long before a node can be in a cluster.
pub(crate) fn nonce() -> [u8; NONCE_LEN] {
    let mut nonce = [0_u8; NONCE_LEN];
    // SAFETY: the bytes are ours.
    unsafe { own::own_random_bytes(nonce.as_mut_ptr().cast(), nonce.len()) };
    nonce
}
