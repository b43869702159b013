//! The io_uring of a core.
//!
//! One thread submits, and the kernel does deferred work only when this core asks for it. Receives are multishot and pick a
//! buffer from a pool when bytes arrive, so ten thousand idle connections hold none.
//!
//! A request that the kernel still holds may complete at any later moment. So its [`Tag`] tells the connection it was for from
//! a later one in the same slot, and whatever it writes to must live until then.

mod buffers;
mod request;

use ::io_uring::types::{SubmitArgs, Timespec};
use ::io_uring::{IoUring, cqueue, opcode, squeue, types};
pub(crate) use buffers::ReceiveBuffers;
use buffers::map;
pub(crate) use request::{Completion, Op, Tag};
use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

/// Submission entries, 64 bytes each: more are asked for in one turn by submitting in between.
const SUBMISSIONS: u32 = 256;
/// Completion entries, 16 bytes each. However many connections there are, few complete at once, as this core asks for
/// deferred work bit by bit; what finds no room all the same the kernel keeps on a list of its own (IORING_FEAT_NODROP).
const COMPLETIONS: u32 = 2048;
/// What the kernel counts as locked for them, in bytes: whole pages, and some words of its own.
pub(crate) const LOCKED_BYTES: u64 = (SUBMISSIONS as u64 * 64).next_multiple_of(4096)
    + (COMPLETIONS as u64 * 16 + SUBMISSIONS as u64 * 4 + 512).next_multiple_of(4096);
const BUFFER_GROUP: u16 = 0;
/// Completions taken between two readings of the clock and two flushes.
pub(crate) const COMPLETIONS_MAX: usize = 256;
/// Completions that are enough to begin with: more would keep messages from other cores waiting.
const COMPLETIONS_ENOUGH: usize = 64;
/// Pieces of deferred work that the kernel does in one call (Linux, io_uring.c, IO_LOCAL_TW_DEFAULT_MAX).
const WORK_PER_CALL: usize = 20;
/// Bytes after which a multishot receive ends and is asked for again. They are what a paused connection may have to keep: in one call
/// Linux 6 fills 32 buffers for it, and Linux 7.3 twenty times as many.
const RECEIVE_BYTES_MAX: u32 = 512 * 1024;
/// Where a submission entry has that bound (linux/io_uring.h, `optlen`). The crate has no name for it.
const RECEIVE_BOUND_OFFSET: usize = 44;
/// Calls in which queued sends must be made, a millisecond apart: their bytes must stay in place until then.
const SEND_CALLS_MAX: u32 = 5_000;
/// Run deferred work, and flush what the completion queue had no room for (linux/io_uring.h, IORING_ENTER_GETEVENTS).
const ENTER_GETEVENTS: u32 = 1;

pub(crate) struct Ring {
    uring: IoUring,
    /// Calls of io_uring_enter, for the metrics.
    pub(crate) enters: u64,
    /// What completed besides sends while they were made.
    aside: VecDeque<Completion>,
    /// 0 where the kernel takes none: before Linux 6.17.
    receive_bound: u32,
}

impl Ring {
    pub(crate) fn new() -> io::Result<Self> {
        let uring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_coop_taskrun()
            .setup_cqsize(COMPLETIONS)
            .build(SUBMISSIONS)?;
        let mut ring = Self { uring, enters: 0, aside: VecDeque::new(), receive_bound: RECEIVE_BYTES_MAX };
        if !ring.takes_receive_bound()? {
            ring.receive_bound = 0;
        }
        Ok(ring)
    }

    /// Tries it without a descriptor: a kernel that does not know the bound refuses the request before it looks for one.
    fn takes_receive_bound(&mut self) -> io::Result<bool> {
        self.receive(-1, Tag::new(Op::Receive, 0, 0));
        self.uring.submit_and_wait(1)?;
        Ok(self.uring.completion().next().is_some_and(|entry| entry.result() == -libc::EBADF))
    }

    /// Queues a request; submits what is queued when there is no more room. Whatever `entry` points at must stay valid until
    /// its completion.
    #[inline]
    fn push(&mut self, entry: squeue::Entry, tag: Tag) {
        let entry = entry.user_data(tag.to_bits());
        loop {
            // SAFETY: the callers of the methods below keep buffers and addresses alive until the completion: those of a
            // connection live in its slot, which is not freed while a request is outstanding; provided buffers and the
            // log's live as long as the ring.
            if unsafe { self.uring.submission().push(&entry) }.is_ok() {
                return;
            }
            self.enters += 1;
            // EBUSY and EAGAIN ask for completions to be taken first, EINTR for another try.
            let _ = self.uring.submit();
        }
    }

    pub(crate) fn accept(&mut self, fd: RawFd, tag: Tag) {
        self.push(opcode::AcceptMulti::new(types::Fd(fd)).flags(libc::SOCK_CLOEXEC).build(), tag);
    }

    pub(crate) fn receive(&mut self, fd: RawFd, tag: Tag) {
        let mut entry = opcode::RecvMulti::new(types::Fd(fd), BUFFER_GROUP).build();
        // SAFETY: an entry is the kernel's 64 bytes (`repr(C)`), and has an aligned number of this size there.
        unsafe { (&raw mut entry).byte_add(RECEIVE_BOUND_OFFSET).cast::<u32>().write(self.receive_bound) };
        self.push(entry, tag);
    }

    /// The same with the kernel's time of receipt; `template` is read before this core's next turn.
    pub(crate) fn receive_timestamped(&mut self, fd: RawFd, template: *const libc::msghdr, tag: Tag) {
        self.push(opcode::RecvMsgMulti::new(types::Fd(fd), template, BUFFER_GROUP).build(), tag);
    }

    /// Receives at most `len` bytes to `into`, which must live until the completion.
    pub(crate) fn receive_into(&mut self, fd: RawFd, into: *mut u8, len: usize, tag: Tag) {
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        self.push(opcode::Recv::new(types::Fd(fd), into, len).build(), tag);
    }

    /// Completes once, at once where an event is there already.
    pub(crate) fn poll_once(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.push(opcode::PollAdd::new(types::Fd(fd), u32::from(events as u16)).build(), tag);
    }

    /// Completes for the events that are there already, and then each time that something changes.
    pub(crate) fn poll_changes(&mut self, fd: RawFd, events: i16, tag: Tag) {
        self.push(opcode::PollAdd::new(types::Fd(fd), u32::from(events as u16)).multi(true).build(), tag);
    }

    /// Connects; the address must live until the completion.
    pub(crate) fn connect(&mut self, fd: RawFd, address: *const libc::sockaddr, len: u32, tag: Tag) {
        self.push(opcode::Connect::new(types::Fd(fd), address, len).build(), tag);
    }

    /// Reads 8 bytes to `into`, which must live until the completion.
    pub(crate) fn read_word(&mut self, fd: RawFd, into: *mut u64, tag: Tag) {
        self.push(opcode::Read::new(types::Fd(fd), into.cast(), 8).build(), tag);
    }

    /// Writes to a file; the bytes must live until the completion. `is_synced`: they are durable by then.
    pub(crate) fn write_at(&mut self, fd: RawFd, bytes: &[u8], offset: u64, is_synced: bool, tag: Tag) {
        let len = u32::try_from(bytes.len()).expect("a write has its bound");
        let flags = if is_synced { libc::RWF_DSYNC } else { 0 };
        let write = opcode::Write::new(types::Fd(fd), bytes.as_ptr(), len).offset(offset).rw_flags(flags);
        self.push(write.build(), tag);
    }

    /// Syncs a file; `is_data`: only what is needed to read its bytes again.
    pub(crate) fn sync(&mut self, fd: RawFd, is_data: bool, tag: Tag) {
        let flags = if is_data { types::FsyncFlags::DATASYNC } else { types::FsyncFlags::empty() };
        self.push(opcode::Fsync::new(types::Fd(fd)).flags(flags).build(), tag);
    }

    /// Queues a send of what the kernel takes at once. The bytes must live until [`make_sends`](Self::make_sends) has returned.
    pub(crate) fn send(&mut self, fd: RawFd, bytes: &[u8], tag: Tag) {
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        self.push(opcode::Send::new(types::Fd(fd), bytes.as_ptr(), len).flags(flags).build(), tag);
    }

    /// Makes the `count` sends that were queued, in one call, and puts their results to `results`. A send that does not wait
    /// is made, or not, within the call that submits it; so nothing of it is outstanding afterwards.
    pub(crate) fn make_sends(&mut self, count: usize, results: &mut Vec<(Tag, i32)>) {
        let mut flags = 0;
        for _ in 0..SEND_CALLS_MAX {
            self.submit(flags);
            let mut has_completions = false;
            for entry in self.uring.completion() {
                has_completions = true;
                match completion(&entry) {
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
            // More than the queue has room for comes with the next call. Where nothing comes, memory is short.
            if flags == ENTER_GETEVENTS && !has_completions {
                std::thread::sleep(Duration::from_millis(1));
            }
            flags = ENTER_GETEVENTS;
        }
        panic!(
            "the kernel made {} of {count} sends in {SEND_CALLS_MAX} tries: it lacks memory",
            results.len()
        );
    }

    pub(crate) fn cancel(&mut self, target: Tag) {
        let tag = Tag { op: Op::Cancel, ..target };
        self.push(opcode::AsyncCancel::new(target.to_bits()).build(), tag);
    }

    /// Submits what is queued, runs the deferred work, and waits for a completion at most `wait` (none: not at all). Goes on
    /// while there is more deferred work than the kernel does in one call, until there are [`COMPLETIONS_ENOUGH`]: clients
    /// that are answered together need one wake-up.
    pub(crate) fn enter(&mut self, wait: Option<Duration>) {
        self.enter_for(1, wait);
    }

    /// The same, but it waits for the whole time unless [`COMPLETIONS_ENOUGH`] are ready before.
    pub(crate) fn collect(&mut self, wait: Duration) {
        self.enter_for(COMPLETIONS_ENOUGH, Some(wait));
    }

    fn enter_for(&mut self, completions: usize, wait: Option<Duration>) {
        let mut before = self.uring.completion().len();
        match wait {
            Some(wait) => {
                self.enters += 1;
                let timeout = Timespec::new().sec(wait.as_secs()).nsec(wait.subsec_nanos());
                let args = SubmitArgs::new().timespec(&timeout);
                // After every error the next turn tries again: ETIME (nothing came), EINTR (a signal), EBUSY (take
                // completions first), EAGAIN (memory is short).
                let _ = self.uring.submitter().submit_with_args(completions, &args);
            }
            None => self.submit(ENTER_GETEVENTS),
        }
        loop {
            let after = self.uring.completion().len();
            // Work that brings more than one completion is bulk, of which more would only have to be kept.
            if after != before + WORK_PER_CALL || after >= COMPLETIONS_ENOUGH {
                return;
            }
            before = after;
            self.submit(ENTER_GETEVENTS);
        }
    }

    /// Submits what is queued, and does not wait.
    fn submit(&mut self, flags: u32) {
        self.enters += 1;
        let count = self.uring.submission().len() as u32;
        // SAFETY: no argument is passed, so no pointer is read. An error leaves what is queued to the next try.
        let _ = unsafe { self.uring.submitter().enter::<libc::sigset_t>(count, 0, flags, None) };
    }

    pub(crate) fn take_completions(&mut self, into: &mut Vec<Completion>, most: usize) {
        let first = self.aside.len().min(most);
        into.extend(self.aside.drain(..first));
        into.extend(self.uring.completion().take(most - first).filter_map(|entry| completion(&entry)));
    }

    /// Whether no completion waits to be taken.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.aside.is_empty() && self.uring.completion().is_empty()
    }

    /// Whether so many completions wait that no more are worth a call.
    pub(crate) fn has_enough(&mut self) -> bool {
        self.aside.len() + self.uring.completion().len() >= COMPLETIONS_ENOUGH
    }

    /// Whether this user may lock so many bytes more just now; an error of ENOMEM when not.
    pub(crate) fn may_lock(&self, bytes: usize) -> io::Result<()> {
        // Shared memory is in small pages, of which only those asked for count.
        let at = map(bytes, libc::MAP_SHARED)?;
        let buffer = libc::iovec { iov_base: at.cast(), iov_len: bytes };
        let submitter = self.uring.submitter();
        // SAFETY: mapped with that length, registered only within this call, and no request names it.
        unsafe {
            let outcome = submitter.register_buffers(&[buffer]).and_then(|()| submitter.unregister_buffers());
            libc::munmap(at.cast(), bytes);
            outcome
        }
    }
}

fn completion(entry: &cqueue::Entry) -> Option<Completion> {
    Some(Completion {
        tag: Tag::from_bits(entry.user_data())?,
        result: entry.result(),
        buffer: cqueue::buffer_select(entry.flags()),
        more: cqueue::more(entry.flags()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn results_of_sends_are_known_when_they_are_made() {
        let pair = || UnixStream::pair().expect("two ends");
        let (open, mut reader) = pair();
        let (broken, gone) = pair();
        drop(gone);
        let ((full, _kept), (tight, _held)) = (pair(), pair());
        full.set_nonblocking(true).unwrap();
        while (&full).write(&[0; 4096]).is_ok() {}
        let large = vec![7; 16 << 20];
        let sends: [(&UnixStream, &[u8]); 4] =
            [(&open, b"hello"), (&broken, b"x"), (&full, b"x"), (&tight, &large)];

        let mut ring = Ring::new().unwrap();
        let ready = Tag::new(Op::Writable, 9, 1);
        ring.poll_once(open.as_raw_fd(), libc::POLLOUT, ready);
        for (index, (stream, bytes)) in sends.iter().enumerate() {
            ring.send(stream.as_raw_fd(), bytes, Tag::new(Op::Send, index as u32, 1));
        }
        let mut sent = Vec::new();
        ring.make_sends(sends.len(), &mut sent);
        sent.sort_by_key(|(tag, _)| tag.index);
        let results: Vec<i32> = sent.iter().map(|(_, result)| *result).collect();
        assert_eq!(results[..3], [5, -libc::EPIPE, -libc::EAGAIN]);
        assert!(results[3] > 0 && results[3] < large.len() as i32, "a part was taken: {}", results[3]);
        let mut received = [0; 5];
        reader.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"hello");

        assert!(!ring.is_quiet(), "other completions are still there");
        let mut others = Vec::new();
        ring.take_completions(&mut others, 10);
        assert_eq!(others.iter().map(|other| other.tag).collect::<Vec<_>>(), [ready]);
        assert!(ring.is_quiet());
    }

    #[test]
    fn more_sends_are_made_than_the_queues_have_room_for() {
        let (near, mut far) = UnixStream::pair().expect("two ends");
        let mut ring = Ring::new().unwrap();
        let count = 2 * COMPLETIONS as usize;
        for index in 0..count {
            ring.send(near.as_raw_fd(), b"x", Tag::new(Op::Send, index as u32, 1));
            // Else the other end would have no room.
            if index % 100 == 0 {
                ring.submit(0);
                let _ = far.read(&mut [0; 100]).unwrap();
            }
        }
        let mut sent = Vec::new();
        ring.make_sends(count, &mut sent);
        let mut made: Vec<u32> = sent.iter().filter(|sent| sent.1 == 1).map(|(tag, _)| tag.index).collect();
        made.sort_unstable();
        assert_eq!(made, (0..count as u32).collect::<Vec<_>>());
    }

    #[test]
    fn one_enter_brings_more_than_the_kernel_does_in_one_call() {
        let mut ring = Ring::new().unwrap();
        let pairs: Vec<_> = (0..COMPLETIONS_ENOUGH).map(|_| UnixStream::pair().expect("two ends")).collect();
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
