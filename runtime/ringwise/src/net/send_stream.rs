//! Streams for crates that move them to tokio's tasks. The socket stays on its core, where a task relays between it and a bounded
//! channel for each direction.

use crate::executor::net::{ReadHalf, TcpStream, WriteHalf};
use crate::executor::remote::Remote;
use crate::executor::{LocalCore, Name, Role};
use futures_util::FutureExt;
use std::fmt;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// A channel holds this many bytes. Its writer then waits.
const CHANNEL_BYTES_MAX: usize = 64 * 1024;

/// A TCP stream that is `Send`, from [`TcpStream::into_send`] or a [`Connector`]. It works on any thread, and in a simulation.
///
/// Its bytes pass through a channel of 64 KiB in each direction. `flush` and `shutdown` do not wait for the socket, but the output is still
/// sent after a drop. Once the stream's runtime has ended, reads and writes fail.
#[derive(Debug)]
pub struct SendStream {
    reader: DuplexStream,
    writer: DuplexStream,
    failure: oneshot::Receiver<io::Error>,
}

/// Opens connections for code that does not run on a core, such as the connector of a tonic channel. Clones use the same core.
#[derive(Clone)]
pub struct Connector(Arc<Remote<()>>);

/// The other ends of the channels of a [`SendStream`].
pub(crate) struct Relay {
    input: Input,
    from_user: DuplexStream,
}

impl TcpStream {
    /// Turns this stream into one that may move to a task of tokio. It needs the feature `tokio-runtime`.
    ///
    /// # Panics
    /// Panics on a thread that is not a core.
    #[must_use]
    pub fn into_send(self) -> SendStream {
        let (relay, stream) = Relay::new();
        relay.spawn(self);
        stream
    }
}

impl Connector {
    /// Returns a connector whose sockets stay on the current core.
    ///
    /// # Panics
    /// Panics on a thread that is not a core.
    #[track_caller]
    #[must_use]
    pub fn current() -> Self {
        Self(Arc::new(Remote::new(())))
    }

    /// Connects to an address such as `store:7000`. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails as [`TcpStream::connect`] does, or if the connector's runtime has ended.
    pub fn connect(&self, address: &str) -> impl Future<Output = io::Result<SendStream>> + Send + use<> {
        let (mut sender, result) = oneshot::channel();
        let address = address.to_owned();
        self.0.run(move || {
            LocalCore::current().start(Role::Local, Name::STREAM, async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    stream = TcpStream::connect(address) => drop(sender.send(stream.map(TcpStream::into_send))),
                }
            });
        });
        result
            .map(|result| result.map_err(|_| io::Error::other("the runtime of this connector has ended"))?)
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Relay {
    pub(crate) fn new() -> (Self, SendStream) {
        let (to_user, reader) = tokio::io::duplex(CHANNEL_BYTES_MAX);
        let (from_user, writer) = tokio::io::duplex(CHANNEL_BYTES_MAX);
        let (sender, failure) = oneshot::channel();
        (
            Self { input: Input { failure: sender, user: to_user }, from_user },
            SendStream { reader, writer, failure },
        )
    }

    /// Starts a task that relays between the stream and the channels, until the `SendStream` is dropped or the runtime ends.
    pub(crate) fn spawn(self, stream: TcpStream) {
        let (from_peer, to_peer) = stream.into_split();
        let (input, output) = (self.input, Output { user: self.from_user, chunk: Vec::new(), peer: to_peer });
        LocalCore::current().start(Role::Relay, Name::STREAM, async move {
            tokio::select! {
                biased;
                () = input.relay(from_peer) => {}
                // The user can still read after its output has ended or failed.
                never = output.relay().then(|_| pending()) => never,
            }
        });
    }
}

/// The direction from the peer to the user.
struct Input {
    /// This is used or dropped before the channel closes, so that the user cannot mistake a failure for the end of the input.
    failure: oneshot::Sender<io::Error>,
    user: DuplexStream,
}

impl Input {
    /// Returns when the `SendStream` has been dropped, or a read has failed.
    async fn relay(mut self, mut peer: ReadHalf) {
        let copy = async {
            while let Some(chunk) = peer.next_chunk().await? {
                self.user.write_all(&chunk).await?;
            }
            self.user.shutdown().await
        };
        tokio::select! {
            biased;
            () = self.failure.closed() => {}
            Err(error) = copy => drop(self.failure.send(error)),
        }
    }
}

/// The direction from the user to the peer. The user regards the bytes in the channel as sent, so a drop passes them to the stream.
struct Output {
    user: DuplexStream,
    /// The bytes that have left the channel and wait for the stream.
    chunk: Vec<u8>,
    peer: WriteHalf,
}

impl Output {
    async fn relay(mut self) -> io::Result<()> {
        // The first read is small, so that an idle connection holds no large buffer.
        while self.user.read_buf(&mut self.chunk).await? > 0 {
            self.peer.writable().await?;
            self.write_available()?;
        }
        Ok(())
    }

    fn write_available(&mut self) -> io::Result<()> {
        // A channel cannot fail, and an unfinished `read_to_end` keeps the bytes that it has read.
        let mut available = (&mut self.user).take(CHANNEL_BYTES_MAX as u64);
        let _ = available.read_to_end(&mut self.chunk).now_or_never();
        self.peer.write_without_waiting(std::mem::take(&mut self.chunk))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // An error means that the peer has left.
        let _ = self.write_available();
    }
}

impl AsyncRead for SendStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = into.remaining();
        ready!(Pin::new(&mut self.reader).poll_read(cx, into))?;
        let has_ended = room > 0 && into.remaining() == room;
        Poll::Ready(match has_ended.then(|| self.failure.try_recv()) {
            Some(Ok(error)) => Err(error),
            Some(Err(TryRecvError::Closed)) => Err(io::ErrorKind::BrokenPipe.into()),
            Some(Err(TryRecvError::Empty)) | None => Ok(()),
        })
    }
}

impl AsyncWrite for SendStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}
