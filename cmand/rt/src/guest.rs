// SPDX-License-Identifier: GPL-2.0-only
//! Detects a virtual machine.

/// Words by which hypervisors identify themselves in the firmware's vendor and product names.
const PLATFORMS: [&str; 7] = [
    "Amazon EC2",
    "Google Compute Engine",
    "KVM",
    "OpenStack",
    "QEMU",
    "VMware",
    "Virtual",
];

/// Whether this machine is a guest.
#[must_use]
pub fn is_this_machine() -> bool {
    is_guest(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// Whether a machine is a guest. `read` returns the content of a file; empty if there is none.
pub fn is_guest(read: impl Fn(&str) -> String) -> bool {
    let cpus = read("/proc/cpuinfo");
    // On x86 the processor's flags are conclusive, also for a cloud's bare-metal instances.
    if let Some(flags) = cpus.lines().find(|line| line.starts_with("flags")) {
        return flags.split_whitespace().any(|flag| flag == "hypervisor");
    }
    let firmware = read("/sys/class/dmi/id/sys_vendor") + &read("/sys/class/dmi/id/product_name");
    PLATFORMS.iter().any(|name| firmware.contains(name))
        || !read("/sys/hypervisor/type").is_empty()
        || !read("/proc/device-tree/hypervisor/compatible").is_empty()
}
