//! A *job* is a closure with which a handler accesses a table or a core's state. This module runs each job on the core that owns the data,
//! and returns the result to the handler's future.

use super::error::HttpError;
use super::handle::{Caller, Change, Core, Job, Outcome, Store};
use super::oneshot::Sender;
use crate::durable_map::StoreError;
use machine::id::Key;
use machine::{Context, CoreId, Parcel, Slab, catch_panic};

/// For back-pressure between cores, each job and each result counts as this many bytes. The size is fixed because the true size of a
/// closure's data is unknown.
const PARCEL_BYTES: usize = 256;

enum Envelope<S> {
    Job(Key, Job<S>),
    Result(Key, Outcome),
}

pub(super) struct Calls<S> {
    core: Core<S>,
    pub(super) store: Store,
    has_disk: bool,
    /// The jobs that this core has requested and that have no result yet.
    pending: Slab<Sender<Outcome>>,
}

impl<S: 'static> Calls<S> {
    pub(super) fn new(core: Core<S>, has_disk: bool) -> Self {
        Self { store: Store::new(core.shard()), pending: Slab::new(), core, has_disk }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn start(
        &mut self,
        owner: CoreId,
        job: Job<S>,
        result: Sender<Outcome>,
        cx: &mut impl Context,
    ) {
        let call = self.pending.insert(result);
        self.send(owner, Envelope::Job(call, job), cx);
    }

    pub(super) fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context) {
        self.receive(from, parcel.open().expect("an app sends only envelopes"), cx);
    }

    /// A job's result is held back until the data that the job read or wrote is durable. This method takes one result whose data has become
    /// durable, and sends it to the core that requested the job. Returns false if there is no such result.
    pub(super) fn release_durable(&mut self, cx: &mut impl Context) -> bool {
        let Some((caller, outcome)) = self.store.released() else { return false };
        self.send(caller.core, Envelope::Result(caller.call, outcome), cx);
        true
    }

    fn send(&mut self, to: CoreId, envelope: Envelope<S>, cx: &mut impl Context) {
        if to == cx.core() {
            self.receive(to, envelope, cx);
        } else {
            cx.send_parcel(to, Parcel::new(envelope, PARCEL_BYTES));
        }
    }

    fn receive(&mut self, from: CoreId, envelope: Envelope<S>, cx: &mut impl Context) {
        match envelope {
            Envelope::Job(call, job) => match self.execute(job, cx) {
                (outcome, true) => self.send(from, Envelope::Result(call, outcome), cx),
                // The result depends on an earlier write that is waiting for disk space. Failing the job is safe: a
                // full disk refuses writes, so the job itself has changed nothing.
                _ if self.store.is_disk_full() => {
                    self.send(from, Envelope::Result(call, Err(StoreError::DiskFull.into())), cx);
                }
                (outcome, false) => self.store.wait((Caller { core: from, call }, outcome)),
            },
            Envelope::Result(call, outcome) => {
                self.pending.remove(call).expect("a call has only one result").send(outcome);
            }
        }
    }

    /// Returns the job's result, and whether the stored data that it depends on is durable.
    fn execute(&mut self, job: Job<S>, cx: &mut impl Context) -> (Outcome, bool) {
        match job {
            Job::State(access) => (catch_panic(|| self.core.state(access)).map_err(HttpError::from), true),
            _ if !self.has_disk => {
                (Err("a table needs a data directory: set one with `Runtime::data`".into()), true)
            }
            Job::Scan(prefix, scan) => (Ok(scan(&self.store)), self.store.is_prefix_durable(&prefix)),
            Job::Entry(key, decide) => {
                let decision = catch_panic(|| decide(self.store.get(&key))).map_err(HttpError::from);
                let (change, outcome) = match decision.flatten() {
                    Ok((change, result)) => (change, Ok(result)),
                    Err(error) => (Change::Keep, Err(error)),
                };
                let written = match change {
                    Change::Keep => Ok(()),
                    Change::Insert(value) => self.store.insert(&key, &value, cx),
                    Change::Remove => self.store.remove(&key, cx),
                };
                if let Err(refusal) = written {
                    return (Err(refusal.into()), true);
                }
                (outcome, self.store.is_durable(&key))
            }
        }
    }
}
