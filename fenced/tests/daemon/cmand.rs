// SPDX-License-Identifier: GPL-2.0-only
//! A cmand that the test plays for one fenced: it delivers what the daemon sends to its group.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering;

use cluster_rt::server::ClientId;
use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cmand_client::BootId;
use cmand_client::Event;
use cmand_client::GroupView;
use cmand_client::NodeId;
use cmand_client::Reply;
use cmand_client::Request;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::mpsc::unbounded_channel;

use crate::lab::LIMIT;
use crate::lab::member;
use crate::lab::view;

/// The daemons' messages about runs, debts, storage and saved state: delivered, and of no interest
/// to tests of other things.
const HOUSEKEEPING: [&str; 7] = [
    r#""message":{"suspects""#,
    r#""message":{"begin""#,
    r#""message":{"end""#,
    r#""message":{"knows""#,
    r#""message":{"open""#,
    r#""message":{"owes""#,
    r#""message":{"recall""#,
];

/// The test's side; a task serves the daemon.
pub(crate) struct Cmand {
    events: UnboundedSender<Event>,
    requests: UnboundedReceiver<Request>,
    /// How often it says that a node lives that was said to be fenced.
    lives: Arc<AtomicU32>,
    /// Whether housekeeping is delivered; the test gets it otherwise.
    pub(crate) delivers: Arc<AtomicBool>,
    /// The number and the members of the view that a joining daemon is given.
    pub(crate) view: (u64, &'static [u32]),
}

impl Cmand {
    pub(crate) fn bind(dir: &Path) -> Self {
        let server = Server::bind(&dir.join("cmand.sock")).unwrap();
        let (events, said) = unbounded_channel();
        let (asked, requests) = unbounded_channel();
        let lives = Arc::new(AtomicU32::new(0));
        let delivers = Arc::new(AtomicBool::new(true));
        let played = Played {
            server,
            client: None,
            asked,
            lives: Arc::clone(&lives),
            delivers: Arc::clone(&delivers),
        };
        tokio::spawn(played.serve(said));
        Self {
            events,
            requests,
            lives,
            delivers,
            view: (1, &[1, 2, 3]),
        }
    }

    pub(crate) fn let_live(&self, times: u32) {
        self.lives.store(times, Ordering::SeqCst);
    }

    pub(crate) fn lives(&self) -> u32 {
        self.lives.load(Ordering::SeqCst)
    }

    pub(crate) fn say(&self, event: Event) {
        self.events.send(event).unwrap();
    }

    /// Serves until the daemon has joined its group, then gives it a view.
    pub(crate) async fn admit(&mut self) {
        self.admit_to(1).await;
    }

    /// The same with this number of the group view.
    pub(crate) async fn admit_to(&mut self, number: u64) {
        self.until_it_joins().await;
        self.let_in(number);
    }

    /// Waits until the daemon wants to join its group.
    pub(crate) async fn until_it_joins(&mut self) {
        loop {
            if let Request::GroupJoin { group } = self.request().await {
                assert_eq!(group, "fence:default");
                break;
            }
        }
    }

    /// Gives it a view, and the group with this number of its view.
    pub(crate) fn let_in(&self, number: u64) {
        self.say(view(self.view.0, self.view.1, &[]));
        self.say(Event::Quorum {
            quorate: true,
            reason: String::new(),
        });
        self.say(Event::Group(GroupView {
            group: "fence:default".into(),
            number,
            view: self.view.0,
            members: vec![NodeId(1)],
            joined: vec![NodeId(1)],
            departed: Vec::new(),
            lost: Vec::new(),
        }));
        // The other members have saved nothing.
        let recall = fenced_core::wire::Message::Recall {
            content: fenced_core::snapshot::Contents::default(),
            is_last: true,
        };
        for from in [2, 3].map(NodeId) {
            self.say(Event::Message {
                group: "fence:default".into(),
                from,
                payload: recall.encode().unwrap(),
            });
        }
    }

    /// The next request that says something.
    pub(crate) async fn request(&mut self) -> Request {
        let next = tokio::time::timeout(LIMIT, self.requests.recv()).await;
        next.unwrap().unwrap()
    }

    /// The nodes that cmand is next told to keep out.
    pub(crate) async fn kept_out(&mut self) -> Vec<(NodeId, Option<BootId>)> {
        loop {
            if let Request::KeepOut { nodes } = self.request().await {
                let nodes = nodes.iter().map(|kept| (kept.node, kept.boot_id));
                return nodes.collect();
            }
        }
    }

    /// The delivery of the next group message, which the test makes later.
    pub(crate) async fn held(&mut self) -> Event {
        loop {
            if let Request::GroupSend { group, payload } = self.request().await {
                let from = NodeId(1);
                return Event::Message {
                    group,
                    from,
                    payload,
                };
            }
        }
    }

    /// Delivers the barrier of an operator's command, and then the command, which it returns.
    pub(crate) async fn relay_command(&mut self) -> String {
        self.relay().await;
        self.relay().await
    }

    /// Delivers the next group message back and returns it.
    pub(crate) async fn relay(&mut self) -> String {
        loop {
            if let Request::GroupSend { group, payload } = self.request().await {
                let text = String::from_utf8(payload.clone()).unwrap();
                self.say(Event::Message {
                    group,
                    from: NodeId(1),
                    payload,
                });
                return text;
            }
        }
    }
}

/// A cmand that the test plays on a real control socket.
struct Played {
    server: Server<Request>,
    /// The client that has subscribed, if any.
    client: Option<ClientId>,
    asked: UnboundedSender<Request>,
    lives: Arc<AtomicU32>,
    delivers: Arc<AtomicBool>,
}

impl Played {
    async fn serve(mut self, mut said: UnboundedReceiver<Event>) {
        loop {
            tokio::select! {
                event = said.recv() => match (event, self.client) {
                    (Some(event), Some(client)) => self.server.event(client, event),
                    (Some(_), None) => {}
                    (None, _) => return,
                },
                input = self.server.next() => {
                    if let Input::Request { client, id, request, .. } = input {
                        self.answer(client, id, request);
                    }
                }
            }
        }
    }

    fn answer(&mut self, client: ClientId, id: u64, request: Request) {
        if let Request::Probe { node, boot_id } = &request {
            let boot = member(node.0).boot;
            assert!(boot_id.is_none_or(|asked| asked == boot));
            let alive = self.lives.load(Ordering::SeqCst);
            self.lives.store(alive.saturating_sub(1), Ordering::SeqCst);
            self.server.reply(client, id, Ok(Reply::Alive(alive > 0)));
            return;
        }
        self.server.reply(client, id, Ok(Reply::Done));
        let nobody_ended = matches!(&request, Request::WatchEnded { ended } if ended.is_empty());
        let nobody_kept = matches!(&request, Request::KeepOut { nodes } if nodes.is_empty());
        let is_of_victims = matches!(&request, Request::KeepListed { .. });
        let is_evidence = matches!(&request, Request::WatchLate | Request::ReportedOff { .. });
        if nobody_ended || nobody_kept || is_of_victims || is_evidence {
            return;
        }
        if matches!(request, Request::GroupJoin { .. }) {
            self.client = Some(client);
        }
        if let Request::GroupSend { group, payload } = &request
            && self.delivers.load(Ordering::SeqCst)
            && is_housekeeping(payload)
        {
            let event = Event::Message {
                group: group.clone(),
                from: NodeId(1),
                payload: payload.clone(),
            };
            self.server.event(client, event);
            return;
        }
        // The test may have seen enough.
        let _ = self.asked.send(request);
    }
}

fn is_housekeeping(payload: &[u8]) -> bool {
    let text = String::from_utf8_lossy(payload);
    HOUSEKEEPING.iter().any(|words| text.contains(words))
}
