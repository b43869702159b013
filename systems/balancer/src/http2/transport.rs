//! The in-memory socket on which `h2` runs. Its buffers are empty between polls, so all sessions (HTTP/2 connections) of a core
//! can share one transport.
//!
//! The transport stores no waker, because a session is polled whenever its connection has input or becomes writable.
//! Its mutex is never contended, and exists because a service must be `Send`.

use machine::ConnId;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Output is collected in blocks of this size, which fill three TLS records. A full block is passed to the runtime without a copy.
const BLOCK_BYTES: usize = 48 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Transport(Arc<Mutex<Buffers>>);

#[derive(Debug, Default)]
struct Buffers {
    input: Vec<u8>,
    consumed: usize,
    full_blocks: Vec<Vec<u8>>,
    /// The output that follows the full blocks.
    output: Vec<u8>,
    writable: usize,
}

impl Buffers {
    fn append(&mut self, mut bytes: &[u8]) {
        self.output.reserve_exact(BLOCK_BYTES - self.output.len());
        while let Some(fitting) = bytes.split_off(..BLOCK_BYTES - self.output.len()) {
            self.output.extend_from_slice(fitting);
            self.full_blocks.push(std::mem::replace(&mut self.output, Vec::with_capacity(BLOCK_BYTES)));
        }
        self.output.extend_from_slice(bytes);
    }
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

    /// Removes and returns the preface of a new connection.
    pub(super) fn take_preface(&self) -> Vec<u8> {
        self.lock().output.split_off(0)
    }

    /// Writes the output of a poll to `conn`, and returns the number of input bytes that `h2` has read.
    pub(super) fn finish(&self, conn: ConnId, cx: &mut impl machine::Context) -> usize {
        let mut buffers = self.lock();
        buffers.full_blocks.drain(..).for_each(|block| cx.write_blob(conn, block.into()));
        if !buffers.output.is_empty() {
            cx.write(conn, &buffers.output);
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
        if buffers.full_blocks.len() * BLOCK_BYTES + buffers.output.len() >= buffers.writable {
            return Poll::Pending;
        }
        slices.iter().for_each(|slice| buffers.append(slice));
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
