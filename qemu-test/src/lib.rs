// SPDX-License-Identifier: GPL-2.0-only
//! Clusters of virtual machines, and the scenarios that run on them.
//!
//! A [`cluster::Cluster`] has a few nodes of one [`spec::Kind`]: QEMU with the distribution's
//! kernel, or User Mode Linux. Their only network is a [`switch::Switch`] in this process, and
//! their fence agents use a [`power`] switch. A [`scenario::Scenario`] is a test on such clusters.
//!
//! Scenarios use the product only as built files ([`assets`]). Only the oracle links `dlm-core`.
//!
//! - Clusters are isolated: they have no host network interface and no listening port. Each channel
//!   to a machine is a socket pair that only this process and that machine hold.
//! - The runner stops its children by process id, and the kernel kills them if the runner dies.
//! - Any sign of a fault in a node's kernel log fails the scenario immediately ([`console`]).

pub mod any_stack;
pub mod assets;
pub mod bench;
mod bmc;
mod cables;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod console;
pub mod control;
mod disk_log;
pub mod distribution;
pub mod evidence;
mod exporter;
mod initramfs;
mod machine;
pub mod node;
pub mod oracle;
mod pacemaker;
pub mod power;
mod provider;
mod qmp;
pub mod run;
mod san;
pub mod scenario;
pub mod scenarios;
mod session;
pub mod shared_fs;
pub mod spec;
pub mod stack;
pub mod switch;
