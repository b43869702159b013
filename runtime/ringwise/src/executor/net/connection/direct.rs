//! Moves bulk data [directly](machine::direct_io) between a task and the kernel.
//!
//! Short messages are cheapest in the runtime's batches, which save system calls. For bulk data, the copies cost more. A stream therefore
//! changes between the two ways, separately for each direction. Only the runtime reports the end of the input and errors.
//!
//! Bytes stay in order because only one side uses each direction at a time. The task receives only between `Readable` and its next change
//! of the [`ReadMode`], and sends only while the kernel has all earlier output.
//!
//! A task that waits for a known number of bytes sets a [mark](Report::mark), so that it is not woken for each packet. A mark that is too
//! high would hang the connection. Every wait therefore replaces it, and the end of the read removes it.

use super::{CHUNK_MAX, Connection, Flush, Reading, Writing, length_of, register, wake};
use crate::executor::fs::Descriptor;
use crate::executor::net::output::Output;
use crate::executor::net::spare;
use machine::direct_io::{BULK_BYTES_MIN, BulkDetector, DirectIo, MARK_MAX, ReadMode, Report};
use machine::task_sockets::Socket;
use machine::{ConnId, Context};
use std::io::{self, ErrorKind, IoSlice};
use std::mem::{replace, take};
use std::num::NonZeroU16;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};

/// If a receive finds the socket empty, the task keeps up with its peer. For this many receives, it then assumes that no more input waits.
const CAUTIOUS_RECEIVES: u8 = 16;
/// A shorter read is served from the stream's buffer, because a system call costs more than the copy.
const READ_MIN: usize = 16 * 1024;
/// This bounds the part of an uninitialized buffer that one read has to zero.
const READ_MAX: usize = 128 * 1024;
/// A shorter write is copied, and sent together with the other writes of the turn.
const WRITE_MIN: usize = 32 * 1024;
/// A task yields once it has moved this many bytes in one direction of a stream.
const BURST_MAX: usize = 512 * 1024;
/// This bounds the bytes that a relay holds for a stalled peer.
const SPLICE_MAX: usize = 96 * 1024;
/// A write with more slices is copied.
const SLICES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Direct {
    pub(super) is_possible: bool,
    pub(super) mode: ReadMode,
    /// Whether the runtime has yet to learn of a change.
    pub(super) has_changed: bool,
    /// Whether the task has ever written bulk data. Other streams need not know whether their output has left.
    writes_bulk: bool,
    /// Whether the kernel may be holding back the end of the latest write.
    is_corked: bool,
    /// Whether the stream's input is being delivered, in a turn that is unlikely to have other output.
    pub(super) is_alone: bool,
    /// The number of full receives after which the task waits instead of trying another.
    cautious_receives: u8,
    /// The task takes over after one large receive. Short ones are common within a transfer, so it gives up only after four in a row.
    detector: BulkDetector<4, 4>,
    /// The bytes that have been received since the runtime reported the socket as readable.
    burst: u32,
    report: Report,
}

impl Direct {
    pub(super) fn new(is_possible: bool) -> Self {
        Self { is_possible, ..Self::default() }
    }

    /// Lets the runtime read ahead while the task waits for its peer, which may also write before it reads.
    #[inline]
    pub(super) fn stop_reading(&mut self) {
        self.has_changed |= take(&mut self.mode) != ReadMode::Runtime;
    }

    /// Sets the mark for a reader that can do nothing until `missing` further bytes arrive. Only a bulk transfer gets one.
    #[inline]
    pub(super) fn await_bytes(&mut self, missing: usize) {
        let is_worthwhile = self.mode == ReadMode::WaitingTask && missing >= BULK_BYTES_MIN;
        let mark = if is_worthwhile { missing.min(MARK_MAX) as u32 } else { 0 };
        self.has_changed |= replace(&mut self.report.mark, mark) != mark;
    }

    #[inline]
    pub(super) fn mark(&self) -> usize {
        self.report.mark as usize
    }

    /// Accounts for a receive of up to `wanted` bytes, and returns how many have arrived.
    fn after_receive(&mut self, result: io::Result<usize>, wanted: usize) -> usize {
        assert!(self.mode == ReadMode::Task, "a task has received while the runtime may be receiving");
        let has_ended = matches!(result, Ok(0));
        let count = self.count_of(result);
        self.report.received += count as u32;
        self.burst += count as u32;
        self.cautious_receives =
            if count == 0 { CAUTIOUS_RECEIVES } else { self.cautious_receives.saturating_sub(1) };
        // The bytes up to the mark are likely to be there.
        let is_cautious = self.cautious_receives > 0 && self.burst >= self.report.mark;
        if has_ended || !self.detector.count_receive(count, true) {
            self.mode = ReadMode::Runtime;
        } else if count < wanted || is_cautious || self.burst as usize >= BURST_MAX {
            // The runtime withholds its report while too much is queued for another core or for the disk.
            self.mode = ReadMode::WaitingTask;
        }
        count
    }

    fn after_send(&mut self, result: io::Result<usize>) -> usize {
        let count = self.count_of(result);
        self.report.sent += count as u32;
        self.report.sends += 1;
        count
    }

    fn count_of(&mut self, result: io::Result<usize>) -> usize {
        self.has_changed = true;
        result.unwrap_or_else(|error| {
            if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) {
                let number = error.raw_os_error().and_then(|number| NonZeroU16::new(number as u16));
                self.report.error = self.report.error.or(number);
            }
            0
        })
    }
}

/// The methods for the stream.
impl Connection {
    #[inline]
    pub(in crate::executor::net) fn may_receive(&self) -> bool {
        self.direct.mode == ReadMode::Task && self.reading == Reading::Open
    }

    /// Returns how many bytes of a reader's `room` are worth a [direct read](Self::read_directly).
    #[inline]
    pub(in crate::executor::net) fn direct_read_bytes(&self, room: usize) -> Option<usize> {
        (self.may_receive() && room >= READ_MIN && !self.has_input()).then(|| room.min(READ_MAX))
    }

    /// Returns 0 if the reader must wait for input as usual.
    pub(in crate::executor::net) fn read_directly(&mut self, into: &mut [u8]) -> usize {
        assert!(!self.has_input(), "a direct read would overtake buffered input");
        self.direct.after_receive(calls(&self.socket).receive(into), into.len())
    }

    /// Moves the buffered input and then that of the socket to the start of `into`, if that saves a copy. Returns the number of bytes.
    /// A caller that cannot use them must [give them back](Self::end_exact_read).
    #[inline]
    pub(in crate::executor::net) fn fill_directly(&mut self, into: &mut [u8]) -> usize {
        let buffered = self.input.bytes().len();
        // A read that is cancelled in a loop would move a long input back and forth each time.
        if !self.may_receive() || buffered + READ_MIN > into.len() || buffered > MARK_MAX {
            return 0;
        }
        self.input.consume(buffered, |bytes| into[..buffered].copy_from_slice(bytes));
        let mut filled = buffered;
        while self.may_receive() && into.len() - filled >= READ_MIN {
            let end = into.len().min(filled + BURST_MAX);
            filled += self.read_directly(&mut into[filled..end]);
        }
        filled
    }

    /// Removes the mark, and puts the bytes of an unfinished read back in front of the input.
    #[inline]
    pub(in crate::executor::net) fn end_exact_read(&mut self, unused: &[u8]) {
        self.direct.await_bytes(0);
        if !unused.is_empty() {
            self.keep_lent_input();
            self.input.prepend(unused);
        }
    }

    /// Receives into the stream's buffer, which a task can then take without a copy.
    pub(in crate::executor::net) fn receive_until(&mut self, count: usize) {
        self.keep_lent_input();
        while self.input.bytes().len() < count && self.may_receive() {
            let result = self.input.append_with(|buffer| {
                let result = calls(&self.socket).append(buffer, CHUNK_MAX);
                if buffer.len() < buffer.capacity() / 4 {
                    buffer.shrink_to_fit();
                }
                result
            });
            self.direct.after_receive(result, CHUNK_MAX);
        }
    }

    /// Sends from the task's memory, if the write is long and would overtake no earlier output. Returns the range that the caller must queue,
    /// and whose end it reports as written. A write thus ends only between chunks.
    #[inline]
    pub(super) fn poll_send(&mut self, slices: &[IoSlice<'_>], waker: &Waker) -> Poll<Range<usize>> {
        let length = length_of(slices);
        let is_bulk = length >= WRITE_MIN && slices.len() <= SLICES_MAX && self.direct.is_possible;
        self.direct.writes_bulk |= is_bulk;
        if is_bulk && self.flush == Flush::Complete {
            self.poll_send_bulk(slices, waker)
        } else {
            Poll::Ready(0..length.min(CHUNK_MAX))
        }
    }

    fn poll_send_bulk(&mut self, slices: &[IoSlice<'_>], waker: &Waker) -> Poll<Range<usize>> {
        self.assert_drained();
        let room = BURST_MAX.saturating_sub(self.direct.report.sent as usize) / CHUNK_MAX * CHUNK_MAX;
        if room == 0 {
            return register(&mut self.writer, waker);
        }
        let mut offered = [IoSlice::new(&[]); SLICES_MAX];
        let mut total = 0;
        for (part, slice) in offered.iter_mut().zip(slices) {
            *part = IoSlice::new(&slice[..slice.len().min(room - total)]);
            total += part.len();
        }
        // A second write in one poll suggests more. Each would otherwise end with a short packet.
        if self.direct.report.sends > 0 && !replace(&mut self.direct.is_corked, true) {
            calls(&self.socket).set_corked(true);
        }
        let sent = self.direct.after_send(calls(&self.socket).send(&offered[..slices.len()]));
        Poll::Ready(sent..total.min((sent + 1).next_multiple_of(CHUNK_MAX)))
    }

    /// Completes a flush at once, unless it could share a system call with other streams. That saves the task a second poll.
    #[inline]
    pub(super) fn flush_directly(&mut self) {
        self.uncork();
        if take(&mut self.direct.is_alone)
            && self.direct.is_possible
            && matches!(
                (self.flush, self.writing, self.write_failure),
                (Flush::InStream, Writing::Open, None)
            )
            && let Output::Copied(bytes) = &mut self.output
        {
            let sent = self.direct.after_send(calls(&self.socket).send(&[IoSlice::new(bytes)]));
            if sent < bytes.len() {
                bytes.drain(..sent);
            } else {
                spare::give_back(take(bytes));
                self.flush = Flush::Complete;
            }
        }
    }

    #[inline]
    fn assert_drained(&self) {
        assert!(
            self.flush == Flush::Complete && self.output.is_empty(),
            "a direct send would overtake earlier output"
        );
    }

    #[inline]
    fn uncork(&mut self) {
        if take(&mut self.direct.is_corked) {
            calls(&self.socket).set_corked(false);
        }
    }

    /// Waits until the kernel has all output, and has room for more if it has refused a send. Unlike a flush, this wait keeps the kernel's
    /// limit on unsent bytes.
    fn poll_drained(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        self.direct.writes_bulk = true;
        if (self.flush != Flush::Complete || self.direct.report.is_full) && self.writing == Writing::Open {
            self.writing = Writing::Blocked;
            self.direct.report.awaits_drain = true;
            self.direct.has_changed = true;
        }
        self.poll_writable(waker).map_ok(|()| self.assert_drained())
    }

    /// Sends up to `length` bytes of a file from the page cache, and returns their number. After 0, the caller must read and write them.
    pub(in crate::executor::net) fn poll_send_file(
        &mut self,
        file: &Descriptor,
        offset: u64,
        length: usize,
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let Some(cache) = file.cache().filter(|_| self.direct.is_possible && length >= WRITE_MIN) else {
            return Poll::Ready(Ok(0));
        };
        loop {
            if self.poll_drained(waker)?.is_pending() {
                self.direct.stop_reading();
                return Poll::Pending;
            }
            let room = BURST_MAX.saturating_sub(self.direct.report.sent as usize);
            if room == 0 {
                return register(&mut self.writer, waker);
            }
            let socket = calls(&self.socket).nonblocking();
            let Some(result) = socket.and_then(|socket| cache.send(socket, length.min(room), offset)) else {
                return Poll::Ready(Ok(0));
            };
            self.direct.report.is_full =
                result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            let sent = self.direct.after_send(result);
            if !self.direct.report.is_full {
                return Poll::Ready(Ok(sent));
            }
        }
    }

    /// Passes input to another connection within the kernel, and returns its length. After 0, the caller must read as usual.
    pub(in crate::executor::net) fn poll_splice(
        &mut self,
        to: &mut Self,
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        if !(self.may_receive() && !self.has_input() && to.direct.is_possible) {
            return Poll::Ready(Ok(0));
        }
        ready!(to.poll_drained(waker))?;
        let Some(result) = calls(&self.socket).splice(calls(&to.socket), SPLICE_MAX) else {
            return Poll::Ready(Ok(0));
        };
        let received = result.map(|spliced| {
            to.direct.after_send(spliced.sent);
            to.direct.report.is_relayed = true;
            to.write(spliced.rest);
            spliced.received
        });
        // A short splice does not show that the socket is empty, because the pipe holds a limited number of fragments.
        Poll::Ready(Ok(self.direct.after_receive(received, BULK_BYTES_MIN)))
    }
}

/// The methods for the service.
impl Connection {
    /// Lets the task take over the socket if it waits for bulk data, and not for room to write.
    #[inline]
    pub(super) fn notice_input(&mut self, id: ConnId, count: usize, cx: &mut impl Context) {
        if count >= BULK_BYTES_MIN
            && self.direct.is_possible
            && (self.reader.is_some() && self.reading == Reading::Open)
            && (self.writing != Writing::Blocked && self.flush != Flush::Requested)
            && self.direct.detector.count_receive(count, false)
        {
            self.direct.mode = ReadMode::WaitingTask;
            self.report_direct_io(id, cx);
        }
    }

    /// Finds out whether the runtime has sent all output, so that the task may send directly again.
    #[inline]
    pub(in crate::executor::net) fn notice_drain(&mut self, id: ConnId, cx: &mut impl Context) {
        if self.direct.writes_bulk
            && self.flush == Flush::Unknown
            && !self.has_changes()
            && cx.task_sockets().is_flushed(id)
        {
            self.flush = Flush::Complete;
        }
    }

    pub(in crate::executor::net) fn on_readable(&mut self, id: ConnId, cx: &mut impl Context) {
        assert!(self.direct.mode == ReadMode::WaitingTask, "the task has not asked for `Readable`");
        self.notice_drain(id, cx);
        self.direct.mode = ReadMode::Task;
        self.direct.burst = 0;
        wake(&mut self.reader);
    }

    /// Passes the results of a poll to the runtime, and wakes a writer that has only yielded.
    pub(super) fn report_direct_io(&mut self, id: ConnId, cx: &mut impl Context) {
        assert!(
            self.direct.mode == ReadMode::Runtime
                || !matches!(self.reading, Reading::Paused | Reading::Resuming),
            "a paused connection cannot be read by its task"
        );
        self.direct.has_changed = false;
        self.uncork();
        let mark = if self.direct.mode == ReadMode::Runtime { 0 } else { self.direct.report.mark };
        let report = replace(&mut self.direct.report, Report { mark, ..Report::default() });
        cx.task_sockets().report_direct_io(id, self.direct.mode, Report { mark, ..report });
        if self.writing == Writing::Open {
            wake(&mut self.writer);
        }
    }
}

fn calls(socket: &Option<Arc<dyn Socket>>) -> &dyn DirectIo {
    socket
        .as_ref()
        .and_then(|socket| socket.direct_io())
        .expect("the stream has checked that its socket has direct calls")
}
