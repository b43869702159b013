//! The state that all cores share about their process: the listeners for signals, the unfinished main tasks and the shutdown.

use super::shutdown::Board;
use machine::id::Key;
use machine::{CoreId, Slab};
use reactor::Signals;
use reactor::signal_numbers::{SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGPIPE, SIGTERM, SIGURG, SIGWINCH};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The signals that do not end a Rust program by default.
const HARMLESS: [i32; 5] = [SIGCHLD, SIGCONT, SIGPIPE, SIGURG, SIGWINCH];

/// A real or simulated process. Clones refer to the same one.
#[derive(Clone, Default)]
pub(crate) struct Process {
    state: Arc<Mutex<State>>,
    board: Arc<Board>,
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
    /// Whether a main task has started.
    has_main: bool,
}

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
    pub(crate) fn real() -> (Self, Signals) {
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

    pub(crate) fn begin_main(&self) {
        self.state().has_main = true;
    }

    pub(super) fn has_main(&self) -> bool {
        self.state().has_main
    }

    pub(super) fn board(&self) -> &Arc<Board> {
        &self.board
    }

    /// Makes a shutdown by a signal a failure until this many more main tasks have succeeded.
    pub(crate) fn add_mains(&self, count: usize) {
        let Some(signals) = &self.real else { return };
        let mut state = self.state();
        state.unfinished_mains += count;
        signals.set_unfinished_job(state.unfinished_mains > 0);
    }

    pub(crate) fn main_succeeded(&self) {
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
