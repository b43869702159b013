//! The result of a wave, called a *decision*: the units that it covers, and those that are missing.

use super::message::Word;
use crate::topology::UnitId;

/// The load of a unit, as an echo reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The unit.
    pub unit: UnitId,
    /// The unit's parent in the spanning tree. The initiator is its own parent.
    pub parent: UnitId,
    /// The number of tasks.
    pub load: u32,
    /// The number of CPUs.
    pub cpu: u32,
}

/// Why a part of the network is missing from a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MissingReason {
    /// The unit was silent for too long.
    Silent,
    /// The unit was created or revived after the wave had started.
    Late,
    /// No path leads to the unit.
    Apart,
}

impl MissingReason {
    /// Returns the name used in JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Late => "late",
            Self::Apart => "apart",
        }
    }
}

/// Records that the unit `by` gave up on its neighbour `unit`. The result of the wave lacks whatever that neighbour would have
/// reported. The final report of a wave also has entries for units that lie further behind such a neighbour, so `unit` need not
/// be a neighbour of `by` there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Missing {
    /// The unit that gave up.
    pub by: UnitId,
    /// The neighbour that it gave up on.
    pub unit: UnitId,
    /// The reason.
    pub reason: MissingReason,
}

const LATE_BIT: u32 = 1 << 31;

impl Missing {
    /// Encodes this entry as the 32-bit integers (`Word`s) that a wave message carries.
    pub(crate) fn to_words(self) -> [Word; 2] {
        let late = if self.reason == MissingReason::Late { LATE_BIT } else { 0 };
        [Word::from_native(self.by.0), Word::from_native(self.unit.0 | late)]
    }

    /// Decodes all entries in a message's words.
    pub(crate) fn from_words(words: &[Word]) -> impl Iterator<Item = Self> + '_ {
        words.as_chunks::<2>().0.iter().map(|[by, unit]| {
            let is_late = unit.to_native() & LATE_BIT != 0;
            Self {
                by: UnitId(by.to_native()),
                unit: UnitId(unit.to_native() & !LATE_BIT),
                reason: if is_late { MissingReason::Late } else { MissingReason::Silent },
            }
        })
    }
}

impl Reading {
    /// Encodes this reading as message words.
    pub(crate) fn to_words(self) -> [Word; 4] {
        [self.unit.0, self.parent.0, self.load, self.cpu].map(Word::from_native)
    }

    /// Decodes all readings in a message's words.
    pub(crate) fn from_words(words: &[Word]) -> impl Iterator<Item = Self> + '_ {
        words.as_chunks::<4>().0.iter().map(|words| {
            let [unit, parent, load, cpu] = words.map(Word::to_native);
            Self { unit: UnitId(unit), parent: UnitId(parent), load, cpu }
        })
    }
}

/// A unit's result at the time of its decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The number of units that the decision covers.
    pub units: u32,
    /// Their total number of tasks, or 0 if the algorithm does not compute it.
    pub load: u32,
    /// Their total number of CPUs, or 0 if the algorithm does not compute it.
    pub cpu: u32,
    /// The load of each unit, if the wave's purpose requires it.
    pub readings: Vec<Reading>,
    /// The parts of the network that the decision does not cover.
    pub missing: Vec<Missing>,
}
