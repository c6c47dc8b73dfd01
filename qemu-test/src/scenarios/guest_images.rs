// SPDX-License-Identifier: GPL-2.0-only
//! Three hosts keep guest images on GFS2, and fence by reservation alone. A fourth is the target.
//!
//! Direct writers run on every host through path failures, a restart of the target, a partition,
//! a death and a stall. No survivor's write may fail, and no victim's may land after its fencing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::self_reboot;
use crate::cluster::Cluster;
use crate::node::Running;
use crate::node::program_of;
use crate::san;
use crate::san::LIMIT;
use crate::san::TARGET;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCSI: Scenario = Scenario {
    name: "guest-images",
    about: "direct writers on LIO and multipathd, fenced by reservation",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(1800),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, "scsi")),
};

pub(super) const NVME: Scenario = Scenario {
    name: "guest-images-nvme",
    about: "direct writers on NVMe over TCP, fenced by reservation",
    run: |ctx| Box::pin(run(ctx, "nvme")),
    ..SCSI
};

/// The file system is on the second LUN, which is not listed.
const DEVICE: &str = "agent = \"fence_reservation\"\noptions = { devices = \"/dev/lun1\" }\n";

struct San<'a> {
    cluster: &'a Cluster,
    stack: Stack,
    protocol: &'static str,
    guests: BTreeMap<u32, Running>,
}

async fn run(ctx: Ctx, protocol: &'static str) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 4)
        .with_image()
        .with_second_network();
    let cluster = ctx.boot(&spec.tolerant()).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours)
        .without_node(TARGET)
        .with_one_network()
        .fenced_by(DEVICE)
        .without_plugs()
        .with_sections("[storage]\ntimeout_s = 30\nself_reboot = true\n");
    let mut san = San {
        cluster: &cluster,
        stack,
        protocol,
        guests: BTreeMap::new(),
    };
    ctx.timed("start", san.start()).await?;
    ctx.timed("push", san.refuse_missing_lun()).await?;
    ctx.timed("restart", san.restart_target()).await?;
    ctx.timed("partition", san.partition(1)).await?;
    ctx.timed("paths", san.rejoin_with_path_failures(1)).await?;
    ctx.timed("stall", san.stall(2)).await?;
    ctx.timed("death", san.kill(3)).await?;
    ctx.timed("release", san.release()).await?;
    ctx.timed("volume group", san.share_volume_group()).await?;
    ctx.timed("fence_scsi", san.switch_to_fence_scsi()).await
}

impl San<'_> {
    async fn sh(&self, id: u32, script: &str) -> Result<String> {
        let script = format!(
            "san() {{ sh /run/san {} \"$@\"; }}; {script}",
            self.protocol
        );
        let program = program_of(&["sh", "-ec", &script]);
        Ok(self
            .cluster
            .node(id)
            .run(program, LIMIT)
            .await?
            .ok()?
            .text())
    }

    async fn set_up(&self, id: u32, role: &str) -> Result<()> {
        san::set_up(self.cluster.node(id), self.protocol, role, 2).await
    }

    async fn start(&mut self) -> Result<()> {
        self.set_up(TARGET, "serve").await?;
        tokio::try_join!(
            self.set_up(1, "attach"),
            self.set_up(2, "attach"),
            self.set_up(3, "attach")
        )?;
        self.stack.start().await?;
        self.sh(
            1,
            "mkfs.gfs2 -OKq -p lock_dlm -t conclave:images -j 3 -J 8 /dev/lun2",
        )
        .await?;
        for id in 1..=3 {
            self.start_guest(id).await?;
        }
        self.wait_for_protection(2).await
    }

    async fn start_guest(&mut self, id: u32) -> Result<()> {
        self.sh(id, "modprobe gfs2; mount -t gfs2 -o noatime /dev/lun2 /mnt")
            .await?;
        let argv = [
            "sh",
            "/run/san",
            self.protocol,
            "guest",
            &format!("/mnt/{id}"),
        ];
        self.guests
            .insert(id, self.cluster.node(id).spawn_argv("guest", &argv)?);
        self.check_guests().await
    }

    async fn count(&self, id: u32) -> Result<u64> {
        let guest = &self.guests[&id];
        Ok(guest
            .wait_for_line_after(guest.position(), LIMIT, |_| true)
            .await?
            .parse()?)
    }

    async fn check_guests(&self) -> Result<()> {
        for id in self.guests.keys() {
            let progress = self.count(*id).await;
            self.sh(*id, "! cat /run/failed").await?;
            progress?;
        }
        Ok(())
    }

    /// Waits until every host reports its key, the reservation and so many paths, on both LUNs.
    async fn wait_for_protection(&self, paths: usize) -> Result<()> {
        let is_good = |it: &&serde_json::Value| {
            let all = it["paths"].as_object().into_iter().flatten();
            it["key"].is_string()
                && it["reserved"] == true
                && all.filter(|it| it.1 == true).count() == paths
        };
        for id in self.guests.keys() {
            let check = || async {
                let status =
                    json(self.cluster.node(*id), "fence_tool storage status --json").await?;
                let nodes = (0..2).filter_map(|lun| status["luns"][lun]["nodes"].as_array());
                Ok(
                    nodes.flatten().filter(is_good).count() == 2 * self.guests.len()
                        && !status["problems"].to_string().contains("unprotected"),
                )
            };
            if let Err(error) = self.stack.wait("protection", LIMIT, check).await {
                return Err(error.context(self.sh(*id, "fence_tool storage status").await?));
            }
        }
        self.check_guests().await
    }

    async fn push(&self, next: &str) -> Result<String> {
        let next = next.replace("[cluster]\n", "[cluster]\nconfig_version = 2\n");
        self.cluster
            .node(1)
            .write_file("/run/next", next.as_bytes(), 0o600)
            .await?;
        self.sh(
            1,
            "cman_tool --timeout 60 config push /run/next 2>&1 || echo refused",
        )
        .await
    }

    async fn refuse_missing_lun(&self) -> Result<()> {
        let output = self
            .push(&self.stack.config().replace("lun1", "lun1,/dev/lun9"))
            .await?;
        ensure!(output.contains("lun9 is missing"), "{output}");
        Ok(())
    }

    /// Without a list, that agent covers the shared groups, even where they are not started.
    async fn switch_to_fence_scsi(&self) -> Result<()> {
        let output = self
            .push(
                &self
                    .stack
                    .config()
                    .replace(DEVICE, "agent = 'fence_scsi'\n"),
            )
            .await?;
        ensure!(!output.contains("refused"), "{output}");
        let is_unfenced = "grep c0de /run/cluster/fence_scsi.key &&
            fence_tool storage status | grep 'n2 *key 0xc0de'";
        self.cluster
            .node(2)
            .wait_for_sh(is_unfenced, LIMIT)
            .await
            .map(drop)
    }

    async fn restart_target(&self) -> Result<()> {
        let fenced = self.stack.daemons(1)?.fenced;
        let since = fenced.position();
        self.sh(TARGET, "san restart").await?;
        fenced
            .wait_for_line_after(since, LIMIT, |it| it.contains("registering"))
            .await?;
        self.wait_for_protection(2).await
    }

    /// Waits for a fencing, checks that the victim's completed writes are there, and erases them.
    async fn take_over(&mut self, victim: u32, written: u64) -> Result<()> {
        self.guests.remove(&victim);
        let (heir, words) = (
            victim % 3 + 1,
            format!("fenced node={victim} name=n{victim} how=agent"),
        );
        self.stack
            .daemons(heir)?
            .fenced
            .wait_for_line(LIMIT, |it| it.contains(&words))
            .await?;
        let found: u64 = self
            .sh(heir, &format!("head -c 16 /mnt/{victim}"))
            .await?
            .trim()
            .parse()?;
        ensure!(
            found >= written,
            "the image has write {found}, but {written} had completed"
        );
        let erase =
            format!("dd if=/dev/zero of=/mnt/{victim} bs=4k count=1 oflag=direct conv=notrunc");
        self.sh(heir, &erase).await?;
        self.check_guests().await
    }

    async fn wait_for_reboot(&self, id: u32, boot: impl Future<Output = Result<()>>) -> Result<()> {
        let node = self.cluster.node(id);
        if node.kind().is_uml() {
            self_reboot::wait_and_power_cycle(node, LIMIT).await?;
        }
        boot.await
    }

    async fn rejoin(&mut self, id: u32) -> Result<()> {
        self.stack.start_on(id).await?;
        let is_erased = format!("dd if=/mnt/{id} bs=4k iflag=direct | cmp -n 4096 - /dev/zero");
        self.sh(id % 3 + 1, &is_erased).await?;
        self.start_guest(id).await
    }

    /// The victim keeps its storage, and learns from that alone that it must reboot.
    async fn partition(&mut self, victim: u32) -> Result<()> {
        let (written, boot) = (
            self.count(victim).await?,
            self.cluster.node(victim).next_boot(),
        );
        (1..=3)
            .filter(|it| *it != victim)
            .for_each(|peer| self.cluster.switch().cut(victim, peer));
        self.take_over(victim, written).await?;
        self.wait_for_reboot(victim, boot).await?;
        self.cluster.switch().heal_all();
        self.set_up(victim, "attach").await
    }

    /// A node registers while a path is down, and must then be able to write on that path alone.
    async fn rejoin_with_path_failures(&mut self, id: u32) -> Result<()> {
        self.sh(TARGET, "san down 1").await?;
        self.rejoin(id).await?;
        self.wait_for_protection(1).await?;
        self.sh(TARGET, "san down 2; san up 1").await?;
        self.wait_for_protection(1).await?;
        self.sh(TARGET, "san up 2").await?;
        self.wait_for_protection(2).await
    }

    async fn stall(&mut self, victim: u32) -> Result<()> {
        let (written, node) = (self.count(victim).await?, self.cluster.node(victim));
        let boot = node.next_boot();
        self.cluster.second_switch()?.cut(victim, TARGET);
        let warns =
            format!("cman_tool health | grep -A2 ^STORAGE_STALLED | grep 'n{victim} reports'");
        self.cluster.node(1).wait_for_sh(&warns, LIMIT).await?;
        // The victim may reboot before its own log has left the node.
        let survivor = self.stack.daemons(1)?.fenced;
        survivor
            .wait_for_line(LIMIT, |it| {
                it.contains(&format!("must be fenced node={victim}"))
                    && it.contains("has stalled, and")
            })
            .await?;
        self.take_over(victim, written).await?;
        self.cluster.second_switch()?.heal_all();
        self.wait_for_reboot(victim, boot).await?;
        self.set_up(victim, "attach").await?;
        self.rejoin(victim).await
    }

    async fn kill(&mut self, victim: u32) -> Result<()> {
        let written = self.count(victim).await?;
        self.cluster.node(victim).power_off().await?;
        self.take_over(victim, written).await
    }

    /// A group's LUN enters the set with the first active volume, and LVM waits for that.
    async fn share_volume_group(&self) -> Result<()> {
        let rules = include_bytes!("../../../tools/packaging/etc/shared-volumes.rules");
        let path = "/usr/lib/udev/rules.d/90-conclave-volumes.rules";
        self.cluster.node(1).write_file(path, rules, 0o644).await?;
        let script = "modprobe dm-mod; mkdir -p /run/lvm; ln -s $(command -v fence_tool) /usr/sbin
            udevadm control --reload || /usr/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1
            echo 'global { use_lvmlockd = 1 }' >/etc/lvm/lvmlocal.conf
            lvmlockd; until lvmlockctl -i; do sleep 0.2; done
            vgcreate -y --shared --locktype dlm guests $(realpath /dev/lun2)
            [ $(fence_tool storage status | grep -c users) = 1 ]
            lvcreate --zero n --size 8M --name first guests
            fence_tool storage status | grep -A1 guests | grep 'key 0x'
            vgchange --activate n guests; vgchange --lockstop guests";
        self.sh(1, script).await.map(drop)
    }

    async fn release(&self) -> Result<()> {
        let release = "fence_tool storage release --yes /dev/lun2";
        self.sh(1, &format!("{release} 2>&1 | grep 'uses LUN'"))
            .await?;
        for (id, guest) in &self.guests {
            guest.kill(9).await?;
            guest.wait(LIMIT).await?;
            self.sh(*id, "umount /mnt").await?;
        }
        let node = self.cluster.node(1);
        node.wait_for_sh("! fence_tool storage status | grep gfs2", LIMIT)
            .await?;
        self.sh(1, release).await?;
        node.wait_for_sh(
            "[ $(fence_tool storage status | grep -c users) = 1 ]",
            LIMIT,
        )
        .await
        .map(drop)
    }
}
