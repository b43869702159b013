//! Gives hyper a stream that is `Send`, although a [`TcpStream`] must stay on its core.
//!
//! After an upgrade, hyper passes its stream to a handler, which may run on any thread. hyper therefore gets a [`Transport`], which
//! does not contain the stream. While the connection's task polls hyper, it lends the stream through a thread-local variable, so
//! HTTP needs no lock and no further copy. At any other time, the transport uses a bounded channel, which a task relays to the stream.

use crate::app::{Core, ReadHalf, TcpStream, WriteHalf};
use futures_util::FutureExt;
use std::cell::RefCell;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::oneshot;

/// The channel holds this many bytes in each direction. Its writer then waits.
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
    channel: DuplexStream,
    /// Reports the error of the stream. It is closed once the transport has been dropped.
    failure: oneshot::Sender<io::Error>,
}

/// The end for hyper.
pub(super) struct Transport {
    id: u64,
    channel: DuplexStream,
    failure: oneshot::Receiver<io::Error>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

pub(super) fn new(stream: TcpStream) -> (Socket, Transport) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let (near, far) = tokio::io::duplex(CHANNEL_BYTES_MAX);
    let (sender, receiver) = oneshot::channel();
    let lent = Rc::new(Lent { id, stream: stream.into() });
    (Socket { lent, channel: near, failure: sender }, Transport { id, channel: far, failure: receiver })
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

    /// Starts a task that relays between the stream and the channel, until the transport has been dropped and its output has been passed
    /// on. Call this when hyper has finished. Without an upgrade, the task only closes the stream. With one, it may outlive the server.
    pub(super) fn spawn_relay(self) {
        let Self { lent, channel, mut failure } = self;
        let lent = Rc::into_inner(lent).expect("the loan has ended");
        let (from_client, to_client) = lent.stream.into_inner().into_split();
        let (from_handler, to_handler) = tokio::io::split(channel);
        let mut output = Output { handler: from_handler, client: Some(to_client) };
        crate::spawn(async move {
            let until_dropped = async {
                output.relay().await?;
                failure.closed().await;
                Ok(())
            };
            let result = tokio::select! {
                biased;
                result = relay_input(from_client, to_handler) => result,
                result = until_dropped => result,
            };
            // The error is sent before the channel closes, so that the handler cannot mistake it for the end of the input.
            if let Err(error) = result {
                let _ = failure.send(error);
            }
        });
    }
}

/// Returns only if the stream fails.
async fn relay_input(mut client: ReadHalf, mut handler: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Some(chunk) = client.next_chunk().await? {
        if handler.write_all(&chunk).await.is_err() {
            break;
        }
    }
    handler.shutdown().await?;
    pending().await
}

/// The direction from the handler to the client. The handler regards the bytes in the channel as sent, so the end of the program must not
/// discard them.
struct Output {
    handler: tokio::io::ReadHalf<DuplexStream>,
    /// `None` once this direction has been shut down.
    client: Option<WriteHalf>,
}

impl Output {
    async fn relay(&mut self) -> io::Result<()> {
        while let Some(client) = &mut self.client {
            // The first read is small, so that an idle connection holds no large buffer.
            let mut chunk = Vec::new();
            if self.handler.read_buf(&mut chunk).await? == 0 {
                self.client = None;
            } else {
                read_available(&mut self.handler, &mut chunk);
                delaying_shutdown(client.write_all(&chunk)).await?;
            }
        }
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let mut rest = Vec::new();
        read_available(&mut self.handler, &mut rest);
        if let Some(mut client) = self.client.take_if(|_| !rest.is_empty()) {
            // An error means that the client has left.
            Core::current().spawn(async move { client.write_all(&rest).await.or(Ok(())) });
        }
    }
}

fn read_available(channel: impl AsyncRead + Unpin, into: &mut Vec<u8>) {
    // A channel cannot fail, and an unfinished `read_to_end` keeps the bytes that it has read.
    let _ = channel.take(CHANNEL_BYTES_MAX as u64).read_to_end(into).now_or_never();
}

/// Makes a shutdown of the runtime wait for a write.
async fn delaying_shutdown<T>(write: impl Future<Output = T>) -> T {
    let mut write = pin!(write);
    if let Some(result) = write.as_mut().now_or_never() {
        return result;
    }
    let (_writing, written) = oneshot::channel::<()>();
    Core::current().spawn(written.map(|_| Ok(())));
    write.await
}

impl Transport {
    #[inline]
    fn with_stream<R>(&mut self, access: impl FnOnce(Pin<&mut dyn Stream>) -> R) -> R {
        LENT.with_borrow(|lent| match lent {
            Some(lent) if lent.id == self.id => access(Pin::new(&mut *lent.stream.borrow_mut())),
            Some(_) | None => access(Pin::new(&mut self.channel)),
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
        if has_ended && let Ok(error) = self.failure.try_recv() {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(()))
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
