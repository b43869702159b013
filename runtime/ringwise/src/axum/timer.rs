//! Gives hyper the clock and the timers of a core, which are virtual in a simulation.

use crate::time;
use hyper::rt::{Sleep, Timer};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

/// Ten years. hyper adds a timeout to an `Instant`, which must not overflow.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_hours(10 * 365 * 24);

pub(super) struct CoreTimer;

/// hyper postpones its timeout after each request. The core's timer is moved only when it fires too early.
struct LazySleep {
    deadline: time::Instant,
    timer: Pin<Box<time::Sleep>>,
}

impl Timer for CoreTimer {
    fn now(&self) -> Instant {
        time::Instant::now().into_std()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let deadline = time::Instant::from_std(deadline);
        Box::pin(LazySleep { deadline, timer: Box::pin(time::sleep_until(deadline)) })
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        let postponed = time::Instant::from_std(deadline);
        match sleep.as_mut().downcast_mut_pin::<LazySleep>() {
            Some(mut lazy) if lazy.deadline <= postponed => lazy.deadline = postponed,
            Some(_) | None => *sleep = self.sleep_until(deadline),
        }
    }
}

impl Sleep for LazySleep {}

impl Future for LazySleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { deadline, timer } = self.get_mut();
        ready!(timer.as_mut().poll(cx));
        timer.as_mut().reset(*deadline);
        timer.as_mut().poll(cx)
    }
}
