//! Futures that wait for a time, or that end early.

use super::group::Group;
use super::local_core::LocalCore;
use super::timers::Registration;
use machine::Instant;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// A future that completes at a deadline. It is `Send`, because it uses the timers of whichever core polls it.
#[derive(Debug)]
pub(crate) struct Timer {
    deadline: Instant,
    registration: Option<Registration>,
}

impl Timer {
    #[inline]
    pub(crate) fn new(deadline: Instant) -> Self {
        Self { deadline, registration: None }
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Changes the deadline. A task of this core that waits for the timer need not poll it again.
    #[inline]
    pub(crate) fn reset(&mut self, deadline: Instant) {
        let registration = self.registration.filter(Registration::has_entry);
        self.registration = registration.and_then(|registration| {
            LocalCore::with_current(|core| core.timers.reset(registration, deadline))?
        });
        self.deadline = deadline;
    }

    #[inline]
    fn cancel(&mut self) -> Option<Waker> {
        let registration = self.registration.take().filter(Registration::has_entry)?;
        LocalCore::with_current(|core| core.timers.cancel(registration))?
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        LocalCore::current().timers.poll(self.deadline, &mut self.registration, cx.waker())
    }
}

impl Drop for Timer {
    #[inline]
    fn drop(&mut self) {
        if self.registration.is_some() {
            self.cancel();
        }
    }
}

/// Lets the other tasks run, and soon also the sockets and the timers.
#[inline]
pub(crate) fn yield_now() -> impl Future<Output = ()> {
    Yield { has_yielded: false, timer: None }
}

struct Yield {
    has_yielded: bool,
    timer: Option<Box<Timer>>,
}

impl Future for Yield {
    type Output = ();

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if !std::mem::replace(&mut self.has_yielded, true) {
            let core = LocalCore::current();
            // Simulated time passes only while tasks sleep. A group would lose its share if its tasks slept.
            if !core.is_simulated || Group::current_id().is_some() {
                core.defer(cx.waker());
                return Poll::Pending;
            }
            self.timer = Some(Box::new(Timer::new(core.now().at)));
        }
        self.timer.as_mut().map_or(Poll::Ready(()), |timer| Pin::new(timer).poll(cx))
    }
}

/// Returns the output of `future`, or `None` if `interruption` completes while `future` waits.
pub(crate) fn unless<F: Future>(
    mut interruption: Pin<&mut impl Future<Output = ()>>,
    mut future: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => interruption.as_mut().poll(cx).map(|()| None),
    })
}
