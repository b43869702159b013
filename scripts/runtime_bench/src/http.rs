//! The HTTP server on hyper, which is the same for all runtimes.

use crate::server::BUFFER_BYTES;
use futures_lite::{AsyncRead, AsyncWrite};
use http_body_util::Full;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Response, server::conn::http1, service::service_fn};
use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

pub const BODY: &[u8] = b"Hello, World!";

pub fn serve(stream: impl Read + Write + Unpin) -> impl Future<Output = hyper::Result<()>> {
    let service = service_fn(|_| async { Ok::<_, !>(Response::new(Full::new(BODY))) });
    // Copying a short body is cheaper than a vectored write. With `half_close`, hyper does not read again while it responds.
    http1::Builder::new().writev(false).half_close(true).serve_connection(stream, service)
}

/// Adapts a stream of futures-io. It copies each request once, whereas the usual adapters zero hyper's 8 KiB buffer before every read.
pub struct FuturesIo<T>(pub Pin<Box<T>>);

impl<T: AsyncRead> Read for FuturesIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        thread_local!(static BUFFER: RefCell<[u8; BUFFER_BYTES]> = const { RefCell::new([0; BUFFER_BYTES]) });
        BUFFER.with_borrow_mut(|buffer| {
            let room = into.remaining().min(BUFFER_BYTES);
            self.0
                .as_mut()
                .poll_read(cx, &mut buffer[..room])
                .map_ok(|count| into.put_slice(&buffer[..count]))
        })
    }
}

impl<T: AsyncWrite> Write for FuturesIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().poll_close(cx)
    }
}
