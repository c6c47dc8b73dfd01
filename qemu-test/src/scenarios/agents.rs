// SPDX-License-Identifier: GPL-2.0-only
//! fenced against agents as they are: they hang, lie, leak, and leave things behind.
//!
//! The machines are those of [`Lab`]. Every case ends with the victim fenced once, and back as a
//! member of the cluster.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lab::Lab;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "agents",
    about: "agents that hang, lie, leak or leave things behind: the victim is fenced, once",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// An agent with odd habits, and where it is put.
const ODD: (&str, &str) = ("/lab/odd", include_str!("agents/odd.sh"));

const PASSWORD: &str = "hunter2";

/// n3 is fenced by the agent with habits, and if that fails by a good one; n2 by a plug that is
/// another machine's, then by its two feeds. The devices are checked only at the start.
const CONFIG: &str = r#"
[cluster]
name = "lab"
key_file = "/lab/key"
[fence]
clean_start = true
[[fence_device]]
name = "odd"
agent = "/lab/odd"
timeout_s = 10
monitor_s = 86400
options = { password = "hunter2" }
[[fence_device]]
name = "patient"
agent = "/lab/odd"
timeout_s = 60
monitor_s = 86400
[[fence_device]]
name = "sure"
agent = "/lab/sure"
timeout_s = 20
[[fence_device]]
name = "gone"
agent = "/lab/gone"
[[node]]
id = 1
name = "n1"
address = "127.0.0.1"
[[node]]
id = 2
name = "n2"
address = "127.0.0.2"
[[node.fence]]
name = "wrong-plug"
devices = [ { device = "patient", plug = "n9" } ]
[[node.fence]]
name = "feeds"
devices = [ { device = "odd", plug = "n2", feed = "a" }, { device = "odd", plug = "n2", feed = "b" } ]
[[node]]
id = 3
name = "n3"
address = "127.0.0.3"
[[node.fence]]
name = "missing"
devices = [ { device = "gone", plug = "n3" } ]
[[node.fence]]
name = "odd"
devices = [ { device = "odd", plug = "n3" } ]
[[node.fence]]
name = "sure"
devices = [ { device = "sure", plug = "n3" } ]
"#;

/// A habit of an agent, and what must come of it.
struct Habit {
    name: &'static str,
    /// The method that fences n3.
    by: &'static str,
    /// The log text about the agent; empty if the agent succeeded.
    said: &'static str,
}

const HABITS: [Habit; 8] = [
    habit("hangs", "sure", "timed out after 10 s and was killed"),
    habit("deaf", "sure", "timed out after 10 s and was killed"),
    habit("child", "odd", ""),
    habit("loud", "odd", ""),
    habit("lies", "sure", "still answers heartbeats"),
    habit("slow", "odd", ""),
    habit("fails-first", "odd", "try again"),
    habit("leaks", "sure", "options read:"),
];

const fn habit(name: &'static str, by: &'static str, said: &'static str) -> Habit {
    Habit { name, by, said }
}

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 1).with_image();
    let cluster = ctx.boot(&spec).await?;
    let mut lab = Lab::make(cluster.node(1), CONFIG, &[ODD]).await?;
    ctx.timed("refused", wrong_actions(&lab.node)).await?;
    for id in 1..=3 {
        lab.start(id).await?;
    }
    lab.wait_until_whole().await?;
    let complaints = lab.tool("fence_tool", "ls").await?;
    ensure!(complaints.contains("agent /lab/gone"), "{complaints}");
    for habit in &HABITS {
        ctx.timed(habit.name, lab.meets(habit)).await?;
    }
    ctx.timed("feeds", lab.meets_a_wrong_plug_and_feeds())
        .await?;
    ctx.timed("late", lab.meets_a_late_button()).await?;
    ctx.timed("killed", lab.loses_its_master()).await
}

/// An action that does not fence is refused before anything depends on it.
async fn wrong_actions(node: &Node) -> Result<()> {
    for action in ["status", "monitor", "list", "on"] {
        let wrong = CONFIG.replace(
            "plug = \"n9\"",
            &format!("plug = \"n9\", action = \"{action}\""),
        );
        node.write_file("/lab/wrong.toml", wrong.as_bytes(), 0o600)
            .await?;
        let check = format!("{BIN}/cman_tool config check --node n1 /lab/wrong.toml 2>&1");
        let said = node.sh(&check).await?;
        ensure!(!said.is_ok() && said.text().contains(action), "{said:?}");
    }
    Ok(())
}

impl Lab {
    async fn set_habit(&self, name: &str) -> Result<()> {
        let habit = format!("{name}\n");
        self.node
            .write_file("/lab/habit", habit.as_bytes(), 0o644)
            .await
    }

    async fn meets(&mut self, habit: &Habit) -> Result<()> {
        self.set_habit(habit.name).await?;
        if habit.name == "fails-first" {
            // All methods fail, and are tried again.
            self.node.sh("touch /lab/broken").await?.ok()?;
        }
        let log = self.fence(3).await?;
        let success = format!("method={}", habit.by);
        let done = log
            .lines()
            .find(|line| line.contains("agent reports success"));
        ensure!(done.is_some_and(|line| line.contains(&success)), "{log}");
        ensure!(log.contains(habit.said), "{:?} in {log}", habit.said);
        ensure!(!log.contains(PASSWORD), "the password in {log}");
        let shown =
            self.tool("fence_tool", "ls -n").await? + &self.tool("fence_tool", "dump").await?;
        ensure!(!shown.contains(PASSWORD), "the password is shown");
        let asked = self.node.read_text("/lab/asked").await?;
        let asked = asked.lines().filter(|line| line.starts_with(habit.name));
        let wanted = if habit.name == "fails-first" { 2 } else { 1 };
        ensure!(
            asked.count() == wanted,
            "asked otherwise than {wanted} times"
        );
        self.nothing_is_left().await
    }

    /// The first method of n2 switches another machine; the second has two feeds.
    async fn meets_a_wrong_plug_and_feeds(&mut self) -> Result<()> {
        self.set_habit("feeds").await?;
        let log = self.fence(2).await?;
        ensure!(log.contains("still answers heartbeats"), "{log}");
        ensure!(log.contains("method=feeds"), "{log}");
        let is_on = "grep 'feeds on n2b' /lab/asked";
        self.node.wait_for_sh(is_on, STEP_LIMIT).await?;
        let asked = self.node.read_text("/lab/asked").await?;
        let asked = asked.lines().filter_map(|line| line.strip_prefix("feeds "));
        let asked: Vec<&str> = asked.filter(|line| line.contains("n2")).collect();
        let order = [
            "off n2a",
            "off n2b",
            "status n2a",
            "status n2b",
            "on n2a",
            "on n2b",
        ];
        ensure!(asked == order, "{asked:?}");
        Ok(())
    }

    /// A machine that fails is back by itself before the agent presses its button.
    async fn meets_a_late_button(&mut self) -> Result<()> {
        self.set_habit("late").await?;
        self.node.sh("/lab/off n2").await?.ok()?;
        self.cuts += 1;
        let begun = "test -e /lab/begun";
        self.node.wait_for_sh(begun, STEP_LIMIT).await?;
        self.start(2).await?;
        self.wait_until_whole().await?;
        self.nothing_is_left().await
    }

    /// The master's daemon is killed in the middle of a run: the next one waits until that may be
    /// over, and the daemon that comes back remembers.
    async fn loses_its_master(&mut self) -> Result<()> {
        self.set_habit("hangs").await?;
        let next = self.daemon(2, "fenced")?.clone();
        let master = self.daemon(1, "fenced")?.clone();
        let (since, of_master) = (next.position(), master.position());
        self.tool("fence_tool", "fence 3 --yes").await?;
        let begins = |line: &str| line.contains("starting agent") && line.contains("device=odd");
        master
            .wait_for_line_after(of_master, STEP_LIMIT, begins)
            .await?;
        let hangs = "pgrep -f '[s]leep 1000'";
        self.node.wait_for_sh(hangs, STEP_LIMIT).await?;
        let kill = "kill -KILL $(cat /lab/n1/fenced.pid); pkill -KILL -f '[s]leep 1000'";
        self.node.sh(kill).await?.ok()?;
        self.set_habit("prompt").await?;
        let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
        next.wait_for_line_after(since, STEP_LIMIT, cleared).await?;
        let asked = self.node.read_text("/lab/asked").await?;
        let last = asked.lines().next_back();
        ensure!(last == Some("prompt off n3"), "{last:?}");
        Ok(())
    }
}
