//! Replication of a node's log with Raft. All of it runs on core 0, in place of the [sequencer](crate::log::sequencer).
//!
//! The leader executes commands first, and then proposes their effects. Its cores hold back the replies until a majority has the effects on
//! disk. A follower passes committed effects to its cores, which apply them. On each node, the `Replica` takes part in the Raft group, and
//! controls the node's cores by sending them [directives](directive).
//!
//! A node's memory can get ahead of its log: a deposed leader has executed writes that may never be committed, and an aborted snapshot
//! transfer leaves partial data. Effects cannot be undone, so such a node restarts and recovers from its disk.
//!
//! `runtime/decisions/replication.md` gives the reasons for this design.

pub(crate) mod administration;
mod checkpoints;
mod checks;
mod dialling;
pub(crate) mod directive;
mod forming;
mod handover;
mod health;
mod install;
pub(crate) mod joining;
mod leadership;
mod leases;
mod links;
mod options;
mod progress;
mod protocol;
mod raft_effects;
mod reconfiguration;
mod seeds;
pub(crate) mod shards;
mod transfer;
mod views;

use crate::log::record;
use crate::log::recovery::Summary;
use crate::log::replicated::{EntryReader, Stored};
use crate::log::sequencer::LogInput;
use crate::log::snapshots::Snapshots;
use crate::membership::member_list::MemberList;
use crate::membership::view::View;
use crate::message::{DhtContext, FromSequencer, LogState, Message, ToReplica, ToSequencer};
use crate::node_config::replication::Replication;
use crate::timer::Timer;
use checkpoints::SnapshotPoint;
use checks::Checks;
use consensus::{Group, Replay};
use core::time::Duration;
use dht_data::config::Config;
use directive::Directives;
use install::Install;
use joining::Joining;
use leadership::Leadership;
use leases::Leases;
use links::Links;
use machine::{Address, ConnId, CoreId, Input, Instant, LogPosition, NodeId, StorageEvent};
use protocol::{Control, Health};
use shards::Shards;
use std::collections::BTreeMap;
use transfer::Transfer;

/// The maximum size of a log entry, and of a part of a snapshot, in bytes. Larger records are split into pieces, so that heartbeats never
/// wait long behind them.
const PIECE_MAX: usize = 256 * 1024;

/// The component of a node that takes part in the Raft group.
#[derive(Debug)]
pub(crate) struct Replica {
    config: Replication,
    /// The names and values of the options that should be the same on all nodes.
    options: Vec<(String, String)>,
    /// Like `options`, but including those that the shard has stored as settings.
    effective_options: Vec<(String, String)>,
    /// Whether the shard has ever stored a setting.
    has_stored_settings: bool,
    /// The last known election timeout of each member. An entry is kept after the member's link has closed, because the member may just
    /// have confirmed a lease, and the length of that lease depends on the member's timeout.
    election_timeouts: BTreeMap<u16, Duration>,
    cores: u16,
    warn: Option<fn(&str)>,
    /// Until the node has a cluster, this is a group without members, which does nothing.
    group: Group,
    entries: EntryReader,
    links: Links,
    joining: Joining,
    shards: Shards,
    /// The state that this node keeps as the leader. It is set once the node has been elected and has applied all entries of earlier
    /// leaders, and is cleared when the node stops being the leader.
    leadership: Option<Leadership>,
    leases: Leases,
    pub(crate) directives: Directives,
    snapshots: Snapshots,
    point: SnapshotPoint,
    checks: Checks,
    transfers: Vec<Transfer>,
    transfers_begun: u64,
    /// The cores that wait for a progress report, each with the `Progress::sum` of the last report that the core received.
    progress_requests: BTreeMap<CoreId, Option<u64>>,
    install: Option<Install>,
    log_state: LogState,
    is_disk_full: bool,
    /// The report that was last sent to the other members.
    health: Health,
    /// The view that was last sent to the cores.
    published: View,
    /// The number of leaders that this node has known since its start. `last_leader_term` is the term of the last of these leaders.
    elections: u64,
    last_leader_term: u64,
    next_tick: Instant,
    /// Whether an event in this turn may have created work, which `on_turn_end` then does.
    has_work: bool,
    /// If this is set, the node restarts once the log is durable up to this position, which is that of a new membership record. The string
    /// is the reason for the restart.
    restart_at: Option<(LogPosition, &'static str)>,
    /// During a shutdown, the number of cores that have drained, which means that their clients have no more requests.
    drained: u16,
    /// The node is restarting or exiting, and no longer takes part in the cluster.
    has_ended: bool,
}

impl Replica {
    pub(crate) fn start(
        config: &Config,
        replication: Replication,
        stored: Option<Stored>,
        recovered: &Summary,
        cx: &mut impl DhtContext,
    ) -> Self {
        let Stored { mut entries, group } = stored.unwrap_or_default();
        if entries.membership.node == 0 {
            entries.membership.disk =
                cx.seed().derive("disk", links::process_id(&replication)).stream("id").next_u64();
        }
        let mut replica = Self {
            options: Vec::new(),
            effective_options: Vec::new(),
            has_stored_settings: false,
            election_timeouts: BTreeMap::new(),
            cores: cx.shard().cores,
            warn: config.warn,
            group: start_group(entries.membership.node, group, &replication, cx),
            entries,
            links: Links::new(config, &replication),
            joining: Joining::new(&replication, recovered.has_data),
            shards: Shards::new(&replication),
            leadership: None,
            leases: Leases::default(),
            directives: Directives::default(),
            snapshots: Snapshots::new(config, recovered),
            point: SnapshotPoint::None,
            checks: Checks::default(),
            transfers: Vec::new(),
            transfers_begun: 0,
            progress_requests: BTreeMap::new(),
            install: None,
            log_state: LogState::Open,
            is_disk_full: false,
            health: Health { is_syncing: true, links: Some(Vec::new()), ..Health::default() },
            published: View::default(),
            elections: 0,
            last_leader_term: 0,
            next_tick: cx.now(),
            has_work: true,
            restart_at: None,
            drained: 0,
            has_ended: false,
            config: replication,
        };
        replica.apply_effects(&[]);
        replica.on_placement_stored(cx);
        replica.dial_members(cx);
        replica.publish_view(cx);
        replica
    }

    fn me(&self) -> u16 {
        self.entries.membership.node
    }

    fn member_list(&self) -> &MemberList {
        &self.entries.membership.checkpoint.member_list
    }

    /// Whether this node has a complete, though possibly outdated, copy of the cluster's data in memory.
    fn has_data(&self) -> bool {
        self.install.is_none() && self.group.applied() > 0
    }

    /// Whether the Raft group is paused, so that no messages or timer events may be passed to it.
    fn is_suspended(&self) -> bool {
        self.has_ended
            || self.is_waiting_for_claims()
            || self.install.as_ref().is_some_and(Install::is_complete)
    }

    pub(crate) fn accept(&mut self, conn: ConnId, from: Address, cx: &mut impl DhtContext) {
        self.links.peers.accept(conn, from, cx);
    }

    /// Hands a new connection on the link port over to the caller, and returns its source address. Returns `None` if the peer has already
    /// sent the first message of the link handshake.
    pub(crate) fn release(&mut self, conn: ConnId) -> Option<Address> {
        self.links.peers.release(conn)
    }

    pub(crate) fn owns(&self, conn: ConnId) -> bool {
        self.links.peers.owns(conn) || self.shards.owns(conn)
    }

    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        self.has_work = true;
        self.claim_shard_link(conn, input.bytes(), cx);
        if self.shards.owns(conn) {
            return self.on_shard_bytes(conn, input, cx);
        }
        while let Some(event) = self.links.peers.read(conn, input, cx) {
            match event {
                _ if self.has_ended => {}
                peers::Event::Up { .. } => self.on_link_up(conn, cx),
                peers::Event::Message([protocol::RAFT, message @ ..]) => {
                    self.on_raft_message(conn, message, cx)
                }
                peers::Event::Message([protocol::BUSY, process @ ..]) => self.on_busy(process, cx),
                peers::Event::Message([protocol::RELAY, relay @ ..]) => self.on_relay(conn, relay, cx),
                peers::Event::Message(message) => match Control::decode(message) {
                    Some(control) => self.on_control(conn, control, cx),
                    None => self.close_link(conn, cx),
                },
                peers::Event::Refused { peer, why } => {
                    self.on_refused(&peer, &why, cx);
                    self.close_link(conn, cx);
                }
                _ => {}
            }
        }
    }

    fn on_control(&mut self, conn: ConnId, control: Control, cx: &mut impl DhtContext) {
        match control {
            Control::Status(status) => self.on_status(conn, *status, cx),
            Control::Snapshot { number, part } => self.on_snapshot_part(conn, number, part, cx),
            Control::SnapshotReceived { number, bytes } => self.on_snapshot_received(conn, number, bytes, cx),
            Control::SnapshotDeclined { number } => self.on_snapshot_declined(conn, number, cx),
        }
    }

    /// Treats a member as alive although its core 0 cannot answer at the moment.
    fn on_busy(&mut self, process: &[u8], cx: &impl DhtContext) {
        if let Some(node) = self.links.keep_alive(process).filter(|_| !self.is_suspended()) {
            self.group.on_busy(cx.now(), NodeId(node));
        }
    }

    /// Closes a link, or cleans up after the other side has closed it.
    pub(crate) fn close_link(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        self.has_work = true;
        if self.shards.owns(conn) {
            return self.close_shard_link(conn, cx);
        }
        if self.links.peers.awaits_proof(conn) {
            self.on_dial_with_other_key();
        }
        if let Some(node) = self.links.close(conn, cx).filter(|_| !self.is_suspended()) {
            self.group.on_unreachable(cx.now(), NodeId(node));
        }
        self.end_snapshots_on(conn, "the link to the leader was lost", cx);
        self.publish_view(cx);
    }

    /// Abandons the snapshots that this node sends or receives on a link.
    fn end_snapshots_on(&mut self, conn: ConnId, why: &str, cx: &mut impl DhtContext) {
        self.transfers.retain(|transfer| transfer.link != conn);
        if self.install.as_ref().is_some_and(|install| install.link == conn) {
            self.abort_install(why, cx);
        }
    }

    pub(crate) fn on_input(&mut self, from: CoreId, input: LogInput, cx: &mut impl DhtContext) {
        self.has_work = true;
        match input {
            LogInput::Batch { number, effects, term, .. } => self.on_batch(from, number, &effects, term, cx),
            LogInput::SnapshotPoint(number) => self.on_leader_point(number, cx),
            LogInput::SnapshotChunk { number, effects, is_last } => {
                self.add_to_transfers(number, &effects);
                self.snapshots.on_chunk(from, number, &effects, is_last, cx);
            }
        }
    }

    pub(crate) fn on_sequencer_message(
        &mut self,
        from: CoreId,
        message: ToSequencer,
        cx: &mut impl DhtContext,
    ) {
        self.has_work = true;
        match message {
            ToSequencer::Drained { .. } => {
                self.drained += 1;
                if self.drained == cx.shard().cores {
                    self.stop(cx);
                }
            }
            other => self.snapshots.on_message(from, other, cx),
        }
    }

    pub(crate) fn on_message(&mut self, message: ToReplica) {
        self.has_work = true;
        match message {
            ToReplica::Checksum { check, sum } => self.on_checksum(check, sum),
            ToReplica::RequestLease { cores } => self.leases.wanted_by = self.leases.wanted_by.max(cores),
            ToReplica::RequestProgress { core, known } => {
                _ = self.progress_requests.insert(CoreId(core), known)
            }
            ToReplica::Settled { round } => self.on_settled(round),
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        self.has_work = true;
        match event {
            StorageEvent::LogDurable(position) if self.restart_at.is_some_and(|(at, _)| at <= position) => {
                self.restart_at.iter().for_each(|(_, why)| cx.restart(why))
            }
            StorageEvent::LogDurable(position) => {
                self.group.on_logged(cx.now(), position);
                self.set_disk_full(false, cx);
            }
            StorageEvent::DiskFull => {
                // The node learns that the disk has space again only when a record becomes durable. If a snapshot has filled the disk,
                // there might be no pending record, so append an empty one.
                cx.append_record(record::EMPTY);
                self.set_disk_full(true, cx);
            }
            StorageEvent::DiskFailed => {
                self.fail("the disk has failed, so this node leaves the cluster to the other members", cx)
            }
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted => {}
        }
        self.snapshots.on_storage(event, cx);
        self.on_install_storage(event, cx);
    }

    fn set_disk_full(&mut self, is_full: bool, cx: &mut impl DhtContext) {
        if core::mem::replace(&mut self.is_disk_full, is_full) != is_full {
            self.send_status_to_all(cx);
        }
    }

    pub(crate) fn on_credit_timer(&mut self, cx: &mut impl DhtContext) {
        self.snapshots.grant_credit(cx);
    }

    pub(crate) fn on_timer(&mut self, cx: &mut impl DhtContext) {
        self.has_work = true;
        if self.has_ended || cx.now() < self.next_tick {
            return;
        }
        self.next_tick = cx.now() + peers::TICK;
        for silent in self.links.peers.tick(cx) {
            self.close_link(silent, cx);
        }
        self.tick_joining(cx);
        self.tick_health(cx);
        self.tick_shards(cx);
        self.tick_transfers(cx);
        self.tick_checks(cx);
        self.reconfigure(cx);
        self.publish_view(cx);
    }

    /// Does the work that the events of this turn have caused. `snapshot_after` is the value of `Limits::snapshot_after`.
    #[inline]
    pub(crate) fn on_turn_end(&mut self, snapshot_after: u64, cx: &mut impl DhtContext) {
        if !core::mem::take(&mut self.has_work) || self.has_ended {
            return;
        }
        let mut wake_at = self.next_tick;
        self.refresh_shards(cx);
        if !self.is_suspended() {
            self.group.on_timer(cx.now());
            // This first call to `drive` reports commits, which allow further proposals.
            self.drive(cx);
            let has_more = self.propose_records(false, cx);
            self.continue_handover(cx);
            self.request_lease(cx.now());
            self.drive(cx);
            self.report_progress(cx);
            self.update_log_state(cx);
            self.continue_snapshots(snapshot_after, cx);
            self.trim_log();
            wake_at = if has_more { cx.now() } else { wake_at.min(self.group.next_wake()) };
        }
        if self.continue_install(cx) {
            wake_at = wake_at.min(cx.now() + Duration::from_millis(1));
        }
        if self.shards.has_work() {
            wake_at = cx.now();
        }
        cx.set_timer_at(Timer::Replica.id(), wake_at);
    }

    /// Called when all cores have drained. A leader hands its leadership over to another member before the process exits.
    fn stop(&mut self, cx: &mut impl DhtContext) {
        if self.has_ended || self.begin_handover(None, cx).is_err() {
            self.end(cx);
        }
    }

    /// Stops taking part in the Raft group. If all cores have drained for a shutdown, this also allows the process to exit.
    fn end(&mut self, cx: &mut impl DhtContext) {
        self.has_ended = true;
        // A snapshot in progress may include writes that are not in the log.
        self.snapshots.interrupt(cx);
        self.publish_view(cx);
        self.refresh_shards(cx);
        if self.drained == cx.shard().cores {
            self.links.close_all(cx);
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::Stopped));
        }
    }

    /// Restarts the node, so that it reloads its data from disk. This is needed when the data in memory no longer match the log.
    fn restart(&mut self, why: &str, cx: &mut impl DhtContext) {
        if !self.has_ended && self.drained == 0 {
            cx.restart(&format!("{why}, so the node reloads its data from disk"));
        }
        self.end(cx);
    }

    /// Logs a membership record that replaces this node's group, and restarts once the record is durable.
    fn restart_after(&mut self, record: &[u8], why: &'static str, cx: &mut impl DhtContext) {
        self.restart_at = Some((cx.append_record(record), why));
        self.end(cx);
    }

    fn fail(&mut self, why: &str, cx: &mut impl DhtContext) {
        if !self.has_ended {
            cx.fail(why);
        }
        self.end(cx);
    }

    pub(crate) fn inform(&self, sentence: &str) {
        self.config.inform.inspect(|inform| inform(sentence));
    }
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
    let mut group = Group::resume(
        NodeId(node),
        replay,
        settings,
        cx.seed().derive("group", links::process_id(config)),
        cx.now(),
    );
    group.enable_leases();
    group
}
