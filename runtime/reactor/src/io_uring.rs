//! The io_uring of a core.
//!
//! Only the core's thread submits requests. The kernel defers the work that completes a request until that thread
//! enters the ring and asks for completions (IORING_SETUP_DEFER_TASKRUN). Receives are multishot: the same request
//! completes again each time data arrives. The kernel takes a buffer from a pool only when data arrives, so idle
//! connections hold no buffers.
//!
//! An outstanding request may complete at any later time, even after its connection has been closed. The request's
//! [`Tag`] must therefore distinguish its connection from a later connection in the same table slot. Any memory that
//! the request uses must stay valid until the request completes.

mod buffers;
mod pool_size;
mod request;
mod standing_timeout;

use ::io_uring::types::Timespec;
use ::io_uring::{IoUring, cqueue, opcode, squeue, types};
pub(crate) use buffers::ReceiveBuffers;
use machine::Instant;
pub(crate) use request::{Completion, Op, Tag};
use standing_timeout::StandingTimeout;
use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

/// The number of submission entries, 64 bytes each. If a turn needs more, the queue is submitted early.
const SUBMISSIONS: u32 = 256;
/// The number of completion entries, 16 bytes each. This is enough for any number of connections, because the kernel
/// runs deferred work in small batches, so few requests complete at once. The kernel keeps any overflow on its own list
/// (IORING_FEAT_NODROP).
const COMPLETIONS: u32 = 2048;
/// The sizes in bytes of a ring's two mappings, which hold both queues and their headers. The kernel charges them as locked memory.
pub(crate) const MAPPING_BYTES: [usize; 2] =
    [SUBMISSIONS as usize * 64, COMPLETIONS as usize * 16 + SUBMISSIONS as usize * 4 + 512];
const BUFFER_GROUP: u16 = 0;
/// The maximum number of completions that are handled before the clock is read and output is flushed again.
pub(crate) const COMPLETIONS_MAX: usize = 256;
/// The core stops asking the kernel for completions once this many are ready. Handling a larger batch would delay
/// messages from other cores.
const COMPLETIONS_ENOUGH: usize = 64;
/// The number of deferred work items that the kernel runs per call (Linux, io_uring.c, IO_LOCAL_TW_DEFAULT_MAX).
const WORK_PER_CALL: usize = 20;
/// A multishot receive ends after this many bytes and is then resubmitted. This bounds the input that a paused
/// connection has to buffer. Without a bound, one `io_uring_enter` call can fill 32 buffers for one connection on Linux
/// 6, and twenty times as many on Linux 7.3.
pub(crate) const RECEIVE_BYTES_MAX: u32 = 512 * 1024;
/// Bounds a single receive, whatever the size of the buffers.
pub(crate) const RECEIVE_ONCE_BYTES: u32 = 16 * 1024;
/// The offset of the receive byte limit in a submission entry (`optlen` in linux/io_uring.h). The `io-uring` crate does
/// not expose it.
const RECEIVE_BOUND_OFFSET: usize = 44;
/// `submit_sends` panics if a batch of sends is still incomplete after this many system calls, which are up to a
/// millisecond apart. It cannot return instead, because the kernel may use the buffers of the sends until they
/// complete.
const SEND_CALLS_MAX: u32 = 5_000;
/// The flag that makes `io_uring_enter` run deferred work, and move overflowed completions into the completion queue
/// (linux/io_uring.h, IORING_ENTER_GETEVENTS).
const ENTER_GETEVENTS: u32 = 1;
/// The flag for passing a [`WaitArguments`] (IORING_ENTER_EXT_ARG).
const ENTER_EXT_ARG: u32 = 1 << 3;
/// Without this flag, the kernel counts an idle core as waiting for I/O, and reports full I/O pressure (IORING_ENTER_NO_IOWAIT, Linux 6.15).
const ENTER_NO_IOWAIT: u32 = 1 << 7;

/// `struct io_uring_getevents_arg`. The `io-uring` crate cannot pass its own version together with `ENTER_NO_IOWAIT`.
#[derive(Default)]
#[repr(C)]
struct WaitArguments {
    signal_mask: u64,
    signal_mask_bytes: u32,
    wait_min_micros: u32,
    timeout_address: u64,
}

pub(crate) struct Uring {
    uring: IoUring,
    /// Calls of io_uring_enter, for the metrics.
    pub(crate) enters: u64,
    /// While `submit_sends` searches the queue for the completions of its sends, it moves all other completions here.
    /// `take_completions` returns these completions first.
    aside: VecDeque<Completion>,
    /// The byte limit of a multishot receive, or 0 if the kernel does not support such a limit (before Linux 6.17).
    receive_bound: u32,
    /// The flags of a call that waits.
    wait_flags: u32,
    /// The number of the log's requests whose completions have not been taken.
    log_requests: usize,
    timeout: StandingTimeout,
}

impl Uring {
    pub(crate) fn new() -> io::Result<Self> {
        let uring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_coop_taskrun()
            .setup_taskrun_flag()
            .setup_cqsize(COMPLETIONS)
            .build(SUBMISSIONS)?;
        // SAFETY: no pointer argument is passed. A kernel that does not know the flag refuses the call.
        let probe = unsafe { uring.submitter().enter::<libc::sigset_t>(0, 0, ENTER_NO_IOWAIT, None) };
        let wait_flags = ENTER_GETEVENTS | ENTER_EXT_ARG | probe.map_or(0, |_| ENTER_NO_IOWAIT);
        let mut ring = Self {
            uring,
            wait_flags,
            log_requests: 0,
            timeout: StandingTimeout::default(),
            enters: 0,
            aside: VecDeque::new(),
            receive_bound: RECEIVE_BYTES_MAX,
        };
        if !ring.supports_receive_bound()? {
            ring.receive_bound = 0;
        }
        Ok(ring)
    }

    /// Tests whether the kernel supports a byte limit on multishot receives, by submitting such a receive with an
    /// invalid descriptor. A kernel without support rejects the request before it checks the descriptor, so EBADF means
    /// that the bound is supported.
    fn supports_receive_bound(&mut self) -> io::Result<bool> {
        self.receive(-1, RECEIVE_BYTES_MAX, Tag::new(Op::Receive, 0, 0));
        self.uring.submit_and_wait(1)?;
        Ok(self.uring.completion().next().is_some_and(|entry| entry.result() == -libc::EBADF))
    }

    /// Queues a request, and submits the queue first if it is full. Any memory that `entry` points to must stay valid
    /// until the request completes.
    #[inline]
    fn push(&mut self, entry: squeue::Entry, tag: Tag) {
        self.log_requests += usize::from(tag.op == Op::Disk);
        self.push_entry(&entry.user_data(tag.to_bits()));
    }

    #[inline]
    fn push_entry(&mut self, entry: &squeue::Entry) {
        loop {
            // SAFETY: only the `unsafe` methods pass an entry with a pointer, and their callers keep its memory valid. The pool of receive
            // buffers and the standing timeout outlive the ring.
            if unsafe { self.uring.submission().push(entry) }.is_ok() {
                return;
            }
            self.enters += 1;
            // Retry after any error. EBUSY and EAGAIN mean that completions are pending, and EINTR means a signal.
            let _ = self.uring.submit();
        }
    }

    pub(crate) fn accept(&mut self, fd: RawFd, tag: Tag) {
        self.push(opcode::AcceptMulti::new(types::Fd(fd)).flags(libc::SOCK_CLOEXEC).build(), tag);
    }

    /// Like `accept`, but the request ends after one connection.
    pub(crate) fn accept_once(&mut self, fd: RawFd, tag: Tag) {
        let accept = opcode::Accept::new(types::Fd(fd), std::ptr::null_mut(), std::ptr::null_mut());
        self.push(accept.flags(libc::SOCK_CLOEXEC).build(), tag);
    }

    pub(crate) fn receive(&mut self, fd: RawFd, bytes_max: u32, tag: Tag) {
        let mut entry = opcode::RecvMulti::new(types::Fd(fd), BUFFER_GROUP).build();
        // SAFETY: an entry is the kernel's 64-byte `repr(C)` struct, which has an aligned `u32` at this offset.
        unsafe {
            (&raw mut entry)
                .byte_add(RECEIVE_BOUND_OFFSET)
                .cast::<u32>()
                .write(bytes_max.min(self.receive_bound))
        };
        self.push(entry, tag);
    }

    /// Like `receive`, but the request ends after one receive of at most [`RECEIVE_ONCE_BYTES`].
    pub(crate) fn receive_once(&mut self, fd: RawFd, tag: Tag) {
        let receive = opcode::Recv::new(types::Fd(fd), std::ptr::null_mut(), RECEIVE_ONCE_BYTES)
            .buf_group(BUFFER_GROUP);
        self.push(receive.build().flags(squeue::Flags::BUFFER_SELECT), tag);
    }

    /// Like `receive`, but with receive timestamps.
    ///
    /// # Safety
    /// `template` must stay valid and unchanged until the request has been submitted.
    pub(crate) unsafe fn receive_timestamped(&mut self, fd: RawFd, template: *const libc::msghdr, tag: Tag) {
        self.push(opcode::RecvMsgMulti::new(types::Fd(fd), template, BUFFER_GROUP).build(), tag);
    }

    /// Receives at most `len` bytes to `into`.
    ///
    /// # Safety
    /// `into` must be valid for writes of `len` bytes, which nothing else may access until the completion.
    pub(crate) unsafe fn receive_into(&mut self, fd: RawFd, into: *mut u8, len: usize, tag: Tag) {
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        self.push(opcode::Recv::new(types::Fd(fd), into, len).build(), tag);
    }

    /// Submits a one-shot poll. It completes immediately if an event is already pending.
    pub(crate) fn poll_once(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.push(opcode::PollAdd::new(types::Fd(fd), u32::from(events as u16)).build(), tag);
    }

    /// Submits a multishot poll. It completes for events that are already pending, and then after each change.
    pub(crate) fn poll_changes(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.push(opcode::PollAdd::new(types::Fd(fd), u32::from(events as u16)).multi(true).build(), tag);
    }

    /// Submits a connect request.
    ///
    /// # Safety
    /// `address` must point to `len` bytes that stay valid and unchanged until the completion.
    pub(crate) unsafe fn connect(&mut self, fd: RawFd, address: *const libc::sockaddr, len: u32, tag: Tag) {
        self.push(opcode::Connect::new(types::Fd(fd), address, len).build(), tag);
    }

    /// Waits for the core's eventfd. Each write to it is an edge, so its counter is never read, and one request serves many wake-ups.
    pub(crate) fn watch_wakeup(&mut self, fd: RawFd, tag: Tag) {
        self.poll_changes(fd, libc::POLLIN, tag);
    }

    /// Reads at most `len` bytes of a file to `into`.
    ///
    /// # Safety
    /// `into` must be valid for writes of `len` bytes, which nothing else may access until the completion, even if the ring is dropped.
    pub(crate) unsafe fn read_at(&mut self, fd: RawFd, into: *mut u8, len: usize, offset: u64, tag: Tag) {
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        self.push(opcode::Read::new(types::Fd(fd), into, len).offset(offset).build(), tag);
    }

    /// Writes to a file. If `is_synced` is set, the data is durable when the request completes.
    ///
    /// # Safety
    /// `bytes` must stay valid and unchanged until the completion. Dropping the ring awaits that completion only for [`Op::Disk`].
    pub(crate) unsafe fn write_at(
        &mut self,
        fd: RawFd,
        bytes: &[u8],
        offset: u64,
        is_synced: bool,
        tag: Tag,
    ) {
        let len = u32::try_from(bytes.len()).expect("a write is smaller than 4 GiB");
        let flags = if is_synced { libc::RWF_DSYNC } else { 0 };
        let write = opcode::Write::new(types::Fd(fd), bytes.as_ptr(), len).offset(offset).rw_flags(flags);
        self.push(write.build(), tag);
    }

    /// Writes several parts to a file together. An append goes straight to a thread of the kernel. XFS and Btrfs would otherwise write
    /// as much as they can without waiting, and another append could precede the rest.
    ///
    /// # Safety
    /// `parts` and their bytes must stay valid and unchanged until the completion, even if the ring is dropped.
    pub(crate) unsafe fn write_parts_at(
        &mut self,
        fd: RawFd,
        parts: &[libc::iovec],
        offset: u64,
        is_append: bool,
        tag: Tag,
    ) {
        let write = opcode::Writev::new(types::Fd(fd), parts.as_ptr(), parts.len() as u32).offset(offset);
        let flags = if is_append { squeue::Flags::ASYNC } else { squeue::Flags::empty() };
        self.push(write.build().flags(flags), tag);
    }

    /// Submits an `fsync`, or an `fdatasync` if `is_data` is set.
    pub(crate) fn sync(&mut self, fd: RawFd, is_data: bool, tag: Tag) {
        let flags = if is_data { types::FsyncFlags::DATASYNC } else { types::FsyncFlags::empty() };
        self.push(opcode::Fsync::new(types::Fd(fd)).flags(flags).build(), tag);
    }

    /// Queues a non-blocking send.
    ///
    /// # Safety
    /// `bytes` must stay valid and unchanged until [`submit_sends`](Self::submit_sends) returns.
    pub(crate) unsafe fn send(&mut self, fd: RawFd, bytes: &[u8], tag: Tag) {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        self.push(opcode::Send::new(types::Fd(fd), bytes.as_ptr(), len).flags(flags).build(), tag);
    }

    /// Submits the `count` queued sends and appends their results to `results`. A non-blocking send succeeds or fails
    /// within the call that submits it, so none is outstanding afterwards.
    pub(crate) fn submit_sends(&mut self, count: usize, results: &mut Vec<(Tag, i32)>) {
        let mut flags = 0;
        for _ in 0..SEND_CALLS_MAX {
            self.submit(flags);
            let mut has_completions = false;
            for entry in self.uring.completion() {
                has_completions = true;
                match completion(&entry, &mut self.timeout) {
                    Some(Completion { tag, result, .. }) if tag.op == Op::Send => {
                        results.push((tag, result));
                        if results.len() == count {
                            return;
                        }
                    }
                    Some(other) => self.aside.push_back(other),
                    None => {}
                }
            }
            // Some completions are missing, so they have overflowed the queue. A call with `ENTER_GETEVENTS` moves them
            // into the queue. If the last call already had that flag and produced no completions, the kernel is short
            // of memory, so wait before retrying.
            if flags == ENTER_GETEVENTS && !has_completions {
                std::thread::sleep(Duration::from_millis(1));
            }
            flags = ENTER_GETEVENTS;
        }
        panic!(
            "the kernel completed only {} of {count} sends in {SEND_CALLS_MAX} tries: it is out of memory",
            results.len()
        );
    }

    pub(crate) fn cancel(&mut self, target: Tag) {
        let tag = Tag { op: Op::Cancel, ..target };
        self.push(opcode::AsyncCancel::new(target.to_bits()).build(), tag);
    }

    /// Submits queued requests, runs deferred work, and waits up to `wait` for a completion. If `wait` is `None`, this
    /// does not block.
    ///
    /// If there is more deferred work than the kernel runs in one call, this repeats the call until no work is left or
    /// [`COMPLETIONS_ENOUGH`] completions are ready. With a larger batch, more replies are sent together, so a client
    /// can read several of them in one wake-up.
    pub(crate) fn enter(&mut self, wait: Option<Duration>) {
        match wait {
            Some(wait) => self.enter_with(|ring| ring.wait(1, Some(wait))),
            None => self.enter_with(|ring| ring.submit(ENTER_GETEVENTS)),
        }
    }

    /// Like `enter`, but waits for the full duration unless [`COMPLETIONS_ENOUGH`] completions are ready earlier.
    pub(crate) fn collect(&mut self, wait: Duration) {
        self.enter_with(|ring| ring.wait(COMPLETIONS_ENOUGH, Some(wait)));
    }

    /// Like `enter`, but waits until `deadline` at the latest. It is cheaper, because it may also return at an earlier call's deadline.
    pub(crate) fn sleep(&mut self, now: Instant, deadline: Instant) {
        if let Some(request) = self.timeout.request_for(now, deadline) {
            self.push_entry(&request);
        }
        self.enter_with(|ring| ring.wait(1, None));
    }

    fn wait(&mut self, completions: usize, span_max: Option<Duration>) {
        self.enters += 1;
        let timeout = span_max.map(Timespec::from);
        let timeout_address = timeout.as_ref().map_or(0, |timeout| std::ptr::from_ref(timeout) as u64);
        let arguments = WaitArguments { timeout_address, ..WaitArguments::default() };
        let count = self.uring.submission().len() as u32;
        // Errors are ignored because the next turn retries: ETIME (timeout), EINTR (signal), EBUSY (completions must be taken first) and
        // EAGAIN (low memory). The kernel does not wait if it could not submit every request.
        // SAFETY: `arguments` and `timeout` have the layouts of the kernel, and outlive the call.
        let _ = unsafe {
            self.uring.submitter().enter(count, completions as u32, self.wait_flags, Some(&arguments))
        };
    }

    #[inline]
    fn enter_with(&mut self, first_call: impl FnOnce(&mut Self)) {
        let mut before = self.uring.completion().len();
        first_call(self);
        loop {
            let after = self.uring.completion().len();
            // The kernel runs at most `WORK_PER_CALL` work items per call. Call again only if the last call added
            // exactly that many completions. If it added fewer, no work is left. If it added more, some connections are
            // receiving bulk data, and another call would only fill more receive buffers.
            if after != before + WORK_PER_CALL || after >= COMPLETIONS_ENOUGH {
                return;
            }
            before = after;
            self.submit(ENTER_GETEVENTS);
        }
    }

    /// Submits queued requests without waiting.
    fn submit(&mut self, flags: u32) {
        self.enters += 1;
        let count = self.uring.submission().len() as u32;
        // SAFETY: no pointer argument is passed. After an error, the requests stay queued for the next call.
        let _ = unsafe { self.uring.submitter().enter::<libc::sigset_t>(count, 0, flags, None) };
    }

    pub(crate) fn take_completions(&mut self, into: &mut Vec<Completion>, most: usize) {
        let before = into.len();
        let first = self.aside.len().min(most);
        if first > 0 {
            into.extend(self.aside.drain(..first));
        }
        let entries = self.uring.completion().take(most - first);
        into.extend(entries.filter_map(|entry| completion(&entry, &mut self.timeout)));
        if self.log_requests > 0 {
            self.log_requests -=
                into[before..].iter().filter(|completion| completion.tag.op == Op::Disk).count();
        }
    }

    /// Whether no completions are ready.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.aside.is_empty() && self.uring.completion().is_empty()
    }

    /// Whether a request has completed, or would complete in the next call of [`enter`](Self::enter). This needs no system call.
    #[inline]
    pub(crate) fn has_pending_io(&mut self) -> bool {
        let has_deferred_work = self.uring.submission().taskrun();
        has_deferred_work || !self.is_quiet()
    }

    /// Whether a call of [`enter`](Self::enter) that does not wait would have no effect.
    pub(crate) fn is_idle(&mut self) -> bool {
        let queue = self.uring.submission();
        queue.is_empty() && !queue.taskrun() && !queue.cq_overflow()
    }

    /// Whether enough completions are ready that another system call is not worthwhile.
    pub(crate) fn has_enough(&mut self) -> bool {
        self.aside.len() + self.uring.completion().len() >= COMPLETIONS_ENOUGH
    }

    /// Checks that this user can currently lock `bytes` more bytes. Fails with ENOMEM otherwise.
    #[cfg(feature = "glommio")]
    pub(crate) fn may_lock(&self, bytes: usize) -> io::Result<()> {
        // A huge page would count as locked in full. A shared mapping uses small pages, so only the requested size
        // counts.
        let at = buffers::map(bytes, libc::MAP_SHARED | libc::MAP_POPULATE)?;
        let buffer = libc::iovec { iov_base: at.cast(), iov_len: bytes };
        let submitter = self.uring.submitter();
        // SAFETY: the mapping has this length, is registered only during this call, and is not used by any request.
        unsafe {
            let outcome = submitter.register_buffers(&[buffer]).and_then(|()| submitter.unregister_buffers());
            libc::munmap(at.cast(), bytes);
            outcome
        }
    }
}

impl Drop for Uring {
    /// Waits for the log's requests, which can be in flight if the core has panicked. Closing the ring would not stop a write, so the
    /// contents of its freed buffer could replace durable records.
    fn drop(&mut self) {
        while self.log_requests > 0 {
            self.enter(Some(Duration::from_millis(1)));
            self.take_completions(&mut Vec::new(), usize::MAX);
        }
    }
}

#[inline]
fn completion(entry: &cqueue::Entry, timeout: &mut StandingTimeout) -> Option<Completion> {
    let Some(tag) = Tag::from_bits(entry.user_data()) else {
        timeout.on_completion(entry.user_data());
        return None;
    };
    Some(Completion {
        tag,
        result: entry.result(),
        buffer: cqueue::buffer_select(entry.flags()),
        more: cqueue::more(entry.flags()),
    })
}

#[cfg(test)]
impl Uring {
    /// Returns `None` where io_uring is unavailable, so that its tests are skipped. CI demands io_uring, and therefore skips none.
    pub(crate) fn for_test() -> Option<Self> {
        let is_demanded = std::env::var("RINGWISE_IO").is_ok_and(|driver| driver.ends_with("uring"));
        Self::new().inspect_err(|error| assert!(!is_demanded, "io_uring is unavailable: {error}")).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn submit_sends_returns_every_result() {
        let pair = || UnixStream::pair().expect("cannot create a socket pair");
        let (open, mut reader) = pair();
        let (broken, gone) = pair();
        drop(gone);
        let ((full, _kept), (tight, _held)) = (pair(), pair());
        full.set_nonblocking(true).unwrap();
        while (&full).write(&[0; 4096]).is_ok() {}
        let large = vec![7; 16 << 20];
        let sends: [(&UnixStream, &[u8]); 4] =
            [(&open, b"hello"), (&broken, b"x"), (&full, b"x"), (&tight, &large)];

        let Some(mut ring) = Uring::for_test() else { return };
        let ready = Tag::new(Op::Writable, 9, 1);
        ring.poll_once(open.as_raw_fd(), libc::POLLOUT, ready);
        for (index, (stream, bytes)) in sends.iter().enumerate() {
            // SAFETY: the bytes outlive the ring.
            unsafe { ring.send(stream.as_raw_fd(), bytes, Tag::new(Op::Send, index as u32, 1)) };
        }
        let mut sent = Vec::new();
        ring.submit_sends(sends.len(), &mut sent);
        sent.sort_by_key(|(tag, _)| tag.index);
        let results: Vec<i32> = sent.iter().map(|(_, result)| *result).collect();
        assert_eq!(results[..3], [5, -libc::EPIPE, -libc::EAGAIN]);
        assert!(
            results[3] > 0 && results[3] < large.len() as i32,
            "expected a partial send, got {}",
            results[3]
        );
        let mut received = [0; 5];
        reader.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"hello");

        assert!(!ring.is_quiet(), "the poll's completion should still be queued");
        let mut others = Vec::new();
        ring.take_completions(&mut others, 10);
        assert_eq!(others.iter().map(|other| other.tag).collect::<Vec<_>>(), [ready]);
        assert!(ring.is_quiet());
    }

    #[test]
    fn a_batch_of_sends_may_exceed_the_queue_sizes() {
        let (near, mut far) = UnixStream::pair().expect("cannot create a socket pair");
        let Some(mut ring) = Uring::for_test() else { return };
        let count = 2 * COMPLETIONS as usize;
        for index in 0..count {
            // SAFETY: the bytes are static.
            unsafe { ring.send(near.as_raw_fd(), b"x", Tag::new(Op::Send, index as u32, 1)) };
            // Drain the other end so that its buffer does not fill up.
            if index % 100 == 0 {
                ring.submit(0);
                let _ = far.read(&mut [0; 100]).unwrap();
            }
        }
        let mut sent = Vec::new();
        ring.submit_sends(count, &mut sent);
        let mut made: Vec<u32> = sent.iter().filter(|sent| sent.1 == 1).map(|(tag, _)| tag.index).collect();
        made.sort_unstable();
        assert_eq!(made, (0..count as u32).collect::<Vec<_>>());
    }

    #[test]
    fn enter_repeats_until_deferred_work_is_done() {
        let Some(mut ring) = Uring::for_test() else { return };
        let pairs: Vec<_> = (0..COMPLETIONS_ENOUGH)
            .map(|_| UnixStream::pair().expect("cannot create a socket pair"))
            .collect();
        for (index, (near, _)) in pairs.iter().enumerate() {
            ring.poll_once(near.as_raw_fd(), libc::POLLIN, Tag::new(Op::Readable, index as u32, 1));
        }
        ring.enter(None);
        assert!(ring.is_quiet());
        pairs.iter().for_each(|(_, far)| (&mut &*far).write_all(b"x").unwrap());
        ring.enter(Some(Duration::from_secs(1)));
        let mut all = Vec::new();
        ring.take_completions(&mut all, COMPLETIONS_MAX);
        assert_eq!(all.len(), pairs.len());
    }
}
