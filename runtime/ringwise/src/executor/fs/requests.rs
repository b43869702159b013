//! The requests for files of one core, from the task that queues them to their replies.

use super::background_writes::BackgroundWrites;
use crate::executor::oneshot::{self, Sender};
use crate::executor::runtime_ended;
use crate::executor::signal::Signal;
use crate::executor::wait_list::WaitList;
use machine::errno::{EIO, Errno};
use machine::file_io::{FileAccess, FileId, FileReply, FileRequest};
use machine::{Context, RuntimeRequests, Ticket};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

/// Further requests of a core wait in their futures. This bounds the buffers and threads that a slow disk can occupy.
const IN_FLIGHT_MAX: usize = 64;
/// A task yields when its core has read this many bytes from the page cache. A short read counts as [`CACHED_READ_BYTES_MIN`].
const BURST_BYTES_MAX: usize = 512 * 1024;
const CACHED_READ_BYTES_MIN: usize = 8 * 1024;

type ReplySender = Sender<io::Result<FileReply>>;

#[derive(Clone, Default)]
pub(crate) struct FileQueue(Rc<Requests>);

#[derive(Default)]
struct Requests {
    waiting: WaitList<Waiting>,
    in_flight: RefCell<BTreeMap<Ticket, InFlight>>,
    background_writes: Rc<BackgroundWrites>,
    burst_bytes: Cell<usize>,
    has_ended: Cell<bool>,
}

struct Waiting {
    request: FileRequest,
    reply: ReplySender,
    target: Rc<Target>,
}

struct InFlight {
    effect: Effect,
    file: Option<FileId>,
    reply: ReplySender,
    replied: Rc<Signal>,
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
    sync_failure: Cell<Option<Errno>>,
}

/// The service's part of the requests.
#[derive(Default)]
pub(in crate::executor) struct StartedRequests {
    targets: BTreeMap<Ticket, Rc<Target>>,
    last_ticket: u64,
}

impl FileQueue {
    pub(crate) async fn execute_on_path(&self, request: FileRequest) -> io::Result<FileReply> {
        self.execute(request, Rc::default()).await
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
        while let Some(request) = self.0.waiting.pop() {
            request.reply.send(Err(runtime_ended()));
        }
        for request in self.0.in_flight.take().into_values() {
            request.reply.send(Err(runtime_ended()));
            request.replied.raise();
        }
    }

    pub(super) fn check_runtime(&self) -> io::Result<()> {
        if self.0.has_ended.get() { Err(runtime_ended()) } else { Ok(()) }
    }

    pub(super) fn background_writes(&self) -> &Rc<BackgroundWrites> {
        &self.0.background_writes
    }

    pub(super) fn new_target(&self, id: FileId) -> Rc<Target> {
        Rc::new(Target { file: Some((id, self.clone())), sync_failure: Cell::new(None) })
    }

    /// Returns whether a read may bypass the queue.
    pub(super) fn allows_cached_read(&self, file: FileId) -> bool {
        let must_precede = |other: &InFlight| other.file == Some(file) && other.is_abandoned_change();
        !self.is_burst_over()
            && !self.0.has_ended.get()
            && !self.0.in_flight.borrow().values().any(must_precede)
    }

    pub(super) fn count_cached_read(&self, count: usize) {
        self.0.burst_bytes.update(|bytes| bytes + count.max(CACHED_READ_BYTES_MIN));
    }

    pub(super) fn is_burst_over(&self) -> bool {
        self.0.burst_bytes.get() >= BURST_BYTES_MAX
    }

    pub(super) fn begin_burst(&self) {
        self.0.burst_bytes.set(0);
    }

    pub(super) async fn execute(&self, request: FileRequest, target: Rc<Target>) -> io::Result<FileReply> {
        // A change whose future was dropped must not undo a later one. A path can lead to any file.
        let has_path = !matches!(request, FileRequest::Access(..));
        self.wait_for(|other| other.is_abandoned_change() && (has_path || other.file == target.id())).await;
        if has_path {
            self.wait_for_background_writes().await;
        }
        self.check_runtime()?;
        let (reply, replied) = oneshot::channel();
        let _place = self.0.waiting.push_guarded(Waiting { request, reply, target });
        replied.await
    }

    /// Checks a sync that has succeeded. Linux reports a lost write to only one sync of a descriptor, which may be an earlier or a
    /// concurrent one.
    pub(super) async fn confirm_sync(&self, target: &Target) -> io::Result<()> {
        self.wait_for(|other| other.effect == Effect::Sync && other.file == target.id()).await;
        target.sync_failure.get().map_or(Ok(()), |errno| Err(errno.into()))
    }

    /// Waits for the matching requests that are in flight now. Later requests cannot prolong the wait.
    async fn wait_for(&self, matches: impl Fn(&InFlight) -> bool) {
        let signals: Vec<_> = self
            .0
            .in_flight
            .borrow()
            .values()
            .filter(|other| matches(other))
            .map(|other| other.replied.clone())
            .collect();
        for replied in signals {
            replied.wait().await;
        }
    }
}

impl InFlight {
    fn is_abandoned_change(&self) -> bool {
        self.effect == Effect::Change && !self.reply.is_awaited()
    }
}

impl Effect {
    fn of(request: &FileRequest) -> Self {
        match request {
            FileRequest::Access(_, FileAccess::Sync { .. }) => Self::Sync,
            FileRequest::Open(_, _, flags) if flags.changes_file() => Self::Change,
            FileRequest::Access(_, FileAccess::Write { .. } | FileAccess::SetLength(_))
            | FileRequest::Change(..) => Self::Change,
            FileRequest::Access(_, FileAccess::Read { .. } | FileAccess::Status)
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
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((id, queue)) = &self.file {
            let (reply, _) = oneshot::channel();
            queue.0.waiting.push(Waiting { request: FileRequest::Close(*id), reply, target: Rc::default() });
        }
    }
}

impl StartedRequests {
    #[inline]
    pub(in crate::executor) fn start_waiting(&mut self, queue: &FileQueue, cx: &mut impl Context) {
        while !queue.0.waiting.is_empty()
            && self.targets.len() < IN_FLIGHT_MAX
            && let Some(Waiting { request, reply, target }) = queue.0.waiting.pop()
        {
            self.last_ticket += 1;
            let ticket = Ticket(self.last_ticket);
            let started =
                InFlight { effect: Effect::of(&request), file: target.id(), reply, replied: Rc::default() };
            queue.0.in_flight.borrow_mut().insert(ticket, started);
            self.targets.insert(ticket, target);
            cx.runtime_requests().file_request(ticket, request);
        }
    }

    pub(in crate::executor) fn on_reply(
        &mut self,
        queue: &FileQueue,
        ticket: Ticket,
        reply: io::Result<FileReply>,
    ) {
        if matches!(reply, Ok(FileReply::MayBlock)) {
            // The request changes no stored data, so later requests need not wait for it.
            return queue.0.in_flight.borrow()[&ticket].replied.raise();
        }
        let target = self.targets.remove(&ticket).expect("a request has one reply");
        let request = queue.0.in_flight.borrow_mut().remove(&ticket).expect("the request has started");
        if let (Effect::Sync, Err(error)) = (request.effect, &reply) {
            target.sync_failure.set(Some(error.raw_os_error().map_or(EIO, Errno)));
        }
        request.reply.send(reply);
        request.replied.raise();
    }
}
