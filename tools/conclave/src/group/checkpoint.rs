// SPDX-License-Identifier: MIT OR Apache-2.0
//! Checkpoints.

use std::collections::BTreeMap;

use conclave_services::checkpoint;
use conclave_services::checkpoint::Request;

use super::Address;
use super::connection::Connection;
use super::wait::Wait;
use crate::Result;

/// A map of up to 1 MiB in the memory of every groupd. It outlives its members.
#[derive(Debug)]
pub struct Checkpoint(pub(super) Connection<checkpoint::Checkpoint>);

impl Checkpoint {
    calls! {
        /// Opens a checkpoint. A new one is empty.
        fn join, join_async(name: impl Into<Address>) -> Self = |wait| {
            Connection::join(name.into(), (), wait).await.map(Self)
        }

        /// Sets the value of a key. On success, every node has it.
        fn set, set_async(&mut self, key: &str, value: &[u8]) -> () = |wait| {
            self.0.call(Request::Set(key.to_owned(), value.to_vec()), wait).await.map(drop)
        }

        /// Removes a key, if it exists.
        fn remove, remove_async(&mut self, key: &str) -> () = |wait| {
            self.0.call(Request::Remove(key.to_owned()), wait).await.map(drop)
        }

        /// The latest value of a key.
        fn get, get_async(&mut self, key: &str) -> Option<Vec<u8>> = |wait| {
            Ok(self.query(Request::Get(key.to_owned()), wait).await?.remove(key))
        }

        /// All entries, as of one moment during the call.
        fn read, read_async(&mut self) -> BTreeMap<String, Vec<u8>> = |wait| {
            self.query(Request::Read, wait).await
        }
    }

    async fn query(&mut self, request: Request, wait: Wait) -> Result<BTreeMap<String, Vec<u8>>> {
        self.0.submit(&request, wait).await?;
        // Entries that have arrived by now belong to an abandoned query.
        self.0.discard_notices();
        self.0.answer(wait).await?;
        std::iter::from_fn(|| self.0.buffered_notice()).collect()
    }
}
