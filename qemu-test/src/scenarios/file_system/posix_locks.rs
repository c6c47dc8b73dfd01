// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks of one file, taken on two nodes.

use anyhow::Result;
use anyhow::ensure;

use super::KEPT;
use super::LOCKED;
use super::Mounted;
use crate::any_stack::AnyStack;
use crate::scenarios::plock_client::PlockClient;
use crate::shared_fs::step;
use crate::stack::STEP_LIMIT;

impl Mounted {
    /// A POSIX lock of one node is refused on another, waited for there, and ended by closing the
    /// file, by a signal and by killing its process.
    pub(super) async fn lock_across_nodes(&self) -> Result<()> {
        let one = PlockClient::start(self.cluster.node(1), LOCKED).await?;
        let two = PlockClient::start(self.cluster.node(2), LOCKED).await?;
        // The second node has to recall the file, if it is delegated.
        one.ask("spin 40").await?;
        one.expect("lock wr 0 10", "locked 0").await?;
        // EAGAIN.
        two.expect("lock wr 5 1", "refused 5 11").await?;
        let found = two.ask("get rd 5 1").await?;
        // A process of another node has a negative number; the distribution's daemon does not say
        // that it is of another one.
        let by = match &self.control {
            AnyStack::Ours(_) => "held 5 by -",
            AnyStack::Distribution(_) => "held 5 by ",
        };
        let is_found = found.starts_with(by) && found.ends_with(" wr 0 10");
        ensure!(
            is_found,
            "the lock in the way is shown otherwise: {found:?}"
        );
        two.expect("lock wr 10 0", "locked 10").await?;
        self.tools_list_it().await?;

        two.expect("wait wr 5 1", "waiting 5").await?;
        self.wait_for_waiters(1, 1).await?;
        two.interrupt().await?;
        two.comes("refused 5 4").await?;
        self.wait_for_waiters(1, 0).await?;

        two.expect("wait rd 0 5", "waiting 0").await?;
        self.wait_for_waiters(1, 1).await?;
        ensure!(!two.has("locked 0"), "two nodes have the same bytes");
        one.expect("reopen", "reopened").await?;
        two.comes("locked 0").await?;

        one.expect("flock ex", "flocked").await?;
        // EAGAIN: both take the file for the same one.
        two.expect("flock sh", "refused flock 11").await?;
        one.expect("flock un", "flocked").await?;
        // GFS2 gives its lock up a little after the call has returned.
        two.expect("flock-wait sh", "flocked").await?;

        one.expect("wait wr 10 0", "waiting 10").await?;
        self.wait_for_waiters(2, 1).await?;
        two.kill().await?;
        one.comes("locked 10").await?;
        one.quit().await
    }

    /// Both `dlm_tool` show the first node's lock on the first ten bytes.
    async fn tools_list_it(&self) -> Result<()> {
        let (node, lockspace) = (self.cluster.node(1), self.file_system.lockspace);
        step(
            node,
            &format!("/usr/sbin/dlm_tool plocks {lockspace} | grep 'WR 0-9 nodeid 1'"),
        )
        .await?;
        if let AnyStack::Ours(_) = self.control {
            let tool = self.control.dlm_tool();
            step(
                node,
                &format!("{tool} plocks --json {lockspace} | grep '\"end\": *9,'"),
            )
            .await?;
        }
        Ok(())
    }

    /// A node that has just joined knows the lock that `keeper` took before.
    pub(super) async fn is_kept_against(&self, keeper: PlockClient, joiner: u32) -> Result<()> {
        let late = PlockClient::start(self.cluster.node(joiner), KEPT).await?;
        // EAGAIN.
        late.expect("lock wr 0 0", "refused 0 11").await?;
        late.quit().await?;
        keeper.quit().await
    }

    /// A program that would deadlock is told so. Locks that belong to open files are an exception:
    /// on our lock manager they wait.
    pub(super) async fn lock_in_a_circle(&self, is_ours: bool) -> Result<()> {
        let one = PlockClient::start(self.cluster.node(1), LOCKED).await?;
        let two = PlockClient::start(self.cluster.node(2), LOCKED).await?;
        self.circle(&one, &two, (20, 21)).await?;
        // EDEADLK.
        two.comes("refused 20 35").await?;
        if is_ours {
            one.expect("ofd", "ofd").await?;
            two.expect("ofd", "ofd").await?;
            self.circle(&one, &two, (30, 31)).await?;
            two.comes("locked 30").await?;
        }
        one.quit().await?;
        two.quit().await
    }

    /// Each has a byte, and waits for that of the other until the first one gives up.
    async fn circle(&self, one: &PlockClient, two: &PlockClient, has: (u32, u32)) -> Result<()> {
        let (first, second) = has;
        one.expect(&format!("lock wr {first} 1"), &format!("locked {first}"))
            .await?;
        two.expect(&format!("lock wr {second} 1"), &format!("locked {second}"))
            .await?;
        one.tell(&format!("wait wr {second} 1")).await?;
        self.wait_for_waiters(2, 1).await?;
        two.tell(&format!("wait wr {first} 1")).await?;
        let tool = self.control.dlm_tool();
        let found = format!("{tool} log_plock | grep -q ' LK WR {first:x}-{first:x} .* rv -35'");
        self.cluster.node(2).wait_for_sh(&found, STEP_LIMIT).await?;
        one.interrupt().await?;
        one.comes(&format!("refused {second} 4")).await?;
        one.expect(&format!("unlock {first} 1"), &format!("unlocked {first}"))
            .await
    }

    /// Until a node knows so many processes that wait for POSIX locks.
    pub(super) async fn wait_for_waiters(&self, id: u32, count: usize) -> Result<()> {
        let (tool, lockspace) = (self.control.dlm_tool(), self.file_system.lockspace);
        let script = format!("test $({tool} plocks {lockspace} | grep -c WAITING) -eq {count}");
        let waited = self.cluster.node(id).wait_for_sh(&script, STEP_LIMIT).await;
        waited.map(drop)
    }
}
