//! The in-memory socket on which `h2` runs. Its buffers are empty between polls, so all sessions (HTTP/2 connections) of a core
//! can share one transport.
//!
//! The transport stores no waker, because a session is polled whenever its connection has input or becomes writable.
//! Its mutex is never contended, and exists because a service must be `Send`.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Clone, Debug, Default)]
pub(super) struct Transport(Arc<Mutex<Buffers>>);

#[derive(Debug, Default)]
struct Buffers {
    input: Vec<u8>,
    consumed: usize,
    output: Vec<u8>,
    writable: usize,
}

impl Transport {
    fn lock(&self) -> MutexGuard<'_, Buffers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares a poll. During the poll, `h2` can read `input`, and its writes succeed until the output has reached `writable`
    /// bytes. The last write may exceed that number.
    pub(super) fn begin(&self, input: &[u8], writable: usize) {
        let mut buffers = self.lock();
        buffers.input.extend_from_slice(input);
        buffers.writable = writable;
    }

    /// Passes the output of a poll to `write`, and returns the number of input bytes that `h2` has read.
    pub(super) fn finish(&self, write: impl FnOnce(&[u8])) -> usize {
        let mut buffers = self.lock();
        if !buffers.output.is_empty() {
            write(&buffers.output);
        }
        buffers.output.clear();
        buffers.input.clear();
        std::mem::take(&mut buffers.consumed)
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut buffers = self.lock();
        let unread = &buffers.input[buffers.consumed..];
        if unread.is_empty() {
            return Poll::Pending;
        }
        let count = unread.len().min(into.remaining());
        into.put_slice(&unread[..count]);
        buffers.consumed += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(task, &[io::IoSlice::new(bytes)])
    }

    /// Without vectored writes, `h2` would first copy each payload of under 1 KiB to a buffer of its connection.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffers = self.lock();
        if buffers.output.len() >= buffers.writable {
            return Poll::Pending;
        }
        Poll::Ready(io::Write::write_vectored(&mut buffers.output, slices))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
