//! A multi-core network without a runtime, which delivers messages in random order. Tests can lose, duplicate or forge
//! messages, cut links and kill units.

#![allow(dead_code, reason = "each test uses only some of the helpers")]

mod in_flight;

use in_flight::{InFlight, Sent};
use machine::{CoreId, Instant, NodeId, Rng, Seed, ShardInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use waves::{
    Algorithm, ComponentSize, CoreState, Decision, Location, MessageKind, Network, Partition, Placement,
    Purpose, RunningWaves, UnitId, UnitState, Verdicts, WaveCounts, WaveEvent, WaveId, WaveInfo, WaveLimits,
    WaveMessage, Word, evaluate,
};

pub(crate) struct Core {
    partition: Arc<Partition>,
    waves: RunningWaves,
    units: Vec<UnitState>,
}

/// A wave, as the test sees it.
#[derive(Clone, Debug)]
pub(crate) struct ObservedWave {
    pub(crate) info: WaveInfo,
    pub(crate) reach: ComponentSize,
    pub(crate) decisions: BTreeMap<UnitId, Vec<Decision>>,
    pub(crate) counts: WaveCounts,
    pub(crate) verdicts: Option<Verdicts>,
}

pub(crate) struct TestNetwork {
    pub(crate) graph: Network,
    pub(crate) cores: Vec<Core>,
    pub(crate) in_flight: InFlight,
    pub(crate) rng: Rng,
    pub(crate) now: Instant,
    pub(crate) waves: BTreeMap<WaveId, ObservedWave>,
    pub(crate) dead: BTreeSet<UnitId>,
    cut: BTreeSet<(UnitId, UnitId)>,
    /// The probability that a message is lost, in thousandths.
    pub(crate) loss: u64,
    /// The probability that a message is duplicated, in thousandths.
    pub(crate) duplication: u64,
    pub(crate) faults: u64,
    pub(crate) limits: WaveLimits,
    last_wave: u32,
    sent: u64,
}

impl TestNetwork {
    pub(crate) fn new(graph: Network, cores: u16, seed: u64) -> Self {
        let shard = |core| ShardInfo { node: NodeId(0), core: CoreId(core), cores };
        let placement = Placement::hash_ring(shard(0));
        let limits = WaveLimits { waves_max: 1000, ..WaveLimits::default() };
        let mut rng = Seed::new(seed).stream("town");
        let cores = (0..cores)
            .map(|core| {
                let partition = Arc::new(Partition::new(&graph, shard(core), &placement));
                let units = (0..partition.units().len())
                    .map(|_| UnitState {
                        load: rng.below(20) as u32,
                        cpu: 1 + rng.below(8) as u32,
                        born_at: Instant::ZERO,
                        is_alive: true,
                    })
                    .collect();
                Core { partition, waves: RunningWaves::new(limits, cores), units }
            })
            .collect();
        Self {
            graph,
            cores,
            in_flight: InFlight::default(),
            rng,
            now: Instant::from_nanos(1),
            waves: BTreeMap::new(),
            dead: BTreeSet::new(),
            cut: BTreeSet::new(),
            loss: 0,
            duplication: 0,
            faults: 0,
            limits,
            last_wave: 0,
            sent: 0,
        }
    }

    fn partition(&self) -> &Partition {
        &self.cores[0].partition
    }

    fn location(&self, unit: UnitId) -> Location {
        self.partition().location(unit).expect("the unit exists")
    }

    pub(crate) fn state(&mut self, unit: UnitId) -> &mut UnitState {
        let location = self.location(unit);
        &mut self.cores[location.core.index()].units[location.local.index()]
    }

    /// Runs an event on a core and collects its messages and decisions.
    fn run<T>(&mut self, core: usize, event: impl FnOnce(&mut RunningWaves, CoreState<'_>) -> T) -> T {
        self.now += Duration::from_nanos(100);
        let Core { partition, waves, units } = &mut self.cores[core];
        let (now, cut) = (self.now, &self.cut);
        let value = event(waves, CoreState { now, partition, cut, units, is_watched: false });
        let (in_flight, number) = (&mut self.in_flight, &mut self.sent);
        waves.take_messages(|core, batch| {
            for message in &batch.messages {
                *number += 1;
                let words = message.words_in(&batch.words).to_vec();
                in_flight.push(Sent { number: *number, core, message: *message, words });
            }
        });
        for event in waves.take_events() {
            if let WaveEvent::Decided(wave, unit, decision) = event {
                let observed = self.waves.get_mut(&wave).expect("the wave was started");
                observed.decisions.entry(unit).or_default().push(*decision);
            }
        }
        value
    }

    pub(crate) fn start(&mut self, algorithm: Algorithm, purpose: Purpose, initiators: &[UnitId]) -> WaveId {
        self.last_wave += 1;
        let wave = WaveId { initiator: initiators[0], number: self.last_wave };
        let info = WaveInfo { algorithm, purpose, started_at: self.now };
        let reach = self.partition().component_size(initiators[0]);
        let (decisions, counts) = (BTreeMap::new(), WaveCounts::default());
        self.waves.insert(wave, ObservedWave { info, reach, decisions, counts, verdicts: None });
        for unit in initiators {
            let core = self.location(*unit).core.index();
            let is_started = self.run(core, |waves, state| waves.start(wave, info, *unit, state));
            assert!(is_started, "{unit:?} cannot start a wave");
        }
        wave
    }

    /// Delivers a random message. Returns false if there is none.
    pub(crate) fn step(&mut self) -> bool {
        if self.in_flight.is_empty() {
            return false;
        }
        let picked = self.rng.below(self.in_flight.len() as u64) as usize;
        let index = self.in_flight.first(picked);
        if self.loss > 0 && self.rng.chance_per_mille(self.loss) {
            self.in_flight.swap_remove(index);
            self.faults += 1;
            return true;
        }
        let sent = if self.duplication > 0 && self.rng.chance_per_mille(self.duplication) {
            self.faults += 1;
            self.in_flight.get(index).clone()
        } else {
            self.in_flight.swap_remove(index)
        };
        self.deliver(&sent);
        true
    }

    /// Delivers the messages that are in flight now, but not those that they trigger.
    pub(crate) fn round(&mut self) {
        let mut later = InFlight::default();
        let mut now = core::mem::take(&mut self.in_flight);
        while !now.is_empty() {
            let index = now.first(self.rng.below(now.len() as u64) as usize);
            let sent = now.swap_remove(index);
            self.deliver(&sent);
            later.append(&mut self.in_flight);
        }
        self.in_flight = later;
    }

    fn deliver(&mut self, sent: &Sent) {
        self.run(sent.core.index(), |waves, state| waves.receive(&sent.message, &sent.words, state));
    }

    pub(crate) fn forge(&mut self, message: WaveMessage, words: &[Word]) {
        let core = self.location(UnitId(message.to)).core;
        self.deliver(&Sent { number: 0, core, message, words: words.to_vec() });
    }

    /// Advances time by one heartbeat interval.
    pub(crate) fn tick(&mut self) {
        self.now += self.limits.heartbeat_interval();
        for core in 0..self.cores.len() {
            self.run(core, |waves, state| waves.tick(state));
        }
    }

    pub(crate) fn kill(&mut self, unit: UnitId) {
        self.faults += 1;
        self.dead.insert(unit);
        self.state(unit).is_alive = false;
        let location = self.location(unit);
        self.cores[location.core.index()].waves.kill(location.local);
    }

    pub(crate) fn revive(&mut self, unit: UnitId) {
        self.dead.remove(&unit);
        let now = self.now;
        *self.state(unit) = UnitState { is_alive: true, born_at: now, load: 0, cpu: 1 };
    }

    pub(crate) fn cut(&mut self, link: usize) {
        self.faults += 1;
        let (a, b) = self.graph.links()[link];
        self.cut.insert((a.min(b), a.max(b)));
    }

    fn is_over(&self, wave: WaveId) -> bool {
        let observed = &self.waves[&wave];
        match observed.info.algorithm {
            Algorithm::Echo => {
                observed.decisions.contains_key(&wave.initiator) || self.dead.contains(&wave.initiator)
            }
            Algorithm::Finn | Algorithm::Directed => {
                let reached = (0..observed.reach.units).map(UnitId);
                let alive = reached.filter(|unit| !self.dead.contains(unit)).count();
                observed.decisions.keys().filter(|unit| !self.dead.contains(unit)).count() >= alive
            }
        }
    }

    /// Runs until every wave has ended or exceeded its time limit, and then records whether each wave satisfied the properties of its
    /// algorithm. Time advances only while no message is in flight.
    pub(crate) fn finish(&mut self) {
        let ticks_max = self.limits.wave_max.as_nanos() / self.limits.heartbeat_interval().as_nanos() + 20;
        for _ in 0..ticks_max {
            while self.step() {}
            if self.waves.keys().all(|wave| self.is_over(*wave)) {
                break;
            }
            self.tick();
        }
        while self.step() {}
        self.check_waves();
    }

    fn check_waves(&mut self) {
        let is_intact = self.faults == 0;
        for (wave, observed) in &mut self.waves {
            let mut sum = WaveCounts::default();
            for core in &mut self.cores {
                sum.add(&core.waves.finish(*wave, self.now));
            }
            observed.verdicts = Some(evaluate(observed.info.algorithm, observed.reach, is_intact, &sum));
            observed.counts = sum;
        }
        assert!(self.cores.iter().all(|core| core.waves.is_empty()), "a wave is still running");
    }

    /// Whether a decision accounts for all missing units. `counted` holds the units that the decision covers. Every other unit
    /// that is connected to `from` must be listed as missing, or be reachable from a listed unit through units that are not in
    /// `counted`.
    pub(crate) fn names_all_missing(
        &self,
        counted: &BTreeSet<UnitId>,
        decision: &Decision,
        from: UnitId,
    ) -> bool {
        let missing = decision.missing.iter().map(|missing| missing.unit);
        let mut found: BTreeSet<UnitId> = BTreeSet::new();
        let mut queue: Vec<UnitId> = missing.filter(|unit| !counted.contains(unit)).collect();
        while let Some(unit) = queue.pop() {
            if found.insert(unit) {
                let neighbours = self.graph.links().iter().filter_map(|(a, b)| match unit {
                    _ if *a == unit => Some(*b),
                    _ if *b == unit => Some(*a),
                    _ => None,
                });
                queue.extend(neighbours.filter(|unit| !counted.contains(unit)));
            }
        }
        (0..self.graph.units().len() as u32)
            .map(UnitId)
            .filter(|unit| self.partition().are_connected(*unit, from) && !counted.contains(unit))
            .all(|unit| found.contains(&unit))
    }

    /// Returns the indices of the in-flight messages of this kind.
    pub(crate) fn messages_of(&self, kind: MessageKind) -> Vec<usize> {
        let all = 0..self.in_flight.len();
        all.filter(|index| self.in_flight.get(*index).message.kind == kind).collect()
    }
}
