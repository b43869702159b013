//! A barrier at which cores wait for each other during startup. Unlike the standard library's barrier, it can be
//! aborted when a core will never arrive.

use crate::lifecycle::fatal::ExitError;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// A single-use barrier for a fixed number of cores.
pub(crate) struct Barrier {
    cores: usize,
    state: Mutex<State>,
    changed: Condvar,
    /// Mirrors `state.given_up`, so that it can be read without the lock.
    is_given_up: AtomicBool,
}

#[derive(Default)]
struct State {
    arrived: usize,
    given_up: Option<ExitError>,
}

impl Barrier {
    pub(crate) fn new(cores: usize) -> Self {
        let (state, changed) = (Mutex::default(), Condvar::new());
        Self { cores, state, changed, is_given_up: AtomicBool::new(false) }
    }

    /// Waits until every core has arrived.
    ///
    /// # Errors
    /// Returns the reason if the barrier was aborted.
    pub(crate) fn wait(&self) -> Result<(), ExitError> {
        let mut state = self.state();
        state.arrived += 1;
        self.changed.notify_all();
        while state.given_up.is_none() && state.arrived < self.cores {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.given_up.clone().map_or(Ok(()), Err)
    }

    /// Waits for the other cores if this core's step has succeeded, and otherwise aborts the barrier.
    ///
    /// # Errors
    /// Returns the first error of any core.
    pub(crate) fn pass<T>(&self, step: Result<T, ExitError>) -> Result<T, ExitError> {
        let value = step.map_err(|error| self.give_up(error.clone()).unwrap_or(error))?;
        self.wait().map(|()| value)
    }

    /// Aborts the barrier, releases all waiting cores, and returns the reason that they receive. If the barrier is
    /// aborted several times, the first reason is kept. If all cores have already arrived, does nothing and returns
    /// `None`.
    pub(crate) fn give_up(&self, why: ExitError) -> Option<ExitError> {
        let mut state = self.state();
        if state.arrived == self.cores {
            return None;
        }
        self.is_given_up.store(true, Ordering::Relaxed);
        self.changed.notify_all();
        Some(state.given_up.get_or_insert(why).clone())
    }

    /// Whether the barrier was aborted, in which case cores can skip their remaining startup work.
    pub(crate) fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
