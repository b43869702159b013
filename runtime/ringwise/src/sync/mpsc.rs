//! A bounded channel with many senders and one receiver.

use super::yielding::{cooperate, poll_cooperatively};
use error::{SendError, TryRecvError, TrySendError};
use std::fmt;
use std::task::{Context, Poll};
pub use tokio::sync::mpsc::{Permit, error};

/// Sends values to a [`channel`]. Clone it for each task that sends.
pub struct Sender<T>(tokio::sync::mpsc::Sender<T>);

/// Receives the values of a [`channel`], in the order in which they were sent.
pub struct Receiver<T>(tokio::sync::mpsc::Receiver<T>);

/// Creates a channel that holds up to `capacity` values. While it is full, the senders wait in order.
///
/// # Panics
/// Panics if `capacity` is 0, or exceeds `usize::MAX >> 3`.
#[must_use]
#[track_caller]
pub fn channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = tokio::sync::mpsc::channel(capacity);
    (Sender(sender), Receiver(receiver))
}

impl<T> Sender<T> {
    /// Waits for room, and sends a value. A cancelled call drops the value without sending it; [`reserve`](Self::reserve) avoids that.
    ///
    /// # Errors
    /// Returns the value if the receiver is closed or dropped.
    pub async fn send(&self, value: T) -> Result<(), SendError<T>> {
        match self.reserve().await {
            Ok(permit) => permit.send(value),
            Err(SendError(())) => return Err(SendError(value)),
        }
        Ok(())
    }

    /// Waits for room for one value, which the permit then sends without waiting.
    ///
    /// # Errors
    /// Fails if the receiver is closed or dropped.
    pub async fn reserve(&self) -> Result<Permit<'_, T>, SendError<()>> {
        cooperate(self.0.reserve()).await
    }

    /// Sends a value without waiting.
    ///
    /// # Errors
    /// Returns the value if the channel is full, or if the receiver is closed or dropped.
    pub fn try_send(&self, value: T) -> Result<(), TrySendError<T>> {
        self.0.try_send(value)
    }

    /// Waits until the receiver is closed or dropped.
    pub async fn closed(&self) {
        cooperate(self.0.closed()).await;
    }

    /// Returns whether the receiver is closed or dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl<T> Receiver<T> {
    /// Waits for the next value. Returns `None` once the channel is empty, and is closed or has no sender. A cancelled call loses no value.
    pub async fn recv(&mut self) -> Option<T> {
        cooperate(self.0.recv()).await
    }

    /// Like [`recv`](Self::recv), but appends up to `limit` values to `buffer`, and returns their number. It waits only for the first one.
    pub async fn recv_many(&mut self, buffer: &mut Vec<T>, limit: usize) -> usize {
        cooperate(self.0.recv_many(buffer, limit)).await
    }

    /// Like [`recv`](Self::recv), for the implementation of a future or a stream.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        poll_cooperatively(cx, |cx| self.0.poll_recv(cx))
    }

    /// Takes the next value without waiting.
    ///
    /// # Errors
    /// Fails if the channel is empty.
    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv()
    }

    /// Makes all waiting and later sends fail. The values in the channel can still be received.
    pub fn close(&mut self) {
        self.0.close();
    }

    /// Returns the number of values in the channel.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the channel has no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
