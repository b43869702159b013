//! Detects when the transactions and runs that this core has begun so far have ended, on whichever core they are by then.
//!
//! Each of them holds a reference to the *generation* in which it began, so a generation has ended once nothing refers to it.

use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use std::sync::{Arc, Weak};

/// No message announces the end of a generation, so a core checks for it at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

pub(super) type Generation = Arc<()>;

#[derive(Debug, Default)]
pub(crate) struct Generations {
    current: Generation,
    earlier: Vec<Weak<()>>,
}

/// Waits for the end of the work that was in progress at some moment.
#[derive(Debug)]
pub(crate) struct Drain(Vec<Weak<()>>);

impl Generations {
    /// Counts a transaction or a run as running until it is dropped, unless it has begun on another core.
    #[inline]
    pub(super) fn join(&self, generation: &mut Option<Generation>) {
        generation.get_or_insert_with(|| self.current.clone());
    }

    /// Begins a new generation, and returns the drain of all earlier ones.
    pub(crate) fn begin_drain(&mut self) -> Drain {
        self.earlier.push(Arc::downgrade(&core::mem::take(&mut self.current)));
        self.earlier.retain(is_running);
        Drain(self.earlier.clone())
    }
}

impl Drain {
    /// Whether the work has ended. If not, a timer causes another turn, at whose end the caller must check again.
    pub(crate) fn poll(&self, cx: &mut impl DhtContext) -> bool {
        let has_ended = !self.0.iter().any(is_running);
        if !has_ended {
            cx.set_timer(Timer::Drain.id(), CHECK_INTERVAL);
        }
        has_ended
    }
}

fn is_running(generation: &Weak<()>) -> bool {
    generation.strong_count() > 0
}
