//! The work that the reader gives to the cores. Each core holds exactly one store during the recovery.

use crate::log::loader::{Loading, Target};
use crate::log::recovery::Outcome;
use core::ops::Range;
use dht_data::keyspace::apply::apply_part;
use dht_data::keyspace::effect::parts::{Crossing, Obstacle, Part, divide};
use dht_data::keyspace::effect::{Effect, Move};
use dht_data::keyspace::moves;
use machine::{Parcel, Recovered};
use state::Slot;
use state::table::Detached;
use std::sync::Arc;

/// Consecutive records of one kind.
#[derive(Default)]
pub(crate) struct Round {
    pub(super) kind: Kind,
    pub(super) bytes: Vec<u8>,
    pub(super) records: Vec<Range<usize>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Effects,
    LegacyRecords,
    LegacySnapshot,
}

impl Round {
    fn move_at(&self, effect: Range<usize>) -> Move<'_> {
        let Some(Effect::Move(moved)) = Effect::read(&mut &self.bytes[effect]) else {
            unreachable!("only a move crosses cores")
        };
        moved
    }

    /// Returns the records that begin in one of `shares` equal ranges of the bytes.
    fn share(&self, share: usize, shares: usize) -> &[Range<usize>] {
        let length = self.bytes.len() / shares + 1;
        let first_of = |share| self.records.partition_point(|record| record.start < share * length);
        &self.records[first_of(share)..first_of(share + 1)]
    }
}

/// The part of each core in a run of effects, and the move that follows the run.
pub(super) struct Section {
    /// The parts that are not empty, each with the number of its core.
    pub(super) parts: Vec<(usize, Part)>,
    pub(super) crossing: Option<Crossing>,
}

impl Section {
    /// Leaves all of `parts` empty.
    fn take(parts: &mut [Part], crossing: Option<Crossing>) -> Self {
        let parts = parts.iter_mut().map(core::mem::take).enumerate();
        Self { parts: parts.filter(|(_, part)| !part.is_empty()).collect(), crossing }
    }
}

pub(crate) enum Task {
    /// Divides this core's share of the round, and returns a list of sections. Formats 1 and 2 cannot be divided, because every core must
    /// count the parts of each transaction. The core therefore applies such a round at once, and returns an empty list.
    Divide {
        round: Arc<Round>,
        cores: usize,
    },
    Apply(Arc<Round>, Vec<Part>),
    /// Returns the value of the move in this range, as an `Option<Detached>`.
    TakeSource(Arc<Round>, Range<usize>),
    FillDestination(Arc<Round>, Range<usize>, Detached),
    Clear {
        keeps_settings: bool,
    },
    /// Returns the core's `Findings`.
    Settle,
    End(Box<Outcome>),
}

impl Task {
    /// Runs the task, and returns its result for the reader. `owner_of` returns the number of a slot's core. The last task sets `outcome`.
    pub(crate) fn run(
        self,
        mut target: Loading<'_>,
        owner_of: impl Fn(Slot) -> usize,
        outcome: &mut Option<Box<Outcome>>,
    ) -> Option<Parcel> {
        match self {
            Self::Divide { round, cores } => {
                let sections = match round.kind {
                    Kind::Effects => divide_share(&round, cores, owner_of, &mut target),
                    Kind::LegacyRecords => apply_legacy(&round, Recovered::Record, &mut target),
                    Kind::LegacySnapshot => apply_legacy(&round, Recovered::SnapshotPart, &mut target),
                };
                return Some(Parcel::new(sections, 0));
            }
            Self::Apply(round, parts) => {
                for part in parts {
                    target.loader.unreadable +=
                        u64::from(apply_part(&round.bytes, &part, target.stores).is_none());
                }
            }
            Self::TakeSource(round, effect) => {
                let entry = moves::take_source(round.move_at(effect), target.stores);
                target.loader.unreadable += u64::from(entry.is_none());
                return Some(Parcel::new(entry, 0));
            }
            Self::FillDestination(round, effect, entry) => {
                target.loader.crossings += 1;
                moves::fill_destination(round.move_at(effect), entry, target.stores);
            }
            Self::Clear { keeps_settings } => target.clear(keeps_settings),
            Self::Settle => return Some(Parcel::new(target.settle(), 0)),
            Self::End(ended) => *outcome = Some(ended),
        }
        None
    }
}

fn divide_share(
    round: &Round,
    cores: usize,
    owner_of: impl Fn(Slot) -> usize,
    target: &mut Loading<'_>,
) -> Vec<Section> {
    let mut parts = vec![Part::new(); cores];
    let mut sections = Vec::new();
    for mut rest in round.share(target.stores[0].id.0.into(), cores).iter().cloned() {
        while let Err(obstacle) = divide(&round.bytes, rest.clone(), &owner_of, &mut parts) {
            let Obstacle::Crossing(crossing) = obstacle else {
                target.loader.unreadable += 1;
                break;
            };
            rest.start = crossing.effect.end;
            sections.push(Section::take(&mut parts, Some(crossing)));
        }
    }
    sections.push(Section::take(&mut parts, None));
    sections
}

fn apply_legacy<'a>(
    round: &'a Round,
    kind: fn(&'a [u8]) -> Recovered<'a>,
    target: &mut Loading<'_>,
) -> Vec<Section> {
    round.records.iter().for_each(|record| target.apply_legacy(kind(&round.bytes[record.clone()])));
    Vec::new()
}
