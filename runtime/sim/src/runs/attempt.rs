//! One run of one seed, whose failure is caught and described.

use super::Runs;
use crate::faults::{FaultId, Ledger, Selection};
use crate::sandbox::watchdog::Watchdog;
use crate::sandbox::{Output, Sandbox};
use crate::simulation::Observers;
use crate::trace::Trace;
use crate::{Simulation, seeds};
use core::any::Any;
use core::cell::{Cell, RefCell};
use machine::Service;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Once;

pub(super) type Runner<'a> = dyn FnMut(Attempt) -> Outcome + 'a;

thread_local! {
    /// Whether this thread repeats a run, whose panic has been printed already.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static RECORDS_PANICS: Cell<bool> = const { Cell::new(false) };
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) seed: u64,
    /// `None` stands for all faults of the seed.
    pub(super) selection: Option<Selection>,
    pub(super) output: Output,
    pub(super) keeps_steps: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) failure: Option<Failure>,
    pub(super) trace: Trace,
    /// Lists the tasks at the time of the failure, if the run will be explained.
    pub(super) unfinished: String,
    pub(super) node_names: Vec<String>,
    pub(super) faults: Vec<FaultId>,
    pub(super) reached: BTreeMap<&'static str, bool>,
}

pub(super) struct Failure {
    pub(super) payload: Box<dyn Any + Send>,
    pub(super) message: String,
    /// The place of the panic. Only a repeated run knows it.
    place: Option<String>,
}

impl Attempt {
    pub(super) fn is_quiet(&self) -> bool {
        matches!(self.output, Output::Recorded | Output::Discarded)
    }

    pub(super) fn run<S: Service>(
        self,
        runs: &Runs,
        watchdog: &Watchdog,
        config: S::Config,
        test: &mut dyn FnMut(&mut Simulation<S>),
    ) -> Outcome {
        let was_quiet = IS_QUIET.replace(self.is_quiet());
        LAST_PANIC.take();
        let Self { seed, selection, output, keeps_steps } = self;
        let ledger = Rc::new(RefCell::new(Ledger::new(seed, selection)));
        let sandbox = runs.intercepts.then(|| {
            Sandbox::new(
                seed,
                runs.allows_escapes,
                output,
                watchdog.watch(seeds::advice(seed)),
                ledger.clone(),
            )
        });
        let trace =
            Trace::new(runs.setup.checks).keeping_steps(keeps_steps).showing_log(output == Output::Shown);
        let observers = Observers { trace, ledger: ledger.clone(), sandbox: sandbox.clone() };
        let mut simulation =
            Simulation::<S>::prepare(seed, runs.setup.clone().with_config(config), observers);
        let mut run = || {
            catch_unwind(AssertUnwindSafe(|| {
                simulation.begin(runs.starts_nodes);
                test(&mut simulation);
            }))
        };
        let result = if let Some(sandbox) = &sandbox { sandbox.surround(run) } else { run() };
        // A refused call usually causes a panic, which is only its symptom.
        let escape = sandbox.as_ref().and_then(|sandbox| sandbox.take_escape());
        let payload = escape.map(|text| Box::new(text) as Box<dyn Any + Send>).or(result.err());
        simulation.collect_notes();
        simulation.trace.blamed = sandbox.as_ref().and_then(|sandbox| sandbox.blamed.get());
        let outcome = Outcome {
            unfinished: if keeps_steps && payload.is_some() {
                simulation.unfinished_work()
            } else {
                String::new()
            },
            failure: payload.map(|payload| Failure::new(payload, LAST_PANIC.take())),
            trace: core::mem::take(&mut simulation.trace),
            node_names: simulation.node_names().into_iter().map(String::from).collect(),
            faults: core::mem::take(&mut ledger.borrow_mut().injected),
            reached: sandbox.as_ref().map(|sandbox| sandbox.take_reached()).unwrap_or_default(),
        };
        // The destructors of unfinished tasks must not reach the real machine either.
        if let Some(sandbox) = &sandbox {
            let now = machine::Now { at: simulation.now(), wall: machine::WallTime::from_micros(0) };
            sandbox.surround(|| sandbox.enter(now, || drop(simulation)));
        } else {
            drop(simulation);
        }
        IS_QUIET.set(was_quiet);
        outcome
    }
}

impl Outcome {
    pub(super) fn names(&self) -> Vec<&str> {
        self.node_names.iter().map(String::as_str).collect()
    }
}

impl Failure {
    fn new(payload: Box<dyn Any + Send>, place: Option<String>) -> Self {
        let message = payload.downcast_ref::<&str>().copied().or(payload.downcast_ref().map(String::as_str));
        Self { message: message.unwrap_or("a panic without a message").trim_end().into(), payload, place }
    }

    /// Returns whether both have failed the same check. Their messages usually contain different values.
    pub(super) fn resembles(&self, other: &Self) -> bool {
        let without_numbers =
            |failure: &Self| failure.message.replace(|character: char| character.is_ascii_digit(), "");
        if self.place.is_some() && other.place.is_some() {
            self.place == other.place
        } else {
            without_numbers(self) == without_numbers(other)
        }
    }
}

/// Calls `code`, whose panics fail the test even if it catches them, as tokio does for its tasks.
pub fn recording_panics<R>(code: impl FnOnce() -> R) -> R {
    install_panic_hook();
    RECORDS_PANICS.set(true);
    let result = catch_unwind(AssertUnwindSafe(code));
    RECORDS_PANICS.set(false);
    result.unwrap_or_else(|payload| panic::resume_unwind(payload))
}

/// Makes the panics of repeated runs print nothing. All other panics reach the previous hook.
pub(super) fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if RECORDS_PANICS.get() {
                machine::record_caught_panic(panic.payload());
            }
            if IS_QUIET.get() {
                LAST_PANIC.set(panic.location().map(ToString::to_string))
            } else {
                previous(panic)
            }
        }));
    });
}
