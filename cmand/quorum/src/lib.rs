// SPDX-License-Identifier: GPL-2.0-only
//! The quorum rule: which sets of nodes may decide a view, and which are quorate in one.
//!
//! The crate is pure arithmetic on votes. cmand's core enforces the rule; the configuration parser
//! and the tools use it to predict what the core will do.
//!
//! # The rule
//! The successor of a view V is one Paxos decision. A ballot decides when all its members have
//! promised and accepted, and one of these holds ([`Rule::decide`]):
//!
//! a. **Majority**: the members have more than half of the expected votes.
//! b. **Fencing** (two voters): they have exactly half, their voter is in V in the same
//!    incarnation, and the other voter of V has left cleanly or is confirmed fenced, in the
//!    incarnation and boot that V names.
//! c. **Tie-breaker**: they have exactly half, their voters are in V in the same incarnations, and
//!    one of them is the tie-breaker among the voters of V.
//! d. **Witness**: they have exactly half, their voters are in V in the same incarnations, V is
//!    quorate, and the witness has granted V to these voters. It grants a view to one set, durably.
//! e. **Unopposed**: like (d), but without a grant, because a voter of the other half is not in V
//!    or has left cleanly.
//! f. **Resumed** (more than two voters): they have exactly half, one voter is in V in the same
//!    incarnation, and every voter has stored that these voters were its last quorate view.
//!
//! A rule allows (b), or (c) and (f), or (d) to (f), and never a mixture.
//!
//! Otherwise the members may only drop nodes that left cleanly, and the new view is inquorate.
//! A ballot records what happened to each member of V, so every acceptor checks the same facts.
//!
//! The first view needs (a), so that nodes which start in different partitions do not form two
//! clusters. Both exceptions need an operator. One of two voters starts alone if the other is
//! fenced or confirmed to be off after this incarnation began. The half of (f) starts if unblocked.
//!
//! A member of a quorate view has quorum while it reaches a majority or, in a view decided by a
//! half, all voters of the view ([`Rule::votes_to_act`]).
//!
//! # Why V has only one quorate successor
//! Paxos makes two ballots decide the same value if they share a node that remembers the first.
//!
//! - *a and a* intersect. A node that restarted in between has forgotten the value, but has stored
//!   the number of the view, so the core knows that its promise is in doubt.
//! - *a and b*. With two voters, (a) includes both. If (a) is first, the survivor of (b) took part
//!   in the same incarnation, and remembers. If (b) is first, (a) includes the survivor, which
//!   remembers or is in doubt.
//! - *b and b*, one for each voter. Each accepted after the other's incarnation had ended, which is
//!   impossible. A node that has asked to leave never requests fencing, even before it learns that
//!   its leave was agreed.
//! - *a and c* intersect, and *c and c* share the tie-breaker, which V determines. The voters of
//!   (c) have not restarted since V, so they remember.
//! - *a and d or e* intersect in a voter that has not restarted before its half decided. So do two
//!   halves, unless they are complements and V has all voters. That leaves the next two cases.
//! - *Complements, and V's total order has no leave of a voter*. Both need (d), and only one has
//!   the grant. A grant never expires, so it does not matter when it arrives.
//! - *Complements, and it has one*. The voter with the first such leave promises to neither half.
//!   It asked to leave before any promise, because a promise freezes its order. Until it delivers
//!   its leave it has delivered no other, so it sees a ballot that needs (d), and a node that has
//!   asked to leave ignores those. Afterwards it ignores all ballots.
//!
//! An inquorate successor can coexist with a quorate one: a node learns that all others have left,
//! while these need one more view to complete their leave. Only (a) restores its quorum. Its
//! ballot need not intersect any other, so it never adopts a quorate value from an earlier ballot.
//!
//! The votes of a fenced node are never credited to a partition. If one of three nodes were fenced,
//! the other two could each count its vote, and both be quorate.
//!
//! # A half whose nodes restart
//! A node *marks* a half when it installs a quorate view of those voters, and durably clears the
//! mark before it accepts a quorate view with other voters or another rule. Less than the half
//! cannot be quorate, so the next such view needs a majority, which includes a node of the half.
//! While all of them have the mark, there is thus no such view. Two ballots of the half itself
//! share a voter that has not restarted. The witness plays no part. If a restarted node has voted
//! on a later view, the half still counts as outdated, because that view may have been decided.
//!
//! # Lost state
//! A node that has lost its stored number remembers nothing, and looks like a new one. A majority
//! decides the successor of V only if its other nodes alone intersect every set that could have
//! decided one ([`Rule::is_conclusive`]). That always holds if the continuing members have quorum
//! in V. The halves of (b) to (e) need no such check, because their voters have not restarted.
//!
//! # Changing nodes or votes
//! A new rule takes effect with a view W that has the same members as its predecessor V. The old
//! rule decides the successor of V, and the new rule that of W, so the argument above holds for
//! each decision. [`Rule::check_change`] checks conditions 2 to 4, and the core the rest:
//!
//! 1. The new configuration has all members of V, and all nodes that still have to be fenced.
//! 2. The members have a majority by the old rule, and each stores the new rule before it agrees.
//!    The other nodes can therefore never form a cluster with the old one.
//! 3. Every old majority intersects every set that can decide by the new rule ([`Rule::overlaps`]).
//!    Members install W at different times: while some act in V, the others cannot decide the
//!    successor of W. Nor can new nodes that got the configuration early form a cluster. With an
//!    odd total, one vote can change at a time.
//! 4. The members are quorate by the new rule, or the change would stop the cluster.
//!
//! A half that is quorate by (c) to (f) may also take votes from non-members, if that gives it a
//! majority. It intersects every old majority (2), and acts in V only with all its voters (3).
//!
//! If the new rule has two voters, one decides alone by (b). The other is fenced then, and the two
//! together intersect every old majority, so the rest of V cannot act.
//!
//! The identity of the witness is part of the rule, so only one witness is ever asked about a view.
//! Adding, replacing or removing it needs a majority, but no answer from either witness.
//!
//! # Absent nodes
//! Removing the votes of an absent node is such a change. The node knows only an older rule, but
//! cannot use it to form a second cluster:
//!
//! - Each rule was replaced by one of its own majorities, which stored the next rule (2). The nodes
//!   that know no later rule are a minority by theirs, however many changes followed.
//! - The cluster may return to an older rule, and then needs a majority by it to leave it again.
//!   Members that stored it may lose power before W is decided, and meet absent nodes. They have no
//!   majority by it while others can act by the current rule (3).
//! - A node that reaches one with a later rule receives that configuration, and forms no cluster
//!   with it before a view has admitted it. It has no votes in it while it is absent.
//! - A machine that lost its disk may be given an absent node's configuration, and complete an old
//!   majority. `wait_for_all` prevents this, so `last_man_standing` implies it. After a manual
//!   removal of votes, a replaced machine must be given the current configuration.
//!
//! A lost node keeps its votes until it has left or is fenced, so that a majority still knows that
//! it must be fenced. Between the last two voters (b) decides. The resulting view has no majority,
//! so no votes change until the other voter returns.

mod margin;
mod proposal;
mod rule;
mod ties;

pub use cmand_view::NodeId;

pub use margin::Survival;
pub use proposal::Ground;
pub use proposal::Proposal;
pub use proposal::Role;
pub use rule::ChangeError;
pub use rule::Rule;
pub use rule::majority;
pub use ties::Breaker;
pub use ties::Ties;
