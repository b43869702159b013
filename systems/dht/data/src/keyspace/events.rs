//! The events that commands produce for other clients, such as published messages.
//!
//! A command only queues an event. The queue is part of the [journal](super::journal), so a script that is rolled back sends nothing. The
//! engine sends the events when the command, transaction or script has ended.

use crate::keyspace::directory::{Counts, Directory, TopicKind};
use crate::protocol::{glob_pattern, monitor_line};
use crate::sharding::ShardId;
use machine::{CoreId, WallTime};
use smallvec::SmallVec;
use std::sync::Arc;

/// One transaction or script may queue this many bytes of events. Beyond that, PUBLISH fails and MONITOR omits commands.
pub(crate) const PENDING_BYTES_MAX: usize = 1 << 30;
/// The memory that a queued event needs besides its text, in bytes.
const OVERHEAD_BYTES: usize = 128;

/// Something that a core passes on to its subscribers, or to other shards.
#[derive(Debug)]
pub enum Event {
    /// `kind` is `Channel` or `ShardChannel`.
    Message {
        kind: TopicKind,
        channel: Box<[u8]>,
        message: Box<[u8]>,
    },
    /// An encoded line for the clients that have sent MONITOR.
    Command(Vec<u8>),
    Outbound(Outbound),
}

/// An event for the broadcaster, which runs on core 0 and sends messages to the other shards.
#[derive(Debug)]
pub enum Outbound {
    Publication {
        kind: TopicKind,
        channel: Box<[u8]>,
        message: Box<[u8]>,
    },
    /// An update of the [definitions](super::definitions) for one shard, or for all.
    Definitions {
        to: Option<ShardId>,
        update: Arc<[u8]>,
    },
    /// Notifies the broadcaster that one of its jobs has finished, and that the job's writes are committed. A *job* is an internal command
    /// that the broadcaster issues to exchange definitions with other shards. The value is the job's number.
    JobDone(u64),
}

/// The role of this node's shard among the shards of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShardRole {
    #[default]
    Alone,
    Coordinator,
    /// Another shard is the coordinator, or is about to take over.
    Member,
}

impl Event {
    /// Returns an estimate of the event's memory.
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Self::Message { channel, message, .. }
                | Self::Outbound(Outbound::Publication { channel, message, .. }) => {
                    channel.len() + message.len()
                }
                Self::Command(line) => line.len(),
                Self::Outbound(Outbound::Definitions { update, .. }) => update.len(),
                Self::Outbound(Outbound::JobDone(_)) => 0,
            }
    }
}

pub type Cores = SmallVec<CoreId, 8>;

/// An event, and the distinct cores that have receivers for it.
#[derive(Debug)]
pub struct Addressed {
    pub event: Arc<Event>,
    pub cores: Cores,
}

#[derive(Debug, Default)]
pub struct Events {
    /// The subscriber counts of all topics (channels, patterns and MONITOR). The directory is shared with the journal of a script that runs
    /// on a pool thread.
    pub directory: Arc<Directory>,
    /// If set, PUBSUB reports only the subscribers of this core.
    pub reported_core: Option<CoreId>,
    pub shard_role: ShardRole,
    pending: Vec<Addressed>,
    pending_bytes: usize,
}

impl Events {
    /// Queues a message for the subscribers of a channel, and returns their number. `kind` is `Channel` or `ShardChannel`.
    pub(crate) fn publish(&mut self, kind: TopicKind, channel: &[u8], message: &[u8]) -> usize {
        let (receivers, cores) = self.receivers(kind, channel);
        if receivers > 0 {
            self.push(Event::Message { kind, channel: channel.into(), message: message.into() }, cores);
        }
        receivers
    }

    /// Like [`publish`](Self::publish), but also sends the message to the other shards. Their subscribers are not counted in the result.
    pub(crate) fn publish_everywhere(&mut self, kind: TopicKind, channel: &[u8], message: &[u8]) -> usize {
        let receivers = self.publish(kind, channel, message);
        if self.shard_role != ShardRole::Alone {
            self.send_out(Outbound::Publication { kind, channel: channel.into(), message: message.into() });
        }
        receivers
    }

    pub(crate) fn send_out(&mut self, event: Outbound) {
        self.push(Event::Outbound(event), Cores::from([CoreId(0)]));
    }

    /// Returns the number of a channel's subscribers, and their cores.
    #[inline]
    pub fn receivers(&self, kind: TopicKind, channel: &[u8]) -> (usize, Cores) {
        let mut cores = Cores::new();
        let mut receivers = add_cores(self.directory.counts(kind, channel), &mut cores);
        if kind == TopicKind::Channel {
            for (pattern, counts) in self.directory.topics(TopicKind::Pattern) {
                if glob_pattern::matches(pattern, channel) {
                    receivers += add_cores(counts, &mut cores);
                }
            }
        }
        (receivers, cores)
    }

    #[inline]
    pub fn is_monitored(&self) -> bool {
        self.directory.has_any(TopicKind::Monitor)
    }

    /// Queues a request for the clients that have sent MONITOR. `source` is the client's address or `lua`.
    #[cold]
    pub fn monitor(&mut self, now: WallTime, database: u8, source: &str, words: &[&[u8]]) {
        if !self.is_full() {
            let (event, cores) = self.for_monitors(now, database, source, words);
            self.push(event, cores);
        }
    }

    /// Returns the event that [`monitor`](Self::monitor) would queue, with the cores that have monitors.
    pub fn for_monitors(&self, now: WallTime, database: u8, source: &str, words: &[&[u8]]) -> (Event, Cores) {
        let cores = self.directory.counts(TopicKind::Monitor, b"").iter().map(|(core, _)| *core).collect();
        (Event::Command(monitor_line::encode(now, database, source, words)), cores)
    }

    /// Queues an event. `cores` must be distinct.
    pub(crate) fn push(&mut self, event: Event, cores: Cores) {
        self.pending_bytes += event.bytes();
        self.pending.push(Addressed { event: Arc::new(event), cores });
    }

    pub(crate) fn is_full(&self) -> bool {
        self.pending_bytes >= PENDING_BYTES_MAX
    }

    /// Returns the number of queued events.
    #[inline]
    pub fn count(&self) -> usize {
        self.pending.len()
    }

    /// Removes all queued events, and returns them in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Addressed> {
        self.pending_bytes = 0;
        self.pending.drain(..)
    }

    /// Discards all events but the first `count`.
    pub(super) fn rewind(&mut self, count: usize) {
        self.pending_bytes -= self.pending.drain(count..).map(|queued| queued.event.bytes()).sum::<usize>();
    }

    pub(super) fn fork(&self) -> Self {
        Self { directory: self.directory.clone(), shard_role: self.shard_role, ..Self::default() }
    }

    pub(super) fn merge(&mut self, mut fork: Self) {
        self.pending_bytes += fork.pending_bytes;
        self.pending.append(&mut fork.pending);
    }
}

/// Adds the cores of a topic that are not in `cores` yet, and returns the number of the topic's subscribers.
pub(crate) fn add_cores(counts: &Counts, cores: &mut Cores) -> usize {
    for (core, _) in counts {
        if !cores.contains(core) {
            cores.push(*core);
        }
    }
    counts.iter().map(|(_, subscribers)| subscribers).sum()
}
