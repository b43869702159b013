//! The methods with which a task waits for a time.

use super::handle::Core;
use super::timers::Registration;
use machine::Instant;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

impl<S: 'static> Core<S> {
    /// Waits for at least this long, counted from the call. Dropping the future releases its timer.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<S> {
        Timer::new(self.read_clock() + duration)
    }

    /// Like [`sleep`](Self::sleep), until a [time](Self::now). A loop that adds a period to its last deadline does not drift.
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + use<S> {
        Timer::new(deadline)
    }

    /// Lets the other tasks and the sockets of this core run. Call it every millisecond or so in a long computation.
    pub async fn yield_now(&self) {
        self.sleep(Duration::ZERO).await;
    }
}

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
        self.registration = self.cancel().map(|waker| Core::current().timers().register(deadline, waker));
        self.deadline = deadline;
    }

    fn cancel(&mut self) -> Option<Waker> {
        let registration = self.registration.take()?;
        Core::try_current()?.timers().cancel(self.deadline, registration)
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Core::current().timers().poll(self.deadline, &mut self.registration, cx.waker())
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.cancel();
    }
}
