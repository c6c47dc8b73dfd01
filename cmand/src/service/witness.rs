// SPDX-License-Identifier: GPL-2.0-only
//! Carries the core's petitions to the quorum witness, and reports whether it is reachable.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use cluster_rt::config;
use cluster_rt::config::Config;
use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::key::random;
use cmand_client::WitnessState;
use cmand_core::Petition;
use cmand_core::seal::Secret;
use nix::sys::socket::MsgFlags;
use tokio::net::UdpSocket;
use witness_core::Client;
use witness_core::EnrolmentId;
use witness_core::Health;
use witness_core::Outcome;
use witness_core::Request;
use witness_core::wire::DATAGRAM_LIMIT;
use witness_core::wire::Nonces;

use super::heuristics::Heuristics;
use crate::clock::clock;
use crate::commands::Command;
use crate::convert;
use crate::store::key_file;

#[derive(Default)]
pub(super) struct Witness {
    /// The active settings, and the link or the reason why there is none.
    active: Option<(config::Witness, Result<Link, String>)>,
    /// The core's unanswered petition.
    petition: Option<Petition>,
}

impl Witness {
    /// Applies the active configuration and key. A working link to the same witness stays.
    pub(super) fn follow(&mut self, config: &Config, key: &Secret) {
        let new = config.quorum.witness.as_ref();
        if matches!(&self.active, Some((settings, Ok(_))) if Some(settings) == new) {
            return;
        }
        self.active = new.map(|settings| (settings.clone(), Link::new(settings, key)));
        if let Some(warning) = self.warning() {
            tracing::error!("{warning}");
        }
        self.set_petition(self.petition.clone(), config);
    }

    pub(super) fn set_petition(&mut self, petition: Option<Petition>, config: &Config) {
        self.petition = petition;
        let Some((settings, Ok(link))) = &mut self.active else {
            return;
        };
        link.delayed = None;
        link.client.ping(clock());
        let Some(petition) = self
            .petition
            .as_ref()
            .filter(|it| it.witness == settings.id)
        else {
            return;
        };
        let timeout = Duration::from_millis(config.heuristics_timeout_ms().into());
        let request = convert::witness_request(petition);
        link.return_ms = config.witness_return_ms().into();
        match Heuristics::start(&settings.heuristics, timeout) {
            Some(heuristics) => link.delayed = Some((heuristics, request)),
            None => link.client.ask(clock(), request, link.return_ms),
        }
    }

    /// Pings, so that the core learns at once if the witness would refuse the new view.
    pub(super) fn handle_view(&mut self) {
        if let (Some((_, Ok(link))), None) = (&mut self.active, &self.petition) {
            link.client.ping(clock());
        }
    }

    /// Waits for the next input for the core. Safe to cancel.
    pub(super) async fn next(&mut self) -> Command {
        let Some((settings, Ok(link))) = &mut self.active else {
            return pending().await;
        };
        match link.next().await {
            Outcome::Recorded(view) => Command::WitnessRecorded(settings.id, view),
            Outcome::Decided(request, is_granted) => {
                let asked = self
                    .petition
                    .take_if(|it| convert::witness_request(it) == request);
                Command::WitnessAnswered(asked.expect("only the open petition is sent"), is_granted)
            }
        }
    }

    pub(super) fn status(&self) -> Option<cmand_client::Witness> {
        let (settings, link) = self.active.as_ref()?;
        Some(cmand_client::Witness {
            address: settings.address.to_string(),
            id: EnrolmentId(settings.id).to_string(),
            state: match link.as_ref().map(|link| link.client.health()) {
                Ok(Health::Unknown) => WitnessState::Unknown,
                Ok(Health::Ready) => WitnessState::Ready,
                Ok(Health::Unreachable) => WitnessState::Unreachable,
                Ok(Health::Unwritable | Health::Rejected(_)) | Err(_) => WitnessState::Unusable,
            },
        })
    }

    pub(super) fn warning(&self) -> Option<String> {
        match &self.active.as_ref()?.1 {
            Ok(link) => link.warning(),
            Err(reason) => Some(reason.clone()),
        }
    }
}

struct Link {
    address: SocketAddr,
    client: Client,
    /// Connected to the witness, and open only while a reply is awaited.
    socket: Option<UdpSocket>,
    /// A request that waits for the heuristics.
    delayed: Option<(Heuristics, Request)>,
    /// [`Config::witness_return_ms`], as of the last petition.
    return_ms: u64,
}

impl Link {
    fn new(settings: &config::Witness, cluster_key: &Secret) -> Result<Self, String> {
        let key = key_file::witness_key(&cluster_key.0, settings)?;
        let nonces = Nonces::new(random().map_err(|error| error.to_string())?);
        Ok(Self {
            address: settings.address,
            client: Client::new(EnrolmentId(settings.id), key, nonces),
            socket: None,
            delayed: None,
            return_ms: 0,
        })
    }

    fn warning(&self) -> Option<String> {
        let (address, health) = (self.address, self.client.health());
        let is_good = matches!(health, Health::Unknown | Health::Ready);
        (!is_good).then(|| format!("the witness at {address} {health}"))
    }

    async fn next(&mut self) -> Outcome {
        loop {
            let before = self.client.health();
            let outcome = self.step().await;
            if self.client.health() != before {
                match self.warning() {
                    // Rejections are not authenticated.
                    Some(_) if !cluster_rt::log::is_due("witness warnings", "") => {}
                    Some(warning) => {
                        tracing::warn!("{warning}");
                        events::publish(Event::new(Kind::Warning, warning));
                    }
                    None => {
                        tracing::info!(address = %self.address, "the witness is ready");
                        if before != Health::Unknown {
                            events::publish(Event::new(
                                Kind::WarningCleared,
                                "the witness is ready",
                            ));
                        }
                    }
                }
            }
            if let Some(outcome) = outcome {
                self.socket = None;
                return outcome;
            }
        }
    }

    async fn step(&mut self) -> Option<Outcome> {
        let mut buffer = [0; DATAGRAM_LIMIT];
        let received = async { self.socket.as_ref()?.recv(&mut buffer).await.ok() };
        let passed = async {
            self.delayed.as_mut()?.0.wait().await;
            self.delayed.take()
        };
        let wait = Duration::from_millis(self.client.next_timeout().since(clock()));
        // A new timer fires a tick later at best, and a busy service would cancel it every time.
        let due = async {
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
        };
        tokio::select! {
            Some(length) = received => {
                return self.client.handle_datagram(clock(), &buffer[..length]);
            }
            Some((_, request)) = passed => self.client.ask(clock(), request, self.return_ms),
            () = due => {
                if let Err(error) = self.send() {
                    tracing::trace!(%error, "cannot send to the witness");
                }
            }
        }
        None
    }

    /// An error closes the socket, whose source address may be gone. The client retransmits.
    fn send(&mut self) -> io::Result<()> {
        let Some(datagram) = self.client.handle_timeout(clock()) else {
            return Ok(());
        };
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => {
                let socket = cluster_rt::udp::connect(self.address)?;
                socket.set_nonblocking(true)?;
                UdpSocket::from_std(socket)?
            }
        };
        // tokio's `try_send` fails on a socket that its reactor has not polled yet.
        nix::sys::socket::send(socket.as_raw_fd(), datagram, MsgFlags::empty())?;
        self.socket = Some(socket);
        Ok(())
    }
}
