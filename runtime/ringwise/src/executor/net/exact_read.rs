//! The reads that wait for a known number of bytes.

use super::stream::{BorrowedReadHalf, Owner, ReadHalf, TcpStream, UnixStream};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::task::{Context, Poll, ready};

macro_rules! exact_reads {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Waits for exactly `count` bytes. They are buffered meanwhile, so check a count from the peer against a limit.
            ///
            /// # Errors
            /// Fails with `UnexpectedEof` if the input ends earlier.
            pub fn next_bytes(&mut self, count: usize) -> impl Future<Output = io::Result<Vec<u8>>> + Unpin {
                let read = ExactRead::new(&self.0, &mut []);
                poll_fn(move |cx| read.poll_take(count, cx))
            }

            /// Like [`next_bytes`](Self::next_bytes), but fills a buffer. Returns its length. If the read fails or is dropped, the
            /// contents of the buffer are unspecified, and the input stays in the stream.
            pub fn read_exact(&mut self, into: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Unpin {
                let mut read = ExactRead::new(&self.0, into);
                poll_fn(move |cx| read.poll_fill(cx))
            }
        }
    )*};
}

exact_reads!(TcpStream, UnixStream, ReadHalf, BorrowedReadHalf<'_>);

/// The state of `read_exact` or `next_bytes`. Dropping it removes the socket's mark, and returns the input of an unfinished read to the
/// stream. Both methods borrow the stream exclusively, so no other read can come between.
struct ExactRead<'a, 'b> {
    stream: &'a Owner,
    into: &'b mut [u8],
    /// This many bytes of `into` precede the stream's buffered input.
    filled: usize,
}

impl<'a, 'b> ExactRead<'a, 'b> {
    fn new(stream: &'a Owner, into: &'b mut [u8]) -> Self {
        Self { stream, into, filled: 0 }
    }

    fn poll_fill(&mut self, cx: &Context<'_>) -> Poll<io::Result<usize>> {
        self.stream.change(|connection| {
            self.filled += connection.fill_directly(&mut self.into[self.filled..]);
            let rest = &mut self.into[self.filled..];
            let input = ready!(connection.poll_input(rest.len(), cx.waker()))?;
            if input.bytes().len() < rest.len() {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
            input.consume(rest.len(), |bytes| rest.copy_from_slice(bytes));
            Poll::Ready(Ok(take(&mut self.filled) + rest.len()))
        })
    }

    fn poll_take(&self, count: usize, cx: &Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        let bytes = self
            .stream
            .poll_input(count, cx, |input| (input.bytes().len() >= count).then(|| input.take(count)));
        Poll::Ready(ready!(bytes)?.ok_or_else(|| ErrorKind::UnexpectedEof.into()))
    }
}

impl Drop for ExactRead<'_, '_> {
    #[inline]
    fn drop(&mut self) {
        self.stream.change(|connection| connection.end_exact_read(&self.into[..self.filled]));
    }
}
