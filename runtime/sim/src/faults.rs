//! Decides which random faults a run suffers. Each seed draws a [mix] of them. The [`Ledger`] names each fault that is injected, so that
//! another run of the seed can be limited to a [`Selection`] of those faults.
//!
//! All of this applies only with [`Runs::vary_order`](crate::Runs::vary_order). Without that setting, it draws no random number.

pub(crate) mod mix;

use core::fmt;
use core::str::FromStr;
use machine::{Rng, Seed};
use std::collections::BTreeSet;

/// The faults that a report lists. Harmless ones, such as a cut packet, count as timing instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A fault of a whole node or link.
    Node,
    AimedCrash,
    Reset,
    LostDial,
    RefusedDial,
    LostDatagram,
    DuplicatedDatagram,
    Stall,
    SlowTurn,
    SlowDisk,
    SlowWork,
    DiskFull,
    DiskError,
    Point,
}

/// The name of each kind in [`Counts`](crate::Counts), and its description in a report.
const KINDS: [(&str, &str); 14] = [
    ("fault: node", ""),
    ("fault: aimed crash", ""),
    ("fault: reset", "a connection is reset"),
    ("fault: lost dial", "an attempt to connect gets no answer"),
    ("fault: refused dial", "an attempt to connect fails"),
    ("fault: lost datagram", "a datagram is lost"),
    ("fault: duplicated datagram", "a datagram is duplicated"),
    ("fault: stall", "a packet is delayed"),
    ("fault: slow turn", "a core is descheduled"),
    ("fault: slow disk", "a request to the disk is delayed"),
    ("fault: slow work", "a blocking closure is delayed"),
    ("fault: disk full", "the disk is full"),
    ("fault: disk failed", "a write or a sync fails with EIO"),
    ("fault: point", ""),
];

/// A fault, named by its kind and by the number of earlier opportunities for that kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FaultId {
    pub(crate) kind: u8,
    number: u64,
}

/// A variant of a seed's run. Its text is the value of `RINGWISE_FAULTS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    /// Selects the short delays and the effects of power cuts. The original run has 0.
    pub(crate) timing: u64,
    pub(crate) faults: BTreeSet<FaultId>,
}

/// The faults of one run.
pub(crate) struct Ledger {
    seed: Seed,
    selection: Option<Selection>,
    /// The number of opportunities for each kind so far.
    opportunities: [u64; KINDS.len()],
    /// The probability of a fault at an active fault point.
    pub(crate) point_rate: u64,
    pub(crate) injected: Vec<FaultId>,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        KINDS[self as usize].0
    }

    pub(crate) fn description(self) -> &'static str {
        KINDS[self as usize].1
    }
}

impl FaultId {
    /// Returns the fault of another kind that belongs to the same opportunity.
    pub(crate) fn with_kind(self, kind: Kind) -> Self {
        Self { kind: kind as u8, ..self }
    }
}

impl Ledger {
    pub(crate) fn new(seed: u64, selection: Option<Selection>) -> Self {
        Self { seed: Seed::new(seed), selection, opportunities: [0; _], point_rate: 0, injected: Vec::new() }
    }

    pub(crate) fn timing(&self) -> u64 {
        self.selection.as_ref().map_or(0, |selection| selection.timing)
    }

    /// Returns the next opportunity for a fault, with random numbers that do not depend on any other fault.
    pub(crate) fn next(&mut self, kind: Kind) -> (FaultId, Rng) {
        let number = self.opportunities[kind as usize];
        self.opportunities[kind as usize] += 1;
        (FaultId { kind: kind as u8, number }, self.seed.derive(kind.name(), number).stream("fault"))
    }

    pub(crate) fn allows(&self, fault: FaultId) -> bool {
        self.selection.as_ref().is_none_or(|selection| selection.faults.contains(&fault))
    }

    /// Decides on a fault with this probability. Returns the random numbers for its details.
    pub(crate) fn decide(&mut self, kind: Kind, per_mille: u64) -> Option<Rng> {
        let (fault, mut rng) = self.next(kind);
        (rng.chance_per_mille(per_mille) && self.allows(fault)).then(|| {
            self.injected.push(fault);
            rng
        })
    }

    /// Each point is active in half of the seeds, so that one point does not keep a program from reaching the others.
    pub(crate) fn decide_point(&mut self, name: &str) -> bool {
        let is_active = self.seed.derive(name, 0).stream("point").below(2) == 0;
        is_active && self.decide(Kind::Point, self.point_rate).is_some()
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.timing)?;
        self.faults.iter().try_for_each(|fault| write!(f, ",{}.{}", fault.kind, fault.number))
    }
}

impl FromStr for Selection {
    type Err = core::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split(',');
        let timing = parts.next().unwrap_or_default().parse()?;
        let faults = parts.map(|part| {
            let (kind, number) = part.split_once('.').unwrap_or_default();
            Ok(FaultId { kind: kind.parse()?, number: number.parse()? })
        });
        Ok(Self { timing, faults: faults.collect::<Result<_, Self::Err>>()? })
    }
}
