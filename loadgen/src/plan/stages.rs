//! The stages of a run. All cores begin `Preloading` and `Running` together, after every core has finished the previous stage. Each core
//! enters the later stages independently.

use machine::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Connecting,
    /// Writing every key.
    Preloading,
    /// Warm-up and measurement.
    Running,
    /// Waiting for the replies to the requests in flight.
    Draining,
    /// Reading every key, to find lost writes.
    ReadingBack,
    Finished,
}

impl Stage {
    const ALL: [Self; 6] = {
        use Stage::{Connecting, Draining, Finished, Preloading, ReadingBack, Running};
        [Connecting, Preloading, Running, Draining, ReadingBack, Finished]
    };

    /// The inverse of `as u8`.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

/// Counts the cores that have finished a stage. Each machine has one barrier, which its core 0 maintains.
#[derive(Clone, Debug)]
pub(crate) struct StageBarrier {
    cores: u16,
    finished: u16,
    connections: u64,
    stage: Stage,
    preload: bool,
}

impl StageBarrier {
    pub(crate) fn new(cores: u16, preload: bool) -> Self {
        Self { cores, finished: 0, connections: 0, stage: Stage::Connecting, preload }
    }

    /// Records that a core has finished the stage. `connections` is the number of open connections on that core. Returns the next stage if
    /// all cores have now finished. If no core has an open connection, the next stage is `Finished`.
    pub(crate) fn core_finished(&mut self, connections: u64) -> Option<Stage> {
        self.finished += 1;
        self.connections += connections;
        if self.finished < self.cores {
            return None;
        }
        let connections = core::mem::take(&mut self.connections);
        self.finished = 0;
        self.stage = match self.stage {
            _ if connections == 0 => Stage::Finished,
            Stage::Connecting if self.preload => Stage::Preloading,
            Stage::Connecting | Stage::Preloading => Stage::Running,
            Stage::Running | Stage::Draining | Stage::ReadingBack | Stage::Finished => Stage::Finished,
        };
        Some(self.stage)
    }
}

/// The start of a run and the bounds of its measurement. A request is sent if it is due before `until`, and it is
/// measured if it is also due at or after `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MeasurementWindow {
    /// The start of the run, including the warm-up.
    pub(crate) start: Instant,
    pub(crate) from: Instant,
    /// The exclusive end of the measurement.
    pub(crate) until: Option<Instant>,
}

impl MeasurementWindow {
    pub(crate) fn is_measured(&self, due: Instant) -> bool {
        due >= self.from && self.until.is_none_or(|until| due < until)
    }

    /// Returns the number of whole seconds since the start.
    pub(crate) fn second(&self, now: Instant) -> u64 {
        now.nanos_since(self.start) / 1_000_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_begins_when_all_cores_have_finished_the_previous_stage() {
        let mut barrier = StageBarrier::new(2, true);
        assert_eq!(barrier.core_finished(5), None);
        assert_eq!(barrier.core_finished(0), Some(Stage::Preloading));
        assert_eq!(barrier.core_finished(5), None);
        assert_eq!(barrier.core_finished(5), Some(Stage::Running));
        assert_eq!(StageBarrier::new(1, false).core_finished(1), Some(Stage::Running));
        assert_eq!(StageBarrier::new(1, true).core_finished(0), Some(Stage::Finished));
    }

    #[test]
    fn stages_are_numbered_in_their_order() {
        for (number, stage) in Stage::ALL.into_iter().enumerate() {
            assert_eq!((stage as usize, Stage::from_number(number as u8)), (number, Some(stage)));
        }
    }

    #[test]
    fn the_window_excludes_its_end() {
        let at = Instant::from_nanos;
        let window = MeasurementWindow { start: at(0), from: at(10), until: Some(at(20)) };
        assert!(!window.is_measured(at(9)) && window.is_measured(at(10)) && window.is_measured(at(19)));
        assert!(!window.is_measured(at(20)));
    }
}
