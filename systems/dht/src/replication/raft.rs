//! This node's part in its Raft group: the group's log, the state that the committed entries describe, and the leader's proposals.

mod handover;
mod leadership;

use super::links::process_id;
use super::{Directives, Exit, Links};
use crate::config::replication::Replication;
use crate::log::record::{self, RecordReader};
use crate::log::replicated::{self, Checkpoint, EntryReader, Membership, Placement, Stored};
use crate::log::sequencer::acknowledge;
use crate::membership::member_list::{Endpoint, FOUNDER, MemberList};
use crate::message::DhtContext;
use crate::shard_map::ShardMap;
use bytes::Bytes;
use consensus::{Effect, Group, Replay};
use dht_data::keyspace::effect::buffers::EffectBuffers;
use leadership::Leadership;
use machine::{CoreId, LogPosition, NodeId, RuntimeRequests};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Raft {
    /// Until the node has a cluster, this is a group without members, which does nothing.
    pub(super) group: Group,
    pub(super) entries: EntryReader,
    /// The state that this node keeps as the leader. It is set once the node has been elected and has applied all entries of earlier
    /// leaders, and is cleared when the node stops being the leader.
    leadership: Option<Leadership>,
    /// The number of the last batch that each core has sent.
    last_batches: Box<[u64]>,
    /// The ID that a cluster gets if this run of the process creates it.
    pub(super) new_cluster_id: u64,
    has_ended: bool,
}

impl Raft {
    pub(super) fn resume(stored: Option<Stored>, config: &Replication, cx: &impl DhtContext) -> Self {
        let Stored { mut entries, group } = stored.unwrap_or_default();
        let random_id = |purpose| cx.seed().derive(purpose, process_id(config)).stream("id").next_u64();
        if entries.membership.node == 0 {
            entries.membership.disk = random_id("disk");
        }
        let group = start_group(entries.membership.node, group, config, cx);
        let last_batches = vec![0; usize::from(cx.shard().cores)].into_boxed_slice();
        Self {
            group,
            entries,
            leadership: None,
            last_batches,
            new_cluster_id: random_id("cluster"),
            has_ended: false,
        }
    }

    pub(super) fn me(&self) -> u16 {
        self.entries.membership.node
    }

    pub(super) fn member_list(&self) -> &MemberList {
        &self.entries.membership.checkpoint.member_list
    }

    pub(super) fn disk(&self) -> u64 {
        self.entries.membership.disk
    }

    pub(super) fn stored_map(&self) -> Option<&Arc<ShardMap>> {
        self.entries.placement.as_ref().map(|placement| &placement.map)
    }

    /// Whether the node is restarting or exiting, and no longer takes part in the cluster.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }

    pub(super) fn new_cluster(&self, predecessor: Option<u64>, endpoint: &Endpoint) -> Membership {
        // This run of the process may also have created `predecessor`, the cluster that is being replaced, whose ID must not be used again.
        let cluster = self.new_cluster_id.wrapping_add(predecessor.unwrap_or(0));
        let disk = self.entries.membership.disk;
        let member_list = MemberList::of_new_cluster(cluster, predecessor, disk, endpoint.clone());
        let old = &self.entries.membership.checkpoint;
        let checkpoint = Checkpoint { member_list, data_index: 0, incomplete_in: None, ..*old };
        Membership { node: FOUNDER, disk, checkpoint }
    }

    /// Makes this node a member. The membership record is logged before all records of the Raft group, so the node never votes without
    /// having stored its identity.
    pub(super) fn enter(
        &mut self,
        membership: Membership,
        placement: Option<Placement>,
        config: &Replication,
        cx: &mut impl DhtContext,
    ) {
        assert!(self.member_list().is_empty(), "a member must restart before it enters another group");
        cx.append_record(&membership.record(placement.as_ref()));
        self.group = start_group(membership.node, membership.initial_group(), config, cx);
        self.entries = EntryReader::new(membership, placement, RecordReader::default());
    }

    /// Logs the group's records, and returns the actions that the group requests, each with its committed entry, if any. The size
    /// of the records is added to `log_bytes`.
    pub(super) fn effects(&mut self, log_bytes: &mut u64, cx: &mut impl DhtContext) -> Vec<(Effect, Bytes)> {
        let mut effects = self.group.shared_effects(&mut |parts| append(parts, log_bytes, cx));
        // The histories must be compared before a message tells another member that an entry of a new term is committed.
        let history = &self.entries.history;
        if effects
            .iter()
            .any(|(effect, _)| matches!(effect, Effect::Committed { term, .. } if !history.ends_in(*term)))
        {
            effects.sort_by_key(|(effect, _)| matches!(effect, Effect::Send { .. }));
        }
        effects
    }

    pub(super) fn probe_disk(&mut self, log_bytes: &mut u64, cx: &mut impl DhtContext) {
        self.group.probe_disk(&mut |record| append(&[record], log_bytes, cx));
    }

    /// Returns the reachable voters that need a snapshot.
    pub(super) fn voters_needing_snapshots(&self, voters: &[NodeId], links: &Links) -> Vec<NodeId> {
        let mut nodes = self.group.needing_snapshots();
        nodes.retain(|node| voters.contains(node) && links.can_store(node.0));
        nodes
    }

    pub(super) fn leadership(&self) -> Option<&Leadership> {
        self.leadership.as_ref()
    }

    /// Like [`leadership`](Self::leadership), but returns `None` once the node has [ended](Self::has_ended).
    pub(super) fn active_leadership(&self) -> Option<&Leadership> {
        self.leadership().filter(|_| !self.has_ended)
    }

    pub(super) fn leadership_mut(&mut self) -> Option<&mut Leadership> {
        self.leadership.as_mut()
    }

    pub(super) fn begin_leadership(&mut self, term: u64, directives: &mut Directives, cx: &impl DhtContext) {
        assert!(self.leadership.is_none(), "the previous leadership must end before term {term} begins");
        self.leadership.insert(Leadership::new(term, cx.shard().cores)).let_cores_lead(directives);
        // The time in this empty entry identifies the term in the log's history. If the previous leader replicated only some pieces of a
        // split record, the entry also lets all nodes discard those pieces.
        let _ = self.group.propose(cx.now(), replicated::entry(cx.wall_time(), record::EMPTY));
        // The data must not count as including that entry yet. A leader without writes keeps its data when it is deposed, and would then
        // skip the next leader's entries up to that index.
        self.entries.membership.checkpoint.data_index = self.group.applied();
    }

    /// Returns the leadership that a change of the role or the term has ended.
    pub(super) fn on_role(&mut self, role: consensus::Role, term: u64) -> Option<Leadership> {
        let ended = self
            .leadership
            .take_if(|leadership| role != consensus::Role::Leader || leadership.term != term)?;
        let data_index = self.entries.membership.checkpoint.data_index;
        assert!(
            ended.uncommitted_bytes() > 0 || data_index <= self.group.applied(),
            "a deposed leader would keep its data, and skip the entries up to {data_index}"
        );
        Some(ended)
    }

    pub(super) fn on_batch(
        &mut self,
        from: CoreId,
        number: u64,
        effects: EffectBuffers,
        term: u64,
        cx: &mut impl DhtContext,
    ) -> Result<(), Exit> {
        // Acknowledging a batch also acknowledges all earlier batches of its core.
        let previous = core::mem::replace(&mut self.last_batches[from.index()], number);
        assert_eq!(number, previous + 1, "the batches of {from:?} must arrive in order, without gaps");
        assert!(term <= self.group.term(), "{from:?} leads in term {term}, which has not begun");
        match &mut self.leadership {
            _ if self.has_ended => {}
            Some(leadership) if leadership.term == term || effects.is_empty() => {
                leadership.add(from, number, effects, cx)
            }
            None if effects.is_empty() => acknowledge(vec![(from, number)], cx),
            _ => {
                let why = "this node has executed writes after it lost the leadership";
                return Err(Exit::Reload(why.to_owned()));
            }
        }
        Ok(())
    }

    /// Proposes the effects that have arrived. If `is_urgent` is true, all of them are proposed now, instead of being held back for a later
    /// entry or turn. Returns whether entries remain that the next turn must propose.
    pub(super) fn propose_records(&mut self, is_urgent: bool, cx: &impl DhtContext) -> Result<bool, Exit> {
        let Some(leadership) = &mut self.leadership else { return Ok(false) };
        leadership.propose(is_urgent, &mut self.group, &mut self.entries.membership.checkpoint, cx)
    }

    pub(super) fn acknowledge_committed(&mut self, cx: &mut impl DhtContext) {
        if let Some(leadership) = self.leadership.as_mut().filter(|_| !self.has_ended) {
            // In a later term, the applied indexes could belong to another leader's entries.
            assert_eq!(leadership.term, self.group.term(), "a deposed leader must not acknowledge writes");
            let applied = self.group.applied();
            assert!(applied <= self.group.committed(), "entry {applied} is applied, but not committed");
            acknowledge(leadership.take_committed(applied), cx);
        }
    }

    /// Whether this node is the leader, and neither a handover nor an earlier change of the member list or the shard map is in progress.
    pub(super) fn may_reconfigure(&self) -> bool {
        self.active_leadership().is_some_and(|leadership| {
            leadership.handover.is_none() && leadership.configuration_index <= self.group.applied()
        })
    }

    pub(super) fn propose_member_list(&mut self, mut member_list: MemberList, cx: &impl DhtContext) -> bool {
        let current = self.member_list();
        assert_eq!(member_list.version, current.version, "a change must start from the current member list");
        assert!(member_list.last_node >= current.last_node, "a member's number must not be used again");
        member_list.version += 1;
        self.propose_configuration(replicated::member_list_entry(cx.wall_time(), &member_list), cx)
    }

    /// Proposes a member list or a shard map. Returns false if the group has refused the entry.
    pub(super) fn propose_configuration(&mut self, entry: Vec<u8>, cx: &impl DhtContext) -> bool {
        assert!(self.may_reconfigure(), "only the leader may change the configuration, one step at a time");
        let is_proposed = self.group.propose(cx.now(), entry).is_ok();
        if let Some(leadership) = &mut self.leadership {
            leadership.configuration_index = self.group.last_index();
        }
        is_proposed
    }
}

fn append(parts: &[&[u8]], log_bytes: &mut u64, cx: &mut impl DhtContext) -> LogPosition {
    *log_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
    cx.runtime_requests().append_record_parts(&[&[&[record::GROUP][..]], parts].concat())
}

fn start_group(node: u16, replay: Replay, config: &Replication, cx: &impl DhtContext) -> Group {
    let settings = consensus::Config {
        heartbeat: config.election_timeout * 4 / 25,
        election: config.election_timeout,
        pipeline_max: 16,
        // These two limits are disabled, because the replica enforces its own limits in bytes.
        uncommitted_max: usize::MAX / 2,
        tail: u64::MAX,
        ..consensus::Config::default()
    };
    let seed = cx.seed().derive("group", process_id(config));
    let mut group = Group::resume(NodeId(node), replay, settings, seed, cx.now());
    group.enable_leases();
    group
}
