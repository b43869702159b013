//! Gathers records into rounds, and turns them into tasks for the cores.

use super::tasks::{Kind, Round, Section, Task};
use crate::log::loader::{Findings, Target};
use core::mem::take;
use dht_data::keyspace::effect::parts::{Crossing, Part};
use machine::log_reader::RecoveringCores;
use machine::{CoreId, Parcel, Recovered};
use std::sync::Arc;

/// A round has this many bytes for each core. Applying them takes far longer than waking the core.
const SHARE_BYTES: usize = 128 * 1024;
/// Only a long record makes a round larger than this. Such a round is applied and freed before the reader continues.
const PIPELINED_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Dispatcher {
    cores: u16,
    gathering: Round,
    /// The round for which every core owes the result of `Task::Divide`.
    dividing: Option<Arc<Round>>,
    /// The round before `dividing`. It is kept so that its buffers can be used again.
    applying: Option<Arc<Round>>,
}

impl Dispatcher {
    pub(super) fn new(cores: u16) -> Self {
        Self { cores, ..Self::default() }
    }

    pub(super) fn with<'a>(&'a mut self, cores: &'a mut dyn RecoveringCores) -> Dispatching<'a> {
        Dispatching { state: self, cores }
    }

    fn round_bytes(&self) -> usize {
        (SHARE_BYTES * usize::from(self.cores)).min(PIPELINED_BYTES_MAX / 2)
    }
}

/// The dispatcher together with the cores.
pub(super) struct Dispatching<'a> {
    state: &'a mut Dispatcher,
    cores: &'a mut dyn RecoveringCores,
}

impl Dispatching<'_> {
    fn add(&mut self, kind: Kind, record: &[u8]) {
        let round_bytes = self.state.round_bytes();
        if self.state.gathering.kind != kind || self.state.gathering.bytes.len() + record.len() > round_bytes
        {
            self.advance();
        }
        let round = &mut self.state.gathering;
        let start = round.bytes.len();
        round.kind = kind;
        round.bytes.reserve_exact(record.len().max(round_bytes - start));
        round.bytes.extend_from_slice(record);
        round.records.push(start..round.bytes.len());
        if round.bytes.len() > PIPELINED_BYTES_MAX {
            self.drain();
        }
    }

    /// Moves each round to its next stage.
    fn advance(&mut self) {
        let applied = self.state.applying.take();
        self.hand_out();
        let mut next = applied.and_then(Arc::into_inner).unwrap_or_default();
        next.bytes.clear();
        next.records.clear();
        let round = Arc::new(core::mem::replace(&mut self.state.gathering, next));
        let cores = self.state.cores.into();
        self.send_to_all(|| Task::Divide { round: round.clone(), cores });
        self.state.dividing = Some(round);
    }

    /// Waits until all records have been applied, and frees the buffers.
    fn drain(&mut self) {
        self.advance();
        // A core returns the result for this empty round after it has applied the previous one.
        self.advance();
        self.hand_out();
        self.state.gathering = Round::default();
    }

    /// Waits until the cores have divided their round, and sends them its parts.
    fn hand_out(&mut self) {
        let Some(round) = self.state.dividing.take() else { return };
        let mut unsent = vec![Vec::new(); self.state.cores.into()];
        for section in self.receive_from_all::<Vec<Section>>().into_iter().flatten() {
            for (core, part) in section.parts {
                unsent[core].push(part);
            }
            if let Some(Crossing { effect, from, to }) = section.crossing {
                let [from, to] = [from, to].map(|core| CoreId(core as u16));
                self.send_parts(from, &round, &mut unsent);
                self.send_parts(to, &round, &mut unsent);
                self.send(from, Task::TakeSource(round.clone(), effect.clone()));
                if let Some(Some(entry)) = self.receive(from) {
                    self.send(to, Task::FillDestination(round.clone(), effect, entry));
                }
            }
        }
        self.all_cores().for_each(|core| self.send_parts(core, &round, &mut unsent));
        self.state.applying = Some(round);
    }

    fn send_parts(&mut self, core: CoreId, round: &Arc<Round>, unsent: &mut [Vec<Part>]) {
        let parts = take(&mut unsent[core.index()]);
        if !parts.is_empty() {
            self.send(core, Task::Apply(round.clone(), parts));
        }
    }

    fn all_cores(&self) -> impl Iterator<Item = CoreId> + use<> {
        (0..self.state.cores).map(CoreId)
    }

    fn send(&mut self, core: CoreId, task: Task) {
        self.cores.send(core, Parcel::new(task, 0));
    }

    /// Sends a task to each core, beginning with core 0.
    pub(super) fn send_to_all(&mut self, mut task: impl FnMut() -> Task) {
        self.all_cores().for_each(|core| self.send(core, task()));
    }

    /// Returns `None` if the core has failed, in which case the node does not start.
    fn receive<T: 'static>(&mut self, core: CoreId) -> Option<T> {
        Some(self.cores.receive(core)?.open().expect("results arrive in the order of their tasks"))
    }

    fn receive_from_all<T: 'static>(&mut self) -> Vec<T> {
        self.all_cores().filter_map(|core| self.receive(core)).collect()
    }
}

impl Target for Dispatching<'_> {
    fn apply(&mut self, effects: &[u8]) {
        if !effects.is_empty() {
            self.add(Kind::Effects, effects);
        }
    }

    fn apply_legacy(&mut self, stored: Recovered<'_>) {
        match stored {
            Recovered::Record(bytes) => self.add(Kind::LegacyRecords, bytes),
            Recovered::SnapshotPart(bytes) => self.add(Kind::LegacySnapshot, bytes),
        }
    }

    fn clear(&mut self, keeps_settings: bool) {
        self.drain();
        self.send_to_all(|| Task::Clear { keeps_settings });
    }

    fn settle(&mut self) -> Findings {
        self.drain();
        self.send_to_all(|| Task::Settle);
        self.receive_from_all::<Findings>().into_iter().fold(Findings::default(), |all, one| Findings {
            unreadable: all.unreadable + one.unreadable,
            // All cores read the same records of formats 1 and 2.
            undone: all.undone.max(one.undone),
            last_snapshot: all.last_snapshot.max(one.last_snapshot),
        })
    }
}
