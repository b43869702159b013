//! Records the steps of a wave, so that the page can replay it message by message.
//!
//! Each core records the steps of its own units in order. The steps of all cores can be merged without a common clock, because
//! the arrival of a message always belongs after the step that sent the message.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use super::info::{WaveId, WaveInfo};
use super::message::MessageKind;
use crate::topology::UnitId;
use machine::Instant;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::VecDeque;

/// Waves are always recorded in networks of up to this many units. In larger networks, they are recorded only while a client is
/// watching live events.
pub(super) const ALWAYS_UNITS_MAX: usize = 256;

/// A core records at most this many steps of one wave, and only counts further steps. The limit is enough for an echo over thirty
/// thousand links.
const STEPS_MAX: usize = 1 << 16;

/// A core keeps at most this many steps (6 MiB) of the balancing waves, and as many of all others. Beyond the limit, it evicts the oldest.
const ALL_STEPS_MAX: usize = 1 << 18;

/// A core keeps the recordings of at most this many balancing waves, and of as many others. Core 0 keeps the same number of reports.
const WAVES_MAX: usize = 64;

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// The unit starts the wave.
    Start,
    /// A message has arrived.
    Received(MessageKind),
    /// The unit stops waiting for its neighbour.
    GaveUp,
}

impl StepKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Received(kind) => kind.name(),
            Self::GaveUp => "gave_up",
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Microseconds since the start of the wave.
    pub at_us: u64,
    /// The unit at which the step happens.
    pub unit: u32,
    /// The neighbour involved in the step. For a start, it is the unit itself.
    pub from: u32,
    pub kind: StepKind,
}

impl Step {
    /// Formats the step as JSON for the page.
    pub(crate) fn json(&self) -> String {
        let from = if self.kind == StepKind::Start { "null".to_owned() } else { self.from.to_string() };
        let Self { at_us, unit, kind, .. } = self;
        format!("{{\"at_us\":{at_us},\"unit\":{unit},\"from\":{from},\"kind\":\"{}\"}}", kind.name())
    }
}

/// The steps of one wave on one core.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recording {
    pub(crate) steps: Vec<Step>,
    /// The number of steps that exceeded the limit and were not recorded.
    pub(crate) more: u64,
}

impl Recording {
    pub(super) fn add(&mut self, info: WaveInfo, now: Instant, unit: UnitId, from: UnitId, kind: StepKind) {
        if self.steps.len() >= STEPS_MAX {
            self.more += 1;
            return;
        }
        let at_us = now.nanos_since(info.started_at) / 1000;
        self.steps.push(Step { at_us, unit: unit.0, from: from.0, kind });
    }
}

/// The recordings of finished waves.
#[derive(Debug, Default)]
pub(super) struct Recordings {
    /// The recordings, oldest first.
    waves: VecDeque<(WaveId, Recording)>,
    steps: usize,
}

impl Recordings {
    pub(super) fn keep(&mut self, wave: WaveId, recording: Recording) {
        self.steps += recording.steps.len();
        self.waves.push_back((wave, recording));
        while (self.waves.len() > WAVES_MAX || self.steps > ALL_STEPS_MAX)
            && let Some((_, oldest)) = self.waves.pop_front()
        {
            self.steps -= oldest.steps.len();
        }
    }

    pub(super) fn of(&self, wave: WaveId) -> Option<&Recording> {
        self.waves.iter().find(|(known, _)| *known == wave).map(|(_, recording)| recording)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wave::{Algorithm, Purpose};

    #[test]
    fn the_newest_waves_are_kept_within_the_bounds() {
        let info =
            WaveInfo { algorithm: Algorithm::Echo, purpose: Purpose::Status, started_at: Instant::ZERO };
        let mut recordings = Recordings::default();
        let wave = |number| WaveId { initiator: UnitId(0), number };
        for number in 1..=10 {
            let mut recording = Recording::default();
            for _ in 0..=STEPS_MAX {
                let kind = StepKind::Received(MessageKind::Explore);
                recording.add(info, Instant::from_nanos(7000), UnitId(1), UnitId(0), kind);
            }
            assert_eq!((recording.steps.len(), recording.more), (STEPS_MAX, 1));
            recordings.keep(wave(number), recording);
        }
        assert!(recordings.of(wave(6)).is_none() && recordings.of(wave(7)).is_some());
        let step = recordings.of(wave(10)).unwrap().steps[0];
        assert_eq!(step.json(), r#"{"at_us":7,"unit":1,"from":0,"kind":"out"}"#);
        for number in 11..=100 {
            recordings.keep(wave(number), Recording::default());
        }
        assert_eq!(recordings.waves.len(), WAVES_MAX);
    }
}
