//! The log of one core, and what waits until records of it are durable.
//!
//! When the disk is full, clients are refused, those too that wait for their response by then. What workers report cannot be
//! refused: its records wait in memory, and are appended when there is room again.

use super::record::Record;
use crate::data::DataId;
use crate::message::{Requester, Response};
use crate::uuid::Uuid;
use machine::{Context, CoreId, LogPosition, StorageEvent};
use std::collections::VecDeque;

/// What follows when everything appended before it is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AfterCommit {
    /// A client gets its response.
    Respond(Requester, Response),
    /// A client waits so many milliseconds for the result of a task.
    Wait(Requester, Uuid, u64),
    /// A task has ended.
    TaskEnded(Uuid),
    /// This core has stored a function.
    FunctionStored(Uuid),
    /// Data is stored that came to that core.
    DataStored(DataId, CoreId),
    /// `count` tasks were cancelled for a query of `core`. `ids` lists them as JSON strings if the response needs them.
    Cancelled { core: CoreId, query: u64, count: u64, ids: String },
}

impl AfterCommit {
    /// A client's response. It is given once: who hears that the disk is full asks again.
    fn is_response(&self) -> bool {
        match self {
            Self::Respond(..) | Self::Wait(..) | Self::Cancelled { .. } => true,
            Self::TaskEnded(_) | Self::FunctionStored(_) | Self::DataStored(..) => false,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Disk {
    #[default]
    Good,
    Full,
    /// It takes nothing until a restart.
    Failed,
}

/// The log. One that is not durable appends nothing, and everything follows at once.
#[derive(Debug, Default)]
pub(crate) struct Log {
    is_durable: bool,
    disk: Disk,
    /// The position behind the last record.
    pub(super) end: LogPosition,
    /// Everything before this position is durable.
    durable_end: LogPosition,
    waiting: VecDeque<(LogPosition, AfterCommit)>,
    /// Records for which there was no room.
    unwritten: VecDeque<(Vec<u8>, Option<AfterCommit>)>,
    /// What follows when all of those are durable.
    after_unwritten: VecDeque<AfterCommit>,
    ready: VecDeque<AfterCommit>,
    /// What clients wait for and does not follow, because the disk is full.
    pub(super) stalled: VecDeque<AfterCommit>,
    draft: Vec<u8>,
    pub(crate) appended_bytes: u64,
}

impl Log {
    pub(super) fn new(is_durable: bool) -> Self {
        Self { is_durable, ..Self::default() }
    }

    /// Whether clients can be promised anything now.
    pub(crate) fn takes_records(&self) -> bool {
        !self.is_durable || self.disk == Disk::Good
    }

    /// Appends a record; `then` follows when it is durable.
    pub(super) fn append(&mut self, record: &Record<'_>, then: Option<AfterCommit>, cx: &mut impl Context) {
        if !self.is_durable {
            return self.ready.extend(then);
        }
        self.draft.clear();
        record.write(&mut self.draft);
        if self.disk == Disk::Good {
            self.append_draft(then, cx);
        } else {
            let then = then.filter(|then| stall(then, &mut self.stalled));
            self.unwritten.push_back((self.draft.clone(), then));
        }
    }

    /// The disk takes nothing: who waits for it hears that now.
    fn on_full(&mut self, disk: Disk) {
        self.disk = disk;
        let stalled = &mut self.stalled;
        self.waiting.retain(|(_, then)| stall(then, stalled));
        self.after_unwritten.retain(|then| stall(then, stalled));
    }

    /// The next client's wait that the full disk keeps from ending.
    pub(crate) fn next_stalled(&mut self) -> Option<AfterCommit> {
        self.stalled.pop_front()
    }

    fn append_draft(&mut self, then: Option<AfterCommit>, cx: &mut impl Context) {
        self.end = cx.append_record(&self.draft);
        self.appended_bytes += self.draft.len() as u64;
        self.waiting.extend(then.map(|then| (self.end, then)));
    }

    /// Has something follow when all records so far are durable.
    pub(crate) fn after_all(&mut self, then: AfterCommit) {
        if !self.takes_records() && !stall(&then, &mut self.stalled) {
            return;
        }
        if !self.unwritten.is_empty() {
            self.after_unwritten.push_back(then);
        } else if self.end <= self.durable_end && self.waiting.is_empty() {
            self.ready.push_back(then);
        } else {
            self.waiting.push_back((self.end, then));
        }
    }

    pub(super) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context) {
        match event {
            StorageEvent::LogDurable(end) => {
                self.durable_end = end;
                while self.waiting.front().is_some_and(|(position, _)| *position <= end) {
                    self.ready.extend(self.waiting.pop_front().map(|(_, then)| then));
                }
                if self.disk == Disk::Full {
                    self.disk = Disk::Good;
                    self.append_unwritten(cx);
                }
            }
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted => {}
            StorageEvent::DiskFull => self.on_full(Disk::Full),
            StorageEvent::DiskFailed => self.on_full(Disk::Failed),
        }
    }

    fn append_unwritten(&mut self, cx: &mut impl Context) {
        while let Some((record, then)) = self.unwritten.pop_front() {
            self.draft = record;
            self.append_draft(then, cx);
        }
        let end = self.end;
        self.waiting.extend(self.after_unwritten.drain(..).map(|then| (end, then)));
    }

    pub(super) fn next_ready(&mut self) -> Option<AfterCommit> {
        self.ready.pop_front()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len() + self.unwritten.len()
    }
}

/// Has a client hear that something cannot follow now. Whether it still does when there is room.
fn stall(then: &AfterCommit, stalled: &mut VecDeque<AfterCommit>) -> bool {
    stalled.push_back(then.clone());
    !then.is_response()
}
