//! Scripted child processes. A child can fail to start, exit after a delay, print endlessly, echo its input, hang, or implement a custom
//! protocol. Each child is a [`Process`] that is driven by events, like a service.

use core::time::Duration;
use machine::id::Key;
use machine::{Command, CoreId, PipeKind, Rng, Signal};

/// Chooses the script for a command.
pub(crate) type ScriptFor = Box<dyn FnMut(&Command, &mut Rng) -> ChildScript>;

/// The behaviour of a simulated child process.
pub enum ChildScript {
    /// Fails to start, with this error message.
    Unstarted(Box<str>),
    /// Prints some output and exits after a delay.
    Exits {
        /// The bytes that it prints when it starts.
        says: Vec<u8>,
        /// The time from its start to its exit.
        after: Duration,
        /// The exit status.
        status: i32,
    },
    /// Prints these bytes repeatedly whenever its output pipe has room.
    Prints(Vec<u8>),
    /// Copies its input to its output, and exits when the input ends.
    Echoes,
    /// Does nothing and ignores every signal that can be handled.
    Hangs,
    /// Is killed by a signal after a delay.
    Killed {
        /// The time from its start to the signal.
        after: Duration,
        /// The signal number.
        signal: i32,
    },
    /// Runs a custom [`Process`].
    Acts(Box<dyn Process>),
}

/// The state of a child process: still running, exited, or killed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fate {
    /// The process keeps running.
    #[default]
    Lives,
    /// The process exits with this status.
    Exits(i32),
    /// The process is killed by this signal.
    Killed(i32),
}

/// A simulated process. By default, `on_signal` terminates the process and the other methods do nothing.
#[allow(unused_variables, reason = "the parameter names document the methods for implementors")]
pub trait Process {
    /// Called when the process starts.
    fn on_start(&mut self, stage: &mut Stage) {}
    /// Called when bytes arrive on standard input.
    fn on_input(&mut self, bytes: &[u8], stage: &mut Stage) {}
    /// Called when standard input ends.
    fn on_input_end(&mut self, stage: &mut Stage) {}
    /// Called when the service has read some output, and when a stopped process receives `Signal::Continue`.
    fn on_room(&mut self, stage: &mut Stage) {}
    /// Called when the delay passed to [`Stage::wake`] has elapsed.
    fn on_wake(&mut self, stage: &mut Stage) {}
    /// Called when the process receives a signal that it can handle. It is never called for `Kill`, `Stop` or
    /// `Continue`.
    fn on_signal(&mut self, signal: Signal, stage: &mut Stage) {
        stage.end(Fate::Killed(number(signal)));
    }
}

/// The context through which a [`Process`] prints, sets its timer and exits.
#[derive(Debug)]
pub struct Stage {
    /// The time since the process started.
    pub age: Duration,
    /// The free space in the standard output pipe, in bytes. Any excess output is buffered in the process.
    pub room: usize,
    pub(crate) out: Vec<u8>,
    pub(crate) error: Vec<u8>,
    pub(crate) wake: Option<Duration>,
    pub(crate) fate: Fate,
}

impl Stage {
    pub(crate) fn new(age: Duration, room: usize) -> Self {
        Self { age, room, out: Vec::new(), error: Vec::new(), wake: None, fate: Fate::Lives }
    }

    /// Prints on standard output.
    pub fn print(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
        self.room = self.room.saturating_sub(bytes.len());
    }

    /// Prints on standard error.
    pub fn print_error(&mut self, bytes: &[u8]) {
        self.error.extend_from_slice(bytes);
    }

    /// Schedules `on_wake` after a delay, replacing any earlier request.
    pub fn wake(&mut self, after: Duration) {
        self.wake = Some(after);
    }

    /// Ends the process.
    pub fn end(&mut self, fate: Fate) {
        self.fate = fate;
    }
}

/// A child process of a node.
#[derive(Default)]
pub(crate) struct Child {
    pub(crate) core: CoreId,
    pub(crate) command: Command,
    pub(crate) process: Option<Box<dyn Process>>,
    pub(crate) pipes: Vec<(PipeKind, Key)>,
    pub(crate) started: machine::Instant,
    pub(crate) running: bool,
    pub(crate) stopped: bool,
    /// Signals that have arrived while the child was stopped. As on Linux, each signal is pending at most once.
    pub(crate) pending_signals: Vec<Signal>,
    /// The number of a timer that has expired while the child was stopped.
    pub(crate) pending_wake: Option<u64>,
    pub(crate) has_lost_lease: bool,
    pub(crate) wakes: u64,
    pub(crate) fate: Fate,
}

/// Returns the number of a signal on Linux.
pub(crate) fn number(signal: Signal) -> i32 {
    match signal {
        Signal::HangUp => 1,
        Signal::Interrupt => 2,
        Signal::Kill => 9,
        Signal::User1 => 10,
        Signal::User2 => 12,
        Signal::Terminate => 15,
        Signal::Continue => 18,
        Signal::Stop => 19,
    }
}

impl ChildScript {
    /// Creates the process, or returns the reason why it cannot start.
    pub(crate) fn process(self) -> Result<Box<dyn Process>, Box<str>> {
        Ok(match self {
            Self::Unstarted(why) => return Err(why),
            Self::Exits { says, after, status } => Box::new(Timed { says, after, fate: Fate::Exits(status) }),
            Self::Killed { after, signal } => {
                Box::new(Timed { says: Vec::new(), after, fate: Fate::Killed(signal) })
            }
            Self::Prints(line) => Box::new(Prints(line)),
            Self::Echoes => Box::new(Echoes),
            Self::Hangs => Box::new(Hangs),
            Self::Acts(process) => process,
        })
    }
}

struct Timed {
    says: Vec<u8>,
    after: Duration,
    fate: Fate,
}

impl Process for Timed {
    fn on_start(&mut self, stage: &mut Stage) {
        stage.print(&self.says);
        stage.wake(self.after);
    }
    fn on_wake(&mut self, stage: &mut Stage) {
        stage.end(self.fate);
    }
}

struct Prints(Vec<u8>);

impl Process for Prints {
    fn on_start(&mut self, stage: &mut Stage) {
        while stage.room > 0 && !self.0.is_empty() {
            stage.print(&self.0);
        }
    }
    fn on_room(&mut self, stage: &mut Stage) {
        self.on_start(stage);
    }
}

struct Echoes;

impl Process for Echoes {
    fn on_input(&mut self, bytes: &[u8], stage: &mut Stage) {
        stage.print(bytes);
    }
    fn on_input_end(&mut self, stage: &mut Stage) {
        stage.end(Fate::Exits(0));
    }
}

struct Hangs;

impl Process for Hangs {
    fn on_signal(&mut self, _: Signal, _: &mut Stage) {}
}
