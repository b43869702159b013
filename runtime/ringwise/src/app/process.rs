//! The state that all cores of an app share about their process: the listeners for signals, and the unfinished main tasks.

use machine::id::Key;
use machine::{CoreId, Slab};
use reactor::Signals;
use reactor::signal_numbers::{SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGPIPE, SIGTERM, SIGURG, SIGWINCH};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{io, mem};

/// The signals that do not end a Rust program by default.
const HARMLESS: [i32; 5] = [SIGCHLD, SIGCONT, SIGPIPE, SIGURG, SIGWINCH];

/// A real or simulated process. Clones refer to the same one.
#[derive(Clone, Default)]
pub(crate) struct Process {
    state: Arc<Mutex<State>>,
    are_mains_cancelled: Arc<AtomicBool>,
    /// A simulated process has no real signals.
    real: Option<Signals>,
}

#[derive(Default)]
struct State {
    listeners: Slab<Listener>,
    /// The signals that have had a listener.
    caught: BTreeSet<i32>,
    policy: Policy,
    termination: Termination,
    unfinished_mains: usize,
    /// `None` until a main task starts.
    running_mains: Option<usize>,
    /// Whether the shutdown of core 0 waits only for streams that have moved to other cores.
    awaits_only_moved_streams: bool,
    /// The cores whose shutdown waits for the main tasks.
    waiting_cores: BTreeMap<CoreId, Waker>,
}

/// A guard that a main task holds until it ends.
pub(crate) struct RunningMain(Process);

/// The signals on which the runtime itself acts.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Policy {
    /// SIGTERM and SIGINT begin the shutdown, and SIGHUP is harmless.
    #[default]
    Server,
    /// SIGTERM and SIGINT begin the shutdown.
    Terminations,
    Nothing,
}

/// Whether a signal has begun the shutdown, and whether it had a listener.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Termination {
    #[default]
    None,
    Unhandled,
    Handled(i32),
}

struct Listener {
    signal: i32,
    /// The effect of a signal that the listener has not received yet.
    pending: Option<Effect>,
    waker: Option<Waker>,
}

/// The effect of a signal on the process as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    ShutDown,
    Kill,
}

impl Process {
    /// Returns a real process, and the signals for its run.
    pub(super) fn real() -> (Self, Signals) {
        let observer = Self::default();
        let state = observer.state.clone();
        let signals = Signals::new(move |signal| _ = observer.deliver(signal));
        (Self { state, real: Some(signals.clone()), ..Self::default() }, signals)
    }

    /// Returns the process of a simulated core that is starting. The simulator starts the cores of a node together and in order.
    pub(super) fn simulated(core: CoreId) -> Self {
        thread_local!(static STARTING: RefCell<Process> = RefCell::default());
        if core == CoreId(0) {
            STARTING.take();
        }
        STARTING.with_borrow(Self::clone)
    }

    /// Records that the signals have their default actions, as under `block_on`.
    pub(crate) fn keep_default_actions(&self) {
        self.state().policy = Policy::Nothing;
    }

    pub(crate) fn shut_down_on_termination(&self) {
        let mut state = self.state();
        if state.policy == Policy::Nothing {
            state.policy = Policy::Terminations;
            if let Some(Err(error)) = self.real.as_ref().map(Signals::shut_down_on_termination) {
                log::warn!("SIGTERM will end the process without a graceful shutdown: {error}");
            }
        }
    }

    /// Returns whether a signal has begun the shutdown, and the program has a listener or its own handler for it.
    pub(super) fn handles_termination(&self) -> bool {
        self.received_termination().is_some()
            || self.real.as_ref().is_some_and(Signals::program_handles_termination)
    }

    /// Returns the signal that has begun the shutdown, if it had a listener.
    pub(crate) fn received_termination(&self) -> Option<i32> {
        match self.state().termination {
            Termination::Handled(signal) => Some(signal),
            Termination::None | Termination::Unhandled => None,
        }
    }

    pub(crate) fn begin_main(&self) -> RunningMain {
        *self.state().running_mains.get_or_insert(0) += 1;
        RunningMain(self.clone())
    }

    pub(super) fn has_main(&self) -> bool {
        self.state().running_mains.is_some()
    }

    /// Returns whether all main tasks have ended or were cancelled. Otherwise, wakes the core when that may have changed.
    pub(super) fn poll_mains(&self, core: CoreId, waker: impl FnOnce() -> Waker) -> bool {
        let mut state = self.state();
        let have_ended = state.running_mains.unwrap_or(0) == 0 || self.are_mains_cancelled();
        if !have_ended {
            state.waiting_cores.entry(core).or_insert_with(waker);
        }
        have_ended
    }

    pub(super) fn set_awaits_only_moved_streams(&self, is_so: bool) {
        if mem::replace(&mut self.state().awaits_only_moved_streams, is_so) != is_so {
            self.wake_waiting_cores();
        }
    }

    pub(super) fn awaits_only_moved_streams(&self) -> bool {
        self.state().awaits_only_moved_streams
    }

    pub(super) fn cancel_mains(&self) {
        self.are_mains_cancelled.store(true, Ordering::SeqCst);
        self.wake_waiting_cores();
    }

    pub(super) fn are_mains_cancelled(&self) -> bool {
        self.are_mains_cancelled.load(Ordering::SeqCst)
    }

    fn wake_waiting_cores(&self) {
        let cores = mem::take(&mut self.state().waiting_cores);
        cores.into_values().for_each(Waker::wake);
    }

    /// Makes a shutdown by a signal a failure until this many more main tasks have succeeded.
    pub(crate) fn add_mains(&self, count: usize) {
        let Some(signals) = &self.real else { return };
        let mut state = self.state();
        state.unfinished_mains += count;
        signals.set_unfinished_job(state.unfinished_mains > 0);
    }

    pub(super) fn main_succeeded(&self) {
        let Some(signals) = &self.real else { return };
        let mut state = self.state();
        state.unfinished_mains -= 1;
        if state.unfinished_mains == 0 {
            signals.set_unfinished_job(false);
        }
    }

    pub(crate) fn add_listener(&self, signal: i32) -> io::Result<Key> {
        // The lock delays the delivery of a caught signal until the listener exists.
        let mut state = self.state();
        match &self.real {
            Some(signals) => signals.catch(signal)?,
            None => reactor::check_catchable(signal)?,
        }
        state.caught.insert(signal);
        Ok(state.listeners.insert(Listener { signal, pending: None, waker: None }))
    }

    pub(crate) fn remove_listener(&self, key: Key) {
        // The waker is dropped after the lock has been released.
        let _listener = self.state().listeners.remove(key);
    }

    pub(crate) fn poll_listener(&self, key: Key, cx: &Context<'_>) -> Poll<Effect> {
        let mut state = self.state();
        let listener = state.listeners.get_mut(key).expect("only its owner removes a listener");
        listener.waker = listener.pending.is_none().then(|| cx.waker().clone());
        listener.pending.take().map_or(Poll::Pending, Poll::Ready)
    }

    /// Wakes the listeners for a signal. In a simulation, the caller must bring about the returned effect.
    pub(crate) fn deliver(&self, signal: i32) -> Effect {
        let mut state = self.state();
        let effect = state.effect_of(signal);
        let mut wakers = Vec::new();
        for (_, listener) in state.listeners.iter_mut().filter(|(_, listener)| listener.signal == signal) {
            listener.pending = Some(effect);
            wakers.push(listener.waker.take());
        }
        if effect == Effect::ShutDown {
            state.termination =
                if wakers.is_empty() { Termination::Unhandled } else { Termination::Handled(signal) };
        }
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
        effect
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RunningMain {
    fn drop(&mut self) {
        *self.0.state().running_mains.as_mut().expect("this task has started") -= 1;
        self.0.wake_waiting_cores();
    }
}

impl State {
    fn effect_of(&self, signal: i32) -> Effect {
        match (signal, self.policy) {
            (SIGTERM | SIGINT, Policy::Server | Policy::Terminations) => match self.termination {
                Termination::None => Effect::ShutDown,
                Termination::Unhandled | Termination::Handled(_) => Effect::Kill,
            },
            (SIGHUP, Policy::Server) => Effect::None,
            _ if self.caught.contains(&signal) || HARMLESS.contains(&signal) => Effect::None,
            _ => Effect::Kill,
        }
    }
}
