//! The state of one connection, which its stream and the service share. It applies back-pressure in both directions.

mod arrival;
mod direct;
mod hold;

use super::charge::Charge;
use super::failure::Failure;
use super::input::Unread;
use super::output::Output;
pub(super) use arrival::Recipient;
use direct::Direct;
use hold::Hold;
use machine::blob::BLOB_MIN;
use machine::direct_io::ReadMode;
use machine::task_sockets::Socket;
use machine::{Address, Blob, ConnId, Context, DisconnectReason, TlsSession, errno};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::mem::take;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

/// A connection is paused if it has this many unread bytes, unless its task waits for more.
const UNREAD_HIGH: usize = 64 * 1024;
/// Leaves room for the output buffer of a peer, beyond the 512 KiB that one receive can deliver.
const UNREAD_HIGH_AFTER_BLOCKED_FLUSH: usize = 1024 * 1024;
/// One write copies at most this many bytes. A task that has copied as many also yields to the other tasks.
pub(super) const CHUNK_MAX: usize = 64 * 1024;

pub(super) type SharedConnection = Rc<RefCell<Connection>>;

pub(super) struct Connection {
    /// `None` before the dial has started, and once the connection has ended or left this core.
    pub(super) id: Option<ConnId>,
    pub(super) peer: Address,
    /// `None` until the connection is established.
    pub(super) socket: Option<Arc<dyn Socket>>,
    extras: Option<Box<Extras>>,
    pub(super) input: Unread,
    /// Whether the [lent bytes](arrival) of this thread are this stream's input. `input` is then empty.
    has_lent_input: bool,
    output: Output,
    hold: Hold,
    /// `None` if the app has no buffer budget.
    pub(super) charge: Option<Box<Charge>>,
    reading: Reading,
    writing: Writing,
    flush: Flush,
    direct: Direct,
    write_failure: Option<Failure>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    flusher: Option<Waker>,
}

/// The state that most streams lack.
#[derive(Default)]
pub(super) struct Extras {
    pub(super) tls: Option<TlsSession>,
    /// The value of `SO_LINGER`. The kernel does not get it, because closing the socket could then block the core.
    pub(super) linger: Option<Duration>,
    /// Whether a flush has ever had to wait for the peer.
    has_blocked_flush: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Open,
    Paused,
    Resuming,
    /// The peer has sent its last byte.
    Closed,
    Failed(Failure),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Open,
    /// The connection is not established yet, or its output buffer is full.
    Blocked,
    Closing,
    Closed,
}

/// Whether the kernel has all output. The runtime reports this only on request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flush {
    Complete,
    /// Only the output of the current poll is unsent.
    InStream,
    Unknown,
    /// A task waits, and the service has yet to request the report.
    Wanted,
    Requested,
}

impl Flush {
    #[inline]
    fn add_output(&mut self) {
        *self = match self {
            Self::Complete | Self::InStream => Self::InStream,
            Self::Unknown => Self::Unknown,
            Self::Wanted | Self::Requested => Self::Wanted,
        };
    }
}

/// The methods for the stream.
impl Connection {
    pub(super) fn new(peer: Address) -> Self {
        Self {
            id: None,
            peer,
            socket: None,
            extras: None,
            input: Unread::default(),
            has_lent_input: false,
            output: Output::default(),
            hold: Hold::None,
            charge: None,
            reading: Reading::Open,
            writing: Writing::Blocked,
            flush: Flush::Complete,
            direct: Direct::new(false),
            write_failure: None,
            reader: None,
            writer: None,
            flusher: None,
        }
    }

    pub(super) fn extras(&self) -> &Extras {
        self.extras.as_deref().unwrap_or(&Extras { tls: None, linger: None, has_blocked_flush: false })
    }

    pub(super) fn extras_mut(&mut self) -> &mut Extras {
        self.extras.get_or_insert_default()
    }

    /// Waits until `count` bytes are unread, or the peer has sent its last byte.
    #[inline]
    pub(super) fn poll_input(&mut self, count: usize, waker: &Waker) -> Poll<io::Result<&mut Unread>> {
        self.keep_lent_input();
        if self.may_receive() {
            self.receive_until(count);
        }
        if self.input.bytes().len() >= count || self.reading == Reading::Closed {
            return Poll::Ready(Ok(&mut self.input));
        }
        if let Reading::Failed(failure) = self.reading {
            return Poll::Ready(Err(failure.into()));
        }
        debug_assert!(!self.may_receive(), "no event would wake a reader that may still receive");
        if self.reading == Reading::Paused {
            self.reading = Reading::Resuming;
        }
        self.direct.await_bytes(count - self.input.bytes().len());
        assert!(self.input.bytes().len() + self.direct.mark() <= count, "the mark would hang the reader");
        register(&mut self.reader, waker)
    }

    /// Waits until another chunk may be [written](Self::write).
    #[inline]
    pub(super) fn poll_writable(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        match (self.write_failure, self.writing) {
            (Some(failure), _) => Poll::Ready(Err(failure.into())),
            (None, Writing::Closing | Writing::Closed) => Poll::Ready(Err(errno::EPIPE.into())),
            (None, Writing::Open) if self.output.has_room(CHUNK_MAX) => Poll::Ready(Ok(())),
            (None, Writing::Open | Writing::Blocked) => register(&mut self.writer, waker),
        }
    }

    #[inline]
    pub(super) fn poll_write(&mut self, slices: &[IoSlice<'_>], waker: &Waker) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(waker))?;
        let rest = ready!(self.poll_send(slices, waker));
        self.copy_output(slices, rest.start, rest.len());
        Poll::Ready(Ok(rest.end))
    }

    /// Like [`poll_write`](Self::poll_write) for the bytes of `blob` from `start`. It copies them only if they are few.
    pub(super) fn poll_write_blob(
        &mut self,
        blob: &Blob,
        start: usize,
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let slices = &[IoSlice::new(&blob[start..])];
        if blob.len() < BLOB_MIN {
            return self.poll_write(slices, waker);
        }
        ready!(self.poll_writable(waker))?;
        if !self.output.is_empty() {
            return register(&mut self.writer, waker);
        }
        // The runtime does not count slices that share a buffer.
        if let Some(charge) = &mut self.charge
            && blob.unguarded_memory() > 0
        {
            charge.add_blob(blob);
        }
        let rest = ready!(self.poll_send(slices, waker));
        if !rest.is_empty() {
            self.flush.add_output();
            self.output = Output::Owned(blob.slice(start + rest.start..start + rest.end).into());
        }
        Poll::Ready(Ok(rest.end))
    }

    /// Queues up to `count_max` of the bytes after the first `skipped`, and returns their number.
    #[inline]
    pub(super) fn copy_output(
        &mut self,
        slices: &[IoSlice<'_>],
        mut skipped: usize,
        count_max: usize,
    ) -> usize {
        let count = (length_of(slices) - skipped).min(count_max);
        if count == 0 {
            return 0;
        }
        self.flush.add_output();
        let output = self.output.buffer_for(count);
        let end = output.len() + count;
        for slice in slices {
            let rest = slice.get(skipped..).unwrap_or_default();
            skipped = skipped.saturating_sub(slice.len());
            output.extend_from_slice(&rest[..rest.len().min(end - output.len())]);
        }
        count
    }

    #[inline]
    pub(super) fn write(&mut self, chunk: Vec<u8>) {
        if chunk.is_empty() {
            return;
        }
        self.flush.add_output();
        if self.output.is_empty() {
            self.output = Output::Copied(chunk);
        } else {
            self.output.buffer_for(chunk.len()).extend_from_slice(&chunk);
        }
    }

    pub(super) fn close_write(&mut self) {
        if matches!(self.writing, Writing::Open | Writing::Blocked) {
            self.writing = Writing::Closing;
            self.flush.add_output();
        }
    }

    /// Waits until the kernel has all output.
    #[inline]
    pub(super) fn poll_flush(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        self.flush_directly();
        match (self.flush, self.write_failure) {
            (Flush::Complete, _) => return Poll::Ready(Ok(())),
            (_, Some(failure)) => return Poll::Ready(Err(failure.into())),
            (Flush::InStream | Flush::Unknown, None) => self.flush = Flush::Wanted,
            (Flush::Wanted | Flush::Requested, None) => {}
        }
        register(&mut self.flusher, waker)
    }

    /// Returns a waker with which an attempt to read displaces no waiting task.
    pub(super) fn reader(&self) -> Waker {
        self.reader.as_ref().unwrap_or(Waker::noop()).clone()
    }

    /// Like [`reader`](Self::reader), for an attempt to write.
    pub(super) fn writer(&self) -> Waker {
        self.writer.as_ref().unwrap_or(Waker::noop()).clone()
    }

    /// Whether the peer has reset the connection, and input from before the reset may still arrive.
    pub(super) fn is_draining(&self) -> bool {
        self.write_failure.is_some() && !matches!(self.reading, Reading::Closed | Reading::Failed(_))
    }

    #[inline]
    pub(super) fn has_changes(&self) -> bool {
        !self.output.is_empty() || self.has_other_changes()
    }

    #[inline]
    fn has_other_changes(&self) -> bool {
        self.reading == Reading::Resuming
            || self.writing == Writing::Closing
            || self.flush == Flush::Wanted
            || self.direct.has_changed
            || self.charge.as_ref().is_some_and(|charge| charge.is_outdated(self.input.memory()))
    }
}

/// The methods for the service.
impl Connection {
    /// Passes the stream's changes to the runtime.
    pub(super) fn apply_changes(&mut self, cx: &mut impl Context) {
        let output = take(&mut self.output);
        if self.flush == Flush::InStream {
            self.flush = Flush::Unknown;
        }
        let Some(id) = self.id else { return };
        self.recount(cx);
        if !output.is_empty() {
            output.write_to(id, cx);
            if self.writing == Writing::Open && cx.writable_bytes(id) == 0 {
                self.writing = Writing::Blocked;
                self.direct.stop_reading();
            } else {
                wake(&mut self.writer);
            }
        }
        if self.writing == Writing::Closing {
            self.writing = Writing::Closed;
            cx.close_write(id);
        }
        if self.flush == Flush::Wanted {
            self.flush = Flush::Requested;
            cx.task_sockets().report_flush(id);
            self.direct.stop_reading();
        }
        if self.direct.has_changed {
            self.report_direct_io(id, cx);
        }
        if self.reading == Reading::Resuming {
            self.reading = Reading::Open;
            cx.resume(id);
        }
        debug_assert!(!self.has_changes(), "a stream with changes does not request this call again");
    }

    pub(super) fn on_open(&mut self, id: ConnId, cx: &mut impl Context) {
        self.socket = Some(cx.task_sockets().adopt_stream(id));
        if let Some(session) = cx.tls_session(id) {
            self.extras_mut().tls = Some(session);
        }
        // The kernel's queue of a Unix socket is too short to replace our buffers.
        let is_plain_tcp = self.extras().tls.is_none() && !matches!(self.peer, Address::Unix(_));
        self.direct = Direct::new(
            is_plain_tcp && self.socket.as_ref().is_some_and(|socket| socket.direct_io().is_some()),
        );
        self.on_writable();
    }

    /// Reports the stream's buffers to the app's budget, if there is one.
    #[inline]
    pub(super) fn recount(&mut self, cx: &mut impl Context) {
        if let (Some(charge), Some(id)) = (&mut self.charge, self.id) {
            charge.report(id, self.input.memory(), cx);
        }
    }

    /// Stops reading until the task waits for input.
    pub(super) fn pause(&mut self, id: ConnId, cx: &mut impl Context) {
        if self.reading == Reading::Open && self.direct.mode == ReadMode::Runtime {
            self.reading = Reading::Paused;
            cx.pause(id);
        }
    }

    pub(super) fn on_writable(&mut self) {
        if self.writing == Writing::Blocked {
            self.writing = Writing::Open;
            wake(&mut self.writer);
        }
    }

    pub(super) fn on_flushed(&mut self) {
        if self.flush == Flush::Requested {
            self.flush = Flush::Complete;
            wake(&mut self.flusher);
        }
    }

    /// Reads further ahead, because the peer may also be flushing before it reads.
    pub(super) fn on_flush_blocked(&mut self, id: ConnId, cx: &mut impl Context) {
        self.extras_mut().has_blocked_flush = true;
        if self.reading == Reading::Paused {
            self.reading = Reading::Open;
            cx.resume(id);
        }
    }

    pub(super) fn on_read_closed(&mut self, cause: Failure) {
        if cause == Failure::RESET {
            return self.fail(cause);
        }
        self.reading = Reading::Closed;
        wake(&mut self.reader);
    }

    pub(super) fn on_close(&mut self, cause: Failure) {
        self.id = None;
        if cause == Failure::Runtime(DisconnectReason::Closed) {
            self.flush = Flush::Complete;
        }
        if cause == Failure::Runtime(DisconnectReason::BufferLimit) && self.charge.is_some() {
            // Even if the peer's FIN has arrived, the task must not mistake the discarded input for a normal end.
            self.input = Unread::default();
            self.reading = Reading::Failed(cause);
        }
        self.fail(cause);
    }

    fn fail(&mut self, failure: Failure) {
        if self.reading != Reading::Closed {
            self.reading = Reading::Failed(failure);
        }
        wake(&mut self.reader);
        self.fail_output(failure);
    }

    pub(super) fn fail_output(&mut self, failure: Failure) {
        self.write_failure.get_or_insert(failure);
        wake(&mut self.writer);
        wake(&mut self.flusher);
    }

    /// Takes the state for a move to another core, where the runtime resumes reading.
    pub(super) fn detach(&mut self) -> Self {
        self.keep_lent_input();
        let taken = std::mem::replace(self, Self::new(self.peer.clone()));
        let reading = match taken.reading {
            Reading::Open | Reading::Paused | Reading::Resuming => Reading::Open,
            Reading::Closed | Reading::Failed(_) => taken.reading,
        };
        let flush = if taken.flush == Flush::Complete { Flush::Complete } else { Flush::Unknown };
        Self {
            reading,
            flush,
            hold: Hold::None,
            direct: Direct::new(taken.direct.is_possible),
            reader: None,
            writer: None,
            flusher: None,
            ..taken
        }
    }
}

#[inline]
fn length_of(slices: &[IoSlice<'_>]) -> usize {
    slices.iter().map(|slice| slice.len()).sum()
}

fn register<T>(slot: &mut Option<Waker>, waker: &Waker) -> Poll<T> {
    if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *slot = Some(waker.clone());
    }
    Poll::Pending
}

#[inline]
fn wake(slot: &mut Option<Waker>) {
    if let Some(waker) = slot.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// mimalloc's next size class would cost each idle stream 64 bytes more.
    #[test]
    fn shared_connection_fits_a_block_of_256_bytes() {
        let reference_counts = size_of::<[usize; 2]>();
        assert!(reference_counts + size_of::<RefCell<Connection>>() <= 256);
    }
}
