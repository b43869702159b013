//! The requests for files of one core, from the task that queues them to their replies.

use super::background_writes::BackgroundWrites;
use super::group_queues::{GroupQueues, Permit};
use super::shared_syncs::SharedSyncs;
use crate::executor::oneshot::{self, Sender};
use crate::executor::run_queue::yield_once;
use crate::executor::runtime_ended;
use crate::executor::signal::Signal;
use crate::executor::wait_list::WaitList;
use machine::errno::{EIO, Errno};
use machine::file_io::{CachedReads, FileAccess, FileId, FileReply, FileRequest, KnownFiles};
use machine::{Context, Metrics, RuntimeRequests, RuntimeStatus, Slab, Ticket};
use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::iter::from_fn;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// Further requests of a core wait in their futures. This bounds the buffers and threads that a slow disk can occupy.
const DEFAULT_IN_FLIGHT_MAX: usize = 64;
/// A task yields when its core has read this many bytes from the page cache. An open or a short read counts as [`CACHED_READ_BYTES_MIN`].
const BURST_BYTES_MAX: usize = 512 * 1024;
const CACHED_READ_BYTES_MIN: usize = 8 * 1024;

type ReplySender = Sender<io::Result<FileReply>>;

#[derive(Clone, Default)]
pub(crate) struct FileQueue(Rc<Requests>);

#[derive(Default)]
struct Requests {
    waiting: WaitList<Entry>,
    groups: GroupQueues<Waiting>,
    /// The dropped files. They are closed before other requests start, so that a long queue keeps neither descriptors nor locks.
    dropped: WaitList<FileId>,
    /// A ticket is an index of this slab.
    in_flight: RefCell<Slab<InFlight>>,
    in_flight_max: Cell<Option<usize>>,
    /// The number of requests in flight with [`Effect::Change`].
    changes: Cell<usize>,
    background_writes: Rc<BackgroundWrites>,
    /// Is set by the first request to open a file.
    known_files: RefCell<Option<Rc<dyn KnownFiles>>>,
    burst_bytes: Cell<usize>,
    has_ended: Cell<bool>,
    started: Cell<u64>,
    failed: Cell<u64>,
}

enum Entry {
    Request(Waiting),
    /// Stands for the first request of a group.
    Group(Permit<Waiting>),
}

struct Waiting {
    request: FileRequest,
    reply: ReplySender,
    target: Rc<Target>,
}

struct InFlight {
    effect: Effect,
    target: Rc<Target>,
    reply: ReplySender,
    /// Is created when another request must wait for this one.
    replied: OnceCell<Rc<Signal>>,
    permit: Option<Permit<Waiting>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Change,
    Sync,
}

/// The file to which requests refer. They keep it open until their replies.
#[derive(Default)]
pub(super) struct Target {
    /// `None` for a request that needs no open file.
    file: Option<(FileId, FileQueue)>,
    syncs: RefCell<SharedSyncs>,
    /// Lives as long as the future for which another task makes the request. That task learns of a drop only in its next poll.
    caller: Option<Weak<()>>,
}

impl FileQueue {
    /// The request counts as abandoned once its `caller` is gone.
    pub(crate) async fn execute_on_path(
        &self,
        request: FileRequest,
        caller: Option<Weak<()>>,
    ) -> io::Result<FileReply> {
        self.execute(request, Rc::new(Target { file: None, syncs: RefCell::default(), caller })).await
    }

    /// Must be called only when nothing else delays the shutdown; see [`BackgroundWrites::allow_shutdown`].
    pub(in crate::executor) fn allows_shutdown(&self) -> bool {
        self.0.background_writes.allow_shutdown()
    }

    pub(in crate::executor) fn restart_shutdown(&self) {
        self.0.background_writes.restart_shutdown();
    }

    pub(in crate::executor) async fn wait_for_background_writes(&self) {
        self.0.background_writes.wait_for_regular_files().await;
    }

    /// Fails all current and later requests.
    pub(in crate::executor) fn end(&self) {
        self.0.has_ended.set(true);
        self.0.known_files.take();
        let fail = |reply: ReplySender, target: &Target| {
            reply.send(Err(runtime_ended()));
            target.syncs.borrow_mut().end(Err(EIO));
        };
        let mut in_flight = self.0.in_flight.take();
        for request in in_flight.keys().into_iter().filter_map(|key| in_flight.remove(key)) {
            fail(request.reply, &request.target);
            request.replied.get().into_iter().for_each(|replied| replied.raise());
        }
        for group in self.0.groups.all() {
            from_fn(|| group.waiting.pop()).for_each(|request| fail(request.reply, &request.target));
        }
        while let Some(entry) = self.0.waiting.pop() {
            if let Entry::Request(request) = entry {
                fail(request.reply, &request.target);
            }
        }
    }

    pub(crate) fn set_in_flight_max(&self, count: usize) {
        self.0.in_flight_max.set(Some(count));
    }

    pub(super) fn check_runtime(&self) -> io::Result<()> {
        if self.0.has_ended.get() { Err(runtime_ended()) } else { Ok(()) }
    }

    pub(super) fn background_writes(&self) -> &Rc<BackgroundWrites> {
        &self.0.background_writes
    }

    pub(super) fn new_target(&self, id: FileId) -> Rc<Target> {
        Rc::new(Target { file: Some((id, self.clone())), syncs: RefCell::default(), caller: None })
    }

    /// Returns whether a call that reads this file, or any file, may bypass the queue.
    pub(super) fn may_bypass(&self, file: Option<FileId>) -> bool {
        !self.0.has_ended.get() && self.abandoned_changes(file).is_empty()
    }

    /// Opens a file for reading within the task's poll. After `None`, the caller must make a request.
    pub(super) async fn open_known(&self, id: FileId, path: &Path) -> Option<Arc<dyn CachedReads>> {
        self.0.known_files.borrow().as_ref()?;
        self.yield_after_burst().await;
        self.wait_for_background_writes().await;
        let known = self.0.known_files.borrow();
        known
            .as_ref()
            .filter(|_| self.may_bypass(None))?
            .open(id, path)
            .inspect(|_| self.count_cached_read(0))
    }

    pub(super) fn count_cached_read(&self, count: usize) {
        self.0.burst_bytes.update(|bytes| bytes + count.max(CACHED_READ_BYTES_MIN));
    }

    pub(super) fn is_burst_over(&self) -> bool {
        self.0.burst_bytes.get() >= BURST_BYTES_MAX
    }

    pub(super) async fn yield_after_burst(&self) {
        if self.is_burst_over() {
            yield_once().await;
            self.0.burst_bytes.set(0);
        }
    }

    pub(super) async fn execute(&self, request: FileRequest, target: Rc<Target>) -> io::Result<FileReply> {
        // A path can lead to any file.
        let file = target.id().filter(|_| matches!(request, FileRequest::Access(..)));
        for replied in self.abandoned_changes(file) {
            replied.wait().await;
        }
        if file.is_none() {
            self.wait_for_background_writes().await;
        }
        self.check_runtime()?;
        let (reply, replied) = oneshot::channel();
        let waiting = Waiting { request, reply, target };
        let group = self.0.groups.current();
        let _places = match &group {
            Some(group) => {
                self.queue_permit(group.take_permit());
                (Some(group.waiting.push_guarded(waiting)), None)
            }
            None => (None, Some(self.0.waiting.push_guarded(Entry::Request(waiting)))),
        };
        replied.await
    }

    fn queue_permit(&self, permit: Option<Permit<Waiting>>) {
        if let Some(permit) = permit {
            self.0.waiting.push(Entry::Group(permit));
        }
    }

    pub(super) async fn sync(&self, target: &Rc<Target>, is_data: bool) -> io::Result<()> {
        for replied in self.abandoned_changes(target.id()) {
            replied.wait().await;
        }
        self.check_runtime()?;
        let (result, is_first) = target.syncs.borrow_mut().join(is_data)?;
        if is_first {
            self.queue_sync(target.clone());
        }
        Ok(result.await?)
    }

    /// The request belongs to no future and no group, because several tasks may wait for it.
    fn queue_sync(&self, target: Rc<Target>) {
        let file = target.id().expect("only an open file is synced");
        let request = FileRequest::Access(file, FileAccess::Sync { is_data: true });
        self.0.waiting.push(Entry::Request(Waiting::unawaited(request, target)));
    }

    /// Returns the ends of the changes in flight whose futures were dropped, for one file or for all. They must not undo a later change.
    fn abandoned_changes(&self, file: Option<FileId>) -> Vec<Rc<Signal>> {
        if self.0.changes.get() == 0 {
            return Vec::new();
        }
        let in_flight = self.0.in_flight.borrow();
        in_flight
            .iter()
            .filter(|(_, other)| other.effect == Effect::Change)
            .filter(|(_, other)| !other.reply.is_awaited() || other.target.has_lost_caller())
            .filter(|(_, other)| file.is_none() || other.target.id() == file)
            .map(|(_, other)| other.replied.get_or_init(Rc::default).clone())
            .collect()
    }
}

/// The methods for the executor.
impl FileQueue {
    #[inline]
    pub(in crate::executor) fn start_waiting(&self, cx: &mut impl Context) {
        // A real core has released the lock at the drop. A simulated one has no known files, and releases it at the start of the request.
        while !self.0.dropped.is_empty()
            && (self.has_room() || self.0.known_files.borrow().is_none())
            && let Some(file) = self.0.dropped.pop()
        {
            self.start(Waiting::unawaited(FileRequest::Close(file), Rc::default()), None, cx);
        }
        while !self.0.waiting.is_empty()
            && self.has_room()
            && let Some(entry) = self.0.waiting.pop()
        {
            match entry {
                Entry::Request(waiting) => self.start(waiting, None, cx),
                Entry::Group(permit) => match permit.next_request() {
                    Some(waiting) => self.start(waiting, Some(permit), cx),
                    None => self.queue_permit(permit.release()),
                },
            }
        }
    }

    pub(in crate::executor) fn metrics(&self, into: &mut Metrics) {
        let Requests { waiting, groups, dropped, in_flight, started, failed, .. } = &*self.0;
        let of_groups: usize = groups.all().iter().map(|group| group.waiting.len()).sum();
        let waiting = waiting.count(|entry| matches!(entry, Entry::Request(_))) + of_groups + dropped.len();
        into.counter("app_file_requests_total", "requests for files that have started", started.get());
        into.counter("app_file_request_errors_total", "requests for files that have failed", failed.get());
        into.gauge(
            "app_file_requests_in_flight",
            "requests for files that are running",
            in_flight.borrow().len() as i64,
        );
        into.gauge(
            "app_file_requests_waiting",
            "requests for files that wait for their start",
            waiting as i64,
        );
    }

    fn has_room(&self) -> bool {
        self.0.in_flight.borrow().len() < self.0.in_flight_max.get().unwrap_or(DEFAULT_IN_FLIGHT_MAX)
    }

    fn start(&self, waiting: Waiting, permit: Option<Permit<Waiting>>, cx: &mut impl Context) {
        let Waiting { mut request, reply, target } = waiting;
        if target.has_lost_caller() {
            return self.queue_permit(permit.and_then(Permit::release));
        }
        if let FileRequest::Access(_, FileAccess::Sync { is_data }) = &mut request {
            *is_data = target.syncs.borrow_mut().begin();
        }
        if let FileRequest::Open(..) = request {
            self.0.known_files.replace(cx.runtime_status().known_files());
        }
        self.0.started.update(|count| count + 1);
        let effect = Effect::of(&request);
        self.0.changes.update(|count| count + usize::from(effect == Effect::Change));
        let key = self.0.in_flight.borrow_mut().insert(InFlight {
            effect,
            target,
            reply,
            replied: OnceCell::new(),
            permit,
        });
        cx.runtime_requests().file_request(Ticket(key.index.into()), request);
    }

    pub(in crate::executor) fn on_reply(&self, ticket: Ticket, reply: io::Result<FileReply>) {
        let mut in_flight = self.0.in_flight.borrow_mut();
        let key = in_flight.key_at(ticket.0 as u32).expect("a request has one reply");
        let request = in_flight.get_mut(key).expect("the key is current");
        self.queue_permit(request.permit.take().and_then(Permit::release));
        if matches!(reply, Ok(FileReply::MayBlock)) {
            // The request changes no stored data, so later requests need not wait for it.
            return request.replied.get_or_init(Rc::default).raise();
        }
        let request = in_flight.remove(key).expect("the key is current");
        drop(in_flight);
        self.0.failed.update(|count| count + u64::from(reply.is_err()));
        self.0.changes.update(|count| count - usize::from(request.effect == Effect::Change));
        if request.effect == Effect::Sync {
            let result = reply.map(drop).map_err(|error| error.raw_os_error().map_or(EIO, Errno));
            if request.target.syncs.borrow_mut().end(result) {
                self.queue_sync(request.target.clone());
            }
            return;
        }
        request.reply.send(reply);
        request.replied.get().into_iter().for_each(|replied| replied.raise());
    }
}

impl Waiting {
    fn unawaited(request: FileRequest, target: Rc<Target>) -> Self {
        Self { request, reply: oneshot::channel().0, target }
    }
}

impl Effect {
    fn of(request: &FileRequest) -> Self {
        match request {
            FileRequest::Access(_, FileAccess::Sync { .. }) => Self::Sync,
            FileRequest::Open(_, _, flags) if flags.changes_file() => Self::Change,
            FileRequest::Access(
                _,
                FileAccess::Write { .. }
                | FileAccess::WriteParts { .. }
                | FileAccess::Blocks { is_write: true, .. }
                | FileAccess::SetLength(_)
                | FileAccess::Allocate(_)
                | FileAccess::PunchHole(_)
                | FileAccess::TryLock(_),
            )
            | FileRequest::Change(..) => Self::Change,
            FileRequest::Access(
                _,
                FileAccess::Read { .. } | FileAccess::Blocks { is_write: false, .. } | FileAccess::Status,
            )
            | FileRequest::Open(..)
            | FileRequest::Query(..)
            | FileRequest::Close(_) => Self::None,
        }
    }
}

impl Target {
    fn id(&self) -> Option<FileId> {
        self.file.as_ref().map(|(id, _)| *id)
    }

    fn has_lost_caller(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.strong_count() == 0)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((id, queue)) = &self.file
            && !queue.0.known_files.borrow().as_ref().is_some_and(|known| known.close(*id))
        {
            queue.0.dropped.push(*id);
        }
    }
}
