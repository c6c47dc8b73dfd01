// SPDX-License-Identifier: GPL-2.0-only
//! The `conclave` crate's locks and `dlm_tool lock`, through the crate's examples.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use guest_init::protocol::Run as Program;

use super::quorum_lost;
use crate::node::Running;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const OURS: Scenario = Scenario {
    name: "library",
    about: "the library's locks and dlm_tool lock, with bad input, kills and lost quorum",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, Module::Ours)),
};

pub(super) const INTREE: Scenario = Scenario {
    name: "library-intree",
    about: "the library's locks and dlm_tool lock on the in-tree module",
    run: |ctx| Box::pin(run(ctx, Module::InTree)),
    ..OURS
};

const EXAMPLES: &str = "/opt/conclave/examples";
const SIGKILL: i32 = 9;

/// The conformance suite, which also runs on the stand-in.
const MODES: &str = include_str!("../../../tools/conclave/conformance/modes.txt");
const CALLS: &str = include_str!("../../../tools/conclave/conformance/calls.txt");
const COMMAND: &str = include_str!("../../../tools/conclave/conformance/command.sh");

async fn run(ctx: Ctx, module: Module) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    // The in-tree `dlm_user_request` uses a freed lock if a refusal arrives before it returns. On
    // one processor, the kernel's workers cannot overtake a real-time program.
    let class = if module == Module::InTree {
        spec.cpus = 1;
        "chrt -r 1"
    } else {
        ""
    };
    let cluster = ctx.boot(&spec).await?;
    // Fencing leaves the node running, so that its programs must notice the loss.
    let stack = Stack::new(&cluster, |_| module).fenced_by("agent = \"/run/switch\"\n");
    let stack = stack.with_dlm("deadlock_detection = [\"apps\"]\ndeadlock_wait_ms = 500");
    for id in 1..=3 {
        quorum_lost::install(&cluster, id).await?;
    }
    ctx.timed("view", stack.start()).await?;
    let mut consoles = Vec::new();
    for id in 1..=3 {
        stack.tool(id, "dlm_tool join apps").await?.ok()?;
        consoles.push(spawn(&stack, id, class, "console apps")?);
    }
    let test = Test {
        stack,
        class,
        consoles,
    };
    ctx.timed("modes", test.play(MODES)).await?;
    ctx.timed("calls", test.play(CALLS)).await?;
    ctx.timed("races", test.races()).await?;
    ctx.timed("examples", test.examples()).await?;
    ctx.timed("command", test.command()).await?;
    ctx.timed("partition", test.partition(module)).await?;
    // The unlocks of a close race with the leave. The in-tree module warns and drops one that is
    // sent after the connections have ended, or that arrives after the master has recovered.
    ctx.watchdog().allow("at dlm_midcomms_get_mhandle");
    ctx.watchdog().allow("at _receive_message+");
    ctx.timed("leave", test.leave()).await
}

fn spawn(stack: &Stack, id: u32, class: &str, command: &str) -> Result<Running> {
    let script = format!("PATH={EXAMPLES}:$PATH; exec {class} {command}");
    let program = Program {
        is_fed: true,
        ..program_of(&["sh", "-c", &script])
    };
    let name = command.split(' ').next().unwrap_or_default();
    stack.node(id).spawn(name, program)
}

async fn expect(program: &Running, text: &str) -> Result<String> {
    let line = program.wait_for_line(STEP_LIMIT, |line| line.contains(text));
    line.await.with_context(|| format!("expecting {text:?}"))
}

/// The number at the end of the first line with `text`.
async fn number(program: &Running, text: &str) -> Result<u64> {
    let line = expect(program, text).await?;
    let word = line.rsplit(' ').next().unwrap_or_default();
    word.parse().context(line)
}

async fn exits(program: &Running, code: i32) -> Result<()> {
    let exit = program.wait(STEP_LIMIT).await?;
    ensure!(
        exit.code == Some(code),
        "{exit:?}, not {code}: {:?}",
        program.lines()
    );
    Ok(())
}

struct Test {
    stack: Stack,
    /// The command that sets the programs' scheduling class.
    class: &'static str,
    consoles: Vec<Running>,
}

impl Test {
    fn spawn(&self, id: u32, command: &str) -> Result<Running> {
        spawn(&self.stack, id, self.class, command)
    }

    async fn start(&self, id: u32, command: &str, ready: &str) -> Result<Running> {
        let program = self.spawn(id, command)?;
        expect(&program, ready).await?;
        Ok(program)
    }

    /// Runs a script in the format of [`CALLS`].
    async fn play(&self, script: &str) -> Result<()> {
        let mut positions = [0; 3];
        let lines = script.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let index = line[..1].parse::<usize>()? - 1;
            let (command, expected) = line[1..].split_once(" -> ").unwrap_or((&line[1..], ""));
            let console = &self.consoles[index];
            if !command.is_empty() {
                positions[index] = console.position();
                console.send_line(command).await?;
            }
            if !expected.is_empty() {
                let answer = console.wait_for_line_after(positions[index], STEP_LIMIT, |_| true);
                let answer = answer.await.with_context(|| line.to_owned())?;
                ensure!(answer.contains(expected), "{line}: got {answer:?}");
            }
        }
        Ok(())
    }

    /// Twelve threads time out and retry. No increment may be lost, and no lock left behind.
    async fn races(&self) -> Result<()> {
        self.play("1 lock count NL -> granted").await?;
        let mut highest = 0;
        for counter in [1, 2, 3].map(|id| self.spawn(id, "counter apps count 25")) {
            highest = highest.max(number(&counter?, "").await?);
        }
        ensure!(highest == 300, "counted to {highest}");
        Ok(())
    }

    async fn examples(&self) -> Result<()> {
        let first = self.start(1, "lock apps e", "token").await?;
        let second = self.spawn(2, "async_lock apps e 0")?;
        ensure!(number(&first, "token").await? < number(&second, "token").await?);
        exits(&first, 0).await?;
        exits(&second, 0).await?;
        exits(&self.spawn(3, "async_handover apps e")?, 0).await?;
        self.start(
            1,
            "env CONCLAVE_RUNTIME_DIR=/none lock apps e",
            "start cmand",
        )
        .await?;

        let (one, two) = (
            self.spawn(1, "value apps e")?,
            self.spawn(2, "value apps e")?,
        );
        one.ask("first", STEP_LIMIT, |line| line == "(empty)")
            .await?;
        two.ask("second", STEP_LIMIT, |line| line == "first")
            .await?;
        two.kill(SIGKILL).await?;

        let leader = self.start(1, "election apps e one", "leading").await?;
        let observer = self.start(2, "election apps e", "leader: one").await?;
        leader.kill(SIGKILL).await?;
        expect(&observer, "no leader").await?;
        observer.kill(SIGKILL).await
    }

    async fn command(&self) -> Result<()> {
        for script in [COMMAND, include_str!("library/operator.sh")] {
            let script = format!("PATH={EXAMPLES}:$PATH\n{script}");
            // In init's session, any orphan that exits while a watcher has stopped its command
            // makes the kernel hang up the script's process group.
            let script = program_of(&["setsid", "--wait", "sh", "-c", &script]);
            self.stack.node(1).run(script, 4 * STEP_LIMIT).await?.ok()?;
        }
        Ok(())
    }

    /// Runs a script under a lock on n3, until it prints "ready".
    async fn wrap(&self, arguments: &str, script: &str) -> Result<Running> {
        self.start(
            3,
            &format!("dlm_tool lock {arguments} -c '{script}'"),
            "ready",
        )
        .await
    }

    async fn partition(&self, module: Module) -> Result<()> {
        let node = self.stack.node(3);
        let old = self.start(3, "election apps p three 0", "leading").await?;
        let observer = self.start(2, "election apps p", "leader: three").await?;
        let new = self.spawn(1, "election apps p one")?;
        let future = self.start(3, "async_lock apps p0 999", "token").await?;
        let script = r#"trap "" TERM; sleep 999 & echo $! >/run/child; echo ready; wait"#;
        let stubborn = self
            .wrap("--grace 0.5 --kill-after 0.5 apps p1", script)
            .await?;
        let script = r#"trap "exit 7" USR1; echo ready; while sleep 1; do :; done"#;
        let told = self
            .wrap("--grace 0 --signal USR1 --kill-after 0 apps p2", script)
            .await?;
        let patient = self
            .wrap("--grace 999 apps p3", "echo ready; sleep 999")
            .await?;
        let script = r#"trap "touch /run/ended" TERM; echo ready $(ps -o ppid= $PPID); exec 2>&-; sleep 999"#;
        let orphan = self.wrap("--grace 0 apps p4", script).await?;
        node.sh(&format!("kill -KILL {}", number(&orphan, "ready").await?))
            .await?
            .ok()?;
        self.play("1 lock p NL+ -> granted\n3 lock p EX+ -> granted\n3 set p a -> done")
            .await?;
        self.play("3 convert p EX -> done\n3 lost p 10 -> done")
            .await?;

        let hold = "echo 'until test -e /run/fence; do sleep 0.2; done' >>/run/switch";
        self.stack.node(1).sh(hold).await?.ok()?;
        node.isolate();
        self.play("3 lost p -> not quorate\n3 token p -> not quorate")
            .await?;
        if module == Module::Ours {
            self.stack.wait_for_closed(3, "apps").await?;
        }
        self.play("3 lock new EX -> not quorate").await?;
        for options in ["-n", "-w 0.3"] {
            exits(
                &self.spawn(3, &format!("dlm_tool lock {options} apps new true"))?,
                75,
            )
            .await?;
        }
        for (program, code) in [(&old, 1), (&future, 1), (&stubborn, 75), (&told, 7)] {
            exits(program, code).await?;
        }
        let ended = "test -e /run/ended -a ! -e /proc/$(cat /run/child)/exe";
        node.wait_for_sh(ended, STEP_LIMIT).await?;
        ensure!(
            patient.end().is_none(),
            "a command was ended within its grace"
        );

        self.recovery().await?;
        self.play("1 convert p EX -> done\n1 value p -> Invalid")
            .await?;
        ensure!(number(&old, "leading").await? < number(&new, "leading").await?);
        expect(&observer, "leader: one").await?;

        self.stack.daemons(3)?.cmand.kill(SIGKILL).await?;
        expect(&patient, "ended the command: locks are lost").await?;
        self.start(3, "console apps", "cmand is not listening")
            .await?;
        self.play("3 check p -> cmand has exited\n3 drop p -> done")
            .await
    }

    /// Timeouts hold while the lockspace waits for fencing, although the kernel's calls then sleep.
    async fn recovery(&self) -> Result<()> {
        let stopped = "dlm_tool ls | grep 'new status.*fencing'";
        self.stack.node(2).wait_for_sh(stopped, STEP_LIMIT).await?;
        self.play("2 lock p EX 100 -> timeout\n2 request t EX -> done\n2 wait t 100 -> timeout")
            .await?;
        // A free lock is not called busy, and a late answer is not mistaken for a refusal.
        let patient = ["-n", "-w 0.1"].map(|how| {
            self.spawn(
                2,
                &format!("dlm_tool lock {how} -E 0 apps 'free{how}' -c 'exit 7'"),
            )
        });
        let hasty = self.spawn(2, "dlm_tool lock -w 0.1 --settle 1 -E 0 apps hasty true")?;
        expect(&hasty, "does not answer").await?;
        self.stack.node(1).sh("touch /run/fence").await?.ok()?;
        exits(&hasty, 75).await?;
        for program in patient {
            exits(&program?, 7).await?;
        }
        self.play("2 wait t -> granted").await
    }

    /// `dlm_tool leave` tells programs to stop, and leaves them their locks until they have.
    async fn leave(&self) -> Result<()> {
        self.play("2 lock l EX -> granted").await?;
        let command = "dlm_tool lock apps l2 -c 'echo ready; sleep 999'";
        let command = self.start(2, command, "ready").await?;
        let leave = self.spawn(2, "dlm_tool --timeout 300 leave apps")?;
        exits(&command, 75).await?;
        self.play("2 check l -> has left\n2 lock new EX -> has left")
            .await?;
        exits(&self.spawn(1, "dlm_tool lock -n apps l true")?, 1).await?;
        self.play("2 close -> closed\n1 lock l EX -> granted")
            .await?;
        exits(&leave, 0).await
    }
}
