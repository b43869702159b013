//! A bounded channel with many senders and one receiver.

use super::errors::TryAcquireError;
use super::formats::debug_by_name;
use super::permits::Permits;
use super::waiting::{Waiters, Wakers, update, wait, wait_until};
use crate::executor::Lock;
use crate::executor::cooperation::poll_cooperatively;
use error::{SendError, TryRecvError, TrySendError};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// The errors of a channel.
pub mod error {
    pub use crate::sync::errors::SendError;
    use crate::sync::errors::messages;
    use std::fmt;

    /// The reason why a value cannot be sent at once. The error holds the value.
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub enum TrySendError<T> {
        /// The channel has no room.
        Full(T),
        /// The receiver is closed or dropped.
        Closed(T),
    }

    /// The reason why there is no value.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum TryRecvError {
        /// A value may still be sent.
        Empty,
        /// No further value can be sent.
        Disconnected,
    }

    messages!(TrySendError<T> { Self::Full(_) => "no available capacity", Self::Closed(_) => "channel closed" });
    messages!(TryRecvError {
        Self::Empty => "receiving on an empty channel", Self::Disconnected => "receiving on a closed channel"
    });

    impl<T> TrySendError<T> {
        /// Returns the value that was not sent.
        pub fn into_inner(self) -> T {
            let (Self::Full(value) | Self::Closed(value)) = self;
            value
        }
    }

    impl<T> From<SendError<T>> for TrySendError<T> {
        fn from(error: SendError<T>) -> Self {
            Self::Closed(error.0)
        }
    }

    impl<T> fmt::Debug for TrySendError<T> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(if let Self::Full(_) = self { "Full(..)" } else { "Closed(..)" })
        }
    }
}

/// While its receiver waits, a channel keeps the memory for at most this many values.
const KEPT_MAX: usize = 1024;

/// Sends values to a [`channel`]. Clone it for each task that sends.
pub struct Sender<T>(Arc<Lock<State<T>>>);

/// Receives the values of a [`channel`], in the order in which they were sent.
pub struct Receiver<T>(Arc<Lock<State<T>>>);

/// The room for one value in a channel. Dropping the permit frees it.
pub struct Permit<'a, T>(&'a Lock<State<T>>);

struct State<T> {
    values: VecDeque<T>,
    /// Each value holds one of `capacity` permits until it is received.
    room: Permits,
    capacity: usize,
    senders: usize,
    has_receiver: bool,
    receiver: Option<Waker>,
    awaiting_close: Waiters,
}

/// Creates a channel that holds up to `capacity` values. While it is full, the senders wait in order.
///
/// # Panics
/// Panics if `capacity` is 0, or exceeds `usize::MAX >> 3`.
#[must_use]
#[track_caller]
pub fn channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    assert!(capacity > 0, "the capacity of a channel must not be 0");
    let state = Arc::new(Lock::new(State {
        has_receiver: true,
        values: VecDeque::new(),
        room: Permits::new(capacity),
        capacity,
        senders: 1,
        receiver: None,
        awaiting_close: Waiters::default(),
    }));
    (Sender(state.clone()), Receiver(state))
}

impl<T> Sender<T> {
    /// Waits for room, and sends a value. A cancelled call drops the value without sending it; [`reserve`](Self::reserve) avoids that.
    ///
    /// # Errors
    /// Returns the value if the receiver is closed or dropped.
    #[inline]
    pub fn send(&self, value: T) -> impl Future<Output = Result<(), SendError<T>>> {
        let mut value = Some(value);
        self.wait_for_room(move |state, has_room, wakers| {
            let value = value.take().expect("a send is not polled after its end");
            if !has_room {
                return Err(SendError(value));
            }
            state.push(value, wakers);
            Ok(())
        })
    }

    /// Waits for room for one value, which the permit then sends without waiting.
    ///
    /// # Errors
    /// Fails if the receiver is closed or dropped.
    pub async fn reserve(&self) -> Result<Permit<'_, T>, SendError<()>> {
        let has_room = self.wait_for_room(|_, has_room, _| has_room).await;
        if has_room { Ok(Permit(&self.0)) } else { Err(SendError(())) }
    }

    /// Sends a value without waiting.
    ///
    /// # Errors
    /// Returns the value if the channel is full, or if the receiver is closed or dropped.
    #[inline]
    pub fn try_send(&self, value: T) -> Result<(), TrySendError<T>> {
        update(&self.0, |state, wakers| {
            match state.room.try_take(1) {
                Ok(()) => state.push(value, wakers),
                Err(TryAcquireError::NoPermits) => return Err(TrySendError::Full(value)),
                Err(TryAcquireError::Closed) => return Err(TrySendError::Closed(value)),
            }
            Ok(())
        })
    }

    /// Waits until the receiver is closed or dropped.
    pub async fn closed(&self) {
        wait_until(&self.0, |state| &mut state.awaiting_close, |state| state.room.is_closed().then_some(()))
            .await;
    }

    /// Returns whether the receiver is closed or dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.lock().room.is_closed()
    }

    /// Returns the number of values that could be sent without waiting.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.0.lock().room.available()
    }

    /// Waits until the channel has room for one value or is closed. Then calls `finish` under the same lock.
    #[inline]
    fn wait_for_room<R>(
        &self,
        mut finish: impl FnMut(&mut State<T>, bool, &mut Wakers) -> R,
    ) -> impl Future<Output = R> {
        wait(
            &self.0,
            move |state, ticket, waker, wakers| {
                let taken = ready!(state.room.poll_take(1, ticket, waker, wakers));
                Poll::Ready(finish(state, taken.is_ok(), wakers))
            },
            |state, ticket, wakers| {
                state.room.withdraw(1, ticket, wakers);
                state.wake_if_ended(wakers);
            },
        )
    }
}

impl<T> Receiver<T> {
    /// Waits for the next value. Returns `None` once the channel is empty, and is closed or has no sender. A cancelled call loses no value.
    #[inline]
    pub fn recv(&mut self) -> impl Future<Output = Option<T>> {
        poll_fn(|cx| self.poll_recv(cx))
    }

    /// Like [`recv`](Self::recv), but appends up to `limit` values to `buffer`, and returns their number. It waits only for the first one.
    pub async fn recv_many(&mut self, buffer: &mut Vec<T>, limit: usize) -> usize {
        let mut take = |state: &mut State<T>, wakers: &mut Wakers| {
            let count = limit.min(state.values.len());
            buffer.extend(state.values.drain(..count));
            state.room.release(count, wakers);
            (count > 0 || limit == 0).then_some(count)
        };
        poll_fn(|cx| self.poll_take(cx, &mut take)).await.unwrap_or(0)
    }

    /// Like [`recv`](Self::recv), for the implementation of a future or a stream.
    #[inline]
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.poll_take(cx, State::pop)
    }

    /// Takes the next value without waiting.
    ///
    /// # Errors
    /// Fails if the channel is empty.
    #[inline]
    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        update(&self.0, |state, wakers| {
            let value = state.pop(wakers);
            value.ok_or_else(
                || if state.has_ended() { TryRecvError::Disconnected } else { TryRecvError::Empty },
            )
        })
    }

    /// Makes all waiting and later sends fail. The values in the channel can still be received.
    pub fn close(&mut self) {
        update(&self.0, State::close);
    }

    /// Returns the number of values in the channel.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.lock().values.len()
    }

    /// Returns whether the channel has no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Waits until `take` has a result. Returns `None` if it never will.
    #[inline]
    fn poll_take<R>(
        &self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&mut State<T>, &mut Wakers) -> Option<R>,
    ) -> Poll<Option<R>> {
        poll_cooperatively(cx, |cx| {
            update(&self.0, |state, wakers| {
                let taken = take(state, wakers);
                if taken.is_some() || state.has_ended() {
                    return Poll::Ready(taken);
                }
                if state.values.capacity() > KEPT_MAX {
                    state.values.shrink_to(KEPT_MAX);
                }
                wakers.register(&mut state.receiver, cx.waker());
                Poll::Pending
            })
        })
    }
}

impl<T> Permit<'_, T> {
    /// Sends a value without waiting, even if the receiver has been closed meanwhile. If it has been dropped, the value is dropped too.
    pub fn send(self, value: T) {
        let _unsent = update(mem::ManuallyDrop::new(self).0, |state, wakers| {
            if !state.has_receiver {
                return Some(value);
            }
            state.push(value, wakers);
            None
        });
    }
}

impl<T> State<T> {
    #[inline]
    fn push(&mut self, value: T, wakers: &mut Wakers) {
        self.values.push_back(value);
        wakers.wake(self.receiver.take());
    }

    #[inline]
    fn pop(&mut self, wakers: &mut Wakers) -> Option<T> {
        self.values.pop_front().inspect(|_| self.room.release(1, wakers))
    }

    /// Returns whether no further value can be sent.
    #[inline]
    fn has_ended(&self) -> bool {
        self.senders == 0 || self.room.is_closed() && self.room.free() + self.values.len() == self.capacity
    }

    fn wake_if_ended(&mut self, wakers: &mut Wakers) {
        if self.has_ended() {
            wakers.wake(self.receiver.take());
        }
    }

    fn close(&mut self, wakers: &mut Wakers) {
        self.room.close(wakers);
        self.awaiting_close.wake_all(wakers);
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        update(&self.0, |state, wakers| {
            state.senders -= 1;
            state.wake_if_ended(wakers);
        });
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let _values = update(&self.0, |state, wakers| {
            state.close(wakers);
            state.has_receiver = false;
            wakers.discard(state.receiver.take());
            mem::take(&mut state.values)
        });
    }
}

impl<T> Drop for Permit<'_, T> {
    fn drop(&mut self) {
        update(self.0, |state, wakers| {
            state.room.release(1, wakers);
            state.wake_if_ended(wakers);
        });
    }
}

debug_by_name!(Sender<T>, Receiver<T>, Permit<'_, T>);
