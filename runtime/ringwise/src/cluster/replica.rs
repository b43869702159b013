//! This node's copy of one partition: its Raft group, its state, and the requests that wait for both.
//!
//! The group's clock advances only by [ticks](Replica::tick), so a paused process starts no election before it has read its input. An idle
//! leader tells its followers to be *quiet*, and all of them stop their clocks. A request or a message wakes a copy, and so does a link that
//! goes down, which replaces the missing heartbeats. Safety depends on none of this, because Raft tolerates any timing.

use super::encoding::{Fields, MESSAGE_BYTES_MAX, with_aligned};
use super::error::{invalid_data, stop_node};
use super::link::Responder;
use super::links::Links;
use super::log::{self, Log, Stored};
use super::message::{Answer, Head, Kind};
use super::placement::{Placement, Status};
use super::requests::{BATCH_BYTES, Requests};
use super::steering::{Progress, Steering};
use super::store::{State, Store};
use super::transfer::{Incoming, Outgoing};
use crate::task::random;
use consensus::{Admission, Effect, Group, ParseError, Role, Standing};
use machine::{Instant, LogPosition, Message as _, NodeId, Seed};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

const HEARTBEAT_TICKS: u32 = 2;
const ELECTION_TICKS: u32 = 10;
/// A leader becomes quiet after this many idle ticks, whose heartbeats have brought its commit index to the followers.
const QUIET_AFTER_TICKS: u32 = 3 * HEARTBEAT_TICKS;
/// A leader refuses writes while this many bytes of its own are uncommitted, and a core takes no entries while its log is this far behind.
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;
const UNSYNCED_BYTES_MAX: u64 = 64 << 20;
/// For a follower whose link is up, a leader keeps this many times its usual share of entries.
const LAG_FACTOR: usize = 8;
/// While a follower gets a snapshot and catches up, the leader keeps up to this many bytes of entries for it.
const PINNED_BYTES_MAX: usize = 256 << 20;

/// The things that the copies of a set share on one core.
pub(super) struct Shared {
    pub(super) set: String,
    pub(super) channel: u64,
    pub(super) links: Rc<Links>,
    pub(super) log: Log,
    /// Each copy keeps this many bytes of applied entries, for followers that lag.
    pub(super) tail_bytes: usize,
}

pub(super) struct Replica<T> {
    shared: Rc<Shared>,
    pub(super) partition: u16,
    pub(super) id: u16,
    pub(super) group: Group,
    pub(super) store: Store<T>,
    pub(super) placement: Placement,
    /// The node of each copy in the placement, and of each that has sent a message. The map's own copies have the IDs of their nodes.
    nodes: BTreeMap<u16, u16>,
    now: Instant,
    is_quiet: bool,
    idle_ticks: u32,
    /// At the last tick, all followers whose links were up had the entries up to this index.
    needed_after: u64,
    requests: Requests,
    steering: Steering,
    /// The position after the group's last record.
    pub(super) logged: LogPosition,
    /// The log must keep its records from this position on.
    pub(super) began_at: LogPosition,
    pub(super) incoming: Option<Incoming<T>>,
    pub(super) outgoing: Outgoing,
}

impl<T: State> Replica<T> {
    /// Starts a stored copy, or a new one. Only the map has `founders`.
    pub(super) fn start(
        shared: Rc<Shared>,
        (partition, id): (u16, u16),
        placement: &Placement,
        founders: Option<&[u16]>,
        stored: Option<Stored<Store<T>>>,
    ) -> io::Result<Self> {
        let stored = stored.filter(|stored| stored.id == id).unwrap_or_else(|| {
            let began_at = shared.log.wal.end();
            shared.log.append(log::Kind::Create, partition, id, &[]);
            Stored { began_at, ..Stored::default() }
        });
        let (config, seed) = (group_config(shared.links.config.tick()), Seed::new(random()));
        let mut group = match founders {
            Some(nodes) => Group::with_founders(
                NodeId(id),
                &Vec::from_iter(nodes.iter().copied().map(NodeId)),
                config,
                seed,
            ),
            None => Group::new(
                NodeId(id),
                &Vec::from_iter((0..placement.founders).map(NodeId)),
                &[],
                config,
                seed,
            ),
        };
        stored.records.iter().try_for_each(|record| group.on_replay(record)).map_err(invalid_data)?;
        group.on_start(Instant::ZERO);
        if founders.is_none() {
            group.delay_commit_notices();
        }
        if placement.copies.first().is_some_and(|preferred| preferred.id == id) {
            group.campaign(Instant::ZERO);
        }
        Ok(Self {
            shared,
            partition,
            id,
            group,
            store: stored.state,
            placement: Placement::default(),
            nodes: BTreeMap::new(),
            now: Instant::ZERO,
            is_quiet: false,
            idle_ticks: 0,
            needed_after: u64::MAX,
            requests: Requests::default(),
            steering: Steering::new(founders.is_some()),
            logged: LogPosition::default(),
            began_at: stored.began_at,
            incoming: None,
            outgoing: Outgoing::default(),
        })
    }

    /// `is_founded` is false while the placement is only the list of the map's founders.
    pub(super) fn set_placement(&mut self, placement: &Placement, is_founded: bool) {
        if is_founded {
            let admission =
                |status| if status == Status::Leaving { Admission::Leaving } else { Admission::Voter };
            self.group
                .set_roster(placement.copies.iter().map(|copy| (NodeId(copy.id), admission(copy.status))));
        }
        if self.placement != *placement {
            self.placement = placement.clone();
            self.nodes = placement.running().map(|copy| (copy.id, copy.node)).collect();
            self.steering.reconsider();
            self.wake();
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    pub(super) fn wake(&mut self) {
        (self.is_quiet, self.idle_ticks) = (false, 0);
    }

    pub(super) fn node_of(&self, copy: NodeId) -> Option<u16> {
        self.nodes.get(&copy.0).copied()
    }

    /// Returns the leader's node.
    pub(super) fn leader(&self) -> Option<u16> {
        self.node_of(self.group.leader()?)
    }

    pub(super) fn head(&self, kind: Kind, to: NodeId) -> Head {
        Head { kind, partition: self.partition, from: self.id, to: to.0, term: self.group.term() }
    }

    /// Returns whether the sender is this copy's current leader.
    pub(super) fn follows(&self, head: Head) -> bool {
        self.group.leader() == Some(NodeId(head.from)) && self.group.term() == head.term
    }

    pub(super) fn append(&self, kind: log::Kind, body: &[u8]) {
        self.shared.log.append(kind, self.partition, self.id, &[body]);
    }

    pub(super) fn on_request(&mut self, kind: Kind, body: &[u8], responder: Responder) {
        self.wake();
        if self.group.role() != Role::Leader {
            Answer::Redirect(self.leader()).send(responder);
        } else if kind == Kind::Read {
            self.requests.add_read(body, responder);
        } else if self.shared.log.unsynced_bytes() >= UNSYNCED_BYTES_MAX {
            Answer::Busy.send(responder);
        } else if Store::<T>::can_apply(body) {
            self.requests.add_write(body, responder, &mut self.group, self.now);
        } else {
            // The command is probably from a newer program. Once committed, it would stop this node at every start.
            Answer::Busy.send(responder);
        }
    }

    pub(super) fn on_raft(&mut self, node: u16, head: Head, body: &[u8]) {
        self.nodes.insert(head.from, node);
        self.steering.on_message(head.from);
        let handled = with_aligned(body, |body| {
            let message = consensus::Message::access(body).map_err(|_| ParseError::Malformed)?;
            if !message.is_heartbeat_response() {
                self.wake();
            }
            if message.has_entries() && self.shared.log.unsynced_bytes() >= UNSYNCED_BYTES_MAX {
                return Ok(());
            }
            self.group.on_message(self.now, NodeId(head.from), message)
        });
        match handled {
            Ok(()) => {}
            Err(error @ ParseError::Contradiction) => {
                stop_node(format_args!("in {}, {error}", self.shared.set))
            }
            Err(error @ ParseError::Malformed) => {
                ::log::warn!("in {}, {error}: node {node}", self.shared.set)
            }
        }
    }

    pub(super) fn on_quiet(&mut self, node: u16, head: Head, body: &[u8]) {
        let is_current = Fields(body).read_u64() == Some(self.group.applied());
        // A node that joins the map is promoted only in answer to its periodic hellos, so its clock must keep running.
        let is_voter = self.group.standing(NodeId(self.id)) == Standing::Voter;
        if is_current && is_voter && self.follows(head) && self.shared.links.is_up(node) {
            (self.is_quiet, self.incoming) = (true, None);
        }
    }

    /// Returns whether the node has a copy.
    pub(super) fn on_link(&mut self, node: u16, is_up: bool) -> bool {
        let Some(copy) = self.nodes.iter().rfind(|known| *known.1 == node).map(|known| NodeId(*known.0))
        else {
            return false;
        };
        if is_up {
            self.group.greet(copy);
            self.steering.reconsider();
        } else {
            self.group.on_unreachable(self.now, copy);
        }
        self.wake();
        true
    }

    pub(super) fn on_logged(&mut self, upto: LogPosition) {
        self.group.on_logged(self.now, upto);
    }

    /// Advances the clock. Returns whether the group has reached its placement, and the map does not show that yet.
    pub(super) fn tick(&mut self) -> bool {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        self.incoming.take_if(Incoming::tick);
        self.outgoing.tick(&self.group);
        let is_linked = |copy| self.node_of(copy).is_some_and(|node| self.shared.links.is_up(node));
        let linked = self.group.progress().into_iter().filter(|(copy, _)| is_linked(*copy));
        self.needed_after = linked.map(|(_, matched)| matched).min().unwrap_or(u64::MAX);
        let progress = self.steering.tick(&mut self.group, NodeId(self.id), &self.placement, self.now);
        if progress == Progress::Settled && self.may_be_quiet() {
            self.is_quiet = true;
            for (follower, _) in self.group.progress() {
                self.send(
                    follower,
                    &[&self.head(Kind::Quiet, follower).to_bytes(), &self.group.applied().to_le_bytes()],
                );
            }
        } else {
            self.now += self.shared.links.config.tick();
            self.group.on_timer(self.now);
        }
        progress == Progress::Reached
    }

    fn may_be_quiet(&self) -> bool {
        let last = self.group.last_index();
        self.idle_ticks >= QUIET_AFTER_TICKS
            && self.requests.is_empty()
            && self.outgoing.pinned_after().is_none()
            && !self.group.is_transferring()
            && self.group.applied() == last
            && self.needed_after >= last
    }

    fn send(&self, to: NodeId, parts: &[&[u8]]) {
        if let Some(link) = self.node_of(to).and_then(|node| self.shared.links.to(node)) {
            link.send(self.shared.channel, parts);
        }
    }

    /// Starts the gathered requests, and carries out the group's effects.
    pub(super) fn drive(&mut self) -> io::Result<()> {
        self.requests.start(&mut self.group, self.now);
        loop {
            let effects = self.group.shared_effects(&mut |parts| {
                self.logged = self.shared.log.append(log::Kind::Raft, self.partition, self.id, parts);
                self.logged
            });
            effects.into_iter().try_for_each(|(effect, entry)| self.carry_out(effect, &entry))?;
            if !self.requests.start(&mut self.group, self.now) {
                break;
            }
        }
        self.trim();
        self.group.identity_error().map_or(Ok(()), |error| Err(invalid_data(error)))
    }

    /// Drops old entries from memory. The more urgently a follower needs them, the more are kept.
    fn trim(&mut self) {
        let (tail_bytes, pinned_after) =
            (self.shared.tail_bytes, self.outgoing.pinned_after().unwrap_or(u64::MAX));
        let lag_bytes = tail_bytes.saturating_mul(LAG_FACTOR);
        self.group.trim(tail_bytes, pinned_after.min(self.needed_after));
        self.group.trim(lag_bytes, pinned_after);
        self.group.trim(PINNED_BYTES_MAX.max(lag_bytes), u64::MAX);
    }

    fn carry_out(&mut self, effect: Effect, entry: &[u8]) -> io::Result<()> {
        match effect {
            Effect::Send { to, message } => {
                message.archive_in_parts(&self.head(Kind::Raft, to).to_bytes(), |parts| self.send(to, parts));
            }
            Effect::Committed { index, ours, .. } => {
                let mut writers =
                    ours.map(|id| self.requests.take_writers(id)).unwrap_or_default().into_iter();
                let reply =
                    |answer: &Answer| writers.next().into_iter().for_each(|writer| answer.send(writer));
                self.store.apply(index, entry, reply).ok_or_else(|| {
                    invalid_data(format!(
                        "the set {} has a command that this program cannot read",
                        self.shared.set
                    ))
                })?;
            }
            Effect::ProposalLost { id } => drop(self.requests.take_writers(id)),
            Effect::ReadReady { id } => self.requests.finish_reads(id, |body| self.store.read(body)),
            Effect::Role { role: Role::Follower | Role::Candidate, .. } => {
                self.requests.redirect(self.leader())
            }
            Effect::SnapshotWanted => self.outgoing.is_wanted = true,
            // A snapshot is installed before the group learns of it.
            Effect::Restore { .. } => {}
            Effect::Role { role: Role::Leader, .. } | Effect::Leads { .. } | Effect::Members(_) => {}
        }
        Ok(())
    }
}

fn group_config(tick: Duration) -> consensus::Config {
    consensus::Config {
        heartbeat: tick * HEARTBEAT_TICKS,
        election: tick * ELECTION_TICKS,
        // A full batch can be followed by one more write, with its stamp.
        entry_max: 2 * BATCH_BYTES + MESSAGE_BYTES_MAX,
        uncommitted_max: UNCOMMITTED_BYTES_MAX,
        // The entries in memory are bounded by their size instead.
        tail: u64::MAX,
        ..consensus::Config::default()
    }
}
