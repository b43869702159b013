//! Routes the events of core 0 to the parts of replication, and acts on their outcomes. The order in which the parts run is decided here
//! and in the submodules.

mod membership;
mod raft_effects;
mod reports;
mod sharding;
mod snapshots;

use super::checkpoints::SnapshotPoint;
use super::checks::Checks;
use super::health::HealthMonitor;
use super::host_names::HostNames;
use super::install::Install;
use super::joining::Joining;
use super::leases::Leases;
use super::options::Options;
use super::progress::ProgressRequests;
use super::protocol::{self, Control};
use super::transfer::Transfers;
use super::views::Views;
use super::{Directives, Exit, Links, Raft, Reporter, Shards};
use crate::config::Config;
use crate::config::exit_cause::ExitReport;
use crate::config::replication::Replication;
use crate::log::record;
use crate::log::recovery::Summary;
use crate::log::replicated::Stored;
use crate::log::sequencer::LogInput;
use crate::log::snapshots::Snapshots;
use crate::message::{DhtContext, FromSequencer, LogState, Message, ToReplica, ToSequencer};
use crate::timer::Timer;
use bytes::Bytes;
use core::time::Duration;
use dht_data::config::stored_settings::StoredSettings;
use machine::{Address, ConnId, CoreId, Input, Instant, LogPosition, NodeId, StorageEvent};

/// The component of a node that takes part in the Raft group.
#[derive(Debug)]
pub(crate) struct Replica {
    config: Replication,
    exit_report: ExitReport,
    options: Options,
    reporter: Reporter,
    raft: Raft,
    links: Links,
    host_names: HostNames,
    joining: Joining,
    pub(crate) shards: Shards,
    leases: Leases,
    pub(crate) directives: Directives,
    snapshots: Snapshots,
    point: SnapshotPoint,
    transfers: Transfers,
    install: Option<Install>,
    checks: Checks,
    progress: ProgressRequests,
    health: HealthMonitor,
    views: Views,
    log_state: LogState,
    next_tick: Instant,
    /// Whether an event in this turn may have created work, which `on_turn_end` then does.
    has_work: bool,
    /// If this is set, the node restarts once the log is durable up to this position, which is that of a new membership record. The string
    /// is the reason for the restart.
    restart_at: Option<(LogPosition, &'static str)>,
    /// During a shutdown, the number of cores that have drained, which means that their clients have no more requests.
    drained: u16,
}

impl Replica {
    pub(crate) fn start(
        config: &Config,
        replication: Replication,
        stored: Option<Stored>,
        recovered: &Summary,
        cx: &mut impl DhtContext,
    ) -> Self {
        let mut replica = Self {
            options: Options::default(),
            reporter: Reporter::new(replication.inform, config.hooks.warn),
            raft: Raft::resume(stored, &replication, cx),
            links: Links::new(config, &replication),
            host_names: HostNames::default(),
            joining: Joining::new(&replication, recovered.has_data),
            shards: Shards::new(&replication, recovered.has_data),
            leases: Leases::new(replication.election_timeout),
            directives: Directives::default(),
            snapshots: Snapshots::new(config, recovered),
            point: SnapshotPoint::default(),
            transfers: Transfers::default(),
            install: None,
            checks: Checks::new(replication.check_interval, cx.shard().cores),
            progress: ProgressRequests::default(),
            health: HealthMonitor::new(),
            views: Views::default(),
            log_state: LogState::Open,
            next_tick: cx.now(),
            has_work: true,
            restart_at: None,
            drained: 0,
            config: replication,
            exit_report: config.hooks.exit_report.clone(),
        };
        replica.apply_effects(Bytes::new());
        replica.on_placement_stored(cx);
        replica.dial_members(cx);
        replica.publish_view(cx);
        replica
    }

    /// Records this node's options, which may have changed.
    pub(crate) fn set_options(&mut self, config: &Config, stored: Option<&StoredSettings>) {
        let effective = Options::effective(&self.config, &config.settings, config.acl.is_open());
        self.shards.states.set_options(&effective);
        self.options = Options::new(effective, stored);
    }

    /// Whether this node has a complete, though possibly outdated, copy of the cluster's data in memory.
    pub(crate) fn has_data(&self) -> bool {
        self.install.is_none() && self.raft.group.applied() > 0
    }

    /// Whether the Raft group is paused, so that no messages or timer events may be passed to it.
    fn is_suspended(&self) -> bool {
        self.raft.has_ended()
            || self.joining.is_waiting_for_claims(&self.raft)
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
        self.links.peers.owns(conn) || self.shards.mesh.peers.owns(conn)
    }

    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        self.has_work = true;
        self.claim_shard_link(conn, input.bytes(), cx);
        if self.shards.mesh.peers.owns(conn) {
            return self.on_shard_bytes(conn, input, cx);
        }
        while let Some(event) = self.links.peers.read(conn, input, cx) {
            match event {
                _ if self.raft.has_ended() => {}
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
            Control::SnapshotReceived { number, bytes } => {
                self.transfers.on_received(conn, number, bytes, cx)
            }
            Control::SnapshotDeclined { number } => self.transfers.on_declined(conn, number, cx),
        }
    }

    /// Treats a member as alive although its core 0 cannot answer at the moment.
    fn on_busy(&mut self, process: &[u8], cx: &impl DhtContext) {
        if let Some(node) = self.links.keep_alive(process).filter(|_| !self.is_suspended()) {
            self.raft.group.on_busy(cx.now(), NodeId(node));
        }
    }

    fn on_refused(&mut self, peer: &Address, why: &str, cx: &mut impl DhtContext) {
        if let Err(exit) = self.joining.on_refused(peer, why, &self.raft, &mut self.reporter) {
            self.exit(exit, cx);
        }
    }

    /// Closes a link, or cleans up after the other side has closed it.
    pub(crate) fn close_link(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        self.has_work = true;
        if self.shards.mesh.peers.owns(conn) {
            return self.close_shard_link(conn, cx);
        }
        if self.links.peers.awaits_proof(conn) {
            self.joining.on_dial_with_other_key(&self.raft, &self.shards, &mut self.reporter);
        }
        if let Some(node) = self.links.close(conn, cx).filter(|_| !self.is_suspended()) {
            self.raft.group.on_unreachable(cx.now(), NodeId(node));
        }
        self.end_snapshots_on(conn, "the link to the leader was lost", cx);
        self.publish_view(cx);
    }

    pub(crate) fn on_input(&mut self, from: CoreId, input: LogInput, cx: &mut impl DhtContext) {
        self.has_work = true;
        match input {
            LogInput::Batch { number, effects, term, .. } => {
                self.raft.on_batch(from, number, effects, term, cx).unwrap_or_else(|exit| self.exit(exit, cx))
            }
            LogInput::SnapshotPoint(number) => self.on_leader_point(number, cx),
            LogInput::SnapshotChunk { number, effects, is_last } => {
                self.transfers.on_chunk(number, &effects);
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
                // A leader hands its leadership over to another member before the process exits.
                if self.drained == cx.shard().cores
                    && (self.raft.has_ended() || self.begin_handover(None, cx).is_err())
                {
                    self.end(cx);
                }
            }
            other => self.snapshots.on_message(from, other, cx),
        }
    }

    pub(crate) fn on_message(&mut self, message: ToReplica) {
        self.has_work = true;
        match message {
            ToReplica::Checksum { check, sum } => self.checks.on_checksum(check, sum, &self.reporter),
            ToReplica::RequestLease { cores } => self.leases.on_wanted(cores),
            ToReplica::RequestProgress { core, known } => {
                _ = self.progress.waiting.insert(CoreId(core), known)
            }
            ToReplica::Settled { round } => {
                self.raft.leadership_mut().into_iter().for_each(|leadership| leadership.on_settled(round))
            }
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        self.has_work = true;
        match event {
            StorageEvent::LogDurable(position) if self.restart_at.is_some_and(|(at, _)| at <= position) => {
                self.restart_at.iter().for_each(|(_, why)| cx.restart(why))
            }
            StorageEvent::LogDurable(position) => {
                self.raft.group.on_logged(cx.now(), position);
                self.set_disk_full(false, cx);
            }
            StorageEvent::DiskFull => {
                // The node learns that the disk has space again only when a record becomes durable. If a snapshot has filled the disk,
                // there might be no pending record, so append an empty one.
                cx.append_record(record::EMPTY);
                self.set_disk_full(true, cx);
            }
            StorageEvent::DiskFailed => {
                let why = "the disk has failed, so this node leaves the cluster to the other members";
                self.exit(Exit::Fail(why.to_owned()), cx);
            }
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted => {}
        }
        self.snapshots.on_storage(event, cx);
        self.on_install_storage(event, cx);
    }

    fn set_disk_full(&mut self, is_full: bool, cx: &mut impl DhtContext) {
        if core::mem::replace(&mut self.health.is_disk_full, is_full) != is_full {
            self.send_status_to_all(cx);
        }
    }

    pub(crate) fn on_credit_timer(&mut self, cx: &mut impl DhtContext) {
        self.snapshots.grant_credit(cx);
    }

    pub(crate) fn on_timer(&mut self, cx: &mut impl DhtContext) {
        self.has_work = true;
        if self.raft.has_ended() || cx.now() < self.next_tick {
            return;
        }
        self.next_tick = cx.now() + peers::TICK;
        for silent in self.links.peers.tick(cx) {
            self.close_link(silent, cx);
        }
        let ticks = self.joining.tick();
        self.reporter.tick(ticks);
        self.tick_membership(ticks, cx);
        self.tick_health(ticks, cx);
        self.tick_shards(cx);
        self.host_names.tick(ticks, &self.raft, &self.links, &self.shards, cx);
        self.step_down_if_stuck(cx);
        self.hand_over_if_disk_is_slow(cx);
        if self.transfers.tick(&self.raft, &mut self.links, cx) {
            self.snapshots.begin_if_idle(cx);
        }
        self.checks.tick(&self.raft, &self.links, &self.reporter, cx);
        self.reconfigure(cx);
        self.publish_view(cx);
    }

    /// Does the work that the events of this turn have caused. `snapshot_after` is the value of `Limits::snapshot_after`.
    #[inline]
    pub(crate) fn on_turn_end(&mut self, snapshot_after: u64, cx: &mut impl DhtContext) {
        let has_work = core::mem::take(&mut self.has_work) | self.shards.events.take_wakeup();
        if !has_work || self.raft.has_ended() {
            return;
        }
        let mut wake_at = self.next_tick;
        self.refresh_shards(cx);
        if !self.is_suspended() {
            self.raft.group.on_timer(cx.now());
            // This first call to `drive` reports commits, which allow further proposals.
            self.drive(cx);
            let has_more = self.propose_records(false, cx);
            self.continue_handover(cx);
            self.leases.request(self.may_serve(), &mut self.raft, cx.now());
            self.drive(cx);
            self.progress.answer(&self.raft, cx);
            self.update_log_state(cx);
            self.continue_snapshots(snapshot_after, cx);
            let Self { config, raft, links, snapshots, reporter, .. } = self;
            self.transfers.trim_log(config.tail_bytes, &mut raft.group, links, snapshots, reporter);
            wake_at = if has_more { cx.now() } else { wake_at.min(self.raft.group.next_wake()) };
        }
        if let Some(install) = &mut self.install
            && install.acknowledge(&mut self.links, &self.directives, cx)
        {
            wake_at = wake_at.min(cx.now() + Duration::from_millis(1));
        }
        if self.shards.events.has_work() {
            wake_at = cx.now();
        }
        cx.set_timer_at(Timer::Replica.id(), wake_at);
    }

    fn exit(&mut self, exit: Exit, cx: &mut impl DhtContext) {
        match exit {
            Exit::Fail(why) if !self.raft.has_ended() => cx.fail(&why),
            Exit::FailBecause(cause, why) if !self.raft.has_ended() => self.exit_report.fail(cause, &why, cx),
            Exit::Reload(why) if !self.raft.has_ended() && self.drained == 0 => {
                cx.restart(&format!("{why}, so the node reloads its data from disk"))
            }
            Exit::Replace { record, why } => self.restart_at = Some((cx.append_record(&record), why)),
            Exit::Fail(_) | Exit::FailBecause(..) | Exit::Reload(_) => {}
        }
        self.end(cx);
    }

    /// Stops taking part in the Raft group. If all cores have drained for a shutdown, this also allows the process to exit.
    fn end(&mut self, cx: &mut impl DhtContext) {
        self.raft.end();
        // A snapshot in progress may include writes that are not in the log.
        self.snapshots.interrupt(cx);
        self.publish_view(cx);
        self.refresh_shards(cx);
        if self.drained == cx.shard().cores {
            self.links.close_all(cx);
            cx.send_to_all_cores(Message::FromSequencer(FromSequencer::Stopped));
        }
    }

    pub(crate) fn inform(&self, sentence: &str) {
        self.reporter.inform(sentence);
    }
}
