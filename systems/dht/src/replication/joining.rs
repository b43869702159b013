//! Decides which cluster this node belongs to, from the statuses that other nodes send.
//!
//! A node without a cluster joins an existing cluster in two cases: it finds that cluster at an address in `--join`, or it is dialled by a
//! cluster that expects a member at this address. Such a dial is called a claim, and occurs when a member's disk was wiped. A node without
//! `--join` creates a cluster that [cannot grow](super::growth), but first waits long enough for a claim to arrive. Nodes whose `--join`
//! names all of them [form a cluster together](forming). If a node has data that cannot belong to the cluster that it finds, the node
//! stops with an error and leaves its data unchanged.
//!
//! In this file, a cluster is one Raft group, and a tick is `peers::TICK` (100 ms). A node with `--shard` first [finds the
//! group](super::shards) of its shard.

mod dialling;
mod forming;

use super::exit::TO_JOIN_AGAIN;
use super::{Exit, Links, Raft, Reporter, START_UP_TICKS, Seeds, Shards, Status, growth};
use crate::config::exit_cause::ExitCause;
use crate::config::replication::Replication;
use crate::log::replicated::{Checkpoint, Membership};
use crate::membership::member_list::{FOUNDER, Member, MemberList};
use machine::Address;

/// The only member of a cluster waits for this many ticks after start-up before it serves, in case another cluster expects a member at its
/// address. The nodes of such a cluster retry a refused connection within this time.
pub(super) const CLAIM_TICKS: u64 = 7;
/// A node waits for this many ticks before it creates a cluster. This is long enough for another node to redial, even if that node's last
/// dial went unanswered because this machine was down.
const FOUNDING_TICKS: u64 = peers::REDIAL_TICKS + 2;

/// The advice for a node that finds another cluster in the place of its own.
const IF_LAST_COPY: &str = "if that cluster was created because nodes had lost their disks, this directory may hold the last copy \
    of the data: stop that cluster, and run `dht cluster recover` on this node while it runs";

#[derive(Debug)]
pub(super) struct Joining {
    pub(super) seeds: Seeds,
    /// The newest member list received from another node of the cluster that this node belongs to or is joining.
    seen: MemberList,
    /// Whether the node has started with data. On a node without a cluster, they are from an earlier run without replication.
    has_data: bool,
    has_converted_data: bool,
    /// The node has started without data or has created its cluster, and has not seen its cluster complete since then.
    may_be_forming: bool,
    ticks: u64,
    /// The tick at which this node creates a cluster, if it may create one and has found none.
    founds_at: u64,
}

/// The consequence of another node's status.
pub(super) enum Discovery {
    Nothing,
    /// This node has chosen a cluster, or has got a newer member list of that cluster. It must ask the members to admit it.
    Cluster,
    /// The leader has admitted this node.
    Admission(Membership),
    /// This node's own cluster has a newer member list, whose members must be dialled.
    NewerMembers,
}

impl Joining {
    pub(super) fn new(config: &Replication, has_data: bool) -> Self {
        Self {
            seeds: Seeds::new(config),
            seen: MemberList::default(),
            has_data,
            has_converted_data: config.has_converted_data,
            may_be_forming: !has_data,
            ticks: 0,
            founds_at: FOUNDING_TICKS,
        }
    }

    /// Counts a tick, and returns the number of ticks since this node's start.
    pub(super) fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    pub(super) fn is_waiting_for_claims(&self, raft: &Raft) -> bool {
        raft.member_list().is_empty() || (raft.member_list().members.len() == 1 && self.ticks < CLAIM_TICKS)
    }

    pub(super) fn is_joining(&self, raft: &Raft, shards: &Shards) -> bool {
        raft.member_list().is_empty()
            && (self.seeds.has_others() || !self.seen.is_empty() || shards.search.is_claimed())
    }

    /// Whether this node asks the sender of `status` to admit it. The node asks only the cluster that it has chosen. Another shard may dial
    /// this address in search of a former member, and that shard must not admit this node.
    pub(super) fn applies_to(&self, status: &Status, raft: &Raft, shards: &Shards) -> bool {
        status.member_list.cluster == self.seen.cluster && self.is_joining(raft, shards) && !self.has_data
    }

    /// Forgets the cluster that this node was joining, unless the ID of that cluster is `cluster`.
    pub(super) fn forget_other_cluster(&mut self, cluster: u64) {
        if self.seen.cluster != cluster {
            self.seen = MemberList::default();
        }
    }

    /// Takes the step that is due in this tick. Returns whether this node must now create a cluster.
    pub(super) fn advance(
        &mut self,
        raft: &Raft,
        links: &Links,
        shards: &Shards,
        reporter: &mut Reporter,
    ) -> Result<bool, Exit> {
        if self.ticks < CLAIM_TICKS && self.is_waiting_for_claims(raft) {
            return Ok(false);
        }
        let is_joining = self.is_joining(raft, shards);
        if !raft.member_list().is_empty() {
            self.may_be_forming = self.is_forming(raft, shards);
            self.warn_of_lacking_seeds(raft, links, shards, reporter);
        } else if is_joining && self.has_data && !self.may_form(raft, shards) {
            return Err(unrelated_data());
        } else if self.ticks >= self.founds_at && (!is_joining || self.must_form(raft, links, shards)) {
            self.may_be_forming = true;
            return Ok(true);
        } else if self.has_seen_cluster_vanished(links) {
            self.seen = MemberList::default();
        } else if is_joining && self.ticks >= START_UP_TICKS {
            let why = self.explain_waiting(raft, links, shards);
            reporter.warn_once(format!("this node is still waiting to join, because {why}"));
        }
        Ok(false)
    }

    /// Whether this node [admits no other node](super::growth).
    pub(super) fn must_stay_alone(&self, raft: &Raft, shards: &Shards) -> bool {
        growth::must_stay_alone(&self.seeds, raft.member_list(), shards.maps.newest())
    }

    fn warn_of_lacking_seeds(&self, raft: &Raft, links: &Links, shards: &Shards, reporter: &mut Reporter) {
        if self.must_stay_alone(raft, shards) {
            if links.statuses().any(|status| status.is_joining) {
                reporter.warn_once(growth::explain_refusal(&links.endpoint));
            }
        } else if self.seeds.are_lacking() && self.ticks == START_UP_TICKS {
            reporter.warn(growth::LACKS_SEEDS);
        }
    }

    fn explain_waiting(&self, raft: &Raft, links: &Links, shards: &Shards) -> String {
        if let Some(status) = links.statuses().find(|status| status.must_stay_alone()) {
            return growth::explain_refusal(&status.endpoint);
        }
        if !self.seen.is_empty() {
            return "no leader has admitted it; if a majority of the members has lost its disks, run `dht cluster recover` on a \
                    member that has the data"
                .to_owned();
        }
        let obstacle =
            self.seeds_to_form(raft, shards).and_then(|offer| self.obstacle_to_forming(&offer, links));
        let seeds = self.seeds.describe();
        let forming = obstacle.map(|obstacle| {
            format!("a new cluster forms only when all nodes in --join are running and at most one has keys (their link addresses are {seeds}), but {obstacle}")
        });
        forming.or_else(|| shards.search.explain(&shards.maps)).unwrap_or_else(|| {
            format!(
                "no node with a cluster answers at the link address of --join ({seeds}); \
                 --join needs a node's --port, not the port that CLUSTER NODES lists"
            )
        })
    }

    /// Whether the cluster that this node was joining is gone, because the nodes at all its addresses now report other data directories.
    fn has_seen_cluster_vanished(&self, links: &Links) -> bool {
        let seen = &self.seen;
        let is_gone = |member: &Member| {
            member.endpoint == links.endpoint
                || links
                    .statuses()
                    .any(|status| status.endpoint == member.endpoint && status.disk != member.disk)
        };
        !seen.is_empty()
            && seen.members.iter().all(is_gone)
            && links.statuses().all(|status| status.member_list.cluster != seen.cluster)
    }

    /// Returns the newest member list of this node's cluster, which may not be in this node's log yet.
    pub(super) fn newest_member_list<'a>(&'a self, raft: &'a Raft) -> &'a MemberList {
        let seen = &self.seen;
        let is_newer = raft.member_list().is_empty()
            || (seen.cluster == raft.member_list().cluster && seen.version > raft.member_list().version);
        if is_newer { seen } else { raft.member_list() }
    }

    /// Handles a member of some cluster, while this node has no cluster.
    pub(super) fn on_status_without_cluster(
        &mut self,
        status: Status,
        is_seed: bool,
        disk: u64,
        shards: &Shards,
    ) -> Result<Discovery, Exit> {
        let seen = &self.seen;
        // The nodes in --join take precedence over a cluster that dials this node.
        let is_wanted = match seen.is_empty() {
            true if shards.search.group.is_some() => shards.search.group == Some(status.member_list.cluster),
            true => {
                is_seed
                    || (status.expects_member
                        && (!self.seeds.has_others() || shards.may_join_without_seeds(&status)))
            }
            false if status.member_list.cluster == seen.cluster => status.member_list.version > seen.version,
            false => status.member_list.predecessor == Some(seen.cluster),
        };
        if let Some(member) = status.member_list.member_with_disk(disk) {
            let node = member.node;
            let checkpoint = Checkpoint { member_list: status.member_list, ..Checkpoint::default() };
            Ok(Discovery::Admission(Membership { node, disk, checkpoint }))
        } else if is_wanted && self.has_data && self.has_converted_data {
            Err(Exit::FailBecause(ExitCause::ClusterExists, "the node's cluster exists already".to_owned()))
        } else if is_wanted && self.has_data {
            Err(unrelated_data())
        } else if is_wanted {
            self.seen = status.member_list;
            Ok(Discovery::Cluster)
        } else {
            Ok(Discovery::Nothing)
        }
    }

    /// Handles a node of this node's cluster.
    pub(super) fn on_member_status(
        &mut self,
        status: Status,
        raft: &Raft,
        links: &Links,
    ) -> Result<Discovery, Exit> {
        if status.disk == raft.disk() {
            if raft.member_list().member(raft.me()).is_some_and(|me| me.endpoint != links.endpoint) {
                let why = format!("the data directory is a copy of that of the node at {}", status.endpoint);
                return Err(Exit::rejected(&why));
            }
        } else if status.member_list.version > self.newest_member_list(raft).version {
            if status.member_list.member(raft.me()).is_none() {
                return Err(Exit::removed());
            }
            self.seen = status.member_list;
            return Ok(Discovery::NewerMembers);
        }
        Ok(Discovery::Nothing)
    }

    /// Handles a node of another cluster. This node stops if its own data directory belongs to the wrong cluster, and otherwise only logs a
    /// warning. `is_isolated` is true if this node has known no leader since its start, and has no link to another member.
    pub(super) fn on_foreign_status(
        &self,
        status: &Status,
        is_seed: bool,
        is_isolated: bool,
        raft: &Raft,
        shards: &Shards,
        reporter: &mut Reporter,
    ) -> Result<Discovery, Exit> {
        let (ours, at) = (raft.member_list(), &status.endpoint);
        if status.member_list.predecessor == Some(ours.cluster) {
            let why =
                format!("this node's cluster was replaced by `dht cluster recover` on the node at {at}");
            return Err(Exit::rejected(&why));
        }
        if ours.predecessor == Some(status.member_list.cluster) {
            return Ok(Discovery::Nothing);
        }
        // After `dht cluster recover`, this node's --join still points to a member of the replaced cluster. So finding another cluster at
        // an address in --join is an error only if this node's cluster has no predecessor.
        let is_expected = status.expects_member || (is_seed && ours.predecessor.is_none());
        let is_alone = ours.members.len() == 1 && (raft.me() == FOUNDER || status.expects_member);
        // A former member may have created a single-node cluster at an address in --join. Finding such a cluster must not make the nodes of
        // the old cluster stop, so `is_stray` requires a cluster with several members.
        let is_stray = status.member_list.members.len() > 1 && self.ticks >= FOUNDING_TICKS && is_isolated;
        // A node of another shard may dial this address in search of a former member, or because its --join names this node.
        let may_be_other_shard = !shards.maps.are_seeds_members();
        if is_expected && (is_alone || is_stray) && !may_be_other_shard {
            let why = format!("the data directory belongs to another cluster than that of the node at {at}");
            // A node that is alone may itself be the one that has lost its disk and created an empty cluster.
            let advice = if is_alone { String::new() } else { format!("{IF_LAST_COPY}; otherwise ") };
            return Err(Exit::misconfigured(format!("{why}; {advice}{TO_JOIN_AGAIN}")));
        } else if is_stray && ours.members.iter().any(|member| member.endpoint == *at) {
            reporter.warn_once(format!(
                "the node at {at} belongs to another cluster, and is ignored; {IF_LAST_COPY}"
            ));
        } else if status.expects_member || !may_be_other_shard {
            reporter.warn_once(format!("the node at {at} belongs to another cluster, and is ignored"));
        }
        Ok(Discovery::Nothing)
    }

    /// Postpones the creation of a cluster when a node with a different cluster key dials this node. This node may be a former member that
    /// has lost its key together with its disk. It must not create a second cluster at an address that its old cluster still dials.
    pub(super) fn on_dial_with_other_key(&mut self, raft: &Raft, shards: &Shards, reporter: &mut Reporter) {
        if raft.member_list().is_empty()
            && (!self.is_joining(raft, shards) || self.seeds_to_form(raft, shards).is_some())
        {
            self.founds_at = self.ticks + FOUNDING_TICKS;
            let advice = "if this node was a member of that cluster, copy the key file from another member";
            reporter.warn_once(format!(
                "this node creates no cluster while a node with a different cluster key dials it; {advice}"
            ));
        }
    }

    /// Handles a node whose release is too old. If this node was to join that node's cluster, it stops instead of creating a second one.
    pub(super) fn on_unsupported_release(
        &self,
        status: &Status,
        dialled: Option<&Address>,
        raft: &Raft,
        reporter: &mut Reporter,
    ) -> Result<(), Exit> {
        let why = format!(
            "the node at {} runs release 0.1.4 or earlier, which this release cannot work with: upgrade all nodes to 0.1.6 first",
            status.endpoint
        );
        let is_seed = dialled.is_some_and(|address| self.seeds.contains(address));
        if raft.member_list().is_empty() && (is_seed || status.expects_member) {
            return Err(Exit::Fail(format!("cannot join the cluster, because {why}")));
        }
        reporter.warn_once(format!("a link was refused, because {why}"));
        Ok(())
    }

    pub(super) fn on_refused(
        &self,
        peer: &Address,
        why: &str,
        raft: &Raft,
        reporter: &mut Reporter,
    ) -> Result<(), Exit> {
        if raft.member_list().is_empty() && self.seeds.contains(peer) {
            return Err(Exit::Fail(format!(
                "cannot join the cluster through its link address {peer}: {why}"
            )));
        }
        // The port is left out, because the source port of an incoming link differs each time and would make every warning look new.
        let host = if let Address::Ip(at) = peer { at.ip().to_string() } else { peer.to_string() };
        reporter.warn_once(format!("a link with {host} was refused: {why}"));
        Ok(())
    }
}

fn unrelated_data() -> Exit {
    let why = "the data directory holds unrelated data, which joining a cluster would destroy; to create a cluster from these \
               data, start this node with a --join that names all nodes, itself included";
    Exit::misconfigured(format!("{why}; otherwise {TO_JOIN_AGAIN}"))
}
