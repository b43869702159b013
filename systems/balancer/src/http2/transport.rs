//! The in-memory socket on which `h2` runs. Its buffers are empty between polls, so all sessions (HTTP/2 connections) of a core
//! can share one transport.
//!
//! The transport stores no waker, because a session is polled whenever its connection has input or becomes writable.
//! Its mutex is never contended, and exists because a service must be `Send`.

use machine::{Blob, ConnId};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// `h2` writes about this many bytes at a time. Such a block stays in the CPU's cache on its way to the socket.
pub(super) const BLOCK_BYTES: usize = 47 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Transport(Arc<Mutex<Buffers>>);

#[derive(Debug, Default)]
struct Buffers {
    input: Vec<u8>,
    /// Replaces `input` for bulk data, which stays in the runtime's buffer.
    shared_input: Option<Blob>,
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

    /// Lets `h2` read `input` during the next poll, which must have no other input.
    pub(super) fn share_input(&self, input: Blob) {
        self.lock().shared_input = Some(input);
    }

    /// Passes on the output if it has reached its limit, and returns whether it did. The caller must then poll again, because no
    /// `on_writable` follows if the socket takes everything. The block is sent at once while `budget` lasts, until a full socket sets
    /// `is_backed_up`.
    pub(super) fn write_block(
        &self,
        conn: ConnId,
        budget: &mut usize,
        is_backed_up: &mut bool,
        cx: &mut impl machine::Context,
    ) -> bool {
        let Buffers { output, writable, .. } = &mut *self.lock();
        if output.is_empty() || output.len() < *writable {
            return false;
        }
        if *is_backed_up || *budget < output.len() {
            cx.write_blob(conn, output.clone().into());
        } else {
            *budget -= output.len();
            let writable = cx.writable_bytes(conn);
            cx.write_through(conn, output);
            *is_backed_up = cx.writable_bytes(conn) < writable;
        }
        output.clear();
        true
    }

    /// Removes and returns the preface of a new connection.
    pub(super) fn take_preface(&self) -> Vec<u8> {
        self.lock().output.split_off(0)
    }

    /// Writes the output of a poll to `conn`, and returns the number of input bytes that `h2` has read.
    pub(super) fn finish(&self, conn: ConnId, budget: &mut usize, cx: &mut impl machine::Context) -> usize {
        let mut buffers = self.lock();
        if !buffers.output.is_empty() {
            *budget = budget.saturating_sub(buffers.output.len());
            if *budget > 0 {
                cx.write_through(conn, &buffers.output)
            } else {
                cx.write(conn, &buffers.output)
            }
        }
        buffers.output.clear();
        buffers.input.clear();
        buffers.shared_input = None;
        std::mem::take(&mut buffers.consumed)
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut buffers = self.lock();
        let unread = &buffers.shared_input.as_deref().unwrap_or(&buffers.input)[buffers.consumed..];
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
