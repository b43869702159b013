//! A channel for one value, such as the reply to a request. Await the receiver itself, which fails if the sender was dropped.

use super::formats::debug_by_name;
use super::waiting::{Wakers, block, update};
use crate::executor::Lock;
use error::{RecvError, TryRecvError};
use reactor::SplitArc;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// The errors of a one-shot channel.
pub mod error {
    pub use crate::sync::errors::RecvError;

    /// The reason why there is no value.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum TryRecvError {
        /// The value has not been sent yet.
        Empty,
        /// The value will never be sent, or has already been received.
        Closed,
    }

    crate::sync::errors::messages!(TryRecvError { Self::Empty => "channel empty", Self::Closed => "channel closed" });
}

/// Sends the value of a [`channel`].
pub struct Sender<T>(Option<Shared<T>>);

/// The future of the value of a [`channel`]. Dropping it closes the channel.
pub struct Receiver<T>(Option<Shared<T>>);

/// Each side gives up its reference when it is done. The state is then empty, so nothing leaks.
type Shared<T> = SplitArc<(), Lock<State<T>>>;

struct State<T> {
    value: Option<T>,
    /// Whether no further value can be sent. A closed channel has no wakers.
    is_closed: bool,
    sender: Option<Waker>,
    receiver: Option<Waker>,
}

/// Creates a channel for one value.
#[must_use]
#[inline]
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let state = State { value: None, is_closed: false, sender: None, receiver: None };
    let [sender, receiver] = Shared::pair((), Lock::new(state));
    (Sender(Some(sender)), Receiver(Some(receiver)))
}

impl<T> Sender<T> {
    /// Sends the value without waiting.
    ///
    /// # Errors
    /// Returns the value if the receiver is closed or dropped.
    #[inline]
    pub fn send(mut self, value: T) -> Result<(), T> {
        let Some(shared) = self.0.take() else { return Err(value) };
        update(shared.body(), |state, wakers| {
            if state.is_closed {
                return Err(value);
            }
            state.value = Some(value);
            state.close_by_sender(wakers);
            Ok(())
        })
    }

    /// Waits until the receiver is closed or dropped.
    pub async fn closed(&mut self) {
        poll_fn(|cx| self.poll_closed(cx)).await;
    }

    /// Like [`closed`](Self::closed), for the implementation of a future.
    pub fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(shared) = &self.0 else { return Poll::Ready(()) };
        update(shared.body(), |state, wakers| {
            if state.is_closed {
                return Poll::Ready(());
            }
            wakers.register(&mut state.sender, cx.waker());
            Poll::Pending
        })
    }

    /// Returns whether the receiver is closed or dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| shared.body().lock().is_closed)
    }
}

impl<T> Receiver<T> {
    /// Takes the value without waiting.
    ///
    /// # Errors
    /// Fails if there is no value.
    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        match self.receive(None) {
            Poll::Ready(value) => value.ok_or(TryRecvError::Closed),
            Poll::Pending => Err(TryRecvError::Empty),
        }
    }

    /// Blocks this thread until the value arrives. On a core, that stops all tasks, so call it only on other threads.
    ///
    /// # Errors
    /// Fails if the sender was dropped.
    pub fn blocking_recv(self) -> Result<T, RecvError> {
        block(self)
    }

    /// Makes a later send fail. A value that has been sent can still be received.
    pub fn close(&mut self) {
        if let Some(shared) = &self.0 {
            update(shared.body(), State::close_by_receiver);
        }
    }

    /// Returns whether the channel holds no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| shared.body().lock().value.is_none())
    }

    /// Returns whether the receiver has returned its value, or has reported that there will be none.
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    fn receive(&mut self, waker: Option<&Waker>) -> Poll<Option<T>> {
        let Some(shared) = &mut self.0 else { return Poll::Ready(None) };
        let value = match shared.body_mut() {
            // The sender is gone, so no lock is needed.
            Some(state) => state.get_mut().value.take(),
            None => std::task::ready!(update(shared.body(), |state, wakers| {
                if state.is_closed {
                    return Poll::Ready(state.value.take());
                }
                waker.inspect(|waker| wakers.register(&mut state.receiver, waker));
                Poll::Pending
            })),
        };
        self.0 = None;
        Poll::Ready(value)
    }
}

impl<T> State<T> {
    #[inline]
    fn close_by_sender(&mut self, wakers: &mut Wakers) {
        self.is_closed = true;
        wakers.wake(self.receiver.take());
        wakers.discard(self.sender.take());
    }

    fn close_by_receiver(&mut self, wakers: &mut Wakers) {
        self.is_closed = true;
        wakers.wake(self.sender.take());
        wakers.discard(self.receiver.take());
    }
}

impl<T> Future for Receiver<T> {
    type Output = Result<T, RecvError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.receive(Some(cx.waker())).map(|value| value.ok_or(RecvError(())))
    }
}

impl<T> Drop for Sender<T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            update(shared.body(), State::close_by_sender);
        }
    }
}

impl<T> Drop for Receiver<T> {
    #[inline]
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            let _value = update(shared.body(), |state, wakers| {
                state.close_by_receiver(wakers);
                state.value.take()
            });
        }
    }
}

debug_by_name!(Sender<T>, Receiver<T>);
