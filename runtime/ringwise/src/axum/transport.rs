//! Gives hyper a stream that is `Send`, although a [`TcpStream`] must stay on its core.
//!
//! After an upgrade, hyper passes its stream to a handler, which may run on any thread. hyper therefore gets a [`Transport`], which
//! does not contain the stream. While the connection's task polls hyper, it lends the stream through a thread-local variable, so
//! HTTP needs no lock and no further copy. At any other time, the transport uses a [`SendStream`].

use crate::executor::net::TcpStream;
use crate::net::send_stream::{Relay, SendStream};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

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
    relay: Relay,
}

/// The end for hyper.
pub(super) struct Transport {
    id: u64,
    channels: SendStream,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

pub(super) fn new(stream: TcpStream) -> (Socket, Transport) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let (relay, channels) = Relay::new();
    (Socket { lent: Rc::new(Lent { id, stream: stream.into() }), relay }, Transport { id, channels })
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
        let lent = Rc::into_inner(self.lent).expect("the loan has ended");
        self.relay.spawn(lent.stream.into_inner());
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
        self.with_stream(|stream| stream.poll_read(cx, into))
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
