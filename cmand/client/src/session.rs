// SPDX-License-Identifier: GPL-2.0-only
//! A client's membership of one group, without I/O.

use crate::Event;
use crate::NodeId;
use crate::Request;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Outside,
    Joined,
    Leaving,
    Ended,
}

/// Makes the requests of a group member, and follows its membership. The caller sends them.
#[derive(Debug)]
pub struct Session {
    node: NodeId,
    group: String,
    stage: Stage,
}

impl Session {
    /// A client on this node that has not joined yet.
    #[must_use]
    pub fn new(node: NodeId, group: &str) -> Self {
        Self {
            node,
            group: group.to_owned(),
            stage: Stage::Outside,
        }
    }

    /// The first request on a connection. With `answers`, cmand evicts the node if the client stops
    /// sending the results of [`Self::handle_event`].
    #[must_use]
    pub fn subscribe(client: &str, answers: bool) -> Request {
        let client = client.to_owned();
        Request::Subscribe { client, answers }
    }

    fn advance(&mut self, from: Stage, to: Stage) -> Option<String> {
        (self.stage == from).then(|| {
            self.stage = to;
            self.group.clone()
        })
    }

    /// The request to join, unless it was already made.
    pub fn join(&mut self) -> Option<Request> {
        self.advance(Stage::Outside, Stage::Joined)
            .map(|group| Request::GroupJoin { group })
    }

    /// The same for a client that holds nothing.
    pub fn join_stateless(&mut self) -> Option<Request> {
        self.advance(Stage::Outside, Stage::Joined)
            .map(|group| Request::GroupJoinStateless { group })
    }

    /// Allows another join, after cmand has refused one or the connection was lost.
    pub fn reset(&mut self) {
        if self.stage != Stage::Ended {
            self.stage = Stage::Outside;
        }
    }

    /// The request to send a message, unless cmand would refuse it.
    #[must_use]
    pub fn send(&self, payload: Vec<u8>) -> Option<Request> {
        let group = self.is_joined().then(|| self.group.clone())?;
        Some(Request::GroupSend { group, payload })
    }

    /// The request to leave, if one is needed. A client that disconnects while it
    /// [is leaving](Self::is_leaving) can count as failed.
    pub fn leave(&mut self) -> Option<Request> {
        self.advance(Stage::Joined, Stage::Leaving)
            .map(|group| Request::GroupLeave { group })
    }

    /// Follows an event, and returns the answer that it needs.
    pub fn handle_event(&mut self, event: &Event) -> Option<Request> {
        let is_out = matches!(event, Event::Group(it)
            if it.group == self.group && !it.members.contains(&self.node));
        if is_out || matches!(event, Event::Expelled { .. }) {
            self.stage = Stage::Ended;
        }
        matches!(event, Event::Ping).then_some(Request::Pong)
    }

    /// Whether the client has asked to join, and not to leave.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.stage == Stage::Joined
    }

    /// Whether its leave is not delivered yet.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.stage == Stage::Leaving
    }

    /// Whether it has left, or its node is expelled.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Discards events until the leave is delivered, which needs quorum.
    ///
    /// # Errors
    /// The connection has failed.
    #[cfg(feature = "tokio")]
    pub async fn finish_leave(
        &mut self,
        receiver: &mut crate::client::Receiver<crate::Reply, Event>,
    ) -> Result<(), crate::CallError> {
        while self.is_leaving() {
            if let crate::client::ServerFrame::Event(event) = receiver.next().await? {
                self.handle_event(&event);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(group: &str, member: u32) -> Event {
        Event::Group(crate::GroupView {
            group: group.into(),
            number: 1,
            view: 1,
            members: vec![NodeId(member)],
            joined: vec![],
            departed: vec![],
            lost: vec![],
        })
    }

    #[test]
    fn a_leave_ends_with_the_view_that_lacks_this_node() {
        let mut session = Session::new(NodeId(1), "a");
        assert!(session.leave().is_none() && session.join().is_some() && session.join().is_none());
        session.reset();
        assert!(session.join().is_some() && session.send(vec![1]).is_some());
        assert!(session.leave().is_some() && session.send(vec![1]).is_none());
        for event in [view("a", 1), view("b", 2), view("a", 2)] {
            assert!(session.is_leaving());
            session.handle_event(&event);
        }
        session.reset();
        assert!(session.has_ended() && session.join().is_none());
    }
}
