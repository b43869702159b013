//! Finn's algorithm: each unit learns which units take part, and *decides* (finishes with a result) when all of them have received a
//! message from each of their neighbours.
//!
//! Finn 1979; Tel, *Introduction to Distributed Algorithms*, algorithm 6.9. A unit keeps two sets. Inc holds the units
//! known to take part. NInc holds the units known to be *complete*, meaning that they have received a message from every
//! in-neighbour. Whenever a set grows, the unit sends an update to every out-neighbour. Normally each neighbour is both an
//! in-neighbour and an out-neighbour; with `Algorithm::Directed`, messages go only from parents to children. The unit decides
//! when its two sets are equal. Each set grows at most N times, where N is the number of units. A channel, which is one direction
//! of a link, therefore carries at most 2·N messages.
//!
//! The published algorithm sends whole sets, but here a message holds only the new members. Messages must therefore
//! arrive in order. They are numbered per channel, and a unit gives up on a sender if a number is skipped.
//!
//! To tolerate failures, each unit keeps a third set, `given_up`. It holds the units that any participant has stopped waiting for.
//! This set propagates like the other two, and no unit waits for a member of this set. A decision then covers the units in NInc, and
//! lists the remaining units of the third set as missing. With failures, a channel carries at most 3·N messages.

use super::algorithm::{AlgorithmContext, WaveAlgorithm};
use super::info::Algorithm;
use super::message::{MessageKind, WaveMessage, Word};
use super::result::{Decision, Missing, MissingReason};
use super::unit_set::UnitSet;
use crate::topology::UnitId;
use crate::topology::partition::{LinkRole, LocalId, Partition};

/// A Finn wave is not started in a connected component with more units than this. Each unit keeps three sets with one bit per
/// unit, so memory use grows with the square of the number of units.
pub(crate) const FINN_UNITS_MAX: usize = 1024;

#[derive(Debug)]
struct Unit {
    inc: UnitSet,
    ninc: UnitSet,
    given_up: UnitSet,
    /// The number of units in Inc that are in neither NInc nor `given_up`.
    open: u32,
    /// The number of in-neighbours from which no message has arrived yet.
    waiting: u32,
    has_decided: bool,
}

/// The new members of Inc, NInc and the given-up set.
type News = [Vec<Word>; 3];

impl Unit {
    fn new(units: usize, waiting: u32) -> Self {
        let [inc, ninc, given_up] = [(); 3].map(|()| UnitSet::with_capacity(units));
        Self { inc, ninc, given_up, open: 0, waiting, has_decided: false }
    }

    fn add_inc(&mut self, unit: UnitId, news: &mut News) {
        if self.inc.insert(unit) {
            news[0].push(Word::from_native(unit.0));
            self.open += u32::from(!self.given_up.contains(unit));
        }
    }

    fn add_ninc(&mut self, unit: UnitId, news: &mut News) {
        self.add_inc(unit, news);
        if self.ninc.insert(unit) {
            news[1].push(Word::from_native(unit.0));
            self.open -= u32::from(!self.given_up.contains(unit));
        }
    }

    fn add_given_up(&mut self, unit: UnitId, news: &mut News) {
        if self.given_up.insert(unit) {
            news[2].push(Word::from_native(unit.0));
            self.open -= u32::from(self.inc.contains(unit) && !self.ninc.contains(unit));
        }
    }

    /// Returns the unit's decision. A member of `given_up` does not count as missing if it is also in NInc, because it turned out to be
    /// complete.
    fn decision(&self, by: UnitId) -> Decision {
        let lost = self.given_up.iter().filter(|unit| !self.ninc.contains(*unit));
        let missing = lost.map(|unit| Missing { by, unit, reason: MissingReason::Silent }).collect();
        Decision { units: self.ninc.len(), missing, ..Decision::default() }
    }
}

/// The units of one core in one wave of Finn's algorithm.
#[derive(Debug)]
pub(super) struct Finn {
    /// `None` for a unit that the wave has not reached.
    units: Vec<Option<Box<Unit>>>,
}

/// Whether the local unit receives messages over `edge`.
fn is_in(cx: &AlgorithmContext<'_>, edge: usize) -> bool {
    cx.info.algorithm != Algorithm::Directed || cx.partition.role(edge) == LinkRole::Child
}

/// Whether the local unit sends messages over `edge`.
fn is_out(cx: &AlgorithmContext<'_>, edge: usize) -> bool {
    cx.info.algorithm != Algorithm::Directed || cx.partition.role(edge) == LinkRole::Parent
}

impl Finn {
    /// Creates the state for a wave that has not reached any unit yet.
    pub(super) fn new(partition: &Partition) -> Self {
        Self { units: partition.units().iter().map(|_| None).collect() }
    }

    fn join(&mut self, local: LocalId, news: &mut News, cx: &mut AlgorithmContext<'_>) {
        let waiting = cx.partition.edges_of(local).filter(|edge| is_in(cx, *edge)).count() as u32;
        let mut unit = Unit::new(cx.partition.network_len(), waiting);
        let id = cx.partition.unit(local);
        unit.add_inc(id, news);
        if waiting == 0 {
            unit.add_ninc(id, news);
        }
        self.units[local.index()] = Some(Box::new(unit));
        cx.counts.joined += 1;
    }

    /// Marks an incoming edge as done, because a message has arrived or the unit has given up on it.
    fn finish_edge(&mut self, local: LocalId, edge: usize, news: &mut News, cx: &mut AlgorithmContext<'_>) {
        let Some(unit) = &mut self.units[local.index()] else { return };
        if !is_in(cx, edge) || core::mem::replace(&mut cx.edges[edge].is_done, true) {
            return;
        }
        unit.waiting -= 1;
        if unit.waiting == 0 {
            unit.add_ninc(cx.partition.unit(local), news);
        }
    }

    /// Sends the new set members to all out-neighbours. Then, if every member of Inc is also in NInc or in `given_up`, the unit
    /// decides.
    fn send_news(&mut self, local: LocalId, news: &News, cx: &mut AlgorithmContext<'_>) {
        let [inc, ninc, given_up] = news;
        if !(inc.is_empty() && ninc.is_empty() && given_up.is_empty()) {
            for edge in cx.partition.edges_of(local) {
                if is_out(cx, edge) {
                    let number = u32::from(cx.edges[edge].sent) + 1;
                    cx.send(local, edge, MessageKind::Sets, [number, 0, 0], [inc, ninc, given_up]);
                }
            }
        }
        if let Some(unit) = &mut self.units[local.index()]
            && unit.open == 0
            && !unit.has_decided
        {
            unit.has_decided = true;
            let decision = unit.decision(cx.partition.unit(local));
            cx.note_decided(local, decision);
        }
    }

    fn receive_sets(
        &mut self,
        local: LocalId,
        edge: usize,
        message: &WaveMessage,
        words: &[Word],
        cx: &mut AlgorithmContext<'_>,
    ) {
        let state = &mut cx.edges[edge];
        state.silent_intervals = 0;
        let (number, next) = (message.sums[0], u32::from(state.received) + 1);
        if number < next {
            cx.counts.unexpected += 1;
            return;
        }
        let mut news = News::default();
        if self.units[local.index()].is_none() {
            self.join(local, &mut news, cx);
        }
        if number == next {
            cx.edges[edge].received += 1;
            self.finish_edge(local, edge, &mut news, cx);
            self.merge(local, message, words, &mut news, cx);
        }
        self.send_news(local, &news, cx);
        if number > next {
            self.give_up(local, edge, MissingReason::Silent, cx);
        }
    }

    fn merge(
        &mut self,
        local: LocalId,
        message: &WaveMessage,
        words: &[Word],
        news: &mut News,
        cx: &AlgorithmContext<'_>,
    ) {
        let Some(unit) = &mut self.units[local.index()] else { return };
        let known = |word: &Word| {
            Some(UnitId(word.to_native())).filter(|unit| cx.partition.location(*unit).is_some())
        };
        let [inc, ninc, given_up] = message.split(words);
        inc.iter().filter_map(known).for_each(|other| unit.add_inc(other, news));
        ninc.iter().filter_map(known).for_each(|other| unit.add_ninc(other, news));
        given_up.iter().filter_map(known).for_each(|other| unit.add_given_up(other, news));
    }
}

impl WaveAlgorithm for Finn {
    fn start(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        if self.units[local.index()].is_some() {
            return;
        }
        let mut news = News::default();
        self.join(local, &mut news, cx);
        self.send_news(local, &news, cx);
    }

    fn receive(
        &mut self,
        local: LocalId,
        edge: usize,
        message: &WaveMessage,
        words: &[Word],
        cx: &mut AlgorithmContext<'_>,
    ) {
        match message.kind {
            MessageKind::Sets if is_in(cx, edge) => self.receive_sets(local, edge, message, words, cx),
            MessageKind::Heartbeat => cx.edges[edge].silent_intervals = 0,
            MessageKind::Late => self.give_up(local, edge, MissingReason::Late, cx),
            MessageKind::Sets | MessageKind::Explore | MessageKind::Echo => cx.counts.unexpected += 1,
        }
    }

    /// Until it decides, a unit waits for each in-neighbour that has sent nothing yet. It also waits for each in-neighbour that is in
    /// neither NInc nor `given_up`, because that neighbour may send more.
    fn awaits(&self, local: LocalId, edge: usize, cx: &AlgorithmContext<'_>) -> bool {
        let neighbour = cx.partition.neighbour(edge);
        is_in(cx, edge)
            && self.units[local.index()].as_ref().is_some_and(|unit| {
                let is_final = unit.given_up.contains(neighbour) || unit.ninc.contains(neighbour);
                !(unit.has_decided || is_final && cx.edges[edge].is_done)
            })
    }

    fn give_up(&mut self, local: LocalId, edge: usize, reason: MissingReason, cx: &mut AlgorithmContext<'_>) {
        let Some(unit) = &mut self.units[local.index()] else { return };
        let (by, neighbour) = (cx.partition.unit(local), cx.partition.neighbour(edge));
        if unit.has_decided || (unit.given_up.contains(neighbour) && cx.edges[edge].is_done) {
            return;
        }
        let mut news = News::default();
        unit.add_given_up(neighbour, &mut news);
        cx.note_gave_up(Missing { by, unit: neighbour, reason });
        self.finish_edge(local, edge, &mut news, cx);
        self.send_news(local, &news, cx);
    }

    /// Sends a heartbeat to every out-neighbour, because any of them may be waiting for further messages from this unit until
    /// this unit has decided.
    fn send_heartbeats(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        for edge in cx.partition.edges_of(local) {
            if is_out(cx, edge) {
                cx.send_heartbeat(local, edge);
            }
        }
    }

    fn is_running(&self, local: LocalId) -> bool {
        self.units[local.index()].as_ref().is_some_and(|unit| !unit.has_decided)
    }

    /// Gives up on all units that are not complete.
    fn expire(&mut self, local: LocalId, cx: &mut AlgorithmContext<'_>) {
        let id = cx.partition.unit(local);
        let mut news = News::default();
        let Some(unit) = self.units[local.index()].as_mut().filter(|unit| !unit.has_decided) else { return };
        let open: Vec<UnitId> = unit.inc.iter().filter(|other| !unit.ninc.contains(*other)).collect();
        let silent = cx.partition.edges_of(local).filter(|edge| !cx.edges[*edge].is_done);
        let silent: Vec<UnitId> = silent.map(|edge| cx.partition.neighbour(edge)).collect();
        unit.add_ninc(id, &mut news);
        for other in open.into_iter().chain(silent).filter(|other| *other != id) {
            unit.add_given_up(other, &mut news);
            cx.note_gave_up(Missing { by: id, unit: other, reason: MissingReason::Silent });
        }
        self.send_news(local, &news, cx);
    }

    fn kill(&mut self, local: LocalId) {
        if let Some(unit) = &mut self.units[local.index()] {
            unit.has_decided = true;
        }
    }
}
