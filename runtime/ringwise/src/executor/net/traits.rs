//! The I/O traits of futures-io and tokio.

use super::stream::{BorrowedReadHalf, BorrowedWriteHalf, ReadHalf, TcpStream, UnixStream, WriteHalf};
use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::task::{Context, Poll};

macro_rules! async_read {
    ($($stream:ty),*) => {$(
        impl futures_io::AsyncRead for $stream {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut [u8]) -> Poll<Result<usize>> {
                self.0.poll_read(into, cx)
            }
        }

        #[cfg(feature = "tokio")]
        impl tokio::io::AsyncRead for $stream {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut tokio::io::ReadBuf<'_>) -> Poll<Result<()>> {
                let room = into.remaining();
                if let count @ 1.. = self.0.read_directly(room, |length| into.initialize_unfilled_to(length)) {
                    into.advance(count);
                    return Poll::Ready(Ok(()));
                }
                self.0.change(|connection| connection.poll_consume(room, cx.waker(), |bytes| into.put_slice(bytes)))
            }
        }
    )*};
}

/// The methods that both write traits have. Only the name of the last one differs.
macro_rules! write_methods {
    ($close:ident) => {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
            self.0.poll_write(&[IoSlice::new(bytes)], cx)
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<Result<usize>> {
            self.0.poll_write(slices, cx)
        }

        fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
            self.0.poll_flush(cx)
        }

        fn $close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
            self.0.poll_shutdown(cx)
        }
    };
}

macro_rules! async_write {
    ($($stream:ty),*) => {$(
        impl futures_io::AsyncWrite for $stream {
            write_methods!(poll_close);
        }

        #[cfg(feature = "tokio")]
        impl tokio::io::AsyncWrite for $stream {
            write_methods!(poll_shutdown);

            fn is_write_vectored(&self) -> bool {
                true
            }
        }
    )*};
}

async_read!(TcpStream, UnixStream, ReadHalf, BorrowedReadHalf<'_>);
async_write!(TcpStream, UnixStream, WriteHalf, BorrowedWriteHalf<'_>);
