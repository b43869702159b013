//! Decides which cluster this node belongs to, from the statuses that other nodes send.
//!
//! A node without a cluster joins an existing cluster in two cases: it finds that cluster at an address in `--join`, or it is dialled by a
//! cluster that expects a member at this address. Such a dial is called a claim, and occurs when a member's disk was wiped. A node without
//! `--join` creates a cluster, but first waits long enough for a claim to arrive. Nodes whose `--join` names all of them [form a
//! cluster together](super::forming). If a node has data that cannot belong to the cluster that it finds, the node stops with an error and
//! leaves its data unchanged.
//!
//! In this file, a cluster is one Raft group, and a tick is `peers::TICK` (100 ms). A node with `--shard` first [finds the
//! group](super::shards) of its shard.

use super::{Replica, start_group};
use crate::log::record::RecordReader;
use crate::log::replicated::{Checkpoint, EntryReader, Membership, Placement};
use crate::membership::member_list::{FOUNDER, Member, MemberList};
use crate::message::DhtContext;
use crate::node_config::replication::Replication;
use crate::replication::links::{Link, process_id};
use crate::replication::protocol::{Control, Status};
use crate::replication::seeds::Seeds;
use machine::{Address, ConnId};
use std::collections::BTreeSet;

/// The only member of a cluster waits for this many ticks after start-up before it serves, in case another cluster expects a member at its
/// address. The nodes of such a cluster retry a refused connection within this time.
pub(super) const CLAIM_TICKS: u64 = 7;
/// A node waits for this many ticks before it creates a cluster. This is long enough for another node to redial, even if that node's last
/// dial went unanswered because this machine was down.
const FOUNDING_TICKS: u64 = peers::REDIAL_TICKS + 2;
/// The node sends its status on all links at this interval, in ticks.
const STATUS_TICKS: u64 = 10;
/// The interval, in ticks, at which a host name that leads to the wrong node is resolved again.
pub(super) const RESOLVE_TICKS: u64 = 20;
/// The interval, in ticks, at which warnings may be repeated.
const WARNING_TICKS: u64 = 600;
/// If a node has not been able to join after this many ticks, it logs a warning.
const PATIENCE_TICKS: u64 = 50;
const WARNINGS_MAX: usize = 16;

/// If a node cannot be a member with its current data directory, its error message ends with this text. A restart does not fix such an
/// error.
pub const TO_JOIN_AGAIN: &str = "keep this data directory until you have checked the cluster's data; to make this node a \
    new member, start it with --join and another, empty directory";

/// The advice for a node that finds another cluster in the place of its own.
const IF_LAST_COPY: &str = "if that cluster was created because nodes had lost their disks, this directory may hold the last copy \
    of the data: stop that cluster, and run `dht cluster recover` on this node while it runs";

#[derive(Debug)]
pub(super) struct Joining {
    pub(super) seeds: Seeds,
    /// The newest member list received from another node of the cluster that this node belongs to or is joining.
    seen: MemberList,
    /// Whether the node has started with data. On a node without a cluster, they are from an earlier run without replication.
    pub(super) has_data: bool,
    /// The node has started without data or has created its cluster, and has not seen its cluster complete since then.
    pub(super) may_be_forming: bool,
    pub(super) ticks: u64,
    /// The tick at which this node creates a cluster, if it may create one and has found none.
    founds_at: u64,
    /// The warnings that were logged recently.
    warnings: BTreeSet<String>,
}

impl Joining {
    pub(super) fn new(config: &Replication, has_data: bool) -> Self {
        Self {
            seeds: Seeds::new(&config.join),
            seen: MemberList::default(),
            has_data,
            may_be_forming: !has_data,
            ticks: 0,
            founds_at: FOUNDING_TICKS,
            warnings: BTreeSet::new(),
        }
    }
}

impl Replica {
    pub(super) fn is_waiting_for_claims(&self) -> bool {
        self.member_list().is_empty()
            || (self.member_list().members.len() == 1 && self.joining.ticks < CLAIM_TICKS)
    }

    fn is_joining(&self) -> bool {
        self.member_list().is_empty()
            && (self.joining.seeds.has_others()
                || !self.joining.seen.is_empty()
                || self.is_claimed_by_shard())
    }

    /// Whether this node has had enough time to contact the others.
    pub(super) fn is_past_start_up(&self) -> bool {
        self.joining.ticks >= PATIENCE_TICKS
    }

    /// Forgets the cluster that this node was joining, unless the ID of that cluster is `cluster`.
    pub(super) fn forget_other_cluster(&mut self, cluster: u64) {
        if self.joining.seen.cluster != cluster {
            self.joining.seen = MemberList::default();
        }
    }

    /// Sets this node's own host if it is still unknown, as it initially is on a node that listens on a wildcard address.
    pub(super) fn learn_host(&mut self, host: Option<String>, cx: &mut impl DhtContext) {
        if let Some(host) = host.filter(|_| self.links.endpoint.host.is_empty()) {
            self.links.endpoint.host = host;
            self.send_status_to_all(cx);
            self.publish_view(cx);
        }
    }

    pub(super) fn tick_joining(&mut self, cx: &mut impl DhtContext) {
        self.joining.ticks += 1;
        let ticks = self.joining.ticks;
        if ticks.is_multiple_of(WARNING_TICKS) {
            self.joining.warnings.clear();
        }
        if ticks.is_multiple_of(STATUS_TICKS) {
            self.send_status_to_all(cx);
        }
        if ticks == CLAIM_TICKS {
            self.dial_members(cx);
        }
        if ticks.is_multiple_of(RESOLVE_TICKS) {
            self.misdirected_links().into_iter().for_each(|conn| self.close_link(conn, cx));
        }
        if ticks < CLAIM_TICKS && self.is_waiting_for_claims() {
            return;
        }
        if !self.member_list().is_empty() {
            self.joining.may_be_forming = self.is_forming();
        } else if self.is_joining() && self.joining.has_data && !self.may_form() {
            self.refuse_own_data(cx);
        } else if ticks >= self.joining.founds_at && (!self.is_joining() || self.must_form()) {
            self.joining.may_be_forming = true;
            let membership = self.new_cluster(None, cx);
            self.enter(membership, None, cx);
            self.inform("created a cluster with this node as its only member");
        } else if self.has_seen_cluster_vanished() {
            self.joining.seen = MemberList::default();
        } else if self.is_joining() && self.is_past_start_up() {
            self.warn_once(format!("this node is still waiting to join, because {}", self.explain_waiting()));
        }
        // The only voter need not wait for an election timeout.
        if !self.is_suspended()
            && self.group.leader().is_none()
            && self.group.members().voters == [machine::NodeId(self.me())]
        {
            self.group.campaign(cx.now());
        }
    }

    fn explain_waiting(&self) -> String {
        if !self.joining.seen.is_empty() {
            return "no leader has admitted it; if a majority of the members has lost its disks, run `dht cluster recover` on a \
                    member that has the data"
                .to_owned();
        }
        let obstacle = self.seeds_to_form().and_then(|offer| self.obstacle_to_forming(&offer));
        let seeds = self.joining.seeds.describe();
        let forming = obstacle.map(|obstacle| {
            format!("a new cluster forms only when all nodes in --join are running and at most one has keys (their link addresses are {seeds}), but {obstacle}")
        });
        forming.or_else(|| self.explain_search()).unwrap_or_else(|| {
            let version = if self.are_seeds_members() { "" } else { ", or it runs a version without shards" };
            format!(
                "no node with a cluster answers at the link address of --join ({seeds}){version}; \
                 --join needs a node's --port, not the port that CLUSTER NODES lists"
            )
        })
    }

    /// Whether the cluster that this node was joining is gone, because the nodes at all its addresses now report other data directories.
    fn has_seen_cluster_vanished(&self) -> bool {
        let seen = &self.joining.seen;
        let is_gone = |member: &Member| {
            member.endpoint == self.links.endpoint
                || self
                    .links
                    .statuses()
                    .any(|status| status.endpoint == member.endpoint && status.disk != member.disk)
        };
        !seen.is_empty()
            && seen.members.iter().all(is_gone)
            && self.links.statuses().all(|status| status.member_list.cluster != seen.cluster)
    }

    /// Returns the ID that a cluster gets if this run of the process creates it.
    pub(super) fn new_cluster_id(&self, cx: &impl DhtContext) -> u64 {
        cx.seed().derive("cluster", process_id(&self.config)).stream("id").next_u64()
    }

    pub(super) fn new_cluster(&self, predecessor: Option<u64>, cx: &impl DhtContext) -> Membership {
        // This run of the process may also have created `predecessor`, the cluster that is being replaced, whose ID must not be used again.
        let cluster = self.new_cluster_id(cx).wrapping_add(predecessor.unwrap_or(0));
        let disk = self.entries.membership.disk;
        let member_list = MemberList::of_new_cluster(cluster, predecessor, disk, self.links.endpoint.clone());
        Membership {
            node: FOUNDER,
            disk,
            checkpoint: Checkpoint {
                member_list,
                data_index: 0,
                incomplete_in: None,
                ..self.entries.membership.checkpoint
            },
        }
    }

    /// Makes this node a member. The membership record is logged before all records of the Raft group, so the node never votes without
    /// having stored its identity.
    pub(super) fn enter(
        &mut self,
        membership: Membership,
        placement: Option<Placement>,
        cx: &mut impl DhtContext,
    ) {
        cx.append_record(&membership.record(placement.as_ref()));
        self.group = start_group(membership.node, membership.initial_group(), &self.config, cx);
        self.entries = EntryReader::new(membership, placement, RecordReader::default());
        self.on_placement_stored(cx);
        self.on_member_list_changed(cx);
    }

    pub(super) fn on_member_list_changed(&mut self, cx: &mut impl DhtContext) {
        if self.member_list().member(self.me()).is_none() {
            return self.leave_as_removed(cx);
        }
        self.identify_links();
        self.dial_members(cx);
        self.send_status_to_all(cx);
        self.publish_view(cx);
    }

    /// Returns the newest member list of this node's cluster, which may not be in this node's log yet.
    pub(super) fn newest_member_list(&self) -> &MemberList {
        let seen = &self.joining.seen;
        let is_newer = self.member_list().is_empty()
            || (seen.cluster == self.member_list().cluster && seen.version > self.member_list().version);
        if is_newer { seen } else { self.member_list() }
    }

    pub(super) fn on_link_up(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        self.links.up.insert(conn, Link::default());
        if self.links.endpoint.host.is_empty()
            && let Some(local) = cx.local_address(conn).filter(|_| self.dialled_address(conn).is_none())
        {
            return self.learn_host(Some(local.ip().to_canonical().to_string()), cx);
        }
        self.send_status(conn, cx);
    }

    fn dialled_address(&self, conn: ConnId) -> Option<&Address> {
        self.links.peers.address(conn).and_then(|(address, is_dialled)| is_dialled.then_some(address))
    }

    fn last_node_seen(&self, conn: ConnId) -> u16 {
        let status = self.links.up.get(&conn).and_then(|link| link.status.as_ref());
        status.map_or(0, |status| status.member_list.last_node)
    }

    pub(super) fn send_status(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let dialled = self.dialled_address(conn);
        let seen_from = match self.links.peers.address(conn) {
            Some((Address::Ip(from), false)) => Some(from.ip().to_canonical().to_string()),
            _ => None,
        };
        let is_other_member = |address: &Address| {
            self.member_list().members.iter().any(|member| {
                member.node != self.me() && !member.is_leaving && member.endpoint.link_address() == *address
            })
        };
        // Set `is_joining` only on links to the cluster that this node has chosen. Another shard may dial this address in search of a
        // former member, and that shard must not admit this node.
        let theirs = self.links.up.get(&conn).and_then(|link| link.status.as_ref());
        let is_chosen = theirs.is_some_and(|status| status.member_list.cluster == self.joining.seen.cluster);
        let has_diverged = self.links.up.get(&conn).is_some_and(|link| link.has_diverged);
        let state = Status::state_options(
            &self.health,
            self.entries.history.end(),
            has_diverged,
            self.offer_to_form(),
        );
        let status = Status {
            process: process_id(&self.config),
            disk: self.entries.membership.disk,
            endpoint: self.links.endpoint.clone(),
            member_list: self.member_list().clone(),
            is_joining: is_chosen && self.is_joining() && !self.joining.has_data,
            last_node_seen: self.last_node_seen(conn),
            expects_member: dialled.is_some_and(is_other_member),
            seen_from,
            is_disk_full: self.is_disk_full,
            election_timeout_us: self.config.election_timeout.as_micros() as u64,
            options: self
                .options
                .iter()
                .cloned()
                .chain(Status::own_options(&self.config))
                .chain(state)
                .collect(),
            applied: self.group.applied(),
            log_end: (self.group.last_term(), self.group.last_index()),
            checksum: self.checks.result,
        };
        self.links.send(conn, &Control::Status(Box::new(status)), cx);
    }

    pub(super) fn send_status_to_all(&mut self, cx: &mut impl DhtContext) {
        self.links
            .up
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|conn| self.send_status(conn, cx));
    }

    pub(super) fn on_status(&mut self, conn: ConnId, status: Status, cx: &mut impl DhtContext) {
        let dialled = self.dialled_address(conn).cloned();
        let is_this_node = status.process == process_id(&self.config);
        self.on_seed_answer(dialled.as_ref(), is_this_node, cx);
        if is_this_node {
            return self
                .links
                .up
                .get_mut(&conn)
                .into_iter()
                .for_each(|link| link.own_status = Some(status.clone()));
        }
        self.learn_host(status.seen_from.clone(), cx);
        // If the sender has restarted after a power loss, the links to its previous process may still look alive. Close them.
        let is_outdated = |link: &Link| {
            link.status.as_ref().is_some_and(|old| old.disk == status.disk && old.process != status.process)
        };
        let outdated: Vec<_> =
            self.links.up.iter().filter(|(_, link)| is_outdated(link)).map(|(conn, _)| *conn).collect();
        outdated.into_iter().for_each(|conn| self.close_link(conn, cx));
        let is_seed =
            self.are_seeds_members() && dialled.is_some_and(|address| self.joining.seeds.contains(&address));
        let has_new_member = status.member_list.last_node > self.last_node_seen(conn);
        self.links.up.get_mut(&conn).into_iter().for_each(|link| link.status = Some(status.clone()));
        if status.member_list.is_empty() {
        } else if self.member_list().is_empty() {
            self.on_status_without_cluster(status, is_seed, cx);
        } else if status.member_list.cluster == self.member_list().cluster {
            if !self.has_diverged(conn, &status, cx) {
                self.compare_options(&status);
                self.note_shard_name(&status);
                self.on_member_status(status, cx);
            }
        } else {
            self.on_foreign_status(&status, is_seed, cx);
        }
        if has_new_member && self.is_joining() {
            self.send_status(conn, cx);
        }
        self.identify_links();
        self.reconfigure(cx);
        self.publish_view(cx);
    }

    fn on_status_without_cluster(&mut self, status: Status, is_seed: bool, cx: &mut impl DhtContext) {
        let seen = &self.joining.seen;
        // The nodes in --join take precedence over a cluster that dials this node.
        let is_wanted = match seen.is_empty() {
            true if self.found_group().is_some() => self.found_group() == Some(status.member_list.cluster),
            true => {
                is_seed
                    || (status.expects_member
                        && (!self.joining.seeds.has_others() || self.may_join_without_seeds(&status)))
            }
            false if status.member_list.cluster == seen.cluster => status.member_list.version > seen.version,
            false => status.member_list.predecessor == Some(seen.cluster),
        };
        let disk = self.entries.membership.disk;
        if let Some(member) = status.member_list.member_with_disk(disk) {
            self.inform(&format!("joined the cluster as node {}", member.node));
            self.enter(
                Membership {
                    node: member.node,
                    disk,
                    checkpoint: Checkpoint { member_list: status.member_list, ..Checkpoint::default() },
                },
                None,
                cx,
            );
        } else if is_wanted && self.joining.has_data && self.config.has_converted_data {
            self.fail(Replication::CLUSTER_EXISTS, cx);
        } else if is_wanted && self.joining.has_data {
            self.refuse_own_data(cx);
        } else if is_wanted {
            self.joining.seen = status.member_list;
            self.dial_members(cx);
            self.send_status_to_all(cx);
        }
    }

    fn refuse_own_data(&mut self, cx: &mut impl DhtContext) {
        let why = "the data directory holds unrelated data, which joining a cluster would destroy; to create a cluster from these \
                   data, start this node without --join";
        self.fail(&format!("{why}; otherwise {TO_JOIN_AGAIN}"), cx);
    }

    fn on_member_status(&mut self, status: Status, cx: &mut impl DhtContext) {
        if status.disk == self.entries.membership.disk {
            if self.member_list().member(self.me()).is_some_and(|me| me.endpoint != self.links.endpoint) {
                self.fail(
                    &format!(
                        "the data directory is a copy of that of the node at {}; {TO_JOIN_AGAIN}",
                        status.endpoint
                    ),
                    cx,
                );
            }
        } else if status.member_list.version > self.newest_member_list().version {
            if status.member_list.member(self.me()).is_none() {
                return self.leave_as_removed(cx);
            }
            self.joining.seen = status.member_list;
            self.dial_members(cx);
        }
    }

    fn leave_as_removed(&mut self, cx: &mut impl DhtContext) {
        self.fail(&format!("this node has been removed from its cluster; {TO_JOIN_AGAIN}"), cx);
    }

    /// Handles a node of another cluster. This node stops if its own data directory belongs to the wrong cluster, and otherwise only logs a
    /// warning.
    fn on_foreign_status(&mut self, status: &Status, is_seed: bool, cx: &mut impl DhtContext) {
        let (ours, at) = (self.member_list(), &status.endpoint);
        if status.member_list.predecessor == Some(ours.cluster) {
            let why =
                format!("this node's cluster was replaced by `dht cluster recover` on the node at {at}");
            return self.fail(&format!("{why}; {TO_JOIN_AGAIN}"), cx);
        }
        if ours.predecessor == Some(status.member_list.cluster) {
            return;
        }
        // After `dht cluster recover`, this node's --join still points to a member of the replaced cluster. So finding another cluster at
        // an address in --join is an error only if this node's cluster has no predecessor.
        let is_expected = status.expects_member || (is_seed && ours.predecessor.is_none());
        let is_alone = ours.members.len() == 1 && (self.me() == FOUNDER || status.expects_member);
        // A former member may have created a single-node cluster at an address in --join. Finding such a cluster must not make the nodes of
        // the old cluster stop, so `is_stray` requires a cluster with several members.
        let is_stray = status.member_list.members.len() > 1
            && self.joining.ticks >= FOUNDING_TICKS
            && self.elections == 0
            && self.links.up.values().all(|link| link.node.is_none());
        // A node of another shard may dial this address in search of a former member.
        let may_be_other_shard = !self.are_seeds_members();
        if is_expected && (is_alone || is_stray) && !may_be_other_shard {
            let why = format!("the data directory belongs to another cluster than that of the node at {at}");
            // A node that is alone may itself be the one that has lost its disk and created an empty cluster.
            let advice = if is_alone { String::new() } else { format!("{IF_LAST_COPY}; otherwise ") };
            self.fail(&format!("{why}; {advice}{TO_JOIN_AGAIN}"), cx);
        } else if is_stray && ours.members.iter().any(|member| member.endpoint == *at) {
            self.warn_once(format!(
                "the node at {at} belongs to another cluster, and is ignored; {IF_LAST_COPY}"
            ));
        } else {
            self.warn_once(format!("the node at {at} belongs to another cluster, and is ignored"));
        }
    }

    /// Postpones the creation of a cluster when a node with a different cluster key dials this node. This node may be a former member that
    /// has lost its key together with its disk. It must not create a second cluster at an address that its old cluster still dials.
    pub(super) fn on_dial_with_other_key(&mut self) {
        if self.member_list().is_empty() && (!self.is_joining() || self.seeds_to_form().is_some()) {
            self.joining.founds_at = self.joining.ticks + FOUNDING_TICKS;
            let advice = "if this node was a member of that cluster, copy the key file from another member";
            self.warn_once(format!(
                "this node creates no cluster while a node with a different cluster key dials it; {advice}"
            ));
        }
    }

    pub(super) fn on_refused(&mut self, peer: &Address, why: &str, cx: &mut impl DhtContext) {
        if self.member_list().is_empty() && self.joining.seeds.contains(peer) {
            return self.fail(&format!("cannot join the cluster through its link address {peer}: {why}"), cx);
        }
        // The port is left out, because the source port of an incoming link differs each time and would make every warning look new.
        let host = if let Address::Ip(at) = peer { at.ip().to_string() } else { peer.to_string() };
        self.warn_once(format!("a link with {host} was refused: {why}"));
    }

    pub(super) fn warn_once(&mut self, sentence: String) {
        if self.joining.warnings.len() < WARNINGS_MAX && !self.joining.warnings.contains(&sentence) {
            self.warn.inspect(|warn| warn(&sentence));
            self.joining.warnings.insert(sentence);
        }
    }
}
