//! The waves that are running on one core's units.
//!
//! Waves can run concurrently, because each message carries the ID of its wave and affects only that wave. A late message must not
//! restart a finished wave. A wave's state is therefore kept until its initiator's core
//! [finishes](RunningWaves::finish) the wave on all cores. After that, the wave's id is remembered for
//! `WaveLimits::message_age_max`, so that its messages are dropped. A message that arrives even later is dropped
//! because of its age.

use super::algorithm::{AlgorithmContext, EdgeState, UnitState, WaveAlgorithm, WaveEvent};
use super::counts::WaveCounts;
use super::echo::Echo;
use super::finn::Finn;
use super::info::{Algorithm, WaveId, WaveInfo};
use super::limits::WaveLimits;
use super::message::{MessageBatch, MessageKind, OutgoingMessages, WaveMessage, Word};
use super::recording::{ALWAYS_UNITS_MAX, Recording, Recordings, StepKind};
use super::result::MissingReason;
use crate::topology::UnitId;
use crate::topology::partition::{LocalId, Partition};
use machine::{CoreId, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A unit gives up on a neighbour after this many heartbeat ticks without a message from that neighbour.
/// `WaveLimits::edge_timeout` is three heartbeat intervals long. The first tick may come right after the last message, so it
/// takes four ticks to be sure that three whole intervals have passed.
const SILENT_INTERVALS_MAX: u8 = 4;

/// The maximum number of finished waves that are remembered, enough for a minute at a thousand waves per second.
const FINISHED_MAX: usize = 1 << 16;

/// The state of a core, as waves see it while they handle an event.
#[derive(Clone, Copy, Debug)]
pub struct CoreState<'a> {
    /// The current time.
    pub now: Instant,
    /// This core's part of the graph, for waves that start now. Running waves keep the partition that they started with.
    pub partition: &'a Arc<Partition>,
    /// The cut links, each with the lower unit first. They drop every message.
    pub cut: &'a BTreeSet<(UnitId, UnitId)>,
    /// The units of this core, by local id.
    pub units: &'a [UnitState],
    /// Whether a client, such as the web page, is watching live events. If so, each sent message produces an event.
    pub is_watched: bool,
}

/// The messages and events that running waves have produced.
#[derive(Debug)]
struct Output {
    messages: OutgoingMessages,
    events: Vec<WaveEvent>,
}

#[derive(Debug)]
struct RunningWave {
    info: WaveInfo,
    partition: Arc<Partition>,
    algorithm: Box<dyn WaveAlgorithm>,
    edges: Vec<EdgeState>,
    counts: WaveCounts,
    has_expired: bool,
    recording: Option<Recording>,
}

/// The running waves of one core.
#[derive(Debug)]
pub struct RunningWaves {
    limits: WaveLimits,
    waves: BTreeMap<WaveId, RunningWave>,
    /// The finished waves, each with the time at which it can be forgotten.
    finished: BTreeMap<WaveId, Instant>,
    /// Indexed by [`Purpose::is_periodic`](super::Purpose::is_periodic).
    recordings: [Recordings; 2],
    dropped: u64,
    output: Output,
}

impl RunningWaves {
    /// Creates an empty set of waves for a node with `cores` cores.
    #[must_use]
    pub fn new(limits: WaveLimits, cores: u16) -> Self {
        let output = Output { messages: OutgoingMessages::new(cores), events: Vec::new() };
        let (waves, finished, recordings) = (BTreeMap::new(), BTreeMap::new(), Default::default());
        Self { limits, waves, finished, recordings, dropped: 0, output }
    }

    pub(crate) fn len(&self) -> usize {
        self.waves.len()
    }

    /// Whether no wave is running, in which case [`tick`](Self::tick) need not be called.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waves.is_empty()
    }

    /// Returns the number of messages that were dropped because of a dead unit, a cut link or a finished wave.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns the algorithm, purpose and start time of a running wave.
    pub(crate) fn info(&self, wave: WaveId) -> Option<WaveInfo> {
        self.waves.get(&wave).map(|running| running.info)
    }

    /// Returns the steps of a finished wave, if they were recorded.
    pub(crate) fn recording(&self, wave: WaveId) -> Option<&Recording> {
        self.recordings.iter().find_map(|recordings| recordings.of(wave))
    }

    /// Discards all recordings when the network is replaced.
    pub(crate) fn forget_recordings(&mut self) {
        self.recordings = Default::default();
        self.waves.values_mut().for_each(|running| running.recording = None);
    }

    /// Takes the messages that were sent since the last call, and passes them to `each` as one batch per destination core.
    pub fn take_messages(&mut self, each: impl FnMut(CoreId, MessageBatch)) {
        self.output.messages.take(each);
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<WaveEvent> {
        core::mem::take(&mut self.output.events)
    }

    /// Withdraws a dead unit from all running waves.
    pub fn kill(&mut self, local: LocalId) {
        for running in self.waves.values_mut().filter(|running| running.has(local)) {
            running.algorithm.kill(local);
        }
    }

    /// Starts a wave at a local unit, or adds the unit to a running wave as another initiator.
    ///
    /// Returns false, without changes, if the unit is dead or on another core, or if [`WaveLimits::waves_max`] waves
    /// are running.
    pub fn start(&mut self, wave: WaveId, info: WaveInfo, unit: UnitId, core: CoreState<'_>) -> bool {
        let local = core.partition.local(unit).filter(|local| core.units[local.index()].is_alive);
        let is_full = self.waves.len() >= self.limits.waves_max && !self.waves.contains_key(&wave);
        let Some(local) = local.filter(|_| !is_full) else { return false };
        let running = self.waves.entry(wave).or_insert_with(|| RunningWave::new(info, core));
        running.record(core.now, unit, unit, StepKind::Start);
        let (algorithm, mut cx) = running.context(wave, core, &mut self.output);
        algorithm.start(local, &mut cx);
        true
    }

    /// Handles a message for a local unit. `words` holds the message's variable-length lists.
    pub fn receive(&mut self, message: &WaveMessage, words: &[Word], core: CoreState<'_>) {
        let (from, to) = (UnitId(message.from), UnitId(message.to));
        let Some(local) = core.partition.local(to) else { return self.dropped += 1 };
        let unit = &core.units[local.index()];
        if !unit.is_alive || core.cut.contains(&(from.min(to), from.max(to))) {
            return self.dropped += 1;
        }
        if unit.born_at.nanos() > message.started_at {
            return self.decline(message, core.partition);
        }
        let wave = message.wave_id();
        if !self.waves.contains_key(&wave) && !self.accept(message, core) {
            return self.dropped += 1;
        }
        let running = self.waves.get_mut(&wave).expect("the wave is running or has just been accepted");
        let Some(edge) = running.has(local).then(|| running.partition.edge_to(local, from)).flatten() else {
            return self.decline(message, core.partition);
        };
        if message.kind != MessageKind::Heartbeat {
            running.counts.received += 1;
            running.record(core.now, to, from, StepKind::Received(message.kind));
        }
        let (algorithm, mut cx) = running.context(wave, core, &mut self.output);
        algorithm.receive(local, edge, message, words, &mut cx);
    }

    /// Creates the local state of a wave on its first message. Returns false if the message must be dropped.
    fn accept(&mut self, message: &WaveMessage, core: CoreState<'_>) -> bool {
        let is_old = message.info().started_at + self.limits.message_age_max() < core.now;
        let spreads = matches!(message.kind, MessageKind::Explore | MessageKind::Sets);
        let is_full = self.waves.len() >= 4 * self.limits.waves_max;
        if is_old || !spreads || is_full || self.finished.contains_key(&message.wave_id()) {
            return false;
        }
        self.waves.insert(message.wave_id(), RunningWave::new(message.info(), core));
        true
    }

    /// Declines a message because the receiving unit, or the link to it, did not exist yet when the wave started. If the sender would
    /// otherwise wait for an answer, it gets a `Late` reply.
    fn decline(&mut self, message: &WaveMessage, partition: &Partition) {
        let waits = matches!(message.kind, MessageKind::Explore | MessageKind::Sets);
        match partition.location(UnitId(message.from)).filter(|_| waits) {
            Some(location) => {
                let (from, to) = (UnitId(message.to), UnitId(message.from));
                let answer = WaveMessage::new(message.wave_id(), message.info(), MessageKind::Late, from, to);
                self.output.messages.add(location.core, answer, &[]);
            }
            None => self.dropped += 1,
        }
    }

    /// Sends heartbeats, gives up on silent neighbours, and ends waves that exceed their time limit. It must be called
    /// every [`WaveLimits::heartbeat_interval`] while a wave is running.
    pub fn tick(&mut self, core: CoreState<'_>) {
        for (wave, running) in &mut self.waves {
            let expires = core.now >= running.info.started_at + self.limits.wave_max;
            if !core::mem::replace(&mut running.has_expired, expires) || !expires {
                running.tick(*wave, expires, core, &mut self.output);
            }
        }
        let age_max = self.limits.message_age_max();
        // The initiator's core normally finishes a wave. If a wave is still here after `age_max`, the initiator's core must be
        // gone, so drop the wave.
        self.waves.retain(|_, running| running.info.started_at + age_max > core.now);
        self.finished.retain(|_, until| *until > core.now);
    }

    /// Returns this core's counts for a wave so far.
    pub(crate) fn counts(&self, wave: WaveId) -> WaveCounts {
        self.waves.get(&wave).map(RunningWave::counts).unwrap_or_default()
    }

    /// Removes a finished wave and returns this core's counts for it.
    pub fn finish(&mut self, wave: WaveId, now: Instant) -> WaveCounts {
        if self.finished.len() >= FINISHED_MAX {
            self.finished.pop_first();
        }
        self.finished.insert(wave, now + self.limits.message_age_max());
        let Some(mut running) = self.waves.remove(&wave) else { return WaveCounts::default() };
        if let Some(recording) = running.recording.take() {
            self.recordings[usize::from(running.info.purpose.is_periodic())].keep(wave, recording);
        }
        running.counts()
    }
}

impl RunningWave {
    fn new(info: WaveInfo, core: CoreState<'_>) -> Self {
        let partition = core.partition;
        let algorithm: Box<dyn WaveAlgorithm> = match info.algorithm {
            Algorithm::Echo => Box::new(Echo::new(partition)),
            Algorithm::Finn | Algorithm::Directed => Box::new(Finn::new(partition)),
        };
        let edges = vec![EdgeState::default(); partition.edge_count()];
        let is_recorded = core.is_watched || partition.network_len() <= ALWAYS_UNITS_MAX;
        let (partition, counts) = (partition.clone(), WaveCounts::default());
        let recording = is_recorded.then(Recording::default);
        Self { info, partition, algorithm, edges, counts, has_expired: false, recording }
    }

    fn record(&mut self, now: Instant, unit: UnitId, from: UnitId, kind: StepKind) {
        if let Some(recording) = &mut self.recording {
            recording.add(self.info, now, unit, from, kind);
        }
    }

    /// Returns the counts so far, including the current number of unfinished units.
    fn counts(&self) -> WaveCounts {
        let locals = (0..self.partition.units().len() as u32).map(LocalId);
        let unfinished = locals.filter(|local| self.algorithm.is_running(*local)).count() as u32;
        WaveCounts { unfinished, ..self.counts }
    }

    /// Whether the unit existed when the wave reached this core.
    fn has(&self, local: LocalId) -> bool {
        local.index() < self.partition.units().len()
    }

    fn context<'a>(
        &'a mut self,
        wave: WaveId,
        core: CoreState<'a>,
        output: &'a mut Output,
    ) -> (&'a mut dyn WaveAlgorithm, AlgorithmContext<'a>) {
        let cx = AlgorithmContext {
            wave,
            info: self.info,
            partition: &self.partition,
            units: core.units,
            edges: &mut self.edges,
            counts: &mut self.counts,
            outgoing: &mut output.messages,
            events: &mut output.events,
            is_watched: core.is_watched,
        };
        (&mut *self.algorithm, cx)
    }

    fn tick(&mut self, wave: WaveId, expires: bool, core: CoreState<'_>, output: &mut Output) {
        let partition = self.partition.clone();
        let events_before = output.events.len();
        let (algorithm, mut cx) = self.context(wave, core, output);
        for local in (0..partition.units().len() as u32).map(LocalId) {
            if !algorithm.is_running(local) {
                continue;
            }
            if expires {
                algorithm.expire(local, &mut cx);
                continue;
            }
            algorithm.send_heartbeats(local, &mut cx);
            for edge in partition.edges_of(local) {
                if !algorithm.awaits(local, edge, &cx) {
                    continue;
                }
                cx.edges[edge].silent_intervals += 1;
                if cx.edges[edge].silent_intervals >= SILENT_INTERVALS_MAX {
                    algorithm.give_up(local, edge, MissingReason::Silent, &mut cx);
                }
            }
        }
        for event in &output.events[events_before..] {
            if let WaveEvent::GaveUp(_, missing) = event {
                self.record(core.now, missing.by, missing.unit, StepKind::GaveUp);
            }
        }
    }
}
