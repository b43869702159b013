//! Runs each access to the tables on the core that stores its keys, and returns the result to the handler's future.
//!
//! Unlike the calls of shards, an access needs the service's `Context`, and the storage holds its result back until it is durable.

use super::error::HttpError;
use super::handle::{Core, Job};
use super::storage::{Access, Caller, Outcome, Storage};
use crate::executor::jobs::JOB_BYTES;
use crate::executor::oneshot::Sender;
use machine::id::Key;
use machine::{Context, CoreId, Parcel, Slab};

/// While the disk stalls, results stay in memory even if their handlers have timed out. Once a core has this many such results, its further
/// reads fail instead of waiting for the disk.
const ABANDONED_MAX: usize = 1024;

enum Envelope {
    Job(Caller, Job),
    Result(Key, Outcome),
}

struct Pending {
    result: Sender<Outcome>,
    is_watch: bool,
    /// Whether the job is a read or a write, which can wait for the disk.
    may_pile_up: bool,
}

/// The number of pending reads and writes whose futures have been dropped. They are counted whenever the jobs have doubled.
#[derive(Default)]
struct Abandoned {
    count: usize,
    pending_at_count: usize,
}

pub(super) struct Accesses<T> {
    core: Core,
    /// This core's entries. In a cluster, only core 0 has any.
    pub(super) storage: Option<T>,
    has_disk: bool,
    /// The jobs that this core has requested and that have no result yet.
    pending: Slab<Pending>,
    /// The number of pending jobs that are watches. A shutdown does not wait for them.
    watches: usize,
    abandoned: Abandoned,
}

impl Pending {
    fn is_abandoned(&self) -> bool {
        self.may_pile_up && !self.result.is_awaited()
    }
}

impl<T: Storage> Accesses<T> {
    pub(super) fn new(core: Core, storage: Option<T>, has_disk: bool) -> Self {
        Self { core, storage, has_disk, pending: Slab::new(), watches: 0, abandoned: Abandoned::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.len() == self.watches
    }

    pub(super) fn start(&mut self, owner: CoreId, job: Job, result: Sender<Outcome>, cx: &mut impl Context) {
        let is_watch = matches!(job, Job::Data(Access::Watch(..)));
        self.watches += usize::from(is_watch);
        let may_pile_up = matches!(job, Job::Data(Access::Read(..) | Access::Write(..)));
        let call = self.pending.insert(Pending { result, is_watch, may_pile_up });
        let caller = Caller { core: cx.core(), call, may_wait: self.count_abandoned() < ABANDONED_MAX };
        self.send(owner, Envelope::Job(caller, job), cx);
    }

    fn count_abandoned(&mut self) -> usize {
        let pending = self.pending.len() - self.watches;
        if pending > ABANDONED_MAX.max(2 * self.abandoned.pending_at_count) {
            let count = self.pending.iter().filter(|(_, job)| job.is_abandoned()).count();
            self.abandoned = Abandoned { count, pending_at_count: pending };
        }
        self.abandoned.pending_at_count = self.abandoned.pending_at_count.min(pending);
        self.abandoned.count
    }

    pub(super) fn on_parcel(&mut self, parcel: Parcel, cx: &mut impl Context) {
        self.receive(parcel.open().expect("an app sends only envelopes"), cx);
    }

    /// Sends one result that the storage has released to the core that requested it. Returns false if there is no such result.
    pub(super) fn release_durable(&mut self, cx: &mut impl Context) -> bool {
        let storage = self.storage.as_mut().filter(|_| self.has_disk);
        let Some((caller, outcome)) = storage.and_then(T::finished) else { return false };
        self.send(caller.core, Envelope::Result(caller.call, outcome), cx);
        true
    }

    fn send(&mut self, to: CoreId, envelope: Envelope, cx: &mut impl Context) {
        if to == cx.core() {
            self.receive(envelope, cx);
        } else {
            cx.send_parcel(to, Parcel::new(envelope, JOB_BYTES));
        }
    }

    fn receive(&mut self, envelope: Envelope, cx: &mut impl Context) {
        match envelope {
            Envelope::Job(caller, job) => {
                if let Some(outcome) = self.execute(caller, job, cx) {
                    self.send(caller.core, Envelope::Result(caller.call, outcome), cx);
                }
            }
            Envelope::Result(call, outcome) => {
                let job = self.pending.remove(call).expect("a job has only one result");
                self.watches -= usize::from(job.is_watch);
                self.abandoned.count = self.abandoned.count.saturating_sub(job.is_abandoned().into());
                job.result.send(outcome);
            }
        }
    }

    /// Returns the job's result, or `None` if the storage will release it later.
    fn execute(&mut self, caller: Caller, job: Job, cx: &mut impl Context) -> Option<Outcome> {
        match (job, self.storage.as_mut().filter(|_| self.has_disk)) {
            (Job::Data(access), Some(storage)) => {
                storage.start(caller, access, cx);
                return None;
            }
            (Job::Data(Access::CheckDisk), None) => return Some(Ok(Box::new(false))),
            (Job::Data(_), None) => return Some(Err(no_data_directory())),
            (Job::Open, _) => self.core.open_tables(),
            (Job::Fail(why), _) => cx.fail(&why),
            (Job::Resign, storage) => storage.into_iter().for_each(|storage| storage.resign(cx)),
        }
        Some(Ok(Box::new(())))
    }
}

pub(super) fn no_data_directory() -> HttpError {
    "a table needs a data directory: set one with `Runtime::data`".into()
}
