// SPDX-License-Identifier: GPL-2.0-only
//! Takes the place of `object.rs` in a build without the feature `bpf`.

use crate::Error;
use crate::Source;

/// There is never one.
#[derive(Debug)]
pub(crate) enum Object {}

impl Object {
    pub(crate) fn load(_: Source) -> Result<Self, Error> {
        Err(Error::NotBuilt)
    }

    pub(crate) fn attach(&mut self, _: &str) -> Result<(), Error> {
        match *self {}
    }

    pub(crate) fn run(&mut self, _: &str) -> Result<(), Error> {
        match *self {}
    }

    pub(crate) fn filter(&self, _: &str, _: u32) -> Result<(), Error> {
        match *self {}
    }

    pub(crate) fn get(&self, _: &str, _: &[u8]) -> Option<Vec<u8>> {
        match *self {}
    }

    pub(crate) fn set(&self, _: &str, _: &[u8], _: &[u8]) -> Result<(), Error> {
        match *self {}
    }

    pub(crate) fn drain(&self, _: &str, _: impl FnMut(&[u8])) -> Result<(), Error> {
        match *self {}
    }
}
