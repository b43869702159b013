//! Gives hyper a stream that is `Send`, although a [`TcpStream`] must stay on its core.
//!
//! After an upgrade, hyper passes its stream to a handler, which may run on any thread. hyper therefore gets a [`Transport`], which
//! does not contain the stream. While the connection's task polls hyper, it lends the stream through a thread-local variable, so
//! HTTP needs no lock and no further copy. At any other time, the transport uses a bounded channel for each direction, which a task
//! relays to the stream.

use crate::executor::net::{ReadHalf, TcpStream, WriteHalf};
use crate::executor::{LocalCore, Name, Role};
use futures_util::FutureExt;
use std::cell::RefCell;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, Join, ReadBuf};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// A channel holds this many bytes. Its writer then waits.
const CHANNEL_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    static LENT: RefCell<Option<Rc<Lent>>> = const { RefCell::new(None) };
}

struct Lent {
    /// Identifies the transport, because a handler may use the upgraded transport of another connection.
    id: u64,
    stream: RefCell<TcpStream>,
}

/// The end that stays on the core.
pub(super) struct Socket {
    lent: Rc<Lent>,
    input: Input,
    from_handler: DuplexStream,
}

/// The end for hyper.
pub(super) struct Transport {
    id: u64,
    channels: Join<DuplexStream, DuplexStream>,
    failure: oneshot::Receiver<io::Error>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

pub(super) fn new(stream: TcpStream) -> (Socket, Transport) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let (to_handler, reader) = tokio::io::duplex(CHANNEL_BYTES_MAX);
    let (from_handler, writer) = tokio::io::duplex(CHANNEL_BYTES_MAX);
    let (sender, receiver) = oneshot::channel();
    let lent = Rc::new(Lent { id, stream: stream.into() });
    let socket = Socket { lent, input: Input { failure: sender, handler: to_handler }, from_handler };
    (socket, Transport { id, channels: tokio::io::join(reader, writer), failure: receiver })
}

impl Socket {
    /// Lets the transport use the stream directly while `poll` runs.
    pub(super) fn lend<R>(&self, poll: impl FnOnce() -> R) -> R {
        struct Loan;

        impl Drop for Loan {
            fn drop(&mut self) {
                LENT.set(None);
            }
        }

        LENT.set(Some(self.lent.clone()));
        let _loan = Loan;
        poll()
    }

    /// Starts a task that relays between the stream and the channels, until the transport is dropped or the runtime ends.
    /// Call this when hyper has finished. Without an upgrade, the task only closes the stream. With one, it may outlive the server.
    pub(super) fn spawn_relay(self) {
        let Self { lent, input, from_handler } = self;
        let lent = Rc::into_inner(lent).expect("the loan has ended");
        let (from_client, to_client) = lent.stream.into_inner().into_split();
        let output = Output { handler: from_handler, chunk: Vec::new(), client: to_client };
        LocalCore::current().start(Role::Relay, Name::STREAM, async move {
            tokio::select! {
                biased;
                () = input.relay(from_client) => {}
                // The handler can still read after its output has ended or failed.
                never = output.relay().then(|_| pending()) => never,
            }
        });
    }
}

/// The direction from the client to the handler.
struct Input {
    /// This is used or dropped before the channel closes, so that the handler cannot mistake a failure for the end of the input.
    failure: oneshot::Sender<io::Error>,
    handler: DuplexStream,
}

impl Input {
    /// Returns when the transport has been dropped, or a read has failed.
    async fn relay(mut self, mut client: ReadHalf) {
        let copy = async {
            while let Some(chunk) = client.next_chunk().await? {
                self.handler.write_all(&chunk).await?;
            }
            self.handler.shutdown().await
        };
        tokio::select! {
            biased;
            () = self.failure.closed() => {}
            Err(error) = copy => drop(self.failure.send(error)),
        }
    }
}

/// The direction from the handler to the client. The handler regards the bytes in the channel as sent, so a drop passes them to the stream.
struct Output {
    handler: DuplexStream,
    /// The bytes that have left the channel and wait for the stream.
    chunk: Vec<u8>,
    client: WriteHalf,
}

impl Output {
    async fn relay(mut self) -> io::Result<()> {
        // The first read is small, so that an idle connection holds no large buffer.
        while self.handler.read_buf(&mut self.chunk).await? > 0 {
            self.client.writable().await?;
            self.write_available()?;
        }
        Ok(())
    }

    fn write_available(&mut self) -> io::Result<()> {
        // A channel cannot fail, and an unfinished `read_to_end` keeps the bytes that it has read.
        let mut available = (&mut self.handler).take(CHANNEL_BYTES_MAX as u64);
        let _ = available.read_to_end(&mut self.chunk).now_or_never();
        self.client.write_without_waiting(std::mem::take(&mut self.chunk))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // An error means that the client has left.
        let _ = self.write_available();
    }
}

impl Transport {
    #[inline]
    fn with_stream<R>(&mut self, access: impl FnOnce(Pin<&mut dyn Stream>) -> R) -> R {
        LENT.with_borrow(|lent| match lent {
            Some(lent) if lent.id == self.id => access(Pin::new(&mut *lent.stream.borrow_mut())),
            Some(_) | None => access(Pin::new(&mut self.channels)),
        })
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = into.remaining();
        ready!(self.with_stream(|stream| stream.poll_read(cx, into)))?;
        let has_ended = room > 0 && into.remaining() == room;
        Poll::Ready(match has_ended.then(|| self.failure.try_recv()) {
            Some(Ok(error)) => Err(error),
            Some(Err(TryRecvError::Closed)) => Err(io::ErrorKind::BrokenPipe.into()),
            Some(Err(TryRecvError::Empty)) | None => Ok(()),
        })
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with_stream(|stream| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// The core sends all output at the end of its turn. Waiting for that would cost each response a second poll.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_stream(|stream| stream.poll_shutdown(cx))
    }
}
