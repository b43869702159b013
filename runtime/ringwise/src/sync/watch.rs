//! A channel that keeps only its latest value, such as a setting or a commit index. Any number of receivers can wait for a change.

use super::formats::debug_by_name;
use super::waiting::{Waiters, update, wait_until};
use crate::executor::Lock;
use error::{RecvError, SendError};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::{fmt, mem};

/// The errors of a watch channel.
pub mod error {
    pub use crate::sync::errors::{RecvError, SendError};
}

/// It is above 0, so that a receiver can have seen no version.
const FIRST_VERSION: u64 = 1;

/// Changes the value of a [`channel`]. The channel is closed once all clones are dropped.
pub struct Sender<T>(Arc<Shared<T>>);

/// Reads the value of a [`channel`]. Each clone remembers which value it has seen.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// Borrows the value of a channel. It blocks the threads of all senders, so do not keep it across an `await`.
pub struct Ref<'a, T> {
    value: RwLockReadGuard<'a, T>,
    version: u64,
    has_changed: bool,
}

struct Shared<T> {
    /// The program decides how long this lock is held.
    value: RwLock<T>,
    /// It changes only while the value is locked for writing. The sender then locks the state to wake the receivers.
    version: AtomicU64,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    senders: usize,
    receivers: usize,
    awaiting_change: Waiters,
    awaiting_close: Waiters,
}

/// Creates a channel with its first value, which counts as seen.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    /// Creates a channel without a receiver.
    pub fn new(value: T) -> Self {
        let state = Lock::new(State { senders: 1, ..State::default() });
        Self(Arc::new(Shared { value: RwLock::new(value), version: AtomicU64::new(FIRST_VERSION), state }))
    }

    /// Replaces the value, and notifies the receivers.
    ///
    /// # Errors
    /// Returns the value without storing it if there is no receiver. [`send_replace`](Self::send_replace) always stores it.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.is_closed() {
            return Err(SendError(value));
        }
        self.send_replace(value);
        Ok(())
    }

    /// Replaces the value, notifies the receivers, and returns the previous value.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| mem::swap(current, &mut value));
        value
    }

    /// Changes the value in place, and notifies the receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Like [`send_modify`](Self::send_modify), but notifies the receivers only if `modify` returns true. Returns that result.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let mut value = self.0.value.write().unwrap_or_else(PoisonError::into_inner);
        if !modify(&mut value) {
            return false;
        }
        self.0.version.store(self.0.version() + 1, Ordering::Release);
        drop(value);
        update(&self.0.state, |state, wakers| state.awaiting_change.wake_all(wakers));
        true
    }

    /// Borrows the value.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.borrow(u64::MAX)
    }

    /// Creates a receiver that has seen the current value.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        self.0.state.lock().receivers += 1;
        Receiver { shared: self.0.clone(), seen: self.0.version() }
    }

    /// Waits until there is no receiver.
    pub async fn closed(&self) {
        wait_until(
            &self.0.state,
            |state| &mut state.awaiting_close,
            |state| (state.receivers == 0).then_some(()),
        )
        .await;
    }

    /// Returns whether there is no receiver.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.receiver_count() == 0
    }

    /// Returns the number of receivers.
    #[must_use]
    pub fn receiver_count(&self) -> usize {
        self.0.state.lock().receivers
    }
}

impl<T> Receiver<T> {
    /// Borrows the value, without marking it as seen.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.borrow(self.seen)
    }

    /// Borrows the value, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.borrow(self.seen);
        self.seen = value.version;
        value
    }

    /// Waits for a value that this receiver has not seen, and marks it as seen. A cancelled call marks nothing.
    ///
    /// # Errors
    /// Fails if the value has been seen, and all senders are dropped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.seen = self.shared.version_after(self.seen).await?;
        Ok(())
    }

    /// Waits until the value meets a condition, which is first tried on the current value. It marks each value that it tries as seen.
    ///
    /// # Errors
    /// Fails if the last value does not meet the condition, and all senders are dropped.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        let mut tried = 0;
        loop {
            self.shared.version_after(tried).await?;
            let value = self.shared.borrow(self.seen);
            tried = value.version;
            self.seen = tried;
            if condition(&value) {
                return Ok(value);
            }
        }
    }

    /// Returns whether there is a value that this receiver has not seen.
    ///
    /// # Errors
    /// Fails if all senders are dropped.
    pub fn has_changed(&self) -> Result<bool, RecvError> {
        let state = self.shared.state.lock();
        if state.senders == 0 { Err(RecvError(())) } else { Ok(self.shared.version() > self.seen) }
    }

    /// Marks the value as not seen.
    pub fn mark_changed(&mut self) {
        self.seen = 0;
    }

    /// Marks the value as seen.
    pub fn mark_unchanged(&mut self) {
        self.seen = self.shared.version();
    }

    /// Returns whether both receivers belong to one channel.
    #[must_use]
    pub fn same_channel(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }
}

impl<T> Shared<T> {
    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn borrow(&self, seen: u64) -> Ref<'_, T> {
        let value = self.value.read().unwrap_or_else(PoisonError::into_inner);
        let version = self.version();
        Ref { value, version, has_changed: version > seen }
    }

    fn version_after(&self, seen: u64) -> impl Future<Output = Result<u64, RecvError>> {
        wait_until(
            &self.state,
            |state| &mut state.awaiting_change,
            move |state| match self.version() {
                version if version > seen => Some(Ok(version)),
                _ => (state.senders == 0).then_some(Err(RecvError(()))),
            },
        )
    }
}

impl<T> Ref<'_, T> {
    /// Returns whether the receiver had not seen this value before.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }
}

impl<T> std::ops::Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.lock().senders += 1;
        Self(self.0.clone())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.state.lock().receivers += 1;
        Self { shared: self.shared.clone(), seen: self.seen }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        update(&self.0.state, |state, wakers| {
            state.senders -= 1;
            if state.senders == 0 {
                state.awaiting_change.wake_all(wakers);
            }
        });
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        update(&self.shared.state, |state, wakers| {
            state.receivers -= 1;
            if state.receivers == 0 {
                state.awaiting_close.wake_all(wakers);
            }
        });
    }
}

impl<T: fmt::Debug> fmt::Debug for Ref<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

debug_by_name!(Sender<T>, Receiver<T>);
