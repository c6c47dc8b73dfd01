// SPDX-License-Identifier: GPL-2.0-only
//! The command line of a QEMU machine.

use anyhow::Result;
use guest_init::protocol::CONTROL_PORT;
use guest_init::protocol::POWER_PORT;

use super::Disk;
use super::MachineSpec;
use super::fd;
use super::mac_text;
use super::utf8;

/// Kernel words of every virtual machine. On a busy host an emulated machine may stand still for
/// as long as its kernel allows a timer: it would distrust the interrupt controller and panic
/// (`no_timer_check`), or miscalibrate its time stamp counter (the clock words).
///
/// `norandmaps`: QEMU translates a library again for each address, and keeps every translation on
/// a list for its page. Reusing such pages after a reset can stall a node for minutes.
const KERNEL_WORDS: &str = "quiet loglevel=5 no_timer_check norandmaps \
    random.trust_cpu=on printk.devkmsg=on node.link=eth0";

/// The clock of a machine that runs with the host.
const HOST_CLOCK: &str = "tsc=unstable clocksource=hpet";

/// The clock of a machine that counts instructions: the time stamp counter then counts them too,
/// and to read it costs one.
const OWN_CLOCK: &str = "tsc=reliable clocksource=tsc";

/// Where the kernel and its modules are, for traces: the last 2 GiB.
const KERNEL_ADDRESSES: &str = "0xffffffff80000000+0x7fffffff";

/// Program and arguments.
pub(super) fn arguments(spec: &MachineSpec, links: usize) -> Result<Vec<String>> {
    let mut line = Line::default();
    let platform = match spec.is_arm64 {
        true => line.begin_arm64(),
        false => line.begin_amd64(spec),
    };
    line.add(&["-name", &spec.name]);
    line.add(&["-nodefaults", "-no-user-config", "-display", "none"]);
    line.add(&["-m", &spec.memory_mib.to_string()]);
    // Without a hypervisor, the kernel does not count unplugged processors as possible.
    // With so many, emulation needs half a minute to free the kernel's boot code.
    let (present, online) = match spec.is_large {
        true => (
            128,
            format!(
                "maxcpus={} watchdog_thresh=60 rcupdate.rcu_cpu_stall_timeout=120",
                spec.cpus
            ),
        ),
        false => (spec.cpus, String::new()),
    };
    line.add(&["-smp", &present.to_string()]);
    line.add(&["-kernel", utf8(&spec.kernel)?]);
    line.add(&["-initrd", utf8(&spec.initramfs)?]);
    line.add(&[
        "-append",
        &format!("{platform} {KERNEL_WORDS} {online} {}", spec.append),
    ]);
    line.add_channel("monitor", fd::MONITOR);
    line.add(&["-mon", "chardev=monitor,mode=control"]);
    line.add_channel("console", fd::CONSOLE);
    line.add(&["-serial", "chardev:console"]);
    line.add(&["-device", "virtio-serial-pci"]);
    for (channel, number, port) in [
        ("control", fd::CONTROL, CONTROL_PORT),
        ("power", fd::POWER, POWER_PORT),
    ] {
        line.add_channel(channel, number);
        let device = format!("virtserialport,chardev={channel},name={port}");
        line.add(&["-device", &device]);
    }
    for (number, fd) in (0..links).zip(fd::NETWORKS..) {
        let network = format!("dgram,id=net{number},local.type=fd,local.str={fd}");
        let mac = mac_text(spec.mac, number)?;
        let card = format!("virtio-net-pci,netdev=net{number},mac={mac},romfile=");
        line.add(&["-netdev", &network, "-device", &card]);
    }
    if spec.has_watchdog {
        line.add(&["-device", "i6300esb"]);
    }
    if spec.has_tco {
        line.add(&["-machine", "q35", "-global", "ICH9-LPC.noreboot=false"]);
    }
    for disk in &spec.disks {
        line.add_disk(disk)?;
    }
    Ok(line.words)
}

#[derive(Default)]
struct Line {
    words: Vec<String>,
}

impl Line {
    /// Adds the program and the processor, and returns the kernel words that they need.
    fn begin_amd64(&mut self, spec: &MachineSpec) -> String {
        self.add(&["qemu-system-x86_64"]);
        let clock = if spec.counts_instructions {
            // Round robin is the only way of TCG to count.
            self.add(&["-accel", "tcg,thread=single", "-icount", "shift=0"]);
            OWN_CLOCK
        } else {
            // QEMU uses the first accelerator that works. Only TCG can trace instructions.
            if !spec.is_traced && super::kvm().is_ok() {
                self.add(&["-accel", "kvm"]);
            }
            self.add(&["-accel", "tcg,thread=multi"]);
            HOST_CLOCK
        };
        if spec.is_traced {
            self.add(&["-dfilter", KERNEL_ADDRESSES]);
        }
        self.add(&["-cpu", "max"]);
        format!("console=ttyS0 {clock}")
    }

    /// The same for arm64. Pointer authentication uses an algorithm that is fast to emulate.
    fn begin_arm64(&mut self) -> String {
        self.add(&["qemu-system-aarch64", "-machine", "virt"]);
        self.add(&["-cpu", "max,pauth-impdef=on,sve=off,sme=off"]);
        "console=ttyAMA0".to_owned()
    }

    fn add(&mut self, words: &[&str]) {
        self.words
            .extend(words.iter().map(|word| (*word).to_owned()));
    }

    fn add_channel(&mut self, id: &str, number: i32) {
        self.add(&["-chardev", &format!("socket,id={id},fd={number}")]);
    }

    /// A shared disk must show every machine what the others have written: no cache of ours, no
    /// lock on the file.
    fn add_disk(&mut self, disk: &Disk) -> Result<()> {
        let Disk {
            serial,
            path,
            is_shared,
        } = disk;
        let path = utf8(path)?.replace(',', ",,");
        let (mode, device_mode) = if *is_shared {
            ("cache=none", ",share-rw=on")
        } else {
            ("readonly=on", "")
        };
        let drive = format!("if=none,id={serial},format=raw,file.locking=off,{mode},file={path}");
        self.add(&["-drive", &drive]);
        let device = format!("virtio-blk-pci,drive={serial},serial={serial}{device_mode}");
        self.add(&["-device", &device]);
        Ok(())
    }
}
