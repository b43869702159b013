//! Bounded pools of threads for calls that would block a core. A pool starts its threads on demand, and a thread exits
//! after it has been idle for a while, so a pool that is not in use has no threads.
//!
//! Each pool thread is spawned by a core, and therefore inherits the core's signal mask. The threads are never joined,
//! so a job that does not end cannot delay the exit of the process.

use crate::lifecycle::fatal::ExitOnPanic;
use crate::unpin::unpin_this_thread;
use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a thread waits for another job before it exits.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// [`ThreadPool::try_run`] refuses a job if this many jobs are already waiting.
const WAITING_MAX: usize = 4096;
/// The maximum number of threads in `SYSTEM_CALLS`. It is high, because host name lookups use little CPU time, and each
/// one blocks its thread for seconds if a name server is down.
const SYSTEM_CALL_THREADS_MAX: usize = 512;

/// The pool for the runtime's own blocking calls: host name lookups and calls to the file system. A service's
/// blocking work runs in a separate pool, so that the runtime and the service cannot starve each other of threads.
pub(crate) static SYSTEM_CALLS: ThreadPool =
    ThreadPool::new("system calls", SYSTEM_CALL_THREADS_MAX, 2 << 20);

type Job = Box<dyn FnOnce() + Send>;

/// A queue of jobs, which start in order. A job must not panic.
pub(crate) struct ThreadPool {
    thread_name: &'static str,
    threads_max: usize,
    /// The stack size of a thread that `try_run` starts.
    stack_bytes: usize,
    state: Mutex<State>,
    job_queued: Condvar,
}

struct State {
    waiting: VecDeque<Job>,
    threads: usize,
    /// The number of threads that are running a job. A thread without a job checks `waiting` before it sleeps or exits.
    busy: usize,
}

impl ThreadPool {
    pub(crate) const fn new(thread_name: &'static str, threads_max: usize, stack_bytes: usize) -> Self {
        let state = Mutex::new(State { waiting: VecDeque::new(), threads: 0, busy: 0 });
        Self { thread_name, threads_max, stack_bytes, state, job_queued: Condvar::new() }
    }

    /// Queues a job, and starts a thread for it if necessary.
    ///
    /// # Errors
    /// Fails if [`WAITING_MAX`] jobs are waiting, or if the thread cannot be started. The job is then dropped.
    pub(crate) fn try_run(&'static self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut state = self.lock();
        if state.waiting.len() >= WAITING_MAX {
            return Err(io::Error::other("too many blocking calls are waiting for a thread"));
        }
        self.start_threads_for(1, self.stack_bytes, &mut state)?;
        state.waiting.push_back(Box::new(job));
        // The woken thread often runs at once on this CPU, and would then have to wait for the lock.
        drop(state);
        self.job_queued.notify_one();
        Ok(())
    }

    /// Queues a job. Unlike `try_run`, this never fails, because it neither checks the queue's length nor starts a
    /// thread. The caller must limit the number of its jobs. It must also call [`start_threads`](Self::start_threads)
    /// afterwards, and repeat that call until it succeeds.
    pub(crate) fn queue(&self, job: impl FnOnce() + Send + 'static) {
        self.lock().waiting.push_back(Box::new(job));
        self.job_queued.notify_one();
    }

    /// Starts the threads that the waiting jobs need, up to the pool's bound.
    pub(crate) fn start_threads(&'static self, stack_bytes: usize) -> io::Result<()> {
        self.start_threads_for(0, stack_bytes, &mut self.lock())
    }

    /// Starts threads for the waiting jobs and for `new_jobs` more.
    fn start_threads_for(
        &'static self,
        new_jobs: usize,
        stack_bytes: usize,
        state: &mut State,
    ) -> io::Result<()> {
        let wanted = (state.busy + state.waiting.len() + new_jobs).min(self.threads_max);
        while state.threads < wanted {
            let thread = std::thread::Builder::new().name(self.thread_name.to_owned());
            thread.stack_size(stack_bytes).spawn(|| self.run_jobs())?;
            state.threads += 1;
        }
        Ok(())
    }

    fn run_jobs(&self) {
        let _exit = ExitOnPanic::default();
        unpin_this_thread();
        let mut state = self.lock();
        loop {
            let waited =
                self.job_queued.wait_timeout_while(state, IDLE_MAX, |state| state.waiting.is_empty());
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            let Some(job) = state.waiting.pop_front() else { break };
            state.busy += 1;
            drop(state);
            job();
            state = self.lock();
            state.busy -= 1;
        }
        state.threads -= 1;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STACK_BYTES: usize = 256 << 10;

    #[test]
    fn full_pool_queues_jobs_in_order_up_to_its_bound() {
        static POOL: ThreadPool = ThreadPool::new("test", 1, STACK_BYTES);
        let (started, order) = flume::unbounded();
        let (release, released) = flume::unbounded::<()>();
        let submit = |number| {
            let (started, released) = (started.clone(), released.clone());
            POOL.try_run(move || {
                started.send(number).unwrap();
                let _ = released.recv();
            })
        };
        submit(0).unwrap();
        assert_eq!(order.recv(), Ok(0));
        (1..=WAITING_MAX).for_each(|number| submit(number).unwrap());
        assert!(submit(WAITING_MAX + 1).is_err());
        assert_eq!(POOL.lock().threads, 1);
        drop((started, release));
        assert!(order.iter().eq(1..=WAITING_MAX));
    }

    #[test]
    fn idle_thread_takes_the_next_job() {
        static POOL: ThreadPool = ThreadPool::new("test", 8, STACK_BYTES);
        for _ in 0..3 {
            let (done, is_done) = flume::bounded(1);
            POOL.try_run(move || done.send(()).unwrap()).unwrap();
            is_done.recv().unwrap();
            while POOL.lock().busy > 0 {
                std::thread::yield_now();
            }
            assert_eq!(POOL.lock().threads, 1);
        }
    }

    #[test]
    fn only_a_queued_job_is_kept_if_no_thread_can_start() {
        // This stack is larger than the address space.
        static POOL: ThreadPool = ThreadPool::new("test", 1, 1 << 60);
        assert!(POOL.try_run(|| ()).is_err());
        assert_eq!(POOL.lock().waiting.len(), 0);
        POOL.queue(|| ());
        assert!(POOL.start_threads(POOL.stack_bytes).is_err());
        let state = POOL.lock();
        assert_eq!((state.waiting.len(), state.threads), (1, 0));
    }
}
