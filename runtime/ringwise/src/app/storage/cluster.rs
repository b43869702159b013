//! The storage of a replicated app. Core 0 of every node holds a copy of all entries in a Raft [`Replica`].
//!
//! A closure cannot be sent to the leader, so each node runs its own transactions on its own copy, and submits their changes as a *batch*.
//! A batch names the version of the data that it has read, and takes effect only if the data still has that version. This rule alone makes
//! transactions serializable. It also makes a batch idempotent, so a node resends an unconfirmed batch to the next leader.
//!
//! Batches of different nodes would often conflict, so the leader lets the nodes take *turns*. Turns affect only progress, never safety.

mod message;
mod state;
mod submitter;
mod turns;

pub use message::{ArchivedNodeMessage, NodeMessage};

use super::draft::{Changes, PREPARATION_BYTES_MAX};
use super::watchers::Watchers;
use super::{Access, Caller, Outcome, Sealed, Storage, StorageSettings};
use crate::app::error::HttpError;
use crate::durable_map::{Entries, StoreError};
use crate::raft::{self, PIECE_BYTES_MAX, Replica, Sizes};
use machine::{
    Archived, Context, CoreId, LinkEvent, Metrics, NodeId, Peer, Recovered, StorageEvent, TimerId,
};
use message::{ArchivedKind, Kind, Step};
use state::State;
use std::collections::VecDeque;
use std::time::Duration;
use submitter::{HEADER_BYTES, Submitter, Waiting};
use turns::Turns;

/// Only wakes the core, so that `on_turn_end` runs.
const TIMER: TimerId = TimerId(u64::from_be_bytes(*b"app data"));
/// The interval at which deadlines are checked while any request is pending.
const TICK: Duration = Duration::from_millis(20);
/// A proposal or a read that Raft has not confirmed after this time is tried again.
const RAFT_TIMEOUT: Duration = Duration::from_secs(1);

/// The only record and the only snapshot part of the cores other than core 0.
const NO_ENTRIES: &[u8] = b"no entries";

#[doc(hidden)]
impl Sealed for NodeMessage {
    type Storage = Cluster;
    const IS_REPLICATED: bool = true;
}

/// A request to the replica.
enum Request {
    Reads(Vec<Waiting>),
    Batch,
}

pub(in crate::app) struct Cluster {
    me: NodeId,
    replica: Replica<State, Request>,
    submitter: Submitter,
    turns: Turns,
    /// The reads that have not yet been passed to the replica.
    reads: Vec<Waiting>,
    /// The steps that nodes, including this one, have sent to this node.
    inbox: VecDeque<(NodeId, Step)>,
    watchers: Watchers,
    was_connected: bool,
    finished: VecDeque<(Caller, Outcome)>,
}

impl Cluster {
    fn on_outcome(&mut self, request: Request, outcome: raft::Outcome<()>) {
        match (request, outcome) {
            (Request::Batch, _) => self.turns.on_decided(),
            (Request::Reads(reads), Ok(())) => {
                let entries = &self.replica.state().entries;
                let run = |read: Waiting| (read.caller, Changes::default().run(entries, read.body));
                self.finished.extend(reads.into_iter().map(run));
            }
            (Request::Reads(reads), Err(raft::Error::NoMajority)) => self.reads.extend(reads),
            (Request::Reads(reads), Err(error)) => {
                let error = HttpError::new(503, error.to_string());
                self.finished.extend(reads.into_iter().map(|read| (read.caller, Err(error.clone()))));
            }
        }
    }

    fn wake_watchers(&mut self) {
        // A node that is cut off sees no changes. Its watchers read again, and so either outlast the election or get an error.
        let is_connected = self.replica.leader().is_some() && !self.replica.is_disk_full();
        if std::mem::replace(&mut self.was_connected, is_connected) && !is_connected {
            self.watchers.wake_all();
        }
        match self.replica.state_mut().take_changed_keys() {
            Some(keys) => keys.iter().for_each(|key| self.watchers.on_change(key)),
            None => self.watchers.wake_all(),
        }
    }

    fn confirm_reads(&mut self, cx: &mut impl Context) {
        let expired = self.reads.extract_if(.., |read| read.deadline <= cx.now());
        self.finished.extend(expired.map(Waiting::refuse));
        if !self.reads.is_empty() && self.replica.leader().is_some() {
            self.replica.read(Request::Reads(std::mem::take(&mut self.reads)), &[], cx);
        }
    }

    /// Handles the received steps, and sends the steps that are due, until no step remains for this node.
    fn exchange_steps(&mut self, cx: &mut impl Context<Message = NodeMessage>) {
        loop {
            while let Some((from, step)) = self.inbox.pop_front() {
                self.on_step(from, step, cx);
            }
            let (leader, state) = (self.replica.leader(), self.replica.state());
            let submitted = self.submitter.advance(leader, state, cx.now(), &mut self.finished);
            let granted = self.led_term().and_then(|_| self.turns.grant(cx.now()));
            let granted = granted.map(|node| (node, Step::Turn { version: state.version }));
            for (to, step) in submitted.into_iter().chain(granted) {
                self.send(to, step, cx);
            }
            if leader != Some(self.me) {
                self.turns.clear();
            }
            if self.inbox.is_empty() {
                return;
            }
        }
    }

    fn on_step(&mut self, from: NodeId, step: Step, cx: &mut impl Context<Message = NodeMessage>) {
        match step {
            Step::Ask { has_lost } => self.turns.on_ask(from, has_lost),
            Step::Pass => self.turns.end(from),
            Step::Turn { version } => {
                if !self.submitter.on_turn(version, cx.now()) {
                    self.send(from, Step::Pass, cx);
                }
            }
            Step::Batch(command) => {
                self.turns.end(from);
                // If a proposal is under way, it decides this batch too, because both expect the same version.
                if !self.replica.state().is_outdated(&command) && self.turns.begin_proposal() {
                    self.replica.write(Request::Batch, &command, cx);
                }
            }
        }
    }

    fn send(&mut self, to: NodeId, step: Step, cx: &mut impl Context<Message = NodeMessage>) {
        if to == self.me {
            self.inbox.push_back((to, step));
        } else {
            cx.send_to_node(to, CoreId(0), NodeMessage(Kind::Step(step)));
        }
    }
}

impl Storage for Cluster {
    type Message = NodeMessage;

    fn new(settings: &StorageSettings, cx: &impl Context) -> Option<Self> {
        if cx.core() != CoreId(0) {
            return None;
        }
        let mut config = raft::Config::new(settings.nodes.iter().copied());
        config.request_timeout = RAFT_TIMEOUT;
        // A simulation gets small limits, so that a short test also writes and transfers snapshots.
        let (tail, slack_bytes) = if settings.is_simulated { (4, 1 << 10) } else { (256, 16 << 20) };
        config.snapshot_every = tail;
        let piece_max = if settings.is_simulated { 1 << 20 } else { PIECE_BYTES_MAX };
        let sizes = Sizes {
            command_max: HEADER_BYTES + PREPARATION_BYTES_MAX,
            piece_max,
            slack_bytes: Some(slack_bytes),
        };
        let me = cx.shard().node;
        // The time keeps the IDs of batches distinct across restarts, even if the seed is fixed.
        let first_id = cx.seed().stream("batches").next_u64() ^ (cx.wall_time().millis() << 20);
        Some(Self {
            me,
            replica: Replica::with_sizes(&config, sizes, cx),
            submitter: Submitter::new(me, first_id),
            turns: Turns::default(),
            reads: Vec::new(),
            inbox: VecDeque::new(),
            watchers: Watchers::default(),
            was_connected: false,
            finished: VecDeque::new(),
        })
    }

    fn start(&mut self, caller: Caller, access: Access, cx: &mut impl Context) {
        match access {
            Access::Read(..) | Access::Write(..) if self.replica.is_disk_full() => {
                return self.finished.push_back((caller, Err(StoreError::DiskFull.into())));
            }
            Access::Read(_, body) => self.reads.push(Waiting::new(caller, body, cx.now())),
            Access::Write(_, body) => self.submitter.push(Waiting::new(caller, body, cx.now())),
            Access::Watch(prefix, id) => return self.watchers.add(prefix, id, caller),
            Access::Unwatch(prefix, id) => return self.watchers.cancel(&prefix, id, caller),
            Access::CheckDisk => {
                return self.finished.push_back((caller, Ok(Box::new(self.replica.is_disk_full()))));
            }
        }
        cx.set_timer(TIMER, Duration::ZERO);
    }

    fn finished(&mut self) -> Option<(Caller, Outcome)> {
        self.finished.pop_front().or_else(|| self.watchers.next_woken())
    }

    fn metrics(&self, into: &mut Metrics) {
        let state = self.replica.state();
        into.gauge("store_keys", "Keys in the store.", state.entries.len() as i64);
        into.gauge("store_bytes", "Encoded size of all keys and values.", state.bytes as i64);
        into.gauge("cluster_is_leader", "1 if this node is the leader.", self.led_term().is_some().into());
        into.gauge(
            "cluster_has_leader",
            "1 if this node knows a leader.",
            self.replica.leader().is_some().into(),
        );
        into.gauge("cluster_version", "Batches that this node has applied.", state.version as i64);
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        if is_of_replica(&stored) {
            self.replica.on_recover(stored);
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context) {
        self.replica.on_ready(cx);
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        self.replica.on_storage(event, cx);
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context) {
        self.replica.on_link(node, link, cx);
        if let LinkEvent::Down(_) = link {
            self.turns.end(node);
        }
    }

    fn on_message(&mut self, from: Peer, message: &Archived<NodeMessage>, cx: &mut impl Context) {
        match (&message.0, from) {
            (ArchivedKind::Raft(message), _) => self.replica.on_message(from, message, cx),
            (ArchivedKind::Step(step), Peer::Node(node, _)) => self.inbox.push_back((node, step.into())),
            (ArchivedKind::Step(_), Peer::Core(_)) => {}
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = NodeMessage>) {
        for (request, outcome) in self.replica.on_turn_end(cx) {
            self.on_outcome(request, outcome);
        }
        self.wake_watchers();
        self.confirm_reads(cx);
        self.exchange_steps(cx);
        let is_idle = self.reads.is_empty() && self.submitter.is_idle() && self.turns.is_idle();
        cx.set_timer_at(TIMER, (!is_idle).then(|| cx.now() + TICK));
    }

    /// Writes an empty snapshot, because the logs of an earlier number of cores are removed only when every core has one.
    fn on_ready_without_entries(cx: &mut impl Context) {
        let upto = cx.append_record(NO_ENTRIES);
        cx.write_snapshot(NO_ENTRIES);
        cx.commit_snapshot(upto);
    }

    fn led_term(&self) -> Option<u64> {
        self.replica.led_term()
    }

    fn resign(&mut self, cx: &mut impl Context) {
        if let Some(node) = self.replica.state().last_writer.filter(|node| *node != self.me) {
            self.replica.transfer_leadership(node, cx);
        }
    }
}

fn is_of_replica(stored: &Recovered<'_>) -> bool {
    !matches!(stored, Recovered::Record(NO_ENTRIES) | Recovered::SnapshotPart(NO_ENTRIES))
}

/// Returns the entries of a stopped node, or `None` if it has received no batch. See [`raft::state_of_survivor`].
pub(in crate::app) fn entries_of_survivor(
    read_log: impl FnOnce(&mut dyn FnMut(Recovered<'_>)) -> crate::Result,
) -> crate::Result<Option<Entries>> {
    let state: State = raft::state_of_survivor(|read| {
        read_log(&mut |stored| {
            if is_of_replica(&stored) {
                read(stored);
            }
        })
    })?;
    Ok((state.version > 0).then_some(state.entries))
}
