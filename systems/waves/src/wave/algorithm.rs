//! The interface that both wave algorithms implement, and the context in which they run.

use super::counts::WaveCounts;
use super::info::{WaveId, WaveInfo};
use super::message::{MessageKind, OutgoingMessages, WaveMessage, Word};
use super::result::{Decision, Missing, MissingReason};
use crate::topology::UnitId;
use crate::topology::partition::{LocalId, Partition};
use machine::{CoreId, Instant};

/// A unit's local state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnitState {
    /// The number of tasks.
    pub load: u32,
    /// The number of CPUs.
    pub cpu: u32,
    /// When the unit was created or last revived. The unit takes no part in waves that started before this time.
    pub born_at: Instant,
    /// Whether the unit is alive. Dead units receive nothing.
    pub is_alive: bool,
}

/// An event in a wave that the service must handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaveEvent {
    /// A unit has *decided*, which means that it has learned the wave's result.
    Decided(WaveId, UnitId, Box<Decision>),
    /// A unit has *given up* on a neighbour, which means that it has stopped waiting for that neighbour's messages.
    GaveUp(WaveId, Missing),
    /// A unit has sent a message. This event is produced only while a client, such as the web page, is watching live events.
    Sent(WaveId, UnitId, UnitId, MessageKind),
}

/// A wave's state for one edge, which is one unit's end of a link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EdgeState {
    /// The number of messages sent over this edge, not counting heartbeats. It saturates at `u16::MAX`.
    pub(super) sent: u16,
    /// The number of messages received over this edge, not counting heartbeats. Only Finn's algorithm counts them, because it depends
    /// on the order of messages.
    pub(super) received: u16,
    /// Whether the first message has arrived over this edge, or the unit has given up on the neighbour at the other end.
    pub(super) is_done: bool,
    /// The number of heartbeat intervals since the last message.
    pub(super) silent_intervals: u8,
}

/// The state that an algorithm can read and the effects that it can produce while it handles an event.
pub(super) struct AlgorithmContext<'a> {
    pub(super) wave: WaveId,
    pub(super) info: WaveInfo,
    /// This core's units and edges, as they were when the wave reached this core.
    pub(super) partition: &'a Partition,
    /// Indexed by local id.
    pub(super) units: &'a [UnitState],
    /// Indexed by edge.
    pub(super) edges: &'a mut [EdgeState],
    pub(super) counts: &'a mut WaveCounts,
    pub(super) outgoing: &'a mut OutgoingMessages,
    pub(super) events: &'a mut Vec<WaveEvent>,
    pub(super) is_watched: bool,
}

impl AlgorithmContext<'_> {
    /// Sends a message of the algorithm over an edge.
    #[inline]
    pub(super) fn send(
        &mut self,
        local: LocalId,
        edge: usize,
        kind: MessageKind,
        sums: [u32; 3],
        lists: [&[Word]; 3],
    ) {
        let state = &mut self.edges[edge];
        state.sent = state.sent.saturating_add(1);
        self.counts.sent += 1;
        self.counts.channel_max = self.counts.channel_max.max(u32::from(state.sent));
        let (from, to) = (self.partition.unit(local), self.partition.neighbour(edge));
        if self.is_watched {
            self.events.push(WaveEvent::Sent(self.wave, from, to, kind));
        }
        let mut message = WaveMessage::new(self.wave, self.info, kind, from, to);
        message.sums = sums;
        message.lists = lists.map(|list| list.len() as u32);
        let core = self.partition.location(to).map_or(CoreId(0), |location| location.core);
        self.outgoing.add(core, message, &lists.concat());
    }

    /// Notifies a neighbour that this unit is alive and still waiting for others.
    pub(super) fn send_heartbeat(&mut self, local: LocalId, edge: usize) {
        self.counts.heartbeats += 1;
        let (from, to) = (self.partition.unit(local), self.partition.neighbour(edge));
        if let Some(location) = self.partition.location(to) {
            let message = WaveMessage::new(self.wave, self.info, MessageKind::Heartbeat, from, to);
            self.outgoing.add(location.core, message, &[]);
        }
    }

    /// Records a unit's decision.
    pub(super) fn note_decided(&mut self, local: LocalId, decision: Decision) {
        self.counts.decided += 1;
        let fewest = self.counts.basis_min.map_or(decision.units, |fewest| fewest.min(decision.units));
        self.counts.basis_min = Some(fewest);
        let unit = self.partition.unit(local);
        self.events.push(WaveEvent::Decided(self.wave, unit, Box::new(decision)));
    }

    /// Records that a unit has given up on a neighbour.
    pub(super) fn note_gave_up(&mut self, missing: Missing) {
        self.counts.gave_up += 1;
        self.events.push(WaveEvent::GaveUp(self.wave, missing));
    }
}

/// A wave algorithm, for the units of one core in one wave.
pub(super) trait WaveAlgorithm: core::fmt::Debug + Send {
    /// Starts the wave at a unit. Does nothing if the unit is already taking part.
    fn start(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>);

    /// Handles a message that a live unit has received over `edge`. `words` holds the message's variable-length lists, encoded as
    /// 32-bit integers.
    fn receive(
        &mut self,
        local: LocalId,
        edge: usize,
        message: &WaveMessage,
        words: &[Word],
        cx: &mut AlgorithmContext<'_>,
    );

    /// Whether the unit `local` is waiting for a message over `edge`.
    fn awaits(&self, local: LocalId, edge: usize, cx: &AlgorithmContext<'_>) -> bool;

    /// Makes a unit stop waiting for messages over `edge`.
    fn give_up(&mut self, local: LocalId, edge: usize, reason: MissingReason, cx: &mut AlgorithmContext<'_>);

    /// Sends heartbeats to the neighbours that may be waiting for this unit.
    fn send_heartbeats(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>);

    /// Whether a unit takes part and has not finished.
    fn is_running(&self, local: LocalId) -> bool;

    /// Makes a unit finish with a partial result, because the wave has exceeded its time limit.
    fn expire(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>);

    /// Handles the death of a unit.
    fn kill(&mut self, local: LocalId);
}
