//! The id, algorithm and purpose of a wave.

#![allow(missing_docs, reason = "rkyv derives archived types without documentation")]

use crate::topology::UnitId;
use machine::Instant;
use rkyv::{Archive, Deserialize, Serialize};

/// The highest number of a wave that a unit starts. Higher numbers are for waves that arrive without an id.
pub(crate) const NUMBER_MAX: u32 = (1 << 31) - 1;

/// Returns the wave number that follows `last`. After [`NUMBER_MAX`], the numbers begin again at 1.
pub(crate) const fn number_after(last: u32) -> u32 {
    last % NUMBER_MAX + 1
}

/// Identifies a wave. A process uses an id again only after about 2^31 further waves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaveId {
    /// The unit that started the wave. If several units start the same wave, this is the first of them.
    pub initiator: UnitId,
    /// A positive sequence number that distinguishes waves with the same initiator.
    pub number: u32,
}

impl WaveId {
    pub(crate) const fn to_bits(self) -> u64 {
        (self.initiator.0 as u64) << 32 | self.number as u64
    }

    /// Parses an id such as `0.1`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (initiator, number) = text.split_once('.')?;
        Some(Self { initiator: UnitId(initiator.parse().ok()?), number: number.parse().ok()? })
    }

    /// The inverse of [`to_bits`](Self::to_bits).
    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self { initiator: UnitId((bits >> 32) as u32), number: bits as u32 }
    }
}

impl core::fmt::Display for WaveId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}.{}", self.initiator.0, self.number)
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// The Echo algorithm (Chang 1982; Tel, *Introduction to Distributed Algorithms*, algorithm 6.5).
    Echo,
    /// Finn's algorithm (Finn 1979; Tel, algorithm 6.9), with messages in both directions of each link.
    Finn,
    /// Finn's algorithm with messages sent only from parents to children. A unit then learns nothing about the units below it,
    /// and decides (finishes with a result) before all units have taken part. This is therefore not a true wave algorithm. This variant
    /// exists for compatibility with programs that run Finn's algorithm this way.
    Directed,
}

/// The purpose of a wave.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To count units, tasks and processors.
    Count,
    /// To show the load of every unit.
    Status,
    /// To move tasks between units.
    Rebalance,
    /// To give a new task to every unit that decides.
    Tasks,
}

impl Purpose {
    const ALL: [(&'static str, Self); 4] = [
        ("count", Self::Count),
        ("status", Self::Status),
        ("rebalance", Self::Rebalance),
        ("tasks", Self::Tasks),
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, purpose)| purpose)
    }

    /// Returns the name used in requests and messages.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, purpose)| *purpose == self).map_or("", |(name, _)| name)
    }

    /// Whether such waves start by themselves every few seconds. Their records must not displace those of other waves.
    pub(crate) const fn is_periodic(self) -> bool {
        matches!(self, Self::Rebalance)
    }

    /// Whether an echo collects the load of each unit in addition to the total numbers of units, tasks and CPUs.
    pub(crate) const fn collects_readings(self) -> bool {
        matches!(self, Self::Status | Self::Rebalance)
    }
}

/// The description of a wave that each of its messages carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaveInfo {
    pub algorithm: Algorithm,
    pub purpose: Purpose,
    /// When the wave started. Units that were created or revived after this time take no part.
    pub started_at: Instant,
}
