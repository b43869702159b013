//! Futures that wait for a time, or that end early.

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
    pub(crate) fn new(deadline: Instant) -> Self {
        Self { deadline, registration: None }
    }

    /// Changes the deadline. A task of this core that waits for the timer need not poll it again.
    pub(crate) fn reset(&mut self, deadline: Instant) {
        self.registration = self.cancel().map(|waker| LocalCore::current().timers.register(deadline, waker));
        self.deadline = deadline;
    }

    fn cancel(&mut self) -> Option<Waker> {
        let registration = self.registration.take()?;
        LocalCore::try_current()?.timers.cancel(self.deadline, registration)
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        LocalCore::current().timers.poll(self.deadline, &mut self.registration, cx.waker())
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.cancel();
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
