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

enum Envelope {
    Job(Key, Job),
    Result(Key, Outcome),
}

struct Pending {
    result: Sender<Outcome>,
    is_watch: bool,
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
}

impl<T: Storage> Accesses<T> {
    pub(super) fn new(core: Core, storage: Option<T>, has_disk: bool) -> Self {
        Self { core, storage, has_disk, pending: Slab::new(), watches: 0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.len() == self.watches
    }

    pub(super) fn start(&mut self, owner: CoreId, job: Job, result: Sender<Outcome>, cx: &mut impl Context) {
        let is_watch = matches!(job, Job::Data(Access::Watch(..)));
        self.watches += usize::from(is_watch);
        let call = self.pending.insert(Pending { result, is_watch });
        self.send(owner, Envelope::Job(call, job), cx);
    }

    pub(super) fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context) {
        self.receive(from, parcel.open().expect("an app sends only envelopes"), cx);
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
            self.receive(to, envelope, cx);
        } else {
            cx.send_parcel(to, Parcel::new(envelope, JOB_BYTES));
        }
    }

    fn receive(&mut self, from: CoreId, envelope: Envelope, cx: &mut impl Context) {
        match envelope {
            Envelope::Job(call, job) => {
                if let Some(outcome) = self.execute(Caller { core: from, call }, job, cx) {
                    self.send(from, Envelope::Result(call, outcome), cx);
                }
            }
            Envelope::Result(call, outcome) => {
                let Pending { result, is_watch } =
                    self.pending.remove(call).expect("a job has only one result");
                self.watches -= usize::from(is_watch);
                result.send(outcome);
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
