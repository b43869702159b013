//! The streams that tasks read and write. Dropping one of their futures loses no input.

use super::connection::{CHUNK_MAX, Connection, SharedConnection};
use super::input::Unread;
use super::requests::{Request, Requests};
use crate::executor::fs::Descriptor;
use crate::executor::run_queue::yield_once;
use machine::task_sockets::Socket;
use machine::{Address, Blob, Dial, TlsSession};
use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// A TCP or Unix connection, with or without TLS. The [guide](crate::guide::streams) explains streams.
///
/// Both directions are buffered, and output is sent without a flush. Dropping the stream closes the connection after all output,
/// unless the peer [stalls](crate::Limits::flush) or the shutdown times out. Only a reply proves that the peer has received something.
/// Methods fail if the connection has failed, but the input that was buffered before can still be read.
#[derive(Debug)]
pub struct TcpStream(pub(super) Owner);

/// The reading half of a [split](TcpStream::into_split) stream.
#[derive(Debug)]
pub struct ReadHalf(pub(super) Rc<Owner>);

/// The writing half of a [split](TcpStream::into_split) stream. Dropping it [shuts down](Self::shutdown) that direction.
#[derive(Debug)]
pub struct WriteHalf(pub(super) Rc<Owner>);

/// The reading half of a stream that [`split`](TcpStream::split) has borrowed.
#[derive(Debug)]
pub struct BorrowedReadHalf<'a>(pub(super) &'a Owner);

/// The writing half of a stream that [`split`](TcpStream::split) has borrowed. Dropping it has no effect.
#[derive(Debug)]
pub struct BorrowedWriteHalf<'a>(pub(super) &'a Owner);

/// A connection to a Unix socket. It behaves like a [`TcpStream`].
#[derive(Debug)]
pub struct UnixStream(pub(super) Owner);

/// Keeps a connection open.
pub(super) struct Owner {
    pub(super) connection: SharedConnection,
    requests: Requests,
    /// A clone of the connection's handle, which can be lent out.
    socket: OnceCell<Arc<dyn Socket>>,
}

impl TcpStream {
    pub(super) fn new(connection: SharedConnection, requests: &Requests) -> Self {
        Self(Owner { connection, requests: requests.clone(), socket: OnceCell::new() })
    }

    pub(crate) async fn dial_through(dial: Dial, requests: &Requests) -> io::Result<Self> {
        let stream = Self::new(Rc::new(RefCell::new(Connection::new(dial.to.clone()))), requests);
        requests.push(Request::Dial(stream.0.connection.clone(), dial.into()));
        match poll_fn(|cx| stream.0.poll_writable(cx)).await {
            // The server may have reset the connection before this task was polled.
            Err(_) if stream.0.connection.borrow().socket.is_some() => Ok(stream),
            // An error cannot have both a number and a message.
            Err(error) if error.raw_os_error().is_none() => Err(io::Error::new(
                error.kind(),
                format!("cannot connect to {}: {error}", stream.peer_address()),
            )),
            result => result.map(|()| stream),
        }
    }

    /// Returns the address of the client, or the address that was dialled.
    #[must_use]
    pub fn peer_address(&self) -> Address {
        self.0.connection.borrow().peer.clone()
    }

    /// Returns the result of the TLS handshake, or `None` for a plain connection.
    #[must_use]
    pub fn tls_session(&self) -> Option<TlsSession> {
        self.0.connection.borrow().extras().tls.clone()
    }

    /// Resets the connection and discards its unsent output, so that the peer cannot mistake a failure for the end of the data.
    pub fn abort(self) {
        self.0.requests.push(Request::Abort(self.0.connection.clone()));
    }

    pub(crate) fn into_unix(self) -> UnixStream {
        UnixStream(self.0)
    }
}

impl UnixStream {
    pub(crate) fn into_stream(self) -> TcpStream {
        TcpStream(self.0)
    }
}

#[cfg(feature = "tokio-runtime")]
impl WriteHalf {
    /// Queues bytes regardless of back-pressure, so the caller must bound them.
    pub(crate) fn write_without_waiting(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let _ = self.0.poll_writable(&Context::from_waker(std::task::Waker::noop()))?;
        self.0.change(|connection| connection.write(bytes));
        Ok(())
    }
}

macro_rules! splitting {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Borrows both directions, so that one task can read and write at the same time.
            pub fn split(&mut self) -> (BorrowedReadHalf<'_>, BorrowedWriteHalf<'_>) {
                (BorrowedReadHalf(&self.0), BorrowedWriteHalf(&self.0))
            }

            /// Splits the stream, so that one task can read while another writes. The connection is closed when both halves have been dropped.
            #[must_use]
            pub fn into_split(self) -> (ReadHalf, WriteHalf) {
                let owner = Rc::new(self.0);
                (ReadHalf(owner.clone()), WriteHalf(owner))
            }
        }
    )*};
}

macro_rules! reading {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Waits for input, and returns the number of bytes that it has copied. The result is 0 at the end of the input.
            pub fn read(&mut self, into: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Unpin {
                poll_fn(|cx| self.0.poll_read(into, cx))
            }

            /// Like [`read`](Self::read), but the bytes stay in the stream.
            pub async fn peek(&self, into: &mut [u8]) -> io::Result<usize> {
                // A loop that peeks until a header is complete would otherwise never let more input arrive.
                yield_once().await;
                self.0.change(|connection| connection.receive_until(into.len()));
                poll_fn(|cx| self.0.poll_input(into.len().min(1), cx, |input| io::Read::read(&mut input.bytes(), into))).await?
            }

            /// Waits until [`try_read`](Self::try_read) has a result. Only one task at a time may wait for input.
            pub async fn readable(&self) -> io::Result<()> {
                poll_fn(|cx| self.0.poll_input(1, cx, |_| ()).map(|_| Ok(()))).await
            }

            /// Like [`read`](Self::read), but fails with `WouldBlock` instead of waiting.
            pub fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
                let waker = self.0.connection.borrow().reader();
                or_would_block(self.0.poll_read(into, &Context::from_waker(&waker)))
            }

            /// Waits for input, and returns up to 64 KiB, or `None` at the end of the input. The task needs no buffer while it waits.
            pub fn next_chunk(&mut self) -> impl Future<Output = io::Result<Option<Vec<u8>>>> + Unpin {
                poll_fn(|cx| self.0.poll_chunk(cx))
            }

            /// Waits for input, and returns all that has arrived, or `None` at the end of the input.
            ///
            /// [Bulk data](crate::guide::streams#bulk-data) is not copied, and can go to another stream, a file or another core. The blob
            /// counts towards the [buffer budget](crate::guide::streams#bulk-data) until it is dropped or this stream is closed.
            pub fn read_owned(&mut self) -> impl Future<Output = io::Result<Option<Blob>>> + Unpin {
                poll_fn(|cx| self.0.change(|connection| connection.poll_blob(cx.waker())))
            }

            /// Waits for a line, and returns it without its `\n` or `\r\n`. Returns `None` at the end of the input.
            ///
            /// # Errors
            /// Fails with `InvalidData` if the next `bytes_max` bytes have no `\n`, and with `UnexpectedEof` if the input ends within
            /// a line. The bytes can then still be read.
            pub fn next_line(&mut self, bytes_max: usize) -> impl Future<Output = io::Result<Option<Vec<u8>>>> + Unpin {
                let mut searched = 0;
                poll_fn(move |cx| self.0.poll_line(bytes_max, &mut searched, cx))
            }
        }
    )*};
}

macro_rules! writing {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Queues all bytes for sending, and waits while the peer reads too slowly.
            ///
            /// If the future is dropped, it has queued a multiple of 64 KiB. A shorter message is therefore never sent in part.
            pub fn write_all(&mut self, mut bytes: &[u8]) -> impl Future<Output = io::Result<()>> + Unpin {
                poll_fn(move |cx| {
                    while !bytes.is_empty() {
                        bytes = &bytes[ready!(self.0.poll_write(&[IoSlice::new(bytes)], cx))?..];
                    }
                    Poll::Ready(Ok(()))
                })
            }

            /// Like [`write_all`](Self::write_all), but takes a `Vec<u8>` or a [`Blob`]. From 16 KiB on, bytes that must wait for the peer are
            /// not copied. Any number of streams can therefore share one blob.
            pub fn write_owned(&mut self, bytes: impl Into<Blob>) -> impl Future<Output = io::Result<()>> + Unpin {
                let blob = bytes.into();
                let mut written = 0;
                poll_fn(move |cx| {
                    while written < blob.len() {
                        written += ready!(self.0.change(|connection| connection.poll_write_blob(&blob, written, cx.waker())))?;
                    }
                    Poll::Ready(Ok(()))
                })
            }

            pub(crate) fn poll_send_file(&self, file: &Descriptor, offset: u64, length: usize, cx: &Context<'_>) -> Poll<io::Result<usize>> {
                self.0.change(|connection| connection.poll_send_file(file, offset, length, cx.waker()))
            }

            /// Waits until [`try_write`](Self::try_write) has a result. Only one task at a time may wait to write.
            pub async fn writable(&self) -> io::Result<()> {
                poll_fn(|cx| self.0.poll_writable(cx).map(|_| Ok(()))).await
            }

            /// Queues up to 64 KiB for sending, and returns the number of bytes. Fails with `WouldBlock` instead of waiting.
            pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
                let waker = self.0.connection.borrow().writer();
                or_would_block(self.0.poll_writable(&Context::from_waker(&waker)))?;
                Ok(self.0.change(|connection| connection.copy_output(&[IoSlice::new(bytes)], 0, CHUNK_MAX)))
            }

            /// Ends the output after the queued bytes (a half-close), and waits until the kernel has it all. The output then survives
            /// the exit of the process, unless unread input causes a reset. The connection can still receive.
            pub fn shutdown(&mut self) -> impl Future<Output = io::Result<()>> + Unpin {
                poll_fn(|cx| self.0.poll_shutdown(cx))
            }
        }
    )*};
}

splitting!(TcpStream, UnixStream);
reading!(TcpStream, UnixStream, ReadHalf, BorrowedReadHalf<'_>);
writing!(TcpStream, UnixStream, WriteHalf, BorrowedWriteHalf<'_>);

fn or_would_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

impl Owner {
    pub(super) fn socket(&self) -> &dyn Socket {
        let clone = || self.connection.borrow().socket.clone().expect("a task gets only established streams");
        &**self.socket.get_or_init(clone)
    }

    /// Changes the connection, and notifies the service if the change needs I/O.
    #[inline]
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut Connection) -> R) -> R {
        let mut connection = self.connection.borrow_mut();
        let is_requested = connection.has_changes() && !connection.interrupt_hold();
        let result = change(&mut connection);
        if !is_requested && connection.has_changes() {
            self.requests.push(Request::ApplyChanges(self.connection.clone()));
        }
        result
    }

    /// Calls `read` once `count` bytes are unread, or the input has ended.
    pub(super) fn poll_input<R>(
        &self,
        count: usize,
        cx: &Context<'_>,
        read: impl FnOnce(&mut Unread) -> R,
    ) -> Poll<io::Result<R>> {
        self.change(|connection| connection.poll_input(count, cx.waker()).map_ok(read))
    }

    /// Tries to receive into the buffer that `prepare` returns for a length. After 0, the caller must read the buffered input.
    #[inline]
    pub(super) fn read_directly<'a>(
        &self,
        room: usize,
        prepare: impl FnOnce(usize) -> &'a mut [u8],
    ) -> usize {
        let length = self.connection.borrow().direct_read_bytes(room);
        length.map_or(0, |length| self.change(|connection| connection.read_directly(prepare(length))))
    }

    pub(super) fn poll_read(&self, into: &mut [u8], cx: &Context<'_>) -> Poll<io::Result<usize>> {
        if let count @ 1.. = self.read_directly(into.len(), |length| &mut into[..length]) {
            return Poll::Ready(Ok(count));
        }
        self.change(|connection| {
            connection.poll_consume(into.len(), cx.waker(), |bytes| {
                into[..bytes.len()].copy_from_slice(bytes);
                bytes.len()
            })
        })
    }

    pub(super) fn poll_chunk(&self, cx: &Context<'_>) -> Poll<io::Result<Option<Vec<u8>>>> {
        self.change(|connection| connection.poll_take(CHUNK_MAX, cx.waker()))
            .map_ok(|chunk| (!chunk.is_empty()).then_some(chunk))
    }

    /// `searched` is the number of unread bytes that are known to contain no line ending.
    fn poll_line(
        &self,
        bytes_max: usize,
        searched: &mut usize,
        cx: &Context<'_>,
    ) -> Poll<io::Result<Option<Vec<u8>>>> {
        self.change(|connection| {
            while *searched < bytes_max {
                let input = ready!(connection.poll_input(*searched + 1, cx.waker()))?;
                let new = &input.bytes()[*searched..bytes_max.min(input.bytes().len())];
                match new.iter().position(|byte| *byte == b'\n') {
                    Some(index) => {
                        let mut line = input.take(*searched + index + 1);
                        line.pop();
                        line.pop_if(|last| *last == b'\r');
                        return Poll::Ready(Ok(Some(line)));
                    }
                    None if !new.is_empty() => *searched += new.len(),
                    None if *searched == 0 => return Poll::Ready(Ok(None)),
                    None => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
                }
            }
            Poll::Ready(Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("a line is longer than {bytes_max} bytes"),
            )))
        })
    }

    pub(super) fn poll_writable(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.connection.borrow_mut().poll_writable(cx.waker())
    }

    pub(super) fn poll_write(&self, slices: &[IoSlice<'_>], cx: &Context<'_>) -> Poll<io::Result<usize>> {
        self.change(|connection| connection.poll_write(slices, cx.waker()))
    }

    #[inline]
    pub(super) fn poll_flush(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.change(|connection| connection.poll_flush(cx.waker()))
    }

    pub(super) fn poll_shutdown(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.change(Connection::close_write);
        self.poll_flush(cx)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.requests.push(Request::Close(self.connection.clone()));
    }
}

impl Drop for WriteHalf {
    fn drop(&mut self) {
        self.0.change(Connection::close_write);
    }
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.connection.borrow().peer)
    }
}
