//! A *job* is a closure with which a handler accesses a table or a core's state. This module runs each job on the core that owns the data,
//! and returns the result to the handler's future.

use super::error::HttpError;
use super::handle::{Core, Job};
use super::storage::{Access, Caller, Outcome, Storage};
use crate::executor::oneshot::Sender;
use machine::id::Key;
use machine::message::Batch;
use machine::{Context, CoreId, Parcel, Slab, catch_panic};
use std::collections::VecDeque;

/// For back-pressure between cores, each job and each result counts as this many bytes, plus the size of any message. The true
/// size of a closure's data is unknown.
const PARCEL_BYTES: usize = 256;
/// The number of messages to one core that may be unanswered. It bounds the memory of the replies, whose sizes the sender cannot know.
const MESSAGES_IN_FLIGHT_MAX: usize = 64;

enum Envelope {
    Job(Key, Job),
    Result(Key, Outcome),
}

impl Envelope {
    fn bytes(&self) -> usize {
        let message = match self {
            Self::Job(_, Job::Message(request, _)) => Some(request),
            Self::Result(_, Ok(value)) => value.downcast_ref::<Batch>(),
            Self::Job(..) | Self::Result(..) => None,
        };
        PARCEL_BYTES + message.map_or(0, Batch::capacity)
    }
}

/// The messages from this core to one other core.
struct Window {
    in_flight: usize,
    waiting: VecDeque<(Job, Sender<Outcome>)>,
}

struct Pending {
    result: Sender<Outcome>,
    is_watch: bool,
    is_message: bool,
}

pub(super) struct Calls<T> {
    core: Core,
    /// This core's entries. In a cluster, only core 0 has any.
    pub(super) storage: Option<T>,
    has_disk: bool,
    /// The jobs that this core has requested and that have no result yet.
    pending: Slab<Pending>,
    /// The number of pending jobs that are watches. A shutdown does not wait for them.
    watches: usize,
    /// Indexed by core.
    windows: Vec<Window>,
}

impl<T: Storage> Calls<T> {
    pub(super) fn new(core: Core, storage: Option<T>, has_disk: bool) -> Self {
        let windows =
            core.shard().all_cores().map(|_| Window { in_flight: 0, waiting: VecDeque::new() }).collect();
        Self { core, storage, has_disk, pending: Slab::new(), watches: 0, windows }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.len() == self.watches
    }

    pub(super) fn start(&mut self, owner: CoreId, job: Job, result: Sender<Outcome>, cx: &mut impl Context) {
        let is_message = matches!(job, Job::Message(..));
        let window = &mut self.windows[owner.index()];
        if is_message && window.in_flight == MESSAGES_IN_FLIGHT_MAX {
            while window.waiting.pop_front_if(|(_, result)| !result.is_awaited()).is_some() {}
            return window.waiting.push_back((job, result));
        }
        window.in_flight += usize::from(is_message);
        let is_watch = matches!(job, Job::Data(Access::Watch(..)));
        self.watches += usize::from(is_watch);
        let call = self.pending.insert(Pending { result, is_watch, is_message });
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
            let bytes = envelope.bytes();
            cx.send_parcel(to, Parcel::new(envelope, bytes));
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
                let Pending { result, is_watch, is_message } =
                    self.pending.remove(call).expect("a call has only one result");
                self.watches -= usize::from(is_watch);
                result.send(outcome);
                if is_message {
                    self.start_next_message(from, cx);
                }
            }
        }
    }

    fn start_next_message(&mut self, owner: CoreId, cx: &mut impl Context) {
        let window = &mut self.windows[owner.index()];
        window.in_flight -= 1;
        if let Some((job, result)) =
            std::iter::from_fn(|| window.waiting.pop_front()).find(|(_, result)| result.is_awaited())
        {
            self.start(owner, job, result, cx);
        }
    }

    /// Returns the job's result, or `None` if the storage will release it later.
    fn execute(&mut self, caller: Caller, job: Job, cx: &mut impl Context) -> Option<Outcome> {
        match (job, self.storage.as_mut().filter(|_| self.has_disk)) {
            (Job::State(access), _) => {
                return Some(catch_panic(|| access(&self.core)).map_err(HttpError::from));
            }
            (Job::Message(request, answer), _) => {
                let reply = catch_panic(|| answer(&self.core, &request));
                return Some(reply.map(|reply| Box::new(reply) as _).map_err(HttpError::from));
            }
            (Job::Data(access), Some(storage)) => {
                storage.start(caller, access, cx);
                return None;
            }
            (Job::Data(Access::CheckDisk), None) => return Some(Ok(Box::new(false))),
            (Job::Data(_), None) => {
                return Some(Err("a table needs a data directory: set one with `Runtime::data`".into()));
            }
            (Job::Open, _) => self.core.open_tables(),
            (Job::Fail(why), _) => cx.fail(&why),
            (Job::Resign, storage) => storage.into_iter().for_each(|storage| storage.resign(cx)),
        }
        Some(Ok(Box::new(())))
    }
}
