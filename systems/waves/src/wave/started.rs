//! Tracks the waves that this core's units have initiated. This module records each wave's requester and result, and detects when the wave
//! has ended.
//!
//! A unit *decides* when it has learned the wave's result. An echo ends when its initiator has decided, and a Finn wave ends when all units
//! have decided. This core then collects each core's counters for the wave (`WaveCounts`), and the checks in `monitor.rs` (the *monitors*)
//! are applied to their sum. In a Finn wave, messages may still be in transit at that point, so the collection is repeated until two
//! consecutive sums are equal and every sent message was received (Mattern 1987, the four-counter method).
//!
//! After a failure, some units may never be reached and some messages may never arrive. The rule above would then never end a
//! Finn wave. So once a Finn wave has lasted longer than `WaveLimits::edge_timeout`, the counts are collected periodically. The
//! wave is declared over when three conditions hold: a failure has occurred, no participant is still waiting, and the counts have
//! not changed since the previous collection.

use super::counts::WaveCounts;
use super::info::{Algorithm, WaveId, WaveInfo, number_after};
use super::limits::WaveLimits;
use super::missing;
use super::monitor::{Verdict, evaluate, messages_max};
use super::result::{Decision, Missing};
use crate::message::ReplyTo;
use crate::topology::partition::ComponentSize;
use crate::topology::{Network, NetworkState, UnitId};
use core::fmt::Write as _;
use machine::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A report lists at most this many missing units. Its `missing_count` field still counts all of them.
const MISSING_MAX: usize = 64;

/// The next action for a wave.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum NextStep {
    Wait,
    /// Ask all cores for their counts.
    Count {
        /// The wave is over, so the cores should remove its state.
        is_over: bool,
    },
    /// Publish the report: the wave is over.
    Report {
        /// The report as JSON for the page.
        json: String,
        /// Whether a monitor found a violated property.
        is_violated: bool,
        is_periodic: bool,
    },
}

#[derive(Debug)]
struct StartedWave {
    info: WaveInfo,
    reply_to: ReplyTo,
    reach: ComponentSize,
    /// The network at the start of the wave.
    network: Arc<Network>,
    /// The units that were dead at that time, and the links that were cut.
    dead: Vec<u32>,
    cut: Vec<[u32; 2]>,
    /// The value of [`NetworkState::intact_version`] when the wave started.
    intact_version: Option<u64>,
    /// The wave has ended, and the final counts are being collected.
    is_finishing: bool,
    /// The units that have decided in a Finn wave.
    decided: BTreeSet<UnitId>,
    /// Every reachable unit has decided.
    has_all: bool,
    decided_at: Option<Instant>,
    units: u32,
    missing: Vec<Missing>,
    /// The number of cores that have not sent their counts yet.
    waiting: u16,
    sum: WaveCounts,
    previous_sum: Option<WaveCounts>,
    check_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct StartedWaves {
    waves: BTreeMap<WaveId, StartedWave>,
    limits: WaveLimits,
    cores: u16,
    pub(crate) last_number: u32,
    network_since: Instant,
    /// Requesters whose waves have ended, or will end, without a decision.
    unanswered: Vec<ReplyTo>,
}

impl StartedWaves {
    /// Creates an empty set of waves for a node with `cores` cores.
    pub(crate) fn new(limits: WaveLimits, cores: u16) -> Self {
        let (waves, unanswered, network_since) = (BTreeMap::new(), Vec::new(), Instant::ZERO);
        Self { waves, limits, cores, last_number: 0, network_since, unanswered }
    }

    pub(crate) fn next_id(&mut self, initiator: UnitId) -> WaveId {
        self.last_number = number_after(self.last_number);
        WaveId { initiator, number: self.last_number }
    }

    /// Registers a wave that has just started.
    pub(crate) fn add(&mut self, wave: WaveId, info: WaveInfo, reply_to: ReplyTo, network: &NetworkState) {
        let check_at = match info.algorithm {
            Algorithm::Echo => self.expires_at(info),
            Algorithm::Finn | Algorithm::Directed => info.started_at + self.limits.edge_timeout,
        };
        let started = StartedWave {
            info,
            reply_to,
            reach: network.partition.component_size(wave.initiator),
            network: network.graph.clone(),
            dead: network.dead.iter().map(|unit| unit.0).collect(),
            cut: network.cut.iter().map(|(a, b)| [a.0, b.0]).collect(),
            intact_version: network.intact_version(),
            is_finishing: false,
            decided: BTreeSet::new(),
            has_all: false,
            decided_at: None,
            units: 0,
            missing: Vec::new(),
            waiting: 0,
            sum: WaveCounts::default(),
            previous_sum: None,
            check_at: Some(check_at),
        };
        self.waves.insert(wave, started);
    }

    pub(crate) fn reply_to(&self, wave: WaveId) -> Option<ReplyTo> {
        self.waves.get(&wave).map(|started| started.reply_to)
    }

    /// Handles the death of `unit`. If a wave that this unit initiated has no decision yet, the request for that wave fails.
    pub(crate) fn kill(&mut self, unit: UnitId) {
        for (_, started) in self.waves.iter_mut().filter(|(wave, _)| wave.initiator == unit) {
            if started.decided_at.is_none() {
                self.unanswered.push(core::mem::replace(&mut started.reply_to, ReplyTo::NOBODY));
            }
        }
    }

    /// Takes the requesters whose results will never arrive.
    pub(crate) fn take_unanswered(&mut self) -> Vec<ReplyTo> {
        core::mem::take(&mut self.unanswered)
    }

    /// Returns when [`check`](Self::check) must be called next.
    pub(crate) fn next_check(&self) -> Option<Instant> {
        self.waves.values().filter_map(|started| started.check_at).min()
    }

    /// Returns the network in which an echo started, and the units that are missing from the initiator's decision.
    pub(crate) fn missing(&self, wave: WaveId, decision: &Decision) -> Option<(&Network, Vec<Missing>)> {
        let network = &*self.waves.get(&wave)?.network;
        if decision.units as usize == network.units().len() {
            return Some((network, Vec::new()));
        }
        let reached = if decision.readings.is_empty() {
            // A wave with `Purpose::Count` does not list the units that it reached, so compute them from the graph. The wave crossed every
            // link, except where a unit gave up on the neighbour at the other end.
            let given_up =
                decision.missing.iter().flat_map(|each| [(each.by, each.unit), (each.unit, each.by)]);
            let given_up: BTreeSet<(UnitId, UnitId)> = given_up.collect();
            network.reachable(wave.initiator, |a, b| !given_up.contains(&(a, b)))
        } else {
            decision.readings.iter().map(|reading| reading.unit).collect()
        };
        Some((network, missing::find(network, wave.initiator, &reached, &decision.missing)))
    }

    /// Records when the network was replaced, so that waves that started earlier have no effect on the new network.
    pub(crate) fn replace_network(&mut self, at: Instant) {
        self.network_since = at;
    }

    /// Whether a wave started after the most recent replacement of the network.
    pub(crate) fn is_current(&self, info: WaveInfo) -> bool {
        info.started_at >= self.network_since
    }

    /// Records the decision of an echo's initiator.
    pub(crate) fn echo_decided(
        &mut self,
        wave: WaveId,
        units: u32,
        missing: Vec<Missing>,
        now: Instant,
    ) -> NextStep {
        let Some(started) = self.waves.get_mut(&wave) else { return NextStep::Wait };
        started.units = units;
        started.missing = missing;
        started.decided_at = Some(now);
        // The initiator decides after the wave's last message, so no messages are in transit.
        started.count(self.cores, true)
    }

    /// Records that these units have decided in a Finn wave.
    pub(crate) fn units_decided(
        &mut self,
        wave: WaveId,
        units: impl Iterator<Item = UnitId>,
        network: &NetworkState,
        now: Instant,
    ) -> NextStep {
        let running = self.waves.get_mut(&wave).filter(|started| !started.is_finishing);
        let Some(started) = running else { return NextStep::Wait };
        started.decided.extend(units);
        started.decided_at = Some(now);
        started.has_all = match network.intact_version() {
            Some(_) => started.decided.len() >= started.reach.units as usize,
            None => network.reachable(wave.initiator).is_subset(&started.decided),
        };
        // If counts are being collected already, `add_counts` checks `has_all` when the last core replies.
        if !started.has_all || started.waiting > 0 {
            return NextStep::Wait;
        }
        started.count(self.cores, false)
    }

    /// Returns the next wave whose check is due, and the action for it.
    pub(crate) fn check(&mut self, now: Instant) -> Option<(WaveId, NextStep)> {
        let is_due = |started: &StartedWave| started.check_at.is_some_and(|at| at <= now);
        let wave = *self.waves.iter().find(|(_, started)| is_due(started))?.0;
        let has_expired = now >= self.expires_at(self.waves[&wave].info);
        let started = self.waves.get_mut(&wave)?;
        Some((wave, started.count(self.cores, has_expired)))
    }

    /// Adds one core's counts and returns the next action.
    pub(crate) fn add_counts(
        &mut self,
        wave: WaveId,
        counts: &WaveCounts,
        intact_version: Option<u64>,
        now: Instant,
    ) -> NextStep {
        let counting = self.waves.get_mut(&wave).filter(|started| started.waiting > 0);
        let Some(started) = counting else { return NextStep::Wait };
        started.sum.add(counts);
        started.waiting -= 1;
        if started.waiting > 0 {
            return NextStep::Wait;
        }
        if started.is_finishing {
            let started = self.waves.remove(&wave).expect("the wave was found above");
            if started.decided_at.is_none() {
                self.unanswered.push(started.reply_to);
            }
            if !self.is_current(started.info) {
                return NextStep::Wait;
            }
            return started.report(wave, intact_version);
        }
        let (sum, previous) = (started.sum, started.previous_sum.replace(started.sum));
        let is_damaged = sum.gave_up > 0 || !started.is_intact(intact_version);
        let is_complete = started.has_all && sum.sent == sum.received;
        match (sum.unfinished, previous == Some(sum)) {
            (0, true) if is_damaged || is_complete => return started.count(self.cores, true),
            (0, false) if started.has_all => return started.count(self.cores, false),
            _ => {}
        }
        started.check_at = Some(now + self.limits.heartbeat_interval());
        NextStep::Wait
    }

    /// Returns the time by which every unit has stopped taking part in the wave, even if the wave runs into its time
    /// limit.
    fn expires_at(&self, info: WaveInfo) -> Instant {
        info.started_at + self.limits.wave_max + self.limits.heartbeat_interval() * 2
    }
}

impl StartedWave {
    fn count(&mut self, cores: u16, is_over: bool) -> NextStep {
        if self.is_finishing {
            return NextStep::Wait;
        }
        self.is_finishing = is_over;
        self.waiting = cores;
        self.sum = WaveCounts::default();
        self.check_at = None;
        NextStep::Count { is_over }
    }

    /// Whether nothing has failed since the wave started.
    fn is_intact(&self, intact_version: Option<u64>) -> bool {
        self.intact_version.is_some() && self.intact_version == intact_version
    }

    fn report(mut self, wave: WaveId, intact_version: Option<u64>) -> NextStep {
        if self.info.algorithm != Algorithm::Echo || self.decided_at.is_none() {
            self.units = self.decided.len() as u32;
            self.missing = missing::find(&self.network, wave.initiator, &self.decided, &[]);
        }
        let WaveInfo { algorithm, purpose, started_at } = self.info;
        let mut verdicts = evaluate(algorithm, self.reach, self.is_intact(intact_version), &self.sum);
        // The monitors see only the initiator's connected component. The property `dependence` requires that all units of the network take
        // part, so it is not guaranteed if the network has other components.
        if verdicts.dependence == Verdict::Satisfied
            && (self.reach.units as usize) < self.network.units().len()
        {
            verdicts.dependence = Verdict::NotGuaranteed;
        }
        let took_us = self.decided_at.map(|at| at.nanos_since(started_at) / 1000);
        let took_us = took_us.map_or("null".to_owned(), |us| us.to_string());
        let mut json = format!(
            "{{\"wave\":\"{wave}\",\"algorithm\":\"{algorithm:?}\",\"purpose\":\"{purpose:?}\",\"initiator\":{},\
             \"units\":{},\"of\":{},\"links\":{},\"messages\":{},\"most\":{},\"channel_max\":{},\"beats\":{},\
             \"gave_up\":{},\"took_us\":{took_us},\"dead\":{:?},\"cut\":{:?}",
            wave.initiator.0,
            self.units,
            self.network.units().len(),
            self.reach.links,
            self.sum.sent,
            messages_max(algorithm, self.reach),
            self.sum.channel_max,
            self.sum.heartbeats,
            self.sum.gave_up,
            self.dead,
            self.cut,
        );
        for (name, verdict) in verdicts.named() {
            let _ = write!(json, ",\"{name}\":\"{}\"", verdict.name());
        }
        let missing = self.missing.iter().take(MISSING_MAX);
        let missing =
            missing.map(|each| format!("[{},{},\"{}\"]", each.by.0, each.unit.0, each.reason.name()));
        let (count, missing) = (self.missing.len(), missing.collect::<Vec<_>>().join(","));
        let _ = write!(json, ",\"missing_count\":{count},\"missing\":[{missing}]}}");
        NextStep::Report { json, is_violated: verdicts.any_violated(), is_periodic: purpose.is_periodic() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wave::info::NUMBER_MAX;

    #[test]
    fn wave_numbers_wrap_below_those_of_waves_without_an_id() {
        let mut waves = StartedWaves::new(WaveLimits::default(), 1);
        waves.last_number = NUMBER_MAX - 1;
        assert_eq!([(); 3].map(|()| waves.next_id(UnitId(0)).number), [NUMBER_MAX, 1, 2]);
    }
}
