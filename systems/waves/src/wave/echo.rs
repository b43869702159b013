//! The Echo algorithm: a wave spreads from the initiator over every link, and its results return to the initiator.
//!
//! Chang, *Echo Algorithms: Depth Parallel Operations on General Graphs*, 1982; Tel, *Introduction to Distributed
//! Algorithms*, algorithm 6.5. When a unit receives its first message, the sender of that message becomes the unit's parent. The unit
//! then sends a message to all other neighbours, waits for one from each of them, and answers its parent. So every
//! link carries exactly one message in each direction, and the links to parents are a spanning tree. A unit's answer describes its subtree:
//! the total numbers of units, tasks and CPUs (the *sums*), the load of each unit (the *readings*), and the neighbours that units stopped
//! waiting for. An *edge* is one unit's end of a link.

use super::algorithm::{AlgorithmContext, WaveAlgorithm};
use super::message::{MessageKind, WaveMessage, Word};
use super::result::{Decision, Missing, MissingReason, Reading};
use crate::topology::partition::{LocalId, Partition};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parent {
    /// The wave has not reached the unit yet.
    Unknown,
    /// The unit is the initiator and has no parent.
    Initiator,
    /// The parent is the neighbour at the other end of this edge.
    Edge(u32),
}

#[derive(Clone, Copy, Debug)]
struct Unit {
    parent: Parent,
    /// The number of edges over which no message has arrived yet.
    waiting: u32,
    is_done: bool,
    /// The numbers of units, tasks and CPUs in this unit's subtree, as far as its children have reported them.
    sums: [u32; 3],
}

/// The lists that a unit sends to its parent along with the sums.
#[derive(Clone, Debug, Default)]
struct Lists {
    readings: Vec<Word>,
    missing: Vec<Word>,
}

/// The units of one core in one echo.
#[derive(Debug)]
pub(super) struct Echo {
    units: Vec<Unit>,
    /// Each unit's lists. The vector is allocated when the first list entry is added.
    lists: Vec<Lists>,
}

impl Echo {
    /// Creates the state for a wave that has not reached any unit yet.
    pub(super) fn new(partition: &Partition) -> Self {
        let unit = Unit { parent: Parent::Unknown, waiting: 0, is_done: false, sums: [0; 3] };
        Self { units: vec![unit; partition.units().len()], lists: Vec::new() }
    }

    /// Makes a unit join the wave and send a message to all neighbours except its parent.
    fn join(&mut self, local: LocalId, parent: Parent, cx: &mut AlgorithmContext<'_>) {
        let state = cx.units[local.index()];
        let edges = cx.partition.edges_of(local);
        let sums = [1, state.load, state.cpu];
        self.units[local.index()] = Unit { parent, waiting: edges.len() as u32, is_done: false, sums };
        cx.counts.joined += 1;
        if cx.info.purpose.collects_readings() {
            let unit = cx.partition.unit(local);
            let parent = match parent {
                Parent::Edge(edge) => cx.partition.neighbour(edge as usize),
                Parent::Initiator | Parent::Unknown => unit,
            };
            let reading = Reading { unit, parent, load: state.load, cpu: state.cpu };
            self.lists_of(local).readings.extend(reading.to_words());
        }
        for edge in edges {
            if parent != Parent::Edge(edge as u32) {
                cx.send(local, edge, MessageKind::Explore, [0; 3], [&[]; 3]);
            }
        }
    }

    fn lists_of(&mut self, local: LocalId) -> &mut Lists {
        if self.lists.is_empty() {
            self.lists.resize_with(self.units.len(), Lists::default);
        }
        &mut self.lists[local.index()]
    }

    /// Marks an edge as done. If the unit is not waiting on any other edge, calls `complete`.
    fn finish_edge(&mut self, local: LocalId, edge: usize, cx: &mut AlgorithmContext<'_>) {
        cx.edges[edge].is_done = true;
        let unit = &mut self.units[local.index()];
        unit.waiting -= 1;
        if unit.waiting == 0 {
            self.complete(local, cx);
        }
    }

    /// Sends the unit's result to its parent. The initiator has no parent, so it records the wave's final result (`Decision`) instead.
    fn complete(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        let unit = &mut self.units[local.index()];
        unit.is_done = true;
        let (parent, sums) = (unit.parent, unit.sums);
        let lists = self.lists.get_mut(local.index()).map(core::mem::take).unwrap_or_default();
        match parent {
            Parent::Unknown => unreachable!("a unit completes only after it has joined"),
            Parent::Edge(edge) => {
                let edge = edge as usize;
                cx.send(local, edge, MessageKind::Echo, sums, [&lists.readings, &lists.missing, &[]]);
            }
            Parent::Initiator => {
                let [units, load, cpu] = sums;
                let readings = Reading::from_words(&lists.readings).collect();
                let missing = Missing::from_words(&lists.missing).collect();
                cx.note_decided(local, Decision { units, load, cpu, readings, missing });
            }
        }
    }

    fn add_subtree(&mut self, local: LocalId, message: &WaveMessage, words: &[Word]) {
        for (sum, more) in self.units[local.index()].sums.iter_mut().zip(message.sums) {
            *sum = sum.saturating_add(more);
        }
        if !words.is_empty() {
            let [readings, missing, _] = message.split(words);
            let lists = self.lists_of(local);
            lists.readings.extend_from_slice(readings);
            lists.missing.extend_from_slice(missing);
        }
    }
}

impl WaveAlgorithm for Echo {
    fn start(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        if self.units[local.index()].parent != Parent::Unknown {
            return;
        }
        self.join(local, Parent::Initiator, cx);
        if self.units[local.index()].waiting == 0 {
            self.complete(local, cx);
        }
    }

    fn receive(
        &mut self,
        local: LocalId,
        edge: usize,
        message: &WaveMessage,
        words: &[Word],
        cx: &mut AlgorithmContext<'_>,
    ) {
        let is_new = self.units[local.index()].parent == Parent::Unknown;
        match message.kind {
            MessageKind::Explore if is_new => {
                self.join(local, Parent::Edge(edge as u32), cx);
                self.finish_edge(local, edge, cx);
            }
            MessageKind::Heartbeat if !is_new => cx.edges[edge].silent_intervals = 0,
            _ if is_new || cx.edges[edge].is_done => cx.counts.unexpected += 1,
            MessageKind::Explore => self.finish_edge(local, edge, cx),
            MessageKind::Echo => {
                self.add_subtree(local, message, words);
                self.finish_edge(local, edge, cx);
            }
            MessageKind::Late => self.give_up(local, edge, MissingReason::Late, cx),
            MessageKind::Sets | MessageKind::Heartbeat => cx.counts.unexpected += 1,
        }
    }

    fn awaits(&self, local: LocalId, edge: usize, cx: &AlgorithmContext<'_>) -> bool {
        self.is_running(local) && !cx.edges[edge].is_done
    }

    fn give_up(&mut self, local: LocalId, edge: usize, reason: MissingReason, cx: &mut AlgorithmContext<'_>) {
        if !self.awaits(local, edge, cx) {
            return;
        }
        let missing = Missing { by: cx.partition.unit(local), unit: cx.partition.neighbour(edge), reason };
        self.lists_of(local).missing.extend(missing.to_words());
        cx.note_gave_up(missing);
        self.finish_edge(local, edge, cx);
    }

    /// Sends a heartbeat to the unit's parent. No other neighbour can be waiting for this unit, because this unit sent its only
    /// message to each other neighbour when it joined the wave.
    fn send_heartbeats(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        if let Parent::Edge(edge) = self.units[local.index()].parent {
            cx.send_heartbeat(local, edge as usize);
        }
    }

    fn is_running(&self, local: LocalId) -> bool {
        let unit = &self.units[local.index()];
        unit.parent != Parent::Unknown && !unit.is_done
    }

    fn expire(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        for edge in cx.partition.edges_of(local) {
            self.give_up(local, edge, MissingReason::Silent, cx);
        }
    }

    fn kill(&mut self, local: LocalId) {
        // Mark the unit as done without answering its parent. A unit that is done sends no heartbeats and does not time out.
        self.units[local.index()].is_done = true;
    }
}
