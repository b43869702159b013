//! Keeps this node's peers, and its links (connections) to them, in step with the newest member list that it knows.
//!
//! The Raft log alone cannot deliver the list to every node. A node that was down may know none of the current members, and a removed node
//! receives no more entries. Every node therefore also announces its list and its own address. Only committed lists are announced, so a
//! receiver can adopt any newer list of its cluster.

use super::{CORE, Node};
use crate::config::Config;
use crate::members::member::Members;
use crate::members::{ListedNode, Location, MemberList, REMOVED};
use crate::message::{Cx, Message};
use crate::state_machine::LEVEL;
use consensus::ClusterId;
use core::time::Duration;
use machine::{Instant, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The minimum interval between repeated announcements. They are sent together with heartbeats, so they cause no additional wakeups.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(2);

/// How long a link to a removed node is kept, so that the node can learn of its removal.
const FAREWELL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Announcement {
    list: MemberList,
    /// The sender's own addresses.
    location: Location,
    has_leader: bool,
    /// The highest feature level that the sender supports.
    #[serde(default)]
    level: u32,
}

#[derive(Debug)]
pub(super) struct Discovery {
    /// The newest committed list, which may not be in this node's log yet.
    pub(super) list: MemberList,
    /// The addresses that members have announced for themselves.
    announced: BTreeMap<u16, Location>,
    /// The removed nodes to which this node has a link, each with the time at which the link is dropped.
    removed: BTreeMap<u16, Instant>,
    /// The nodes to which this node's link is currently up, including nodes that are not members.
    links_up: BTreeSet<NodeId>,
    announce_at: Instant,
}

impl Discovery {
    pub(super) fn new(config: &Config) -> Self {
        let list = config
            .cluster
            .joined
            .clone()
            .unwrap_or_else(|| MemberList::of_founders(&config.cluster.members, &config.cluster.links));
        Self {
            list,
            announced: BTreeMap::new(),
            removed: BTreeMap::new(),
            links_up: BTreeSet::new(),
            announce_at: Instant::ZERO,
        }
    }

    pub(super) fn on_link(&mut self, node: NodeId, is_up: bool) {
        if is_up {
            self.links_up.insert(node);
            self.announce_at = Instant::ZERO;
        } else {
            self.links_up.remove(&node);
        }
    }
}

impl Node {
    /// Returns the newest list of members that this node knows.
    pub(crate) fn member_list(&self) -> &MemberList {
        &self.discovery.list
    }

    /// Returns the addresses of a member. Addresses in this node's own configuration take precedence over the addresses that the member has
    /// announced, which in turn take precedence over those in the member list.
    pub(super) fn location_of(&self, node: &ListedNode) -> Location {
        let configured = self.config.cluster.member(NodeId(node.id));
        let configured = configured.map(|member| Location::configured(member, &self.config.cluster.links));
        let location = configured.as_ref().or(self.discovery.announced.get(&node.id));
        location.unwrap_or(&node.location).or_host_of(&node.location.http)
    }

    /// Adopts the list in the replicated state, if it is newer.
    pub(super) fn follow_stored_members(&mut self, cx: &mut impl Cx) {
        if !self.storage.has_failed && self.store.topics.members.version > self.discovery.list.version {
            self.adopt_members(self.store.topics.members.clone(), cx);
        }
    }

    fn adopt_members(&mut self, list: MemberList, cx: &mut impl Cx) {
        let previous = core::mem::replace(&mut self.discovery.list, list);
        if self.member_list().get(self.me.node.0).is_none() {
            self.halt(cx);
            self.log("Has been removed from the cluster");
            return (self.config.process.on_removed)(REMOVED);
        }
        self.on_members_changed(&previous, cx.now());
        self.connect_members(cx);
        self.discovery.announce_at = Instant::ZERO;
        self.announce(cx);
    }

    /// Applies the member list to `members`, the peers, the links, and the set of nodes that the Raft group admits.
    pub(super) fn connect_members(&mut self, cx: &mut impl Cx) {
        let mut members = Vec::new();
        for node in &self.discovery.list.nodes {
            let location = self.location_of(node);
            members.push(node.to_member(&location));
            if node.id != self.me.node.0 {
                // If the runtime's configuration has a node's address, the link to that node may have come up before the node appeared in
                // the member list. A new peer can therefore be reachable already.
                self.peers.entry(node.id).or_default().is_reachable =
                    self.discovery.links_up.contains(&NodeId(node.id));
                if let Some(link) = location.link {
                    cx.set_node_address(NodeId(node.id), Some(link.0));
                }
            }
        }
        self.members = Members::new(members);
        let Discovery { list, announced, removed, .. } = &mut self.discovery;
        for (id, _) in self.peers.extract_if(.., |id, _| list.get(*id).is_none()) {
            announced.remove(&id);
            removed.insert(id, cx.now() + FAREWELL);
        }
        self.update_roster();
        self.is_changed = true;
    }

    /// Sends this node's announcement if it is due.
    pub(super) fn announce(&mut self, cx: &mut impl Cx) {
        let now = cx.now();
        if now < self.discovery.announce_at {
            return;
        }
        self.discovery.announce_at = now + ANNOUNCE_EVERY;
        for (id, _) in self.discovery.removed.extract_if(.., |_, until| *until <= now) {
            cx.set_node_address(NodeId(id), None);
        }
        let announcement = Announcement {
            list: self.member_list().clone(),
            location: Location::configured(&self.me, &self.config.cluster.links),
            has_leader: self.raft.leader().is_some(),
            level: LEVEL,
        };
        let json = serde_json::to_string(&announcement).expect("an announcement can be serialized");
        let message = Message::Members { cluster: self.raft.cluster_id(), json };
        for id in self.peers.keys().chain(self.discovery.removed.keys()) {
            cx.send_to_node(NodeId(*id), CORE, &message);
        }
    }

    pub(super) fn on_announcement(
        &mut self,
        from: NodeId,
        cluster: Option<ClusterId>,
        json: &str,
        cx: &mut impl Cx,
    ) {
        let Ok(Announcement { list, location, has_leader, level }) = serde_json::from_str(json) else {
            return;
        };
        if list.founders != self.member_list().founders {
            return;
        }
        let ours = self.raft.cluster_id();
        if ours.zip(cluster).is_some_and(|(ours, theirs)| !ours.matches(theirs)) {
            if has_leader {
                self.refuse_second_cluster(from, &list, cx);
            }
            return;
        }
        // A node without data trusts the sender only if the sender has a leader. A sender without a leader may be left
        // over from an earlier cluster.
        let is_trusted = cluster.is_some() && (ours.is_some() || has_leader);
        if is_trusted && list.version > self.member_list().version {
            self.adopt_members(list, cx);
        }
        if let Some(peer) = self.peers.get_mut(&from.0) {
            peer.level = Some(level);
        }
        if self.member_list().get(from.0).is_some() {
            if self.discovery.announced.insert(from.0, location.clone()) != Some(location) {
                self.connect_members(cx);
            }
        } else if from.0 <= self.member_list().last_id {
            self.discovery.removed.insert(from.0, cx.now() + FAREWELL);
            cx.set_node_address(from, location.link.map(|link| link.0));
        }
    }

    /// Stops this node if it has founded a second cluster by mistake, while the original cluster is still working and lists this node as a
    /// member. This happens if a cluster gains new members, and all of its founders then restart with empty disks.
    fn refuse_second_cluster(&mut self, from: NodeId, theirs: &MemberList, cx: &mut impl Cx) {
        let ours = self.member_list();
        let is_expected =
            ours.version == 0 && ours.get(from.0).is_none() && theirs.get(self.me.node.0).is_some();
        if let Some(sender) = theirs.get(from.0).filter(|_| is_expected) {
            self.halt(cx);
            (self.config.process.fail)(&format!(
                "the data belongs to a different cluster from that of {}, which has a member at this address. To \
                 become that member, start this node with an empty --data directory, and add --rejoin",
                sender.name
            ));
        }
    }
}
