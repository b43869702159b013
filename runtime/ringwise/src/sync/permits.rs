//! A number of permits and the queue of the tasks that wait for them. It is the state of a semaphore or a lock, and the room of a channel.

use super::errors::{AcquireError, TryAcquireError};
use super::waiting::{Wakers, update};
use crate::executor::Lock;
use crate::executor::cooperation::{poll_cooperatively, try_cooperatively};
use crate::executor::ticket_queue::{Ticket, TicketQueue};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The limit of tokio.
pub(super) const PERMITS_MAX: usize = usize::MAX >> 3;

pub(super) struct Permits {
    /// The permits that nobody has. While a task waits, they are saved up for it.
    free: usize,
    is_closed: bool,
    /// The number of permits that each task needs. A task that is no longer in the queue has got them.
    waiting: TicketQueue<(usize, Waker)>,
}

/// Permits that are returned on drop.
pub(super) struct Held<P: Deref<Target = Lock<Permits>>> {
    pub(super) pool: P,
    pub(super) count: usize,
}

/// Keeps the permits of a lock alive for an owned guard.
pub(super) struct PermitsOf<L: ?Sized>(pub(super) Arc<L>);

impl Permits {
    #[track_caller]
    pub(super) const fn new(count: usize) -> Self {
        assert!(count <= PERMITS_MAX, "the number of permits must not exceed `usize::MAX >> 3`");
        Self { free: count, is_closed: false, waiting: TicketQueue::new() }
    }

    pub(super) fn free(&self) -> usize {
        self.free
    }

    /// Returns the number of permits that a task could take at once.
    #[inline]
    pub(super) fn available(&self) -> usize {
        if self.waiting.is_empty() { self.free } else { 0 }
    }

    #[inline]
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    #[inline]
    pub(super) fn try_take(&mut self, count: usize) -> Result<(), TryAcquireError> {
        if self.is_closed {
            return Err(TryAcquireError::Closed);
        } else if count > self.available() {
            return Err(TryAcquireError::NoPermits);
        }
        self.free -= count;
        Ok(())
    }

    /// After an error, the caller must [withdraw](Self::withdraw) its ticket.
    #[inline(always)]
    pub(super) fn poll_take(
        &mut self,
        count: usize,
        ticket: &mut Option<Ticket>,
        waker: &Waker,
        wakers: &mut Wakers,
    ) -> Poll<Result<(), AcquireError>> {
        if ticket.is_none() && self.try_take(count).is_ok() {
            return Poll::Ready(Ok(()));
        }
        self.poll_queued(count, ticket, waker, wakers)
    }

    fn poll_queued(
        &mut self,
        count: usize,
        ticket: &mut Option<Ticket>,
        waker: &Waker,
        wakers: &mut Wakers,
    ) -> Poll<Result<(), AcquireError>> {
        if self.is_closed {
            return Poll::Ready(Err(AcquireError(())));
        }
        match *ticket {
            None => *ticket = Some(self.waiting.push((count, waker.clone()))),
            Some(place) if let Some((_, known)) = self.waiting.get_mut(place) => wakers.refresh(known, waker),
            Some(_) => {
                *ticket = None;
                return Poll::Ready(Ok(()));
            }
        }
        Poll::Pending
    }

    /// Removes a task from the queue, or passes on the permits that it has got.
    pub(super) fn withdraw(&mut self, count: usize, ticket: Ticket, wakers: &mut Wakers) {
        let waker = self.waiting.withdraw(ticket).map(|(_, waker)| waker);
        self.release(if waker.is_some() { 0 } else { count }, wakers);
        wakers.discard(waker);
    }

    #[inline(always)]
    pub(super) fn release(&mut self, count: usize, wakers: &mut Wakers) {
        self.free += count;
        if !self.waiting.is_empty() {
            self.serve_waiting(wakers);
        }
    }

    fn serve_waiting(&mut self, wakers: &mut Wakers) {
        while self.waiting.front().is_some_and(|(needed, _)| *needed <= self.free && !self.is_closed)
            && let Some((_, (needed, waker))) = self.waiting.pop_front()
        {
            self.free -= needed;
            wakers.wake(waker);
        }
    }

    pub(super) fn close(&mut self, wakers: &mut Wakers) {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.waiting.iter().for_each(|(_, waker)| wakers.wake(waker.clone()));
        }
    }
}

impl<P: Deref<Target = Lock<Permits>>> Held<P> {
    #[inline]
    pub(super) fn try_take(pool: P, count: usize) -> Result<Self, TryAcquireError> {
        pool.lock().try_take(count)?;
        Ok(Self { pool, count })
    }
}

impl<P: Deref<Target = Lock<Permits>>> Drop for Held<P> {
    #[inline(always)]
    fn drop(&mut self) {
        let mut permits = self.pool.lock();
        permits.free += self.count;
        // Only a contended release needs a list of wakers. A task that takes the lock in between sees the queue, and cannot overtake it.
        if !permits.waiting.is_empty() {
            drop(permits);
            serve_waiting(&self.pool);
        }
    }
}

#[inline(never)]
fn serve_waiting(pool: &Lock<Permits>) {
    update(pool, Permits::serve_waiting);
}

/// Waits for permits, which the caller must then keep in a [`Held`].
#[inline(always)]
pub(super) fn take(pool: &Lock<Permits>, count: usize) -> Take<'_> {
    Take { pool, count, ticket: None }
}

/// Unlike [`wait`](super::waiting::wait), this future takes free permits within a few instructions.
pub(super) struct Take<'a> {
    pool: &'a Lock<Permits>,
    count: usize,
    ticket: Option<Ticket>,
}

impl Future for Take<'_> {
    type Output = Result<(), AcquireError>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.ticket.is_none() && try_cooperatively(|| self.pool.lock().try_take(self.count).is_ok()) {
            return Poll::Ready(Ok(()));
        }
        self.poll_slowly(cx)
    }
}

impl Take<'_> {
    #[inline(never)]
    fn poll_slowly(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AcquireError>> {
        poll_cooperatively(cx, |cx| {
            update(self.pool, |permits, wakers| {
                permits.poll_take(self.count, &mut self.ticket, cx.waker(), wakers)
            })
        })
    }

    #[inline(never)]
    fn withdraw(&self, ticket: Ticket) {
        update(self.pool, |permits, wakers| permits.withdraw(self.count, ticket, wakers));
    }
}

impl Drop for Take<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.withdraw(ticket);
        }
    }
}
