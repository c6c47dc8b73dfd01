// SPDX-License-Identifier: GPL-2.0-only
//! The questions of phase `Names`: one at a time in each stream.

use super::super::members::NodeId;
use super::super::name::ResourceName;
use crate::lockcore::wire::stream::Cursor;
use crate::lockcore::wire::stream::LANES;
use crate::platform::{KVec, Result, GFP};

/// Where the next block of names starts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Position {
    /// Protocol 3.2: after the last name that the member sent.
    After(Option<ResourceName>),
    Streamed(Cursor),
}

/// One stream of names from a member.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) node: NodeId,
    pub(super) position: Position,
    /// Id of the question under way.
    pub(super) id: u64,
    pub(super) due_ms: u64,
    pub(super) is_done: bool,
}

/// The questions of phase `Names`.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// Filled when the phase begins.
    pub(super) asked: Option<KVec<Asked>>,
}

impl Names {
    pub(super) fn next_timeout(&self) -> Option<u64> {
        let Some(asked) = &self.asked else {
            return Some(0);
        };
        let open = asked.iter().filter(|asked| !asked.is_done);
        open.map(|asked| asked.due_ms).min().or(Some(0))
    }

    /// Opens the streams from the other members, each given with whether it has the extension.
    pub(super) fn begin(&mut self, others: impl Iterator<Item = (NodeId, bool)>) -> Result {
        let mut list = KVec::new();
        for (node, streams) in others {
            for lane in 0..if streams { LANES } else { 1 } {
                let position = match streams {
                    true => Position::Streamed(Cursor::start_of(lane)),
                    false => Position::After(None),
                };
                list.push(
                    Asked {
                        node,
                        position,
                        id: 0,
                        due_ms: 0,
                        is_done: false,
                    },
                    GFP,
                )?;
            }
        }
        self.asked = Some(list);
        Ok(())
    }
}
