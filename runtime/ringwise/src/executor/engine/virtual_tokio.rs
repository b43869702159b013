//! Runs tokio's tasks and timers in a simulation.
//!
//! Each simulated process has a tokio runtime without threads, which its cores enter. At the end of each turn, a core runs that runtime
//! until it would sleep, and sets a timer for the end of that sleep. As on a real machine, tokio's tasks run outside of any core.

use super::TOKIO_TIMER;
use machine::{Context, CoreId, RuntimeStatus as _};
use sim::host;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::{Rc, Weak};
use std::task::{self, Waker};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// Tasks that are always ready get this many rounds of tokio in one turn, so that time passes.
const ROUNDS_MAX: usize = 16;

thread_local! {
    /// The runtimes of the simulated processes, in the order of their starts.
    static PROCESSES: RefCell<Vec<Weak<Process>>> = const { RefCell::new(Vec::new()) };
}

/// One core's reference to the runtime of its process.
pub(super) struct VirtualTokio(Rc<Process>);

struct Process {
    /// It is `None` only during the drop.
    runtime: Option<Runtime>,
    /// Causes a turn of core 0.
    waker: Waker,
    is_woken: Cell<bool>,
}

impl VirtualTokio {
    /// Returns `None` for a real core, and for a simulation that does not intercept the clocks. The simulator starts the cores of a node
    /// together and in order.
    pub(super) fn new(cx: &mut impl Context) -> Option<Self> {
        if !host::can_host_guest() {
            return None;
        }
        if cx.core() != CoreId(0) {
            return PROCESSES.with_borrow(|processes| processes.last()?.upgrade()).map(Self);
        }
        let runtime =
            Builder::new_current_thread().enable_all().build().expect("cannot start tokio's runtime");
        let waker = cx.runtime_status().timer_waker(TOKIO_TIMER);
        let process = Rc::new(Process { runtime: Some(runtime), waker, is_woken: Cell::new(false) });
        PROCESSES.with_borrow_mut(|processes| {
            processes.retain(|process| process.strong_count() > 0);
            processes.push(Rc::downgrade(&process));
        });
        Some(Self(process))
    }

    /// Enters the runtime until the result is dropped. tokio's guard borrows its handle, so a suspended future owns both.
    pub(super) fn enter(&self) -> impl Sized + use<> {
        let handle = self.0.runtime().handle().clone();
        let mut scope = Box::pin(async move {
            let _entered = handle.enter();
            pending::<()>().await;
        });
        let _ = scope.as_mut().poll(&mut task::Context::from_waker(Waker::noop()));
        scope
    }

    /// Runs tokio's ready tasks and expired timers.
    pub(super) fn end_turn(&self, cx: &mut impl Context) {
        self.0.is_woken.set(false);
        let until_idle = async {
            host::seed_tokio();
            for _ in 0..ROUNDS_MAX {
                let timeout = host::next_wait().await;
                if timeout != Some(Duration::ZERO) {
                    return timeout;
                }
            }
            Some(Duration::ZERO)
        };
        let timeout = host::recording_panics(|| self.0.runtime().block_on(until_idle));
        cx.set_timer_at(TOKIO_TIMER, timeout.map(|timeout| cx.now() + host::timer_lead() + timeout));
        // A test may share a channel of tokio with its nodes, so this turn may have woken the tasks of another process.
        PROCESSES.with_borrow(|processes| {
            processes.iter().filter_map(Weak::upgrade).for_each(|process| process.wake_if_ready());
        });
    }
}

impl Process {
    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the process has not been dropped")
    }

    fn wake_if_ready(&self) {
        if self.runtime().metrics().global_queue_depth() > 0 && !self.is_woken.replace(true) {
            self.waker.wake_by_ref();
        }
    }
}

impl Drop for Process {
    /// A plain drop would wait for the real threads of a test that allows escapes.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
