//! A runtime on background threads, which [synchronous code](crate::guide::background) keeps between its calls.

pub use crate::executor::remote::Remote;

use crate::executor::join_handle::{self, Completion, JoinError, JoinHandle};
use crate::executor::{LocalCore, Name, Operation};
use crate::logger::report_failure;
use crate::task::{cores, spawn, spawn_on};
use machine::CoreId;
use reactor::ExitError;
use std::panic::{Location, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::{fmt, thread};

/// Owns the threads of a runtime that [`Builder::start`](crate::Builder::start) has started.
///
/// Dropping it is like [`shutdown`](Self::shutdown), but only logs an error.
#[must_use = "dropping it ends the runtime"]
pub struct Background {
    handle: Handle,
    /// The main task, which ends when the completion is dropped, and the thread of core 0.
    running: Option<(Completion<()>, thread::JoinHandle<Result<(), ExitError>>)>,
}

/// Submits closures to one core of a [`Background`] runtime, from any thread. It does not keep the runtime alive.
#[derive(Clone, Debug)]
pub struct Handle {
    cores: Arc<[Remote<()>]>,
    core: CoreId,
}

impl Background {
    /// Starts a thread that passes the main task to `block_on`, and waits until all cores accept closures.
    pub(crate) fn start(
        block_on: impl FnOnce(Pin<Box<dyn Future<Output = ()>>>) -> Result<(), ExitError> + Send + 'static,
    ) -> Result<Self, ExitError> {
        let (stop, stopped) = join_handle::channel();
        let (sender, started) = mpsc::channel();
        let main = async move || {
            let entrances = cores().map(|core| spawn_on(core, async || Remote::new(()))).collect();
            let entrances: Result<_, _> = join_handle::await_each(entrances).await.into_iter().collect();
            let _ = sender.send(entrances.expect("the cores run as long as the main task"));
            let _ = stopped.await;
        };
        let thread = thread::Builder::new().name("app-0".into()).spawn(|| block_on(Box::pin(main())));
        let thread = thread.map_err(|error| ExitError::machine(format!("cannot start a thread: {error}")))?;
        match started.recv() {
            Ok(cores) => {
                Ok(Self { handle: Handle { cores, core: CoreId(0) }, running: Some((stop, thread)) })
            }
            Err(_) => Err(join(thread).expect_err("the main task has not ended")),
        }
    }

    /// Returns the handle for core 0.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Ends the runtime as at the end of [`block_on`](crate::block_on): cancels the tasks, finishes unsent output and the writes of files,
    /// and joins the threads of the cores.
    ///
    /// If the caller is one of the runtime's tasks, the shutdown only begins. A blocking closure of the runtime must not end it, because
    /// the call would wait for that closure.
    ///
    /// # Errors
    /// Fails if the runtime has failed at any time, or if a core has missed the [timeout](crate::Builder::shutdown_timeout).
    pub fn shutdown(mut self) -> Result<(), ExitError> {
        self.end()
    }

    fn end(&mut self) -> Result<(), ExitError> {
        let Some((stop, thread)) = self.running.take() else { return Ok(()) };
        drop(stop);
        if self.handle.entrance().is_own_thread() { Ok(()) } else { join(thread) }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            report_failure(log::Level::Error, module_path!(), format_args!("a runtime has failed: {error}"));
        }
    }
}

impl fmt::Debug for Background {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Background").finish_non_exhaustive()
    }
}

impl Handle {
    /// Returns a handle for each core of the runtime, in order.
    pub fn cores(&self) -> impl Iterator<Item = Self> + use<> {
        let cores = self.cores.clone();
        (0..cores.len() as u16).map(move |core| Self { cores: cores.clone(), core: CoreId(core) })
    }

    /// Runs a closure as a task on this handle's core. Any executor can await the result. Tasks start in the order of their submission.
    ///
    /// If the runtime has ended, the task is cancelled at once.
    #[track_caller]
    pub fn spawn<R: Send + 'static>(&self, work: impl AsyncFnOnce() -> R + Send + 'static) -> JoinHandle<R> {
        let (completion, handle) = join_handle::channel();
        let place = Location::caller();
        self.entrance().run(move || {
            let task = completion.into_task(async { work().await });
            LocalCore::current().queue(Operation::Spawn(task.named(Name::SpawnedAt(place))));
        });
        handle
    }

    /// Like [`spawn`](Self::spawn), but blocks this thread until the task has ended. The closure may therefore borrow.
    ///
    /// # Errors
    /// Fails if the closure panics. The call is cancelled if the runtime ends or has ended.
    ///
    /// # Panics
    /// Panics if the caller is a task of the same runtime, which could wait for itself.
    #[track_caller]
    pub fn call<R: Send>(&self, work: impl AsyncFnOnce() -> R + Send) -> Result<R, JoinError> {
        let entrance = self.entrance();
        entrance.wait_for(async |()| work().await, |job| entrance.run(|| drop(spawn(job(())))))
    }

    fn entrance(&self) -> &Remote<()> {
        &self.cores[usize::from(self.core.0)]
    }
}

fn join(thread: thread::JoinHandle<Result<(), ExitError>>) -> Result<(), ExitError> {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}
