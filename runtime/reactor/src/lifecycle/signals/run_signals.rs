//! The signals of one run. A thread watches the handler's counts, and passes each signal to the run's observer and main thread.

use super::handler::{self, Caught};
use super::mask;
use crate::lifecycle::fatal::{ExitError, ExitOnPanic};
use flume::{Receiver, Sender};
use libc::{SIGHUP, SIGINT, SIGPIPE, SIGTERM};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::{io, iter, mem, process};

const TERMINATIONS: [i32; 2] = [SIGTERM, SIGINT];

/// The signals that one run catches. A new value catches none, and has no thread. Clones refer to the same run.
#[derive(Clone)]
pub struct Signals(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    observer: Box<dyn Fn(i32) + Send + Sync>,
    to_main_thread: Sender<i32>,
    commands: Receiver<i32>,
    has_unfinished_job: AtomicBool,
}

#[derive(Default)]
struct State {
    watched: BTreeMap<i32, Watched>,
    caught: Vec<Caught>,
    /// The thread ends when its handle has been taken.
    thread: Option<JoinHandle<()>>,
}

struct Watched {
    /// The count up to which the thread has passed the signal on.
    passed_on: u64,
    /// The count at which the signal became a command for the main thread.
    command_since: Option<u64>,
}

impl Signals {
    /// `observer` receives each caught signal on the signal thread, before the main thread acts on it.
    pub fn new(observer: impl Fn(i32) + Send + Sync + 'static) -> Self {
        let (to_main_thread, commands) = flume::unbounded();
        Self(Arc::new(Shared {
            state: Mutex::default(),
            observer: Box::new(observer),
            to_main_thread,
            commands,
            has_unfinished_job: AtomicBool::new(false),
        }))
    }

    /// Catches a signal until the run ends.
    ///
    /// # Errors
    /// Fails if the signal cannot be caught, or if the signal thread cannot be started.
    pub fn catch(&self, signal: i32) -> io::Result<()> {
        self.watch(signal, false)
    }

    /// Makes SIGTERM and SIGINT begin a graceful shutdown. A second signal ends the process.
    ///
    /// # Errors
    /// Fails if the signal thread cannot be started.
    pub fn shut_down_on_termination(&self) -> Result<(), ExitError> {
        self.obey(&TERMINATIONS)
    }

    /// Returns the signal that has requested the shutdown, if any.
    #[must_use]
    pub fn termination(&self) -> Option<i32> {
        let state = self.state();
        TERMINATIONS.into_iter().find(|signal| {
            let since = state.watched.get(signal).and_then(|watched| watched.command_since);
            since.is_some_and(|since| handler::arrivals(*signal) > since)
        })
    }

    /// Returns whether a signal has requested the shutdown, and the program has its own handler for that signal.
    #[must_use]
    pub fn program_handles_termination(&self) -> bool {
        self.termination().is_some_and(handler::has_other_handler)
    }

    /// Records whether the program has a job to finish, so that a shutdown by a signal is no success. A hot upgrade clears this.
    pub fn set_unfinished_job(&self, is_unfinished: bool) {
        self.0.has_unfinished_job.store(is_unfinished, Ordering::SeqCst);
    }

    /// Returns the value from [`set_unfinished_job`](Self::set_unfinished_job).
    #[must_use]
    pub fn has_unfinished_job(&self) -> bool {
        self.0.has_unfinished_job.load(Ordering::SeqCst)
    }

    /// If a signal has interrupted the program's job, ends the process by the default action of that signal.
    pub fn die_if_interrupted(&self) {
        let Some(signal) = self.termination().filter(|_| self.has_unfinished_job()) else { return };
        mask::unblock(&[signal]);
        // SAFETY: both calls take only integers.
        unsafe {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
        // The kernel discards the signal if this process is PID 1.
        process::exit(128 + signal);
    }

    /// Keeps SIGHUP and SIGPIPE from ending a server. They are caught, because child processes would inherit `SIG_IGN`.
    pub(crate) fn survive_disconnections(&self, ends_on_hangup: bool) -> Result<(), ExitError> {
        let signals = iter::once(SIGPIPE).chain((!ends_on_hangup).then_some(SIGHUP));
        let mut fatal = signals.filter(|signal| !handler::is_ignored(*signal));
        fatal.try_for_each(|signal| self.catch(signal)).map_err(cannot_start)
    }

    /// Catches these signals, and passes them to the main thread.
    pub(crate) fn obey(&self, signals: &[i32]) -> Result<(), ExitError> {
        signals.iter().try_for_each(|signal| self.watch(*signal, true)).map_err(cannot_start)
    }

    pub(crate) fn commands(&self) -> &Receiver<i32> {
        &self.0.commands
    }

    /// Calls `start`, which starts this program again. The new process inherits the main thread's signals as blocked, so that they
    /// stay pending until it can handle them.
    pub(crate) fn block_for_successor<T>(&self, start: impl FnOnce() -> T) -> T {
        mask::with_blocked(&self.obeyed(), start)
    }

    /// Undoes the previous process's [`block_for_successor`](Self::block_for_successor) in this thread, for SIGTERM, SIGINT and `others`.
    pub(crate) fn unblock_inherited(others: &[i32]) {
        mask::unblock(&TERMINATIONS);
        mask::unblock(others);
    }

    /// Calls `exec` unless a shutdown has been requested. A command that arrives after that check stays pending for the new program.
    pub(crate) fn exec_unless_terminated<T>(&self, exec: impl FnOnce() -> T) -> Option<T> {
        self.block_for_successor(|| {
            self.stop_thread();
            handler::set_keeps_pending(&self.obeyed(), true);
            let failure = self.termination().is_none().then(exec);
            handler::set_keeps_pending(&self.obeyed(), false);
            failure
        })
    }

    /// Ends the signal thread, and gives the signals back to the program.
    pub(crate) fn release(&self) {
        self.stop_thread();
        self.state().caught.clear();
    }

    fn obeyed(&self) -> Vec<i32> {
        self.state()
            .watched
            .iter()
            .filter_map(|(signal, watched)| watched.command_since.and(Some(*signal)))
            .collect()
    }

    fn watch(&self, signal: i32, is_command: bool) -> io::Result<()> {
        handler::check_catchable(signal)?;
        let state = &mut *self.state();
        if state.thread.is_none() {
            let signals = self.clone();
            state.thread =
                Some(thread::Builder::new().name("signals".into()).spawn(move || signals.run_thread())?);
        }
        let count = handler::arrivals(signal);
        let watched = match state.watched.entry(signal) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                state.caught.push(Caught::new(signal)?);
                entry.insert(Watched { passed_on: count, command_since: None })
            }
        };
        if is_command && watched.command_since.is_none() {
            watched.command_since = Some(watched.passed_on);
            handler::wake_watchers();
        }
        Ok(())
    }

    fn run_thread(&self) {
        let _exit = ExitOnPanic::default();
        handler::watch(|| {
            // All other threads may block these signals.
            mask::unblock(&self.obeyed());
            for (signal, is_command) in self.take_arrived() {
                (self.0.observer)(signal);
                if is_command {
                    self.0.to_main_thread.send(signal).expect("this value has the receiver");
                }
            }
            self.state().thread.is_some()
        });
    }

    /// Returns each signal that has arrived since the last call, and whether it is a command.
    fn take_arrived(&self) -> Vec<(i32, bool)> {
        let mut arrived = Vec::new();
        for (signal, watched) in &mut self.state().watched {
            let before = mem::replace(&mut watched.passed_on, handler::arrivals(*signal));
            arrived.extend((before..watched.passed_on).map(|_| (*signal, watched.command_since.is_some())));
        }
        arrived
    }

    fn stop_thread(&self) {
        let Some(thread) = self.state().thread.take() else { return };
        handler::wake_watchers();
        thread.join().expect("a panic of the signal thread ends the process");
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn cannot_start(error: io::Error) -> ExitError {
    ExitError::machine(format!("cannot start the signal thread: {error}"))
}
