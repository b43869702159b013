//! The [driver](crate::driver) for machines that refuse io_uring. It waits until a descriptor is ready, makes the system call itself, and
//! reports the result as a completion.
//!
//! Descriptors are registered edge-triggered, and every request that has to wait registers its descriptor anew. The kernel then reports
//! the current state once more, so the driver remembers no readiness, and need not be told when a descriptor is closed or its number reused.
//! A multishot request is registered only once, so an ordinary receive costs no `epoll_ctl`.

mod call;
mod disk;
mod poller;

use crate::io_uring::{Completion, ReceiveBuffers, Tag};
use crate::syscall::result_or_errno;
use crate::timers::clock;
use crate::wal::Operation;
use call::{Attempt, Call, set_nonblocking};
use disk::DiskThreads;
use machine::Instant;
use poller::{Poller, Token};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

/// A turn tries each ready call once. If these calls would receive less than this, it repeats those that have more input. Much more
/// would leave the CPU's cache before the service handles it.
const TURN_BYTES_MIN: usize = 128 * 1024;
/// A listener accepts up to this many connections before the next ready descriptor has its turn.
const ACCEPTS_MAX: usize = 16;
/// The interval between attempts to connect to a Unix socket whose backlog is full. No event reports that it has room again.
const CONNECT_RETRY: Duration = Duration::from_millis(2);
/// The events that are reported whether or not they were requested.
const FAILURE: i16 = libc::POLLERR | libc::POLLHUP;

pub(crate) struct Epoll {
    poller: Poller,
    disk: DiskThreads,
    /// The requests of each descriptor, indexed by its number.
    descriptors: Vec<Descriptor>,
    /// The descriptor of each request, by the bits of its tag.
    owners: HashMap<u64, RawFd>,
    /// The descriptors whose call may make progress.
    ready: VecDeque<RawFd>,
    /// The descriptors whose call is tried again at `retry_at`.
    postponed: Vec<RawFd>,
    retry_at: Instant,
    completed: VecDeque<Completion>,
    sent: Vec<(Tag, i32)>,
    /// The core's eventfd, and the request that waits for it.
    wakeup: Option<(RawFd, Option<Tag>)>,
    pub(crate) enters: u64,
}

#[derive(Default)]
struct Descriptor {
    call: Option<PendingCall>,
    polls: Vec<Poll>,
    /// Counts the registrations. An event of an earlier one may concern a closed descriptor whose duplicate is still open.
    serial: u32,
    /// Whether the descriptor is in `ready`.
    is_queued: bool,
}

struct PendingCall {
    call: Call,
    tag: Tag,
    is_multishot: bool,
    is_registered: bool,
    /// The peer has closed the connection or sent urgent data. A short read then does not show that the input is drained.
    reads_until_blocked: bool,
}

struct Poll {
    events: i16,
    tag: Tag,
    is_multishot: bool,
}

impl Descriptor {
    fn is_unused(&self) -> bool {
        self.call.is_none() && self.polls.is_empty()
    }
}

impl Epoll {
    pub(crate) fn new() -> io::Result<Self> {
        let poller = Poller::new()?;
        let disk = DiskThreads::new()?;
        poller.register(Token { fd: disk.eventfd(), serial: 0 }, libc::POLLIN)?;
        Ok(Self {
            poller,
            disk,
            descriptors: Vec::new(),
            owners: HashMap::new(),
            ready: VecDeque::new(),
            postponed: Vec::new(),
            retry_at: Instant::ZERO,
            completed: VecDeque::new(),
            sent: Vec::new(),
            wakeup: None,
            enters: 0,
        })
    }

    pub(crate) fn accept(&mut self, fd: RawFd, tag: Tag) {
        set_nonblocking(fd);
        self.start_call(fd, Call::Accept, true, tag);
    }

    pub(crate) fn accept_once(&mut self, fd: RawFd, tag: Tag) {
        set_nonblocking(fd);
        self.start_call(fd, Call::Accept, false, tag);
    }

    /// # Safety
    /// See [`Uring::connect`](crate::io_uring::Uring::connect).
    pub(crate) unsafe fn connect(&mut self, fd: RawFd, address: *const libc::sockaddr, len: u32, tag: Tag) {
        set_nonblocking(fd);
        self.start_call(fd, Call::Connect { address, len }, false, tag);
    }

    pub(crate) fn receive(&mut self, fd: RawFd, _bytes_max: u32, tag: Tag) {
        self.start_call(fd, Call::Receive { bytes_max: usize::MAX }, true, tag);
    }

    pub(crate) fn receive_once(&mut self, fd: RawFd, tag: Tag) {
        let bytes_max = crate::io_uring::RECEIVE_ONCE_BYTES as usize;
        self.start_call(fd, Call::Receive { bytes_max }, false, tag);
    }

    /// # Safety
    /// See [`Uring::receive_timestamped`](crate::io_uring::Uring::receive_timestamped).
    pub(crate) unsafe fn receive_timestamped(&mut self, fd: RawFd, template: *const libc::msghdr, tag: Tag) {
        // SAFETY: the caller keeps the template alive until its next turn.
        let control_bytes = unsafe { (*template).msg_controllen } as _;
        self.start_call(fd, Call::ReceiveMessage { control_bytes }, true, tag);
    }

    /// # Safety
    /// See [`Uring::receive_into`](crate::io_uring::Uring::receive_into).
    pub(crate) unsafe fn receive_into(&mut self, fd: RawFd, into: *mut u8, len: usize, tag: Tag) {
        self.start_call(fd, Call::ReceiveInto { into, len }, false, tag);
    }

    pub(crate) fn poll_once(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.add_request(fd, tag).polls.push(Poll { events, tag, is_multishot: false });
        self.register(fd, tag);
    }

    pub(crate) fn poll_changes(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.add_request(fd, tag).polls.push(Poll { events, tag, is_multishot: true });
        self.register(fd, tag);
    }

    /// Waits for the core's eventfd. Each write to it is an edge, so its counter is never read.
    pub(crate) fn watch_wakeup(&mut self, fd: RawFd, tag: Tag) {
        if self.wakeup.is_none() && self.poller.register(Token { fd, serial: 0 }, libc::POLLIN).is_err() {
            return self.finish(tag, -libc::ENOMEM);
        }
        self.wakeup = Some((fd, Some(tag)));
    }

    /// # Safety
    /// See [`Uring::read_at`](crate::io_uring::Uring::read_at).
    pub(crate) unsafe fn read_at(&mut self, fd: RawFd, into: *mut u8, len: usize, offset: u64, tag: Tag) {
        // A pointer is not `Send`.
        let address = into.expose_provenance();
        self.disk.start(tag, move || {
            let into = std::ptr::with_exposed_provenance_mut(address);
            // SAFETY: the caller leaves the buffer alone until the completion, or until it has dropped this driver, which waits for the read.
            result_or_errno(unsafe { libc::pread(fd, into, len, offset.cast_signed()) })
        });
    }

    /// # Safety
    /// See [`Uring::write_at`](crate::io_uring::Uring::write_at).
    pub(crate) unsafe fn write_at(
        &mut self,
        fd: RawFd,
        bytes: &[u8],
        offset: u64,
        is_synced: bool,
        tag: Tag,
    ) {
        // SAFETY: the caller keeps the bytes until the completion, or until it has dropped this driver, which waits for the write.
        let bytes = unsafe { std::slice::from_raw_parts(bytes.as_ptr(), bytes.len()) };
        self.disk.start(tag, move || Operation::Write { fd, offset, bytes, is_synced }.perform());
    }

    /// # Safety
    /// See [`Uring::write_parts_at`](crate::io_uring::Uring::write_parts_at).
    pub(crate) unsafe fn write_parts_at(
        &mut self,
        fd: RawFd,
        parts: &[libc::iovec],
        offset: u64,
        _is_append: bool,
        tag: Tag,
    ) {
        let (address, count) = (parts.as_ptr().expose_provenance(), parts.len() as libc::c_int);
        self.disk.start(tag, move || {
            let parts = std::ptr::with_exposed_provenance(address);
            // SAFETY: the caller keeps the parts and their bytes until the completion.
            result_or_errno(unsafe { libc::pwritev(fd, parts, count, offset.cast_signed()) })
        });
    }

    pub(crate) fn sync(&mut self, fd: RawFd, is_data: bool, tag: Tag) {
        self.disk.start(tag, move || Operation::Sync { fd, is_data }.perform());
    }

    pub(crate) fn send(&mut self, fd: RawFd, bytes: &[u8], tag: Tag) {
        // SAFETY: `bytes` is valid for its length.
        let sent = unsafe {
            libc::send(fd, bytes.as_ptr().cast(), bytes.len(), libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
        };
        self.sent.push((tag, result_or_errno(sent)));
    }

    pub(crate) fn submit_sends(&mut self, count: usize, results: &mut Vec<(Tag, i32)>) {
        assert_eq!(self.sent.len(), count, "every queued send has a result");
        results.append(&mut self.sent);
    }

    pub(crate) fn cancel(&mut self, target: Tag) {
        self.abort(target, libc::ECANCELED);
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.ready.is_empty() && self.completed.is_empty()
    }

    pub(crate) fn collect(&mut self, wait: Duration) {
        std::thread::sleep(wait);
        self.enter(None);
    }

    pub(crate) fn sleep(&mut self, now: Instant, deadline: Instant) {
        self.enter(Some(deadline.since(now)));
    }

    pub(crate) fn enter(&mut self, wait: Option<Duration>) {
        let wait = wait.filter(|_| self.is_quiet()).unwrap_or_default();
        self.enters += 1;
        for index in
            0..self.poller.wait(if self.postponed.is_empty() { wait } else { wait.min(CONNECT_RETRY) })
        {
            let (token, events) = self.poller.event(index);
            match &mut self.wakeup {
                Some((fd, request)) if *fd == token.fd => {
                    self.completed.extend(request.take().map(|tag| last(tag, 0)))
                }
                _ if token.fd == self.disk.eventfd() => {
                    self.disk.take_results(|tag, result| self.completed.push_back(last(tag, result)))
                }
                _ => self.on_event(token, events),
            }
        }
        if !self.postponed.is_empty() && clock::instant() >= self.retry_at {
            self.retry_at = clock::instant() + CONNECT_RETRY;
            std::mem::take(&mut self.postponed).into_iter().for_each(|fd| self.queue(fd));
        }
    }

    /// Makes the calls that are ready, and returns at most `most` completions.
    pub(crate) fn take_completions(
        &mut self,
        into: &mut Vec<Completion>,
        most: usize,
        buffers: &mut ReceiveBuffers,
    ) {
        let had_buffers = buffers.has_free();
        let attempts_min =
            buffers.last_free().map_or(1, |(_, buffer)| TURN_BYTES_MIN.div_ceil(buffer.len()).min(most));
        for _ in 0..self.ready.len().min(most.saturating_sub(self.completed.len())).max(attempts_min) {
            if had_buffers && !buffers.has_free() {
                // The buffers of this turn normally return before the next one, so the other receives wait instead of failing.
                buffers.publish(self.ready.len());
                break;
            }
            let Some(fd) = self.ready.pop_front() else { break };
            let descriptor = &mut self.descriptors[fd as usize];
            descriptor.is_queued = false;
            let is_listener = matches!(descriptor.call, Some(PendingCall { call: Call::Accept, .. }));
            if (0..if is_listener { ACCEPTS_MAX } else { 1 }).all(|_| self.attempt(fd, buffers)) {
                self.queue(fd);
            }
        }
        into.extend(self.completed.drain(..most.min(self.completed.len())));
    }

    fn add_request(&mut self, fd: RawFd, tag: Tag) -> &mut Descriptor {
        let index = usize::try_from(fd).expect("a request has an open descriptor");
        if index >= self.descriptors.len() {
            self.descriptors.resize_with(index + 1, Descriptor::default);
        }
        self.owners.insert(tag.to_bits(), fd);
        &mut self.descriptors[index]
    }

    fn start_call(&mut self, fd: RawFd, call: Call, is_multishot: bool, tag: Tag) {
        let pending =
            PendingCall { call, tag, is_multishot, is_registered: false, reads_until_blocked: false };
        let earlier = self.add_request(fd, tag).call.replace(pending);
        assert!(earlier.is_none(), "a descriptor has one accept, connect or receive at a time");
        self.queue(fd);
    }

    fn queue(&mut self, fd: RawFd) {
        if !std::mem::replace(&mut self.descriptors[fd as usize].is_queued, true) {
            self.ready.push_back(fd);
        }
    }

    /// Registers the events of all requests of a descriptor. If that fails, so does the new request `tag`.
    fn register(&mut self, fd: RawFd, tag: Tag) {
        let descriptor = &mut self.descriptors[fd as usize];
        let for_call = descriptor.call.as_ref().map_or(0, |pending| pending.call.events());
        let events = descriptor.polls.iter().fold(for_call, |events, poll| events | poll.events);
        let serial = descriptor.serial.wrapping_add(1);
        match self.poller.register(Token { fd, serial }, events) {
            Ok(()) => descriptor.serial = serial,
            // The kernel is out of memory, or the user has reached `fs.epoll.max_user_watches`.
            Err(_) => self.abort(tag, libc::ENOMEM),
        }
    }

    fn on_event(&mut self, Token { fd, serial }: Token, events: i16) {
        let descriptor = &mut self.descriptors[fd as usize];
        if descriptor.serial != serial {
            return;
        }
        if descriptor.is_unused() {
            // The connection is paused, or has moved to another core.
            return self.poller.deregister(fd);
        }
        descriptor.polls.retain(|poll| {
            let result = i32::from(events & (poll.events | FAILURE));
            if result == 0 {
                return true;
            }
            self.completed.push_back(Completion { more: poll.is_multishot, ..last(poll.tag, result) });
            if !poll.is_multishot {
                self.owners.remove(&poll.tag.to_bits());
            }
            poll.is_multishot
        });
        if let Some(pending) =
            descriptor.call.as_mut().filter(|pending| events & (pending.call.events() | FAILURE) != 0)
        {
            pending.reads_until_blocked |= events & (libc::POLLRDHUP | libc::POLLPRI | FAILURE) != 0;
            self.queue(fd);
        }
    }

    /// Makes the descriptor's call. Returns whether it should be repeated without waiting for an event.
    fn attempt(&mut self, fd: RawFd, buffers: &mut ReceiveBuffers) -> bool {
        let descriptor = &mut self.descriptors[fd as usize];
        let Some(pending) = &mut descriptor.call else { return false };
        let tag = pending.tag;
        match pending.call.attempt(fd, buffers) {
            Attempt::Blocked => {}
            Attempt::Postponed => {
                self.postponed.push(fd);
                return false;
            }
            Attempt::Ended(result) => {
                descriptor.call = None;
                self.finish(tag, result);
                return false;
            }
            Attempt::Progressed { result, buffer, is_drained } => {
                self.completed.push_back(Completion { tag, result, buffer, more: pending.is_multishot });
                if !pending.is_multishot {
                    descriptor.call = None;
                    self.owners.remove(&tag.to_bits());
                    return false;
                }
                if !is_drained || pending.reads_until_blocked {
                    return true;
                }
            }
        }
        if !std::mem::replace(&mut pending.is_registered, true) {
            self.register(fd, tag);
        }
        false
    }

    /// Ends a request with an error, unless it has already ended.
    fn abort(&mut self, tag: Tag, errno: i32) {
        let Some(&fd) = self.owners.get(&tag.to_bits()) else { return };
        let descriptor = &mut self.descriptors[fd as usize];
        descriptor.polls.retain(|poll| poll.tag != tag);
        // After a hot upgrade, the new process keeps a listener open, so closing it here would not end its events.
        if descriptor
            .call
            .take_if(|pending| pending.tag == tag)
            .is_some_and(|pending| matches!(pending.call, Call::Accept))
        {
            self.poller.deregister(fd);
        }
        self.finish(tag, -errno);
    }

    fn finish(&mut self, tag: Tag, result: i32) {
        self.owners.remove(&tag.to_bits());
        self.completed.push_back(last(tag, result));
    }
}

/// Returns the final completion of a request.
fn last(tag: Tag, result: i32) -> Completion {
    Completion { tag, result, buffer: None, more: false }
}
