//! Changes the state of a channel or a lock, and waits for such changes.
//!
//! Waking a task, or dropping a waker or a value, can run any code, which might use the same channel. So none of that happens under the lock.

use crate::executor::Lock;
use crate::executor::cooperation::poll_cooperatively;
use crate::executor::ticket_queue::{Ticket, TicketQueue};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// The wakers that are woken or dropped once the lock has been released.
#[derive(Default)]
pub(super) struct Wakers {
    first: Option<Waker>,
    others: Vec<Waker>,
    discarded: Option<Waker>,
}

/// The tasks that wait for the same change.
#[derive(Default)]
pub(super) struct Waiters(TicketQueue<Waker>);

/// The place of a future in a queue of the state. It is withdrawn on drop.
struct Place<'a, S, W: Fn(&mut S, Ticket, &mut Wakers)> {
    state: &'a Lock<S>,
    ticket: Option<Ticket>,
    withdraw: W,
}

impl Wakers {
    #[inline]
    pub(super) fn wake(&mut self, waker: impl Into<Option<Waker>>) {
        match waker.into() {
            Some(waker) if self.first.is_some() => self.others.push(waker),
            Some(waker) => self.first = Some(waker),
            None => {}
        }
    }

    /// There is room for one such waker.
    #[inline]
    pub(super) fn discard(&mut self, waker: Option<Waker>) {
        self.discarded = waker;
    }

    /// Stores the waker of the only task that may wait for something.
    #[inline]
    pub(super) fn register(&mut self, slot: &mut Option<Waker>, waker: &Waker) {
        match slot {
            Some(known) => self.refresh(known, waker),
            None => *slot = Some(waker.clone()),
        }
    }

    #[inline]
    pub(super) fn refresh(&mut self, known: &mut Waker, waker: &Waker) {
        if !known.will_wake(waker) {
            self.discard(Some(std::mem::replace(known, waker.clone())));
        }
    }
}

impl Waiters {
    /// Adds a task, unless it is still waiting.
    #[inline]
    pub(super) fn register(&mut self, ticket: &mut Option<Ticket>, waker: &Waker, wakers: &mut Wakers) {
        match ticket.and_then(|ticket| self.0.get_mut(ticket)) {
            Some(known) => wakers.refresh(known, waker),
            None => *ticket = Some(self.0.push(waker.clone())),
        }
    }

    #[inline]
    pub(super) fn withdraw(&mut self, ticket: Ticket, wakers: &mut Wakers) {
        wakers.discard(self.0.withdraw(ticket));
    }

    #[inline]
    pub(super) fn wake_all(&mut self, wakers: &mut Wakers) {
        while let Some((_, waker)) = self.0.pop_front() {
            wakers.wake(waker);
        }
    }
}

/// Changes the state under its lock, and then wakes the tasks that `change` has chosen.
#[inline(always)]
pub(super) fn update<S, R>(state: &Lock<S>, change: impl FnOnce(&mut S, &mut Wakers) -> R) -> R {
    let mut wakers = Wakers::default();
    let result = change(&mut state.lock(), &mut wakers);
    let Wakers { first, others, discarded: _ } = wakers;
    if let Some(first) = first {
        first.wake();
        if !others.is_empty() {
            wake_each(others);
        }
    }
    result
}

#[inline(never)]
fn wake_each(wakers: Vec<Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}

/// Calls `poll` under the lock until it is ready. To wait, it joins a queue and stores its ticket. If it still has the ticket when it is
/// ready or dropped, that is passed to `withdraw`.
#[inline]
pub(super) fn wait<S, R>(
    state: &Lock<S>,
    mut poll: impl FnMut(&mut S, &mut Option<Ticket>, &Waker, &mut Wakers) -> Poll<R>,
    withdraw: impl Fn(&mut S, Ticket, &mut Wakers),
) -> impl Future<Output = R> {
    let mut place = Place { state, ticket: None, withdraw };
    poll_fn(move |cx| {
        let Place { state, ticket, withdraw } = &mut place;
        poll_cooperatively(cx, |cx| {
            update(state, |state, wakers| {
                let result = poll(state, ticket, cx.waker(), wakers);
                if let Some(ticket) = ticket.take_if(|_| result.is_ready()) {
                    withdraw(state, ticket, wakers);
                }
                result
            })
        })
    })
}

/// Waits among the state's `waiters` until `check` has a result.
#[inline]
pub(super) fn wait_until<S, R>(
    state: &Lock<S>,
    waiters: impl Fn(&mut S) -> &mut Waiters + Copy,
    mut check: impl FnMut(&mut S) -> Option<R>,
) -> impl Future<Output = R> {
    wait(
        state,
        move |state, ticket, waker, wakers| {
            check(state).map(Poll::Ready).unwrap_or_else(|| {
                waiters(state).register(ticket, waker, wakers);
                Poll::Pending
            })
        },
        move |state, ticket, wakers| waiters(state).withdraw(ticket, wakers),
    )
}

impl<S, W: Fn(&mut S, Ticket, &mut Wakers)> Drop for Place<'_, S, W> {
    #[inline]
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            update(self.state, |state, wakers| (self.withdraw)(state, ticket, wakers));
        }
    }
}

/// Blocks this thread until a future is ready.
pub(super) fn block<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Arc::new(Unpark(thread::current())).into();
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
