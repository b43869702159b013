//! The streams that tasks read and write. No future here holds input, so dropping one loses none.

use super::connection::{CHUNK_MAX, Connection, SharedConnection};
use super::input::Unread;
use super::requests::{Request, Requests};
use crate::app::oneshot;
use machine::{Address, Dial, TlsSession};
use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// A TCP or Unix connection, with or without TLS. The [guide](crate::guide::streams) explains streams.
///
/// Both directions are buffered, and output needs no flush. Dropping the stream closes the connection after all output has been sent,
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

/// Keeps a connection open.
pub(super) struct Owner {
    pub(super) connection: SharedConnection,
    requests: Requests,
}

impl TcpStream {
    pub(super) fn new(connection: SharedConnection, requests: &Requests) -> Self {
        Self(Owner { connection, requests: requests.clone() })
    }

    pub(in crate::app) async fn dial(dial: Dial, requests: &Requests) -> io::Result<Self> {
        let stream = Self::new(Rc::new(RefCell::new(Connection::new(dial.to.clone()))), requests);
        requests.push(Request::Dial(stream.0.connection.clone(), dial.into()));
        match poll_fn(|cx| stream.0.poll_writable(cx)).await {
            // The server may have sent a message and a reset before this task was polled.
            Err(error) if stream.0.connection.borrow().input.bytes().is_empty() => Err(io::Error::new(
                error.kind(),
                format!("cannot connect to {}: {error}", stream.peer_address()),
            )),
            Ok(()) | Err(_) => Ok(stream),
        }
    }

    /// Returns the address of the client, or the address that was dialled.
    #[must_use]
    pub fn peer_address(&self) -> Address {
        self.0.connection.borrow().peer.clone()
    }

    /// Returns the address to which the client has connected, or `None` if it is unknown.
    pub async fn local_address(&self) -> Option<SocketAddr> {
        let (sender, address) = oneshot::channel();
        self.0.requests.push(Request::LocalAddress(self.0.connection.clone(), sender));
        address.await
    }

    /// Returns the result of the TLS handshake, or `None` for a plain connection.
    #[must_use]
    pub fn tls_session(&self) -> Option<TlsSession> {
        self.0.connection.borrow().tls.as_deref().cloned()
    }

    /// Resets the connection and discards its unsent output, so that the peer cannot mistake a failure for the end of the data.
    pub fn abort(self) {
        self.0.requests.push(Request::Abort(self.0.connection.clone()));
    }

    /// Splits the stream, so that one task can read while another writes. The connection is closed when both halves have been dropped.
    #[must_use]
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        let owner = Rc::new(self.0);
        (ReadHalf(owner.clone()), WriteHalf(owner))
    }
}

macro_rules! reading {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Waits for input, and returns the number of bytes that it has copied. The result is 0 at the end of the input.
            pub fn read(&mut self, into: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Unpin {
                poll_fn(|cx| self.0.poll_read(into, cx))
            }

            /// Waits for input, and returns up to 64 KiB, or `None` at the end of the input. The task needs no buffer while it waits.
            pub fn next_chunk(&mut self) -> impl Future<Output = io::Result<Option<Vec<u8>>>> + Unpin {
                poll_fn(|cx| self.0.poll_chunk(cx))
            }

            /// Waits for exactly `count` bytes. They are buffered meanwhile, so check a count from the peer against a limit.
            ///
            /// # Errors
            /// Fails with `UnexpectedEof` if the input ends earlier.
            pub fn next_bytes(&mut self, count: usize) -> impl Future<Output = io::Result<Vec<u8>>> + Unpin {
                poll_fn(move |cx| self.0.poll_exact(count, cx))
            }

            /// Like [`next_bytes`](Self::next_bytes), but fills a buffer. Returns its length.
            pub fn read_exact(&mut self, into: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Unpin {
                poll_fn(|cx| {
                    let bytes = ready!(self.0.poll_exact(into.len(), cx))?;
                    into.copy_from_slice(&bytes);
                    Poll::Ready(Ok(bytes.len()))
                })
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

            /// Ends the output after the queued bytes (a half-close). The connection can still receive.
            pub fn shutdown(&mut self) -> impl Future<Output = io::Result<()>> + Unpin {
                poll_fn(|_| Poll::Ready(self.0.change(Connection::close_write)))
            }
        }
    )*};
}

reading!(TcpStream, ReadHalf);
writing!(TcpStream, WriteHalf);

impl Owner {
    /// Changes the connection, and requests a flush if that becomes necessary.
    #[inline]
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut Connection) -> R) -> R {
        let mut connection = self.connection.borrow_mut();
        let is_requested = connection.needs_flush();
        let result = change(&mut connection);
        if !is_requested && connection.needs_flush() {
            self.requests.push(Request::Flush(self.connection.clone()));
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

    pub(super) fn poll_read(&self, into: &mut [u8], cx: &Context<'_>) -> Poll<io::Result<usize>> {
        self.poll_input(into.len().min(1), cx, |input| {
            input.consume(into.len(), |bytes| {
                into[..bytes.len()].copy_from_slice(bytes);
                bytes.len()
            })
        })
    }

    pub(super) fn poll_chunk(&self, cx: &Context<'_>) -> Poll<io::Result<Option<Vec<u8>>>> {
        self.poll_input(1, cx, |input| (!input.bytes().is_empty()).then(|| input.take(CHUNK_MAX)))
    }

    fn poll_exact(&self, count: usize, cx: &Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        let bytes =
            self.poll_input(count, cx, |input| (input.bytes().len() >= count).then(|| input.take(count)));
        Poll::Ready(ready!(bytes)?.ok_or_else(|| ErrorKind::UnexpectedEof.into()))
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
        ready!(self.poll_writable(cx))?;
        let count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(CHUNK_MAX);
        let mut chunk = Vec::with_capacity(count);
        for slice in slices {
            chunk.extend_from_slice(&slice[..slice.len().min(count - chunk.len())]);
        }
        self.change(|connection| connection.write(chunk));
        Poll::Ready(Ok(count))
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.requests.push(Request::Close(self.connection.clone()));
    }
}

impl Drop for WriteHalf {
    fn drop(&mut self) {
        // The only error is that the connection has already ended.
        let _ = self.0.change(Connection::close_write);
    }
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.connection.borrow().peer)
    }
}
