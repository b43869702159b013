//! The state of one connection, which its stream and the service share. It applies back-pressure in both directions.

use super::input::Unread;
use machine::blob::BLOB_MIN;
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, TlsSession};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A connection is paused if it has this many unread bytes, unless its task waits for more.
const UNREAD_HIGH: usize = 64 * 1024;
/// One write accepts at most this many bytes. A task that has written as many also yields to the other tasks.
pub(super) const CHUNK_MAX: usize = 64 * 1024;

pub(super) type SharedConnection = Rc<RefCell<Connection>>;

pub(super) struct Connection {
    /// `None` before the dial has started, and once the connection has ended or left this core.
    pub(super) id: Option<ConnId>,
    /// The core from which the stream first moved. Its shutdown waits for the stream, because the target may have completed its own.
    pub(super) home: Option<CoreId>,
    pub(super) peer: Address,
    pub(super) tls: Option<Box<TlsSession>>,
    pub(super) input: Unread,
    /// The output of the current poll.
    output: Vec<u8>,
    reading: Reading,
    writing: Writing,
    ended: Option<DisconnectReason>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Open,
    Paused,
    Resuming,
    /// The peer has sent its last byte.
    Closed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Open,
    /// The connection is not established yet, or its output buffer is full.
    Blocked,
    Closing,
    Closed,
}

/// The methods for the stream.
impl Connection {
    pub(super) fn new(peer: Address) -> Self {
        Self {
            id: None,
            home: None,
            peer,
            tls: None,
            input: Unread::default(),
            output: Vec::new(),
            reading: Reading::Open,
            writing: Writing::Blocked,
            ended: None,
            reader: None,
            writer: None,
        }
    }

    /// Waits until `count` bytes are unread, or the peer has sent its last byte.
    #[inline]
    pub(super) fn poll_input(&mut self, count: usize, waker: &Waker) -> Poll<io::Result<&mut Unread>> {
        if self.input.bytes().len() >= count || self.reading == Reading::Closed {
            return Poll::Ready(Ok(&mut self.input));
        }
        if let Some(reason) = self.ended {
            return Poll::Ready(Err(error(reason)));
        }
        if self.reading == Reading::Paused {
            self.reading = Reading::Resuming;
        }
        register(&mut self.reader, waker)
    }

    /// Waits until another chunk may be [written](Self::write).
    #[inline]
    pub(super) fn poll_writable(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        match (self.ended, self.writing) {
            (Some(reason), _) => Poll::Ready(Err(error(reason))),
            (None, Writing::Closing | Writing::Closed) => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
            (None, Writing::Open) if self.output.len() < CHUNK_MAX => Poll::Ready(Ok(())),
            (None, Writing::Open | Writing::Blocked) => register(&mut self.writer, waker),
        }
    }

    #[inline]
    pub(super) fn write(&mut self, chunk: Vec<u8>) {
        if self.output.is_empty() {
            self.output = chunk;
        } else {
            self.output.extend_from_slice(&chunk);
        }
    }

    pub(super) fn close_write(&mut self) -> io::Result<()> {
        match (self.ended, self.writing) {
            (_, Writing::Closing | Writing::Closed) => {}
            (Some(reason), _) => return Err(error(reason)),
            (None, Writing::Open | Writing::Blocked) => self.writing = Writing::Closing,
        }
        Ok(())
    }

    #[inline]
    pub(super) fn needs_flush(&self) -> bool {
        !self.output.is_empty() || self.reading == Reading::Resuming || self.writing == Writing::Closing
    }
}

/// The methods for the service.
impl Connection {
    /// Passes the stream's changes to the runtime.
    pub(super) fn flush(&mut self, cx: &mut impl Context) {
        let output = take(&mut self.output);
        let Some(id) = self.id else { return };
        if !output.is_empty() {
            if output.len() >= BLOB_MIN {
                cx.write_blob(id, output.into());
            } else {
                cx.write(id, &output);
            }
            if self.writing == Writing::Open && cx.writable_bytes(id) == 0 {
                self.writing = Writing::Blocked;
            } else {
                wake(&mut self.writer);
            }
        }
        if self.writing == Writing::Closing {
            self.writing = Writing::Closed;
            cx.close_write(id);
        }
        if self.reading == Reading::Resuming {
            self.reading = Reading::Open;
            cx.resume(id);
        }
    }

    pub(super) fn on_open(&mut self, id: ConnId, cx: &impl Context) {
        self.tls = cx.tls_session(id).map(Box::new);
        self.on_writable();
    }

    pub(super) fn on_bytes(&mut self, id: ConnId, bytes: &[u8], cx: &mut impl Context) {
        if self.reader.is_none() && self.input.bytes().len() >= UNREAD_HIGH {
            self.pause(id, cx);
        }
        self.input.append(bytes);
        wake(&mut self.reader);
    }

    /// Stops reading until the task waits for input.
    pub(super) fn pause(&mut self, id: ConnId, cx: &mut impl Context) {
        if self.reading == Reading::Open {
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

    pub(super) fn on_read_closed(&mut self) {
        self.reading = Reading::Closed;
        wake(&mut self.reader);
    }

    pub(super) fn on_close(&mut self, reason: DisconnectReason) {
        self.id = None;
        self.ended.get_or_insert(reason);
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    /// Takes the state for a move to another core, where the runtime resumes reading.
    pub(super) fn detach(&mut self) -> Self {
        let taken = std::mem::replace(self, Self::new(self.peer.clone()));
        let reading = if taken.reading == Reading::Closed { Reading::Closed } else { Reading::Open };
        Self { reading, reader: None, writer: None, ..taken }
    }
}

pub(super) fn register<T>(slot: &mut Option<Waker>, waker: &Waker) -> Poll<T> {
    if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *slot = Some(waker.clone());
    }
    Poll::Pending
}

#[inline]
pub(super) fn wake(slot: &mut Option<Waker>) {
    if let Some(waker) = slot.take() {
        waker.wake();
    }
}

fn error(reason: DisconnectReason) -> io::Error {
    match reason {
        DisconnectReason::Closed => ErrorKind::BrokenPipe.into(),
        DisconnectReason::Reset => ErrorKind::ConnectionReset.into(),
        DisconnectReason::Refused => ErrorKind::ConnectionRefused.into(),
        DisconnectReason::TimedOut => ErrorKind::TimedOut.into(),
        DisconnectReason::Broken => ErrorKind::ConnectionAborted.into(),
        DisconnectReason::Unreachable => {
            io::Error::new(ErrorKind::HostUnreachable, "the host is unknown or unreachable")
        }
        DisconnectReason::BufferLimit => {
            io::Error::new(ErrorKind::OutOfMemory, "the connection exceeded a buffer limit")
        }
        DisconnectReason::Untrusted => io::Error::new(
            ErrorKind::InvalidData,
            "TLS failed: a certificate was rejected, or the feature `tls` is off",
        ),
        DisconnectReason::Exhausted => io::Error::other("no file descriptor, port or memory is available"),
    }
}
