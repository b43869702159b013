//! Separates the code of simulated nodes from the real machine. While a node's code runs, which is a [`Visit`], the C library's clocks
//! and random numbers are those of the simulation. An *escape*, which is a write to a real file or the use of a real socket, thread or
//! process, is refused and fails the test. So does an exit of the process.

pub(crate) mod guest;
mod intercept;
mod logs;
pub(crate) mod watchdog;

pub use intercept::link;
pub(crate) use intercept::on_bare_thread;
pub use logs::capture_log;
pub(crate) use logs::install_logger;

use crate::faults::Ledger;
use crate::trace::NoteKind;
use core::cell::{Cell, RefCell};
use core::time::Duration;
use intercept::generators::{HashKeys, TokioState};
use logs::capture_output;
use machine::{Instant, Now, Rng, Seed};
use std::backtrace::Backtrace;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use watchdog::Pulse;

/// The exit status of a failed `cargo test`.
const FAILURE_STATUS: i32 = 101;
/// The clocks stand still for this many readings in one visit. They then advance with each reading, so that a busy wait ends. An allocator
/// reads them a few times at moments that no seed determines, which must have no effect.
const FREE_READINGS: u32 = 1000;
const READING_TIME: Duration = Duration::from_micros(1);
/// A longer sleep counts as this long, so that the clocks cannot overflow.
const BLOCKED_MAX: Duration = Duration::from_hours(365 * 24);
/// A report names this many of the functions that have led to an escape or an exit.
const FRAMES_SHOWN: usize = 4;

thread_local! {
    /// It has no destructor, so the C library's functions can read it at any time.
    static VISIT: Cell<Option<Visit>> = const { Cell::new(None) };
    static HAS_SANDBOX: Cell<bool> = const { Cell::new(false) };
    static CURRENT: RefCell<Option<Rc<Sandbox>>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy)]
enum Clock {
    Monotonic,
    Wall,
}

/// The destination of the log and the output of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// The output is printed, and the log is ignored.
    Plain,
    /// Both are printed, and the log is also recorded.
    Shown,
    /// Both are only recorded.
    Recorded,
    Discarded,
}

/// The surroundings of one run.
pub(crate) struct Sandbox {
    seed: Seed,
    allows_escapes: bool,
    output: Output,
    pulse: Arc<Pulse>,
    hash_keys: Option<HashKeys>,
    tokio_state: Cell<Option<TokioState>>,
    waits: guest::Waits,
    /// The reading of the real monotonic clock that corresponds to zero on a node's clock.
    origin: Cell<Duration>,
    visits: Cell<u64>,
    node_name: RefCell<String>,
    ledger: Rc<RefCell<Ledger>>,
    /// The first escape since the simulation has last asked.
    escape: RefCell<Option<String>>,
    notes: RefCell<Vec<(NoteKind, String)>>,
    deferred: Cell<Deferred>,
    pub(crate) blamed: Cell<Option<Instant>>,
    /// Whether the condition of each call of `sometimes` has held.
    reached: RefCell<BTreeMap<&'static str, bool>>,
}

/// One call into the code of a node.
#[derive(Clone, Copy)]
struct Visit {
    now: Now,
    origin: Duration,
    /// The time for which the code has slept or computed.
    blocked: Duration,
    readings: u32,
    /// Each visit has its own random numbers, so a value that is drawn only once in each process affects no later visit.
    entropy: Seed,
    /// It is a pointer, so that a server, which never makes a visit, does not contain the function.
    adopt: fn(std::time::Instant, fn()),
}

/// The end of a blocking closure, which must wait until the time has passed for which the closure has slept.
#[derive(Default)]
pub(crate) struct Deferred(pub(crate) Option<Box<dyn FnOnce()>>);

/// Restores the previous state of the thread, also after a panic.
struct Restore<F: FnMut()>(F);

impl Sandbox {
    pub(crate) fn new(
        seed: u64,
        allows_escapes: bool,
        output: Output,
        pulse: Arc<Pulse>,
        ledger: Rc<RefCell<Ledger>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            seed: Seed::new(seed).derive("visits", 0),
            allows_escapes,
            output,
            pulse,
            hash_keys: HashKeys::find(),
            tokio_state: Cell::default(),
            waits: guest::Waits::default(),
            origin: Cell::default(),
            visits: Cell::new(0),
            node_name: RefCell::default(),
            ledger,
            escape: RefCell::default(),
            notes: RefCell::default(),
            deferred: Cell::default(),
            blamed: Cell::default(),
            reached: RefCell::default(),
        })
    }

    /// Makes this the sandbox of the thread during `run`.
    pub(crate) fn surround<R>(self: &Rc<Self>, run: impl FnOnce() -> R) -> R {
        let mut previous = CURRENT.replace(Some(self.clone()));
        HAS_SANDBOX.set(true);
        let _restore = Restore(|| {
            HAS_SANDBOX.set(previous.is_some());
            CURRENT.set(previous.take());
        });
        run()
    }

    /// Names the node of the next visit.
    pub(crate) fn set_node(&self, name: &str) {
        name.clone_into(&mut self.node_name.borrow_mut());
    }

    /// Runs code of a node. Returns its result, and the time for which it has blocked its thread.
    pub(crate) fn enter<R>(&self, now: Now, code: impl FnOnce() -> R) -> (R, Duration) {
        self.visits.update(|count| count + 1);
        // Each byte of a name would cost time in every visit.
        let entropy = self.seed.derive("", self.visits.get());
        if let Some(keys) = &self.hash_keys {
            let mut rng = entropy.stream("");
            keys.set([rng.next_u64(), rng.next_u64()]);
        }
        let origin = self.origin.get();
        let previous =
            VISIT.replace(Some(Visit { now, origin, blocked: Duration::ZERO, readings: 0, entropy, adopt }));
        self.pulse.begin(self.visits.get());
        let _restore = Restore(|| {
            VISIT.set(previous);
            self.pulse.end();
        });
        (code(), visit(|visit| visit.blocked).unwrap_or_default())
    }

    pub(crate) fn take_escape(&self) -> Option<String> {
        self.escape.take()
    }

    pub(crate) fn take_deferred(&self) -> Deferred {
        self.deferred.take()
    }

    pub(crate) fn take_notes(&self) -> Vec<(NoteKind, String)> {
        self.notes.take()
    }

    pub(crate) fn take_reached(&self) -> BTreeMap<&'static str, bool> {
        self.reached.take()
    }
}

impl Visit {
    fn read_clock(&mut self, clock: Clock) -> Duration {
        self.readings = self.readings.saturating_add(1);
        if self.readings > FREE_READINGS {
            self.block(READING_TIME);
        }
        self.blocked
            + match clock {
                Clock::Monotonic => self.origin + self.now.at.since(Instant::ZERO),
                Clock::Wall => Duration::from_micros(self.now.wall.micros()),
            }
    }

    fn block(&mut self, duration: Duration) {
        self.blocked = self.blocked.saturating_add(duration).min(BLOCKED_MAX);
    }

    fn next_entropy(&mut self) -> Rng {
        self.entropy = self.entropy.derive("next", 0);
        self.entropy.stream("bytes")
    }
}

impl core::fmt::Debug for Deferred {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Deferred")
    }
}

impl<F: FnMut()> Drop for Restore<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// Returns `None` unless the code of a node runs on this thread.
fn visit<R>(access: impl FnOnce(&mut Visit) -> R) -> Option<R> {
    let mut visit = VISIT.get()?;
    let result = access(&mut visit);
    VISIT.set(Some(visit));
    Some(result)
}

fn current() -> Option<Rc<Sandbox>> {
    HAS_SANDBOX.get().then(|| CURRENT.with_borrow(Clone::clone))?
}

/// Runs code of the runtime that needs the real machine, even if a node has called it.
pub fn outside<R>(code: impl FnOnce() -> R) -> R {
    let previous = VISIT.take();
    let _restore = Restore(|| VISIT.set(previous));
    code()
}

/// Runs slow code of the runtime, which the watchdog must not take for an endless loop.
pub fn unwatched<R>(code: impl FnOnce() -> R) -> R {
    let Some(sandbox) = VISIT.get().and_then(|_| current()) else { return code() };
    sandbox.pulse.end();
    let _restore = Restore(|| sandbox.pulse.begin(sandbox.visits.get()));
    code()
}

/// Returns the time for which the current code of a node has slept or computed, which its clocks must include.
#[must_use]
pub fn blocked_time() -> Duration {
    visit(|visit| {
        visit.read_clock(Clock::Monotonic);
        visit.blocked
    })
    .unwrap_or_default()
}

/// Like [`blocked_time`], for the start of a timer. It does not count as a reading of the clock.
#[must_use]
pub fn timer_lead() -> Duration {
    visit(|visit| visit.blocked).unwrap_or_default()
}

/// Delivers the result of a blocking closure. If a simulated closure has slept, that happens only after that much virtual time.
pub fn after_blocking(deliver: impl FnOnce() + 'static) {
    match VISIT.get().filter(|visit| !visit.blocked.is_zero()).and_then(|_| current()) {
        Some(sandbox) => sandbox.deferred.set(Deferred(Some(Box::new(deliver)))),
        None => deliver(),
    }
}

/// Makes `std::time::Instant` agree with the library's clock, whose zero is `origin`, and seeds the generator of tokio from which
/// `draw_from_tokio` takes one number.
pub fn adopt_library(origin: fn() -> std::time::Instant, draw_from_tokio: fn()) {
    if let Some(visit) = VISIT.get() {
        (visit.adopt)(outside(origin), draw_from_tokio);
    }
}

#[allow(clippy::disallowed_methods, reason = "the clock is virtual here")]
fn adopt(origin: std::time::Instant, draw_from_tokio: fn()) {
    let (Some(sandbox), Some(mut visit)) = (current(), VISIT.get()) else { return };
    // An `Instant` does not reveal its reading, but it can be compared with one whose reading is zero.
    let now = Now { at: Instant::ZERO, ..visit.now };
    VISIT.set(Some(Visit { now, origin: Duration::ZERO, blocked: Duration::ZERO, readings: 0, ..visit }));
    visit.origin = origin.duration_since(std::time::Instant::now());
    sandbox.origin.set(visit.origin);
    let mut rng = visit.next_entropy();
    VISIT.set(Some(visit));
    sandbox.tokio_state.update(|state| state.or_else(|| outside(|| TokioState::find(draw_from_tokio))));
    guest::seed_tokio();
    if let Some(keys) = &sandbox.hash_keys {
        keys.set([rng.next_u64(), rng.next_u64()]);
    }
}

/// Returns whether the simulation injects a fault at this point of a node's code.
#[must_use]
pub fn fault_point(name: &'static str) -> bool {
    let Some(sandbox) = VISIT.get().and_then(|_| current()) else { return false };
    let is_injected = sandbox.ledger.borrow_mut().decide_point(name);
    if is_injected {
        sandbox.notes.borrow_mut().push((NoteKind::Fault, format!("the fault point `{name}`")));
    }
    is_injected
}

/// Makes the report of a failure show the steps before this time, instead of the last ones. The time is that of the first node.
pub fn blame(at: Instant) {
    if let Some(sandbox) = current() {
        sandbox.blamed.set(Some(at));
    }
}

/// Records a condition that must hold in some seed.
pub fn sometimes(name: &'static str, condition: bool) {
    if let Some(sandbox) = current() {
        *sandbox.reached.borrow_mut().entry(name).or_default() |= condition;
    }
}

/// Returns whether the call must be refused.
fn report_escape(describe: impl FnOnce() -> String) -> bool {
    let Some(sandbox) = VISIT.get().and_then(|_| current()).filter(|sandbox| !sandbox.allows_escapes) else {
        return false;
    };
    if sandbox.escape.borrow().is_none() {
        // Reading the program's symbols may take long.
        let callers = unwatched(|| outside(callers));
        let (node, action) = (sandbox.node_name.borrow(), outside(describe));
        sandbox.escape.replace(Some(format!(
            "code on {node} escapes from the simulation: it {action}, or set `allow_escapes = true`.\n{callers}"
        )));
    }
    true
}

/// Reports an exit with this status, or an abort. Returns whether a test is running on this thread.
fn report_exit(status: Option<i32>) -> bool {
    let Some(sandbox) = current() else { return false };
    sandbox.pulse.end();
    let culprit = if VISIT.take().is_some() {
        format!("code on {}", sandbox.node_name.borrow())
    } else {
        "the test".into()
    };
    // An abort may follow a stack overflow, which leaves no room for a backtrace.
    let action = status.map_or("has aborted the process\n".into(), |status| {
        format!(
            "has called `exit({status})`, which would end all tests. Return from `main` instead.\n{}",
            callers()
        )
    });
    print_uncaptured(&format!("\n{culprit} {action}{}", sandbox.pulse.advice));
    true
}

/// The test harness would never print what it has captured, because the process ends.
fn print_uncaptured(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Returns the innermost functions of the program that are on the stack, with their lines if it has debug information.
fn callers() -> String {
    let is_in = |frame: &str, crates: &[&str]| {
        let path = frame.trim_start_matches(['<', '&']);
        crates.iter().any(|name| path.strip_prefix(name).is_some_and(|rest| rest.starts_with("::")))
    };
    let mut frames: Vec<String> = Vec::new();
    for line in Backtrace::force_capture().to_string().lines().map(str::trim) {
        match (line.strip_prefix("at "), frames.last_mut()) {
            (Some(place), Some(frame)) => *frame += &format!(" at {place}"),
            _ => frames.push(line.split_once(": ").map_or(line, |(_, function)| function).into()),
        }
    }
    let is_foreign = |frame: &&String| {
        frame.contains("::")
            && !frame.contains("/library/")
            && !is_in(frame, &["std", "core", "alloc", "sim", "machine", "ringwise"])
    };
    // The frames beyond the library's executor belong to the test, not to the node.
    let of_node = frames
        .iter()
        .skip_while(|frame| !is_foreign(frame))
        .take_while(|frame| !is_in(frame, &["sim", "ringwise"]));
    of_node.filter(is_foreign).take(FRAMES_SHOWN).map(|frame| format!("  in {frame}\n")).collect()
}
