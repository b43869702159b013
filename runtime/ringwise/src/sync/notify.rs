//! Wakes tasks without passing a value.

use super::waiting::{Wakers, update};
use crate::executor::Lock;
use crate::executor::cooperation::poll_cooperatively;
use crate::executor::ticket_queue::{Ticket, TicketQueue};
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

/// Wakes tasks without passing a value, for example after a change of some shared state.
#[derive(Default)]
pub struct Notify {
    state: Lock<State>,
    /// The number of calls of `notify_waiters`. It changes only under the lock.
    broadcasts: AtomicU64,
}

#[derive(Default)]
struct State {
    has_permit: bool,
    waiting: TicketQueue<Waker>,
    /// The futures that `notify_one` has woken, and that have not completed yet.
    chosen: TicketQueue<()>,
}

/// The future of [`Notify::notified`]. If it is dropped after `notify_one` has chosen it, the notification goes to the next task.
#[must_use = "a notification does nothing unless it is awaited"]
pub struct Notified<'a> {
    notify: &'a Notify,
    broadcasts: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    New,
    Waiting(Ticket),
    Done,
}

impl Notify {
    /// Creates a `Notify` without a stored notification.
    #[must_use]
    pub const fn new() -> Self {
        let state = State { has_permit: false, waiting: TicketQueue::new(), chosen: TicketQueue::new() };
        Self { state: Lock::new(state), broadcasts: AtomicU64::new(0) }
    }

    /// Waits for a notification. The future receives [`notify_waiters`](Self::notify_waiters) from its creation on, and joins the queue
    /// for [`notify_one`](Self::notify_one) at its first poll.
    #[inline]
    pub fn notified(&self) -> Notified<'_> {
        Notified { notify: self, broadcasts: self.broadcasts.load(Ordering::SeqCst), stage: Stage::New }
    }

    /// Wakes the task that has waited longest. If no task waits, it stores the notification for the next one. At most one is stored.
    #[inline]
    pub fn notify_one(&self) {
        update(&self.state, State::notify_one);
    }

    /// Completes all futures that exist now, and stores nothing.
    pub fn notify_waiters(&self) {
        update(&self.state, |state, wakers| {
            self.broadcasts.fetch_add(1, Ordering::SeqCst);
            while let Some((_, waker)) = state.waiting.pop_front() {
                wakers.wake(waker);
            }
        });
    }
}

impl State {
    #[inline(always)]
    fn notify_one(&mut self, wakers: &mut Wakers) {
        match self.waiting.pop_front() {
            Some((ticket, waker)) => {
                self.chosen.push_with(ticket, ());
                wakers.wake(waker);
            }
            None => self.has_permit = true,
        }
    }
}

impl Notified<'_> {
    /// Joins the queue without waiting, and returns whether the future is ready. If several tasks consume the same state, each calls this
    /// before it checks the state. Two notifications could otherwise be stored as one.
    pub fn enable(mut self: Pin<&mut Self>) -> bool {
        self.check(None)
    }

    #[inline]
    fn check(&mut self, waker: Option<&Waker>) -> bool {
        self.stage = update(&self.notify.state, |state, wakers| match self.stage {
            Stage::New if self.notify.broadcasts.load(Ordering::SeqCst) != self.broadcasts => Stage::Done,
            Stage::New if std::mem::take(&mut state.has_permit) => Stage::Done,
            Stage::New => Stage::Waiting(state.waiting.push(waker.unwrap_or(Waker::noop()).clone())),
            Stage::Waiting(ticket) => match state.waiting.get_mut(ticket) {
                Some(known) => {
                    waker.inspect(|waker| wakers.refresh(known, waker));
                    self.stage
                }
                None => {
                    state.chosen.withdraw(ticket);
                    Stage::Done
                }
            },
            Stage::Done => Stage::Done,
        });
        self.stage == Stage::Done
    }
}

impl Future for Notified<'_> {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        poll_cooperatively(
            cx,
            |cx| if self.check(Some(cx.waker())) { Poll::Ready(()) } else { Poll::Pending },
        )
    }
}

impl Drop for Notified<'_> {
    #[inline]
    fn drop(&mut self) {
        let Stage::Waiting(ticket) = self.stage else { return };
        update(&self.notify.state, |state, wakers| {
            wakers.discard(state.waiting.withdraw(ticket));
            if state.chosen.withdraw(ticket).is_some() {
                state.notify_one(wakers);
            }
        });
    }
}

impl fmt::Debug for Notify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notify").finish_non_exhaustive()
    }
}

impl fmt::Debug for Notified<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Notified").field(&self.stage).finish()
    }
}
