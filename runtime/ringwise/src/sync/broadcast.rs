//! A bounded channel in which every receiver gets every value. Senders never wait, so a slow receiver misses the oldest values.

use super::formats::debug_by_name;
use super::waiting::{Waiters, update, wait_until};
use crate::executor::Lock;
use error::{RecvError, SendError, TryRecvError};
use std::collections::VecDeque;
use std::sync::Arc;

/// The errors of a broadcast channel.
pub mod error {
    pub use crate::sync::errors::SendError;
    use crate::sync::errors::messages;

    /// The reason why a receiver gets no value.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum RecvError {
        /// All senders are dropped, and all values have been received.
        Closed,
        /// The receiver has missed this many values. It continues with the oldest one that the channel still has.
        Lagged(u64),
    }

    /// Like [`RecvError`], for a receiver that does not wait.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum TryRecvError {
        /// The receiver has got all values so far.
        Empty,
        /// See [`RecvError::Closed`].
        Closed,
        /// See [`RecvError::Lagged`].
        Lagged(u64),
    }

    messages!(RecvError { Self::Closed => "channel closed", Self::Lagged(count) => "channel lagged by {count}" });
    messages!(TryRecvError {
        Self::Empty => "channel empty", Self::Closed => "channel closed", Self::Lagged(count) => "channel lagged by {count}"
    });
}

/// Sends values to a [`channel`]. The channel is closed once all clones are dropped.
pub struct Sender<T>(Arc<Senders<T>>);

/// Receives the values that are sent to a [`channel`] after its creation.
pub struct Receiver<T> {
    state: Arc<Lock<State<T>>>,
    /// The number of the next value.
    next: u64,
}

/// Closes the channel on drop. Values are cloned under the lock and may contain a sender, so cloning a sender must not take the lock.
struct Senders<T>(Arc<Lock<State<T>>>);

struct State<T> {
    /// Each value with the number of receivers that still need it. Only the first can reach 0, and is then removed.
    values: VecDeque<(T, usize)>,
    /// The number of the first value.
    first: u64,
    capacity: usize,
    receivers: usize,
    is_closed: bool,
    awaiting_value: Waiters,
    awaiting_close: Waiters,
}

/// Creates a channel that keeps the last `capacity` values for slow receivers. As in tokio, that is rounded up to a power of two.
///
/// The receivers take turns to clone a value, so put a large value into an `Arc`.
///
/// # Panics
/// Panics if `capacity` is 0, or exceeds `usize::MAX / 2`.
#[must_use]
#[track_caller]
pub fn channel<T: Clone>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(capacity);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    /// Like [`channel`], without a receiver.
    #[must_use]
    #[track_caller]
    pub fn new(capacity: usize) -> Self {
        assert!((1..=usize::MAX / 2).contains(&capacity), "a channel cannot have the capacity {capacity}");
        Self(Arc::new(Senders(Arc::new(Lock::new(State {
            values: VecDeque::new(),
            first: 0,
            capacity: capacity.next_power_of_two(),
            receivers: 0,
            is_closed: false,
            awaiting_value: Waiters::default(),
            awaiting_close: Waiters::default(),
        })))))
    }

    /// Sends a value without waiting, and returns the number of receivers. A full channel drops its oldest value.
    ///
    /// # Errors
    /// Returns the value if there is no receiver.
    pub fn send(&self, value: T) -> Result<usize, SendError<T>> {
        let sent = update(self.state(), |state, wakers| {
            if state.receivers == 0 {
                return Err(SendError(value));
            }
            let evicted = (state.values.len() == state.capacity).then(|| state.pop());
            state.values.push_back((value, state.receivers));
            state.awaiting_value.wake_all(wakers);
            Ok((state.receivers, evicted))
        });
        sent.map(|(receivers, _evicted)| receivers)
    }

    /// Creates a receiver for the values that are sent from now on.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver::new(self.state())
    }

    /// Waits until there is no receiver.
    pub async fn closed(&self) {
        wait_until(
            self.state(),
            |state| &mut state.awaiting_close,
            |state| (state.receivers == 0).then_some(()),
        )
        .await;
    }

    /// Returns the number of receivers.
    #[must_use]
    pub fn receiver_count(&self) -> usize {
        self.state().lock().receivers
    }

    /// Returns the number of values that the channel keeps for some receiver.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state().lock().values.len()
    }

    /// Returns whether the channel keeps no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn state(&self) -> &Arc<Lock<State<T>>> {
        &self.0.0
    }
}

impl<T> Receiver<T> {
    /// Creates a receiver for the values that are sent from now on.
    #[must_use]
    pub fn resubscribe(&self) -> Self {
        Self::new(&self.state)
    }

    /// Returns the number of values that this receiver has not got yet, including those that it has missed.
    #[must_use]
    pub fn len(&self) -> usize {
        (self.state.lock().end() - self.next) as usize
    }

    /// Returns whether this receiver has got all values so far.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether all senders are dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    fn new(shared: &Arc<Lock<State<T>>>) -> Self {
        let mut state = shared.lock();
        state.receivers += 1;
        Self { state: shared.clone(), next: state.end() }
    }
}

impl<T: Clone> Receiver<T> {
    /// Waits for the next value. A cancelled call loses no value.
    ///
    /// # Errors
    /// Fails once after the receiver has missed values, and always after the last value of a closed channel.
    pub async fn recv(&mut self) -> Result<T, RecvError> {
        wait_until(&self.state, |state| &mut state.awaiting_value, |state| state.receive(&mut self.next))
            .await
    }

    /// Takes the next value without waiting.
    ///
    /// # Errors
    /// Fails like [`recv`](Self::recv), and if there is no value yet.
    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.state.lock().receive(&mut self.next).ok_or(TryRecvError::Empty)?.map_err(|error| match error {
            RecvError::Closed => TryRecvError::Closed,
            RecvError::Lagged(count) => TryRecvError::Lagged(count),
        })
    }
}

impl<T> State<T> {
    fn end(&self) -> u64 {
        self.first + self.values.len() as u64
    }

    fn pop(&mut self) -> Option<T> {
        self.first += 1;
        self.values.pop_front().map(|(value, _)| value)
    }

    /// Returns `None` if the receiver must wait. The last receiver of a value gets the original.
    fn receive(&mut self, next: &mut u64) -> Option<Result<T, RecvError>>
    where
        T: Clone,
    {
        let Some(index) = next.checked_sub(self.first) else {
            return Some(Err(RecvError::Lagged(self.first - std::mem::replace(next, self.first))));
        };
        let value = match self.values.get_mut(index as usize) {
            None => return self.is_closed.then_some(Err(RecvError::Closed)),
            Some((_, 1)) => self.pop()?,
            Some((value, receivers)) => {
                let value = value.clone();
                *receivers -= 1;
                value
            }
        };
        *next += 1;
        Some(Ok(value))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Drop for Senders<T> {
    fn drop(&mut self) {
        update(&self.0, |state, wakers| {
            state.is_closed = true;
            state.awaiting_value.wake_all(wakers);
        });
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let _needless: Vec<_> = update(&self.state, |state, wakers| {
            state.receivers -= 1;
            if state.receivers == 0 {
                state.awaiting_close.wake_all(wakers);
            }
            let received = self.next.saturating_sub(state.first) as usize;
            state.values.range_mut(received..).for_each(|(_, receivers)| *receivers -= 1);
            let needless = state.values.iter().take_while(|(_, receivers)| *receivers == 0).count();
            (0..needless).map(|_| state.pop()).collect()
        });
    }
}

debug_by_name!(Sender<T>, Receiver<T>);
