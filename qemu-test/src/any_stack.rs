// SPDX-License-Identifier: GPL-2.0-only
//! A cluster stack by whoever made it: our daemons, or the distribution's.

use anyhow::Result;

use crate::distribution::Distribution;
use crate::stack::BIN;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

/// The stack that controls the lock managers of a cluster.
#[derive(Debug)]
pub enum AnyStack {
    /// cmand, fenced and our dlm_controld.
    Ours(Stack),
    /// corosync and its dlm_controld.
    Distribution(Distribution),
}

impl AnyStack {
    /// Starts everything on all nodes, and waits until they are one quorate cluster.
    pub async fn start(&self) -> Result<()> {
        match self {
            AnyStack::Ours(stack) => stack.start().await,
            AnyStack::Distribution(distribution) => distribution.start().await,
        }
    }

    /// The same on one of three nodes that has come back, until it is as if nothing had been.
    pub async fn start_on(&self, id: u32) -> Result<()> {
        match self {
            AnyStack::Ours(stack) => {
                stack.start_on(id).await?;
                stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await?;
                stack.wait_for_no_victims(id).await
            }
            AnyStack::Distribution(distribution) => distribution.start_on(id).await,
        }
    }

    /// Stops the daemons of one node cleanly, and leaves its modules loaded.
    pub async fn stop_daemons(&self, id: u32) -> Result<()> {
        match self {
            AnyStack::Ours(stack) => stack.stop_daemons(id).await,
            AnyStack::Distribution(distribution) => distribution.stop_daemons(id).await,
        }
    }

    /// Ends the daemons of all nodes in good order and unloads the lock managers.
    pub async fn stop(&self) -> Result<()> {
        match self {
            AnyStack::Ours(stack) => stack.stop().await,
            AnyStack::Distribution(distribution) => distribution.stop().await,
        }
    }

    /// The tool that speaks with its dlm_controld.
    pub fn dlm_tool(&self) -> String {
        match self {
            AnyStack::Ours(_) => format!("{BIN}/dlm_tool"),
            AnyStack::Distribution(_) => "/usr/sbin/dlm_tool".to_owned(),
        }
    }
}
