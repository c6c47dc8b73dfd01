// SPDX-License-Identifier: GPL-2.0-only
//! Performs the steps of [`watchdog_core::fencing`]: queries to cmand, and disk I/O.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::config;
use cmand_client::Reply;
use cmand_client::Request;
use fence_agent::Level;
use fence_agent::Progress;
use fenced_client::Answer;
use fenced_client::Tested;
use fenced_core::BootId;
use fenced_core::NodeId;
use pill_disk::Disks;
use watchdog_core::Armed;
use watchdog_core::Lease;
use watchdog_core::Terms;
use watchdog_core::fencing::Attempt;
use watchdog_core::fencing::Step;
use watchdog_core::marks::Claim;
use watchdog_core::protocol;
use watchdog_core::protocol::DAEMON;
use watchdog_core::protocol::DiskStatus;

use crate::queries::Cmand;
use crate::queries::Probe;

/// The timeout of a query to fenced-watchdog.
const HOLDER_LIMIT: Duration = Duration::from_secs(5);

/// How long a plan waits for cmand; less than the default timeout of `fence_tool`.
const TERMS_LIMIT: Duration = Duration::from_secs(2);

/// The fence method of `[watchdog]`.
#[derive(Debug)]
pub(crate) struct Watchdog {
    config: config::Watchdog,
    /// The name of this node.
    sender: String,
    disks: Option<Arc<Disks>>,
}

impl Watchdog {
    pub(crate) fn new(config: &config::Watchdog, sender: &str) -> Result<Self, pill_disk::Error> {
        let disks = (!config.disks.is_empty()).then(|| Disks::new(&config.disks));
        Ok(Self {
            config: config.clone(),
            sender: sender.to_owned(),
            disks: disks.transpose()?.map(Arc::new),
        })
    }

    pub(crate) fn config(&self) -> &config::Watchdog {
        &self.config
    }

    /// The announcement of an attempt.
    pub(crate) fn progress(&self, level: &Level) -> Progress {
        Progress {
            method: level.name.clone(),
            device: self.config.device_name(),
            action: config::Action::Reboot,
            limit: level.limit(),
        }
    }

    /// Makes one attempt, after its announcement has been delivered.
    pub(crate) async fn fence(&self, name: &str, victim: &Probe) -> Result<(), String> {
        let (begun, boot) = (Instant::now(), victim.boot_id);
        let now = || fenced_core::Instant(elapsed_ms(begun));
        let mut attempt = Attempt::new(self.config.armed(name).disks);
        let (mut step, mut delivery) = (Step::FIRST, None);
        let timeout = self.config.disk_timeout;
        loop {
            step = match step {
                Step::Query { delay_ms, revoke } => {
                    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                    let (lease, claim) = query(&victim.cmand, victim.node, boot, revoke).await?;
                    tracing::debug!(node = %victim.node, ?lease, ?claim, "watchdog lease");
                    attempt.handle_lease(now(), lease, claim)
                }
                Step::Deliver(claim) => {
                    let (to, from) = (name.to_owned(), self.sender.clone());
                    let result = self.on_disks(move |it| it.deliver((&to, claim), &from, timeout));
                    delivery = Some(result.await?.map_err(|error| error.to_string())?);
                    let text = "poison pill written, unless the node has rebooted";
                    tracing::info!(node = %victim.node, name, "{text}");
                    attempt.handle_delivery(now())
                }
                Step::Verify(claim) => {
                    let delivery = delivery
                        .take()
                        .expect("a delivery precedes its verification");
                    let outcome = self.on_disks(move |it| it.verify(&delivery, claim, timeout));
                    Attempt::conclude(outcome.await?)
                }
                Step::Done(result) => return result.map_err(|failure| failure.to_string()),
            };
        }
    }

    /// Checks that a node has armed with the configured settings, and that all disks are shared
    /// with it and writable. `holder` is the socket of fenced-watchdog.
    pub(crate) async fn test(
        &self,
        cmand: &Cmand,
        holder: PathBuf,
        node: NodeId,
        name: String,
    ) -> Tested {
        let begun = Instant::now();
        let failure = self.check(cmand, holder, node, name).await.err();
        Tested {
            method: self.config.method().to_owned(),
            device: self.config.device_name(),
            agent: DAEMON.to_owned(),
            action: config::Action::Monitor.name().to_owned(),
            answer: failure.as_ref().map_or(Answer::Answers, |_| Answer::Failed),
            failure: failure.unwrap_or_default(),
            took_ms: elapsed_ms(begun),
        }
    }

    async fn check(
        &self,
        cmand: &Cmand,
        holder: PathBuf,
        node: NodeId,
        name: String,
    ) -> Result<(), String> {
        let (lease, claim) = query(cmand, node, None, false).await?;
        if !armed(lease).is_some_and(|armed| self.config.is_in_effect(&name, armed)) {
            return Err(format!(
                "{name} is not known to have armed its watchdog with the configured settings; see \
                 `cman_tool status`"
            ));
        }
        self.check_disks(name, claim).await?;
        if self.disks.is_none() {
            return Ok(());
        }
        // Only the holder writes to the disks all the time.
        let call = cluster_rt::client::call::<_, protocol::Status, ()>;
        let status =
            blocking(move || call(DAEMON, &holder, HOLDER_LIMIT, &protocol::Request::Status));
        let status = status.await?.map_err(|error| error.to_string())?;
        none_of(status.disks.iter().filter_map(DiskStatus::warning))
    }

    /// Checks that every disk has a slot for this node, fits the configuration, and has evidence
    /// for the claim.
    pub(crate) async fn check_disks(
        &self,
        name: String,
        claim: Option<Claim>,
    ) -> Result<(), String> {
        if self.disks.is_none() {
            return Ok(());
        }
        let wait_ms = self.config.terms.wait_ms();
        let errors = self
            .on_disks(move |it| it.check(&name, wait_ms, claim))
            .await?;
        none_of(errors.iter().map(ToString::to_string))
    }

    async fn on_disks<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Disks) -> T + Send + 'static,
    ) -> Result<T, String> {
        let disks = self.disks.clone().ok_or("no disks are configured")?;
        blocking(move || job(&disks)).await
    }
}

fn none_of(errors: impl Iterator<Item = String>) -> Result<(), String> {
    let text = Vec::from_iter(errors).join("; ");
    text.is_empty().then_some(()).ok_or(text)
}

fn armed(lease: Lease) -> Option<Armed> {
    match lease {
        Lease::Unarmed => None,
        Lease::Pending(armed) => armed,
        Lease::Revoked { armed, .. } => Some(armed),
    }
}

/// The terms that a node has armed, if cmand can tell at once. For plans and announcements only.
pub(crate) async fn armed_terms(cmand: &Cmand, node: NodeId) -> Option<Terms> {
    let answer = tokio::time::timeout(TERMS_LIMIT, query(cmand, node, None, false)).await;
    let (lease, _) = answer.ok()?.ok()?;
    Some(armed(lease)?.terms)
}

pub(crate) fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let result = tokio::task::spawn_blocking(job).await;
    result.map_err(|error| error.to_string())
}

async fn query(
    cmand: &Cmand,
    node: NodeId,
    boot_id: Option<BootId>,
    revoke: bool,
) -> Result<(Lease, Option<Claim>), String> {
    let request = Request::PillLease {
        node,
        boot_id,
        revoke,
    };
    match cmand.ask(request).await {
        Ok(Reply::PillLease(lease, claim)) => Ok((lease, claim)),
        Ok(_) => Err("the reply of cmand does not fit the request".to_owned()),
        Err(error) => Err(format!("cannot query the watchdog lease: {error}")),
    }
}
