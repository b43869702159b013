//! One core's write-ahead log, and the actions that wait for its records to become durable.
//!
//! When the disk is full, client requests fail, including those that are already waiting. Reports from workers cannot
//! be rejected, so their records wait in memory and are appended once there is space.

use super::record::Record;
use crate::data::DataId;
use crate::message::{Requester, Response};
use crate::tasks::Attempt;
use crate::uuid::Uuid;
use machine::{Context, CoreId, LogPosition, StorageEvent};
use std::collections::VecDeque;

/// An action that runs once all records appended before it are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AfterCommit {
    /// A client gets its response.
    Respond(Requester, Response),
    /// A client starts to wait up to this many milliseconds for a task's result.
    Wait(Requester, Uuid, u64),
    /// This core has stored its share of the tasks that a client submitted in one request. The fields are the core that received the
    /// request, and the request's number on that core.
    PartStored((CoreId, u64)),
    /// The given core may send the attempt to a worker.
    AttemptLogged(Attempt, CoreId),
    /// A task has ended.
    TaskEnded(Uuid),
    /// The results that the given core has delivered so far are durable.
    ResultsStored(CoreId),
    /// This core has stored a function.
    FunctionStored(Uuid),
    /// A large argument or result that arrived on the given core has been stored.
    DataStored(DataId, CoreId),
    /// A client's request has cancelled `count` tasks, or removed them from their group. The request arrived on `core`, where it has the
    /// number `query`. If the response must list the tasks, `ids` holds their IDs as comma-separated JSON strings.
    Changed { core: CoreId, query: u64, count: u64, ids: String },
}

impl AfterCommit {
    /// Whether this action responds to a client. If a full disk blocks such an action, the client gets an error instead
    /// and the action is dropped.
    fn is_response(&self) -> bool {
        match self {
            Self::Respond(..) | Self::Wait(..) | Self::PartStored(_) | Self::Changed { .. } => true,
            Self::AttemptLogged(..)
            | Self::TaskEnded(_)
            | Self::ResultsStored(_)
            | Self::FunctionStored(_)
            | Self::DataStored(..) => false,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Disk {
    #[default]
    Good,
    Full,
    /// The disk accepts no writes until a restart.
    Failed,
}

/// The log. If the service is not durable, nothing is appended and every action is ready immediately.
#[derive(Debug, Default)]
pub(crate) struct Log {
    is_durable: bool,
    disk: Disk,
    /// The position after the last record.
    pub(super) end: LogPosition,
    /// Everything before this position is durable.
    pub(super) durable_end: LogPosition,
    waiting: VecDeque<(LogPosition, AfterCommit)>,
    /// Records that could not be appended because the disk was full or had failed.
    unwritten: VecDeque<(Vec<u8>, Option<AfterCommit>)>,
    /// Actions that wait for all `unwritten` records to become durable.
    after_unwritten: VecDeque<AfterCommit>,
    ready: VecDeque<AfterCommit>,
    /// Actions that the full disk has blocked, and whose clients must get an error.
    pub(super) stalled: VecDeque<AfterCommit>,
    scratch: Vec<u8>,
    pub(crate) appended_bytes: u64,
}

impl Log {
    pub(super) fn new(is_durable: bool) -> Self {
        Self { is_durable, ..Self::default() }
    }

    /// Whether changes can currently be committed.
    pub(crate) fn takes_records(&self) -> bool {
        !self.is_durable || self.disk == Disk::Good
    }

    /// Appends a record, and schedules `then` to run once the record is durable.
    pub(super) fn append(&mut self, record: &Record<'_>, then: Option<AfterCommit>, cx: &mut impl Context) {
        if !self.is_durable {
            return self.ready.extend(then);
        }
        self.scratch.clear();
        record.write(&mut self.scratch);
        if self.disk == Disk::Good {
            self.append_scratch(then, cx);
        } else {
            let then = then.filter(|then| stall(then, &mut self.stalled));
            self.unwritten.push_back((self.scratch.clone(), then));
        }
    }

    /// Handles a full or failed disk by adding all waiting actions to `stalled`, so that their clients get an error.
    fn on_full(&mut self, disk: Disk) {
        self.disk = disk;
        let stalled = &mut self.stalled;
        self.waiting.retain(|(_, then)| stall(then, stalled));
        self.after_unwritten.retain(|then| stall(then, stalled));
    }

    /// Returns the next action that the full disk has blocked.
    pub(crate) fn next_stalled(&mut self) -> Option<AfterCommit> {
        self.stalled.pop_front()
    }

    fn append_scratch(&mut self, then: Option<AfterCommit>, cx: &mut impl Context) {
        self.end = cx.append_record(&self.scratch);
        self.appended_bytes += self.scratch.len() as u64;
        self.waiting.extend(then.map(|then| (self.end, then)));
    }

    /// Schedules an action to run once all records appended so far are durable.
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

    /// Schedules an action to run once the log is durable up to `position`, which must not be durable yet.
    pub(super) fn after(&mut self, position: LogPosition, then: AfterCommit) {
        let at = self.waiting.partition_point(|(other, _)| *other <= position);
        self.waiting.insert(at, (position, then));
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
            self.scratch = record;
            self.append_scratch(then, cx);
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

/// Adds an action to `stalled`, so that its clients get an error. Returns whether the action must still run once the disk has space.
fn stall(then: &AfterCommit, stalled: &mut VecDeque<AfterCommit>) -> bool {
    stalled.push_back(then.clone());
    !then.is_response()
}
