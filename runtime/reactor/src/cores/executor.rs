//! Sets up each core's thread, executor, io_uring and receive buffers. No core starts unless every core can be set up.
//!
//! Locked memory is the scarce resource. Linux 6.14 to 7.2 counts every page of an io_uring as locked memory. The limit
//! on locked memory applies to all of a user's processes together, and is 8 MiB on most systems. The pages are released
//! only about 50 ms after a ring is closed. We therefore keep rings as small as possible, and unregister the executor's
//! unused buffers immediately. Only one process per user sets up cores at a time, and it retries for a while if the
//! limit is reached.

use super::caller::{Caller, Join};
#[cfg(feature = "glommio")]
use super::glommio_executor::{self, EXECUTOR_PAGES};
use super::pinning::pin_this_thread;
use crate::driver::{Driver, Ring};
use crate::epoll::Epoll;
use crate::io_uring::{MAPPING_BYTES, ReceiveBuffers, Uring};
use crate::limits::Limits;
use crate::syscall::page_bytes;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

#[cfg(not(feature = "glommio"))]
const EXECUTOR_PAGES: usize = 0;

/// If the limit on locked memory is reached, setup retries for this long, because another process may be about to
/// release some.
const RETRY_FOR: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(5);
/// How long to wait for another process to release the setup lock. After this time, setup continues without the lock.
const SETUP_LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const SETUP_LOCK_RETRY_EVERY: Duration = Duration::from_millis(1);

/// Returns the bytes that a running core keeps locked: the executor's rings, the core's own ring, and 16 bytes for each of the default
/// 1,024 receive buffers.
pub(crate) fn locked_per_core() -> u64 {
    let mappings = MAPPING_BYTES.into_iter().chain([1024 * 16]);
    let pages: usize = mappings.map(|bytes| bytes.div_ceil(page_bytes())).sum();
    ((EXECUTOR_PAGES + pages) * page_bytes()) as u64
}

/// The resources that a core's thread acquires before its service starts.
pub(crate) struct Executor {
    // Fields are dropped in order, and the ring must be dropped before its buffers.
    ring: Ring,
    buffers: ReceiveBuffers,
    /// glommio needs io_uring, so a core with epoll has no executor.
    #[cfg(feature = "glommio")]
    local: Option<glommio::LocalExecutor>,
}

/// Why a core cannot be set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The user's limit on locked memory has been reached.
    LockedMemory,
    Other(String),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::ENOMEM) => Self::LockedMemory,
            _ => Self::Other(error.to_string()),
        }
    }
}

impl Executor {
    /// Creates the resources for the calling thread, and pins the thread to the CPU `core` unless that is `None`.
    pub(crate) fn new(core: Option<usize>, limits: &Limits, driver: Driver) -> Result<Self, Refusal> {
        // Pin first, so that all memory is allocated on the local NUMA node. We pin the thread ourselves, because
        // glommio would read the whole machine's topology to do so.
        core.map_or(Ok(()), pin_this_thread).map_err(Refusal::Other)?;
        let buffers = ReceiveBuffers::new(limits.buffers, limits.buffer_bytes)
            .map_err(|error| Refusal::Other(format!("cannot allocate receive buffers: {error}")))?;
        let until = Instant::now() + RETRY_FOR;
        let ring = match driver {
            Driver::Epoll => Ring::Epoll(Epoll::new()?.into()),
            Driver::Uring => {
                let ring = retry(until, || Ok(Uring::new()?))?;
                retry(until, || Ok(buffers.register(&ring)?))?;
                Ring::Uring(ring)
            }
        };
        Ok(Self {
            #[cfg(feature = "glommio")]
            local: match &ring {
                Ring::Epoll(_) => None,
                Ring::Uring(ring) => Some(retry(until, || Ok(glommio_executor::create(ring)?))?),
            },
            ring,
            buffers,
        })
    }

    /// Runs the core's only task to its end.
    pub(crate) fn run<Task: Future>(self, task: impl FnOnce(Ring, ReceiveBuffers) -> Task) -> Task::Output {
        let task = task(self.ring, self.buffers);
        #[cfg(feature = "glommio")]
        if let Some(local) = self.local {
            return local.run(task);
        }
        match pin!(task).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => output,
            Poll::Pending => unreachable!("the task yields only to an executor"),
        }
    }
}

/// Retries `attempt` while it fails for lack of locked memory, until the deadline.
fn retry<T>(until: Instant, attempt: impl Fn() -> Result<T, Refusal>) -> Result<T, Refusal> {
    loop {
        match attempt() {
            Err(Refusal::LockedMemory) if Instant::now() < until => std::thread::sleep(RETRY_EVERY),
            outcome => return outcome,
        }
    }
}

/// Serialises core setup among the threads of this process and the processes of this user. During its setup, a core
/// locks three times as much memory as it does afterwards. Without this lock, many processes that start at once could together exceed the
/// limit on locked memory.
struct SetupLock {
    _process: MutexGuard<'static, ()>,
    _user: Option<UnixListener>,
}

impl SetupLock {
    fn wait() -> Self {
        static PROCESS: Mutex<()> = Mutex::new(());
        let process = PROCESS.lock().unwrap_or_else(PoisonError::into_inner);
        // SAFETY: `geteuid` has no preconditions.
        let user = unsafe { libc::geteuid() };
        // An abstract Unix socket address serves as the lock between processes. Only one socket can be bound to the
        // address, and the kernel releases it if the process is killed.
        let name = SocketAddr::from_abstract_name(format!("ringwise-core-of-{user}"));
        let until = Instant::now() + SETUP_LOCK_WAIT_MAX;
        let user = name.ok().and_then(|name| {
            loop {
                match UnixListener::bind_addr(&name) {
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                        std::thread::sleep(SETUP_LOCK_RETRY_EVERY);
                    }
                    outcome => return outcome.ok(),
                }
            }
        });
        Self { _process: process, _user: user }
    }
}

/// Threads that each have an [`Executor`] and are waiting to be started.
pub(crate) struct CoreThreads<Work, Outcome> {
    waiting: Vec<(flume::Sender<Work>, Join<Option<Outcome>>)>,
}

impl<Work, Outcome> CoreThreads<Work, Outcome>
where
    Work: FnOnce(Executor) -> Outcome + Send + 'static,
    Outcome: Send + 'static,
{
    /// Spawns a thread for each of `cores`, named `NAME-0`, `NAME-1` and so on. Stops at the first failure and returns
    /// its reason along with the threads created so far. With a `caller`, core 0 uses that thread.
    pub(crate) fn new(
        name: &str,
        cores: &[usize],
        pinned: bool,
        limits: Limits,
        driver: Driver,
        mut caller: Option<&Caller>,
    ) -> (Self, Option<Refusal>) {
        let mut threads = Self { waiting: Vec::new() };
        let _lock = SetupLock::wait();
        for (index, core) in cores.iter().enumerate() {
            let core = pinned.then_some(*core);
            if let Err(refusal) = threads.add(format!("{name}-{index}"), core, limits, driver, caller.take())
            {
                return (threads, Some(refusal));
            }
        }
        (threads, None)
    }

    fn add(
        &mut self,
        name: String,
        core: Option<usize>,
        limits: Limits,
        driver: Driver,
        caller: Option<&Caller>,
    ) -> Result<(), Refusal> {
        let (start, started) = flume::bounded::<Work>(1);
        let (outcome, set_up) = flume::bounded(1);
        let thread_main = move || {
            let executor = Executor::new(core, &limits, driver);
            let _ = outcome.send(executor.as_ref().err().cloned());
            let (executor, work) = (executor.ok()?, started.recv().ok()?);
            Some(work(executor))
        };
        let join = if let Some(caller) = caller {
            caller.run(thread_main)
        } else {
            let thread = std::thread::Builder::new().name(name).spawn(thread_main)?;
            Box::new(|| thread.join())
        };
        let gone = |_| Some(Refusal::Other("a core's thread exited during setup".to_owned()));
        set_up.recv().unwrap_or_else(gone).map_or(Ok(()), Err)?;
        self.waiting.push((start, join));
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Sends each thread its work, in order.
    pub(crate) fn start(mut self, work: impl IntoIterator<Item = Work>) -> Vec<Join<Option<Outcome>>> {
        let threads = std::mem::take(&mut self.waiting).into_iter().zip(work);
        threads
            .map(|((start, join), work)| {
                // The thread is blocked on this channel, so the send succeeds.
                let _ = start.send(work);
                join
            })
            .collect()
    }
}

impl<Work, Outcome> Drop for CoreThreads<Work, Outcome> {
    /// Stops and joins the threads that were never started.
    fn drop(&mut self) {
        for (start, join) in self.waiting.drain(..) {
            drop(start);
            let _ = join();
        }
    }
}
