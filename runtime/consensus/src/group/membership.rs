//! Creates (founds) a new cluster, refuses data from other clusters, and replaces members that have lost their disks.
//!
//! A node with an empty disk cannot know whether it has voted before, so it must not reuse an earlier member ID. It generates a random
//! member ID, stores the ID, and keeps sending [`Hello`] messages until it is a voter and knows a leader. There are two possible outcomes:
//!
//! - **All** nodes report empty disks and the same node list. The node with the lowest number then founds a cluster
//!   whose voters are exactly the member IDs that the nodes reported. A majority of empty disks would not be enough,
//!   because the remaining nodes could hold the data of an existing cluster.
//! - The leader of an existing cluster answers. The leader removes the node's previous member ID, adds the new one as a
//!   learner, and promotes the learner when it has caught up. These are ordinary membership changes, so each needs a
//!   majority of the voters that still have their disks.
//!
//! The leader proposes at most one of these changes for each `Hello` that it receives. The joining node keeps sending
//! `Hello`, so a new leader can continue a replacement without any state from the previous leader.

use crate::config::Config;
use crate::group::roster::Admission;
use crate::group::{Effect, Group, Role};
use crate::identity::{Cluster, ClusterId, Identity, IdentityError, Standing};
use crate::members::{ChangeKind, MemberChange, MemberId, member_id, node_id, raft_id};
use crate::message::{Body, Hello, Message, Route};
use crate::record::Record;
use crate::store::Store;
use machine::{Instant, LogPosition, NodeId, Seed};
use std::collections::BTreeMap;

/// While a node is not a voter or knows no leader, it sends a `Hello` to all nodes once in this many heartbeat intervals.
const HELLO_EVERY_HEARTBEATS: u32 = 2;

/// The state of a group that was made by [`Group::with_identity`].
pub(crate) struct Membership {
    /// The founding nodes of the cluster, in ascending order.
    nodes: Vec<NodeId>,
    /// The nodes that currently belong to the cluster.
    roster: BTreeMap<NodeId, Admission>,
    /// Whether the service has called `set_roster`. If it has, the cluster exists, and this node must not found a new one.
    has_roster: bool,
    identity: Identity,
    /// The ID of `identity.cluster`, cached because every message needs it.
    cluster_id: Option<ClusterId>,
    /// A random number that becomes [`Cluster::token`] if this node founds a cluster. If the data is from a release that did not store
    /// identities, the existing cluster takes its token from the founder with the lowest node number.
    token: u64,
    durability: Durability,
    /// The contents of the last `Hello` from each configured node that is reachable.
    peers: BTreeMap<NodeId, Peer>,
    /// The nodes to which a `Hello` must be sent. The value is true if that `Hello` requests a reply.
    outbox: BTreeMap<NodeId, bool>,
    next_hello_at: Instant,
    /// Whether [`Group::campaign`] was called. The call is remembered, because the first election cannot start until
    /// the founding nodes have joined the new cluster.
    pub(crate) wants_first_election: bool,
    error: Option<IdentityError>,
}

/// Whether the identity is on disk. No `Hello` is sent until the identity is durable, because other nodes rely on the identity that a
/// `Hello` announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Durability {
    Unwritten,
    Written(LogPosition),
    Durable,
}

struct Peer {
    member: MemberId,
    nodes: Vec<NodeId>,
    cluster: Option<ClusterId>,
    /// The log index that the peer must reach before it is promoted from learner to voter. The leader sets it to the commit index when it
    /// first checks the peer's progress. The value then stays fixed, because under constant load the peer might never catch up with a
    /// commit index that keeps advancing.
    promote_at: Option<u64>,
}

impl Membership {
    fn set_cluster(&mut self, cluster: Cluster) {
        self.cluster_id = Some(cluster.id());
        self.identity.cluster = Some(cluster);
        self.durability = Durability::Unwritten;
    }

    fn is_foreign(&self, peer: &Peer) -> bool {
        let is_other_cluster =
            self.cluster_id.zip(peer.cluster).is_some_and(|(ours, theirs)| !ours.matches(theirs));
        is_other_cluster || peer.nodes != self.nodes
    }

    /// Takes the identity from the replayed store, or creates one. Returns an error if the data does not fit the configuration.
    fn recover(&mut self, me: NodeId, store: &mut Store) -> Result<(), IdentityError> {
        match store.identity.take() {
            Some(stored) if stored.cluster.is_some() || node_id(stored.member) == Some(me) => {
                self.cluster_id = stored.cluster.as_ref().map(Cluster::id);
                self.identity = stored;
                self.durability = Durability::Durable;
            }
            // The data was written by a release that did not store identities. If the data has a snapshot, the
            // snapshot's members become the founders. Otherwise the configured nodes become the founders.
            None if store.hard.term > 0 => {
                let mut founders = [&store.base.voters[..], &store.base.learners].concat();
                founders.sort_unstable();
                self.identity.member = raft_id(me);
                let token = if founders.first() == Some(&raft_id(me)) { self.token } else { 0 };
                self.set_cluster(Cluster { founders, token });
            }
            Some(_) | None => {}
        }
        let cluster = self.identity.cluster.as_ref();
        if store.base.index == 0 {
            store.base.voters = cluster.map(|cluster| cluster.founders.clone()).unwrap_or_default();
        }
        if let Some(stored) = cluster.map(Cluster::nodes).filter(|stored| *stored != self.nodes) {
            return Err(IdentityError::OtherMembers { stored });
        }
        match node_id(self.identity.member).filter(|stored| *stored != me) {
            Some(stored) => Err(IdentityError::OtherNode { stored }),
            None => Ok(()),
        }
    }

    /// Returns the new cluster that this node should create, if any. A node creates a cluster only if it has the lowest number and no node
    /// belongs to a cluster yet.
    fn cluster_to_found(&self) -> Option<Cluster> {
        let (first, others) = self.nodes.split_first()?;
        if self.cluster_id.is_some() || self.has_roster || node_id(self.identity.member) != Some(*first) {
            return None;
        }
        let mut founders = vec![self.identity.member];
        for node in others {
            let peer =
                self.peers.get(node).filter(|peer| peer.cluster.is_none() && peer.nodes == self.nodes)?;
            founders.push(peer.member);
        }
        Some(Cluster { founders, token: self.token })
    }

    /// Returns an error if this node, rather than `peer`, is misconfigured. That is the case if the two nodes differ in
    /// their cluster or node list, and a majority of the nodes in the peer's cluster agree with the peer.
    fn conflict_with(&self, peer: &Peer) -> Option<IdentityError> {
        let theirs = peer.cluster.filter(|_| self.is_foreign(peer))?;
        let is_of_theirs =
            |other: &Peer| self.is_foreign(other) && other.cluster.is_some_and(|id| id.matches(theirs));
        let peers: Vec<NodeId> =
            self.peers.iter().filter(|(_, other)| is_of_theirs(other)).map(|(node, _)| *node).collect();
        let size = if self.has_roster { self.roster.len().max(peer.nodes.len()) } else { peer.nodes.len() };
        (2 * peers.len() > size).then(|| match peer.nodes == self.nodes {
            true => IdentityError::OtherCluster { peers },
            false => IdentityError::PeersHaveOtherMembers { members: peer.nodes.clone() },
        })
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn set_roster(&mut self, roster: BTreeMap<NodeId, Admission>) {
        self.peers.retain(|node, _| roster.contains_key(node));
        self.roster = roster;
        self.has_roster = true;
    }

    pub(crate) fn forget_peer(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }
}

impl Group {
    /// Creates a group that stores the node's identity (its member ID and cluster) with its records. A node that has lost its disk rejoins
    /// such a group automatically.
    ///
    /// `nodes` lists the founders in any order, and the list must stay the same for the life of the cluster. A new
    /// cluster forms when all founders are running with empty disks. Once the cluster exists, a node that starts with
    /// an empty disk gets a new internal member ID, joins as a learner, and votes once it has caught up. If the
    /// replayed records come from a group made by [`new`](Self::new), `nodes` is stored as the cluster's node list.
    ///
    /// `seed` must be different on every startup, because a new member ID is derived from it. Call
    /// [`greet`](Self::greet) when a link comes up, and check [`identity_error`](Self::identity_error) after `on_start`
    /// and after each message.
    ///
    /// # Panics
    /// Panics if `nodes` lacks `me`, lists a node twice, or contains node 65,535.
    #[must_use]
    pub fn with_identity(me: NodeId, nodes: &[NodeId], config: Config, seed: Seed) -> Self {
        assert!(nodes.contains(&me), "the list of nodes must contain this node");
        Self::with_founders(me, nodes, config, seed)
    }

    /// Like [`with_identity`](Self::with_identity), but `me` need not be among the founding `nodes`. A node that is not a founder joins
    /// when both its own [roster](Self::set_roster) and the leader's roster contain it.
    ///
    /// # Panics
    /// Panics if `nodes` is empty, lists a node twice, or contains node 65,535.
    #[must_use]
    pub fn with_founders(me: NodeId, nodes: &[NodeId], config: Config, seed: Seed) -> Self {
        let mut group = Self::new(me, nodes, &[], config, seed);
        let mut rng = seed.stream("identity");
        group.membership = Some(Membership {
            nodes: group.members().voters,
            roster: nodes.iter().map(|node| (*node, Admission::Voter)).collect(),
            has_roster: false,
            identity: Identity { member: member_id(me, &mut rng), cluster: None },
            cluster_id: None,
            token: rng.next_u64().max(1),
            durability: Durability::Unwritten,
            peers: BTreeMap::new(),
            outbox: BTreeMap::new(),
            next_hello_at: Instant::ZERO,
            wants_first_election: false,
            error: None,
        });
        group
    }

    /// Returns the reason why this node must not run, if any. If there is such a reason, the group neither logs nor
    /// sends anything, and the process should exit.
    #[must_use]
    pub fn identity_error(&self) -> Option<&IdentityError> {
        self.membership.as_ref()?.error.as_ref()
    }

    /// Returns the membership status of `node`, as far as the local node knows it. `node` may be the local node itself.
    #[must_use]
    pub fn standing(&self, node: NodeId) -> Standing {
        let voter_or_joining = |is_voter| if is_voter { Standing::Voter } else { Standing::Joining };
        let has_voter = || self.member_of(node).is_some_and(|member| self.is_voter(member));
        let Some(membership) = &self.membership else { return voter_or_joining(has_voter()) };
        let peer = membership.peers.get(&node);
        if !membership.roster.contains_key(&node) || peer.is_some_and(|peer| membership.is_foreign(peer)) {
            return Standing::Foreign;
        }
        if membership.cluster_id.is_none() {
            let has_cluster =
                membership.has_roster || membership.peers.values().any(|peer| peer.cluster.is_some());
            return if has_cluster { Standing::Joining } else { Standing::Founding };
        }
        voter_or_joining(match peer {
            Some(peer) => self.is_voter(peer.member),
            None if node == self.me => self.is_voter(self.id),
            None => has_voter(),
        })
    }

    /// Exchanges identities with `node`. The reply updates the [`standing`](Self::standing) that this group reports for
    /// `node`. Does nothing in a group made by [`new`](Self::new).
    pub fn greet(&mut self, node: NodeId) {
        if let Some(membership) =
            self.membership.as_mut().filter(|it| node != self.me && it.roster.contains_key(&node))
        {
            membership.outbox.insert(node, true);
        }
    }

    /// Sets this node's member ID and the store's initial voters from the replayed records.
    pub(crate) fn recover_identity(&mut self, store: &mut Store) {
        let Some(membership) = &mut self.membership else { return };
        membership.error = membership.recover(self.me, store).err();
        self.id = membership.identity.member;
    }

    /// Returns the cluster ID, or `None` if this node has no cluster yet. Outgoing messages carry this ID, and incoming
    /// messages must match it.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.membership.as_ref().map_or(Some(ClusterId::default()), |membership| membership.cluster_id)
    }

    pub(crate) fn on_hello(&mut self, from: NodeId, member: MemberId, hello: Hello) {
        let has_leader = self.leader().is_some();
        let Some(membership) = self.membership.as_mut().filter(|it| it.roster.contains_key(&from)) else {
            return;
        };
        if hello.wants_reply {
            membership.outbox.entry(from).or_insert(false);
        }
        let promote_at =
            membership.peers.get(&from).filter(|peer| peer.member == member).and_then(|peer| peer.promote_at);
        let nodes = hello.nodes.iter().copied().map(NodeId).collect();
        membership.peers.insert(
            from,
            Peer { member, nodes, cluster: hello.cluster.as_ref().map(Cluster::id), promote_at },
        );
        let peer = &membership.peers[&from];
        if membership.is_foreign(peer) {
            membership.error = membership.conflict_with(peer).filter(|_| !has_leader);
            return;
        }
        let Some(theirs) = hello.cluster else { return };
        match &membership.identity.cluster {
            // A node that is not a founder joins only after a `Hello` from a leader. A `Hello` from a single follower
            // is not enough, because that follower may have been started with the data of another cluster.
            None if hello.is_leader || theirs.founders.contains(&self.id) => self.enter_cluster(theirs),
            None => return,
            Some(ours) if ours.token == 0 && theirs.token != 0 => membership.set_cluster(theirs),
            Some(_) => {}
        }
        self.try_first_election();
        self.advance_replacement(from, member);
    }

    /// Restarts Raft with the founders as its voters. Until this call, Raft has no members and no state.
    fn enter_cluster(&mut self, cluster: Cluster) {
        self.start_raft(Store::new(cluster.founders.clone(), Vec::new()));
        self.effects.push_back(Effect::Members(self.members()));
        if let Some(membership) = &mut self.membership {
            membership.set_cluster(cluster);
        }
    }

    fn try_first_election(&mut self) {
        if self.term() == 0 && self.membership.as_ref().is_some_and(|it| it.wants_first_election) {
            self.campaign(self.time.now);
        }
    }

    /// On the leader, proposes the next change that is needed to make `node` a voter under the member ID `member`.
    fn advance_replacement(&mut self, node: NodeId, member: MemberId) {
        let admission = self.membership.as_ref().and_then(|it| it.roster.get(&node).copied());
        if self.role() != Role::Leader || self.is_voter(member) || admission == Some(Admission::Leaving) {
            return;
        }
        let (kind, member) = match self.member_of(node) {
            None => (ChangeKind::AddLearner, member),
            Some(previous) if previous != member => (ChangeKind::Remove, previous),
            Some(_) if admission == Some(Admission::Voter) && self.has_caught_up(node, member) => {
                (ChangeKind::AddVoter, member)
            }
            Some(_) => return,
        };
        // A refused change is proposed again at the node's next `Hello`.
        let _ = self.propose_change(MemberChange { kind, member });
    }

    fn has_caught_up(&mut self, node: NodeId, learner: MemberId) -> bool {
        let committed = self.committed();
        let matched = self.raft().raft.prs().get(learner).map_or(0, |progress| progress.matched);
        let peer = self.membership.as_mut().and_then(|membership| membership.peers.get_mut(&node));
        peer.is_some_and(|peer| matched >= *peer.promote_at.get_or_insert(committed))
    }

    /// Founds the cluster if all nodes are ready, logs a changed identity, and sends the `Hello` messages that are due.
    pub(crate) fn maintain_membership(&mut self, log: &mut dyn FnMut(&[u8]) -> LogPosition) {
        if let Some(cluster) = self.membership.as_ref().and_then(Membership::cluster_to_found) {
            self.enter_cluster(cluster);
            self.try_first_election();
        }
        if self.next_hello_at().is_some_and(|at| at <= self.time.now) {
            self.greet_all();
        }
        let is_leader = self.role() == Role::Leader;
        let Some(membership) = &mut self.membership else { return };
        if membership.durability == Durability::Unwritten {
            membership.durability =
                Durability::Written(log(&Record::Identity(membership.identity.clone()).write()));
        }
        if membership.durability != Durability::Durable {
            return;
        }
        for (to, wants_reply) in core::mem::take(&mut membership.outbox) {
            let nodes = membership.nodes.iter().map(|node| node.0).collect();
            let hello = Hello { nodes, cluster: membership.identity.cluster.clone(), is_leader, wants_reply };
            let route = Route { from: self.id, ..Route::default() };
            self.effects.push_back(Effect::Send {
                to,
                message: Message { term: 0, route, body: Body::Hello(hello) },
            });
        }
    }

    fn greet_all(&mut self) {
        let Some(membership) = &mut self.membership else { return };
        membership.next_hello_at = self.time.now + self.config.heartbeat * HELLO_EVERY_HEARTBEATS;
        membership
            .outbox
            .extend(membership.roster.keys().filter(|node| **node != self.me).map(|node| (*node, true)));
    }

    /// Returns the time of the next periodic `Hello` to all nodes, or `None` if this node is a voter and knows a
    /// leader.
    pub(crate) fn next_hello_at(&self) -> Option<Instant> {
        let membership = self.membership.as_ref()?;
        (self.leader().is_none() || !self.is_voter(self.id)).then_some(membership.next_hello_at)
    }

    pub(crate) fn on_identity_logged(&mut self, upto: LogPosition) {
        if let Some(membership) = &mut self.membership
            && matches!(membership.durability, Durability::Written(position) if position <= upto)
        {
            membership.durability = Durability::Durable;
            self.greet_all();
        }
    }
}
