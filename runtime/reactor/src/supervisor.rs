//! The supervisor is a small single-threaded process that owns all of the program's child processes.
//!
//! It exists for three reasons. Forking a large server is slow (measured: 11 ms at 200 MB, 146 ms at 4 GB). A core must
//! not block waiting for children. And the children must be terminated even if the program is killed. When the program
//! dies, its sockets to the supervisor close, and the supervisor then kills every process group that it owns. The
//! supervisor is a subreaper, which means that orphaned descendants become its children. It therefore also finds
//! descendants that have left their process group.
//!
//! In a hot upgrade the new process gets its own sockets. A child belongs to every core that started or adopted it, and
//! is killed when its last owner disconnects. So even if the old or the new process is killed, no child keeps running
//! without an owner.
//!
//! The supervisor uses a signalfd and waitid(2) instead of a pidfd per child, because it must also reap orphaned
//! grandchildren, for which it has no pidfd. Identifying the children by PID is safe, because no other process reaps
//! these children, and a PID is not reused until its process has been reaped.

pub(crate) mod accounts;
pub(crate) mod children;
mod client;
mod core_io;
mod descriptors;
mod exec;
mod group_stop;
mod hidden_paths;
mod inbox;
mod isolation;
mod lease;
mod memory;
mod memory_group;
pub(crate) mod packet_socket;
mod process;
mod process_table;
mod process_tree;
mod protocol;
mod spawn;
mod spawn_options;

pub use client::{ChildUpdate, SupervisorClient};
pub use hidden_paths::check_hiding;
pub use isolation::Isolation;
pub use memory_group::MemoryGroups;

use crate::lifecycle::fatal::ExitError;
use machine::{Command, CoreId};
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

/// The maximum number of cores that one supervisor serves. Each has its own socket.
pub const CORES_MAX: usize = 1024;

/// The maximum message size in bytes, which also bounds the total size of a command's program, arguments and
/// environment. The kernel has the same limit for a single argument (MAX_ARG_STRLEN).
pub const MESSAGE_MAX: usize = 128 * 1024;

/// The maximum number of live children of one supervisor. Further spawns result in `Unstarted`.
pub const CHILDREN_MAX: usize = 16 * 1024;

/// The time after which the cleanup command is killed.
pub const CLEANUP_MAX: Duration = Duration::from_secs(30);

/// If this process inherited its supervisor in a hot upgrade, `wait` waits at most this many milliseconds for the
/// supervisor to exit. The limit is needed because the previous process may still be serving its clients, and the
/// supervisor runs until that process has exited too. Usually both processes get a stop signal at the same time, and
/// the supervisor then exits within this limit.
const SHARED_END_MAX_MS: libc::c_int = 30_000;

/// While the supervisor's socket is full, `add_client` tries this many times to send its request, and waits
/// `REQUEST_WAIT` between attempts.
const REQUEST_TRIES: usize = 100;
const REQUEST_WAIT: Duration = Duration::from_millis(5);

/// The program's handle to its supervisor. It holds the sockets that have not yet been given to cores, and a control
/// socket that is used to register sockets for a hot upgrade.
#[derive(Debug)]
pub struct ProcessSupervisor {
    process: libc::pid_t,
    /// The number of earlier processes that used this supervisor. It keeps child IDs unique across hot upgrades.
    generation: u16,
    clients: Vec<Option<OwnedFd>>,
    own: OwnedFd,
}

/// The supervisor's details and sockets, as passed to the new process in a hot upgrade.
#[derive(Debug)]
pub(crate) struct SharedSupervisor {
    pub(crate) process: libc::pid_t,
    pub(crate) generation: u16,
    /// One socket per core, followed by the control socket.
    pub(crate) sockets: Vec<OwnedFd>,
}

impl ProcessSupervisor {
    /// Like [`fork_with_cleanup`](Self::fork_with_cleanup), without a cleanup command.
    ///
    /// # Errors
    /// The errors of `fork_with_cleanup`.
    pub fn fork(cores: usize) -> Result<Self, ExitError> {
        Self::fork_with(cores, None, Isolation::default())
    }

    /// Like [`fork`](Self::fork), with a sandbox for untrusted children ([`machine::Limit::Isolated`]).
    ///
    /// # Errors
    /// The errors of `fork_with_cleanup`.
    pub fn fork_with_isolation(cores: usize, isolation: Isolation) -> Result<Self, ExitError> {
        Self::fork_with(cores, None, isolation)
    }

    /// Forks a supervisor for `cores` cores.
    ///
    /// Call this at the start of `main`. No other thread may exist yet, because any lock that such a thread holds would
    /// stay locked forever in the forked process. The program must not have pinned itself to a CPU, because children
    /// inherit the affinity. It must not have opened any files or sockets either.
    ///
    /// `cleanup` runs after the program and all its children have exited, for whatever reason. Use it to release
    /// external resources that the program left behind. It is killed after [`CLEANUP_MAX`].
    ///
    /// # Errors
    /// Returns exit status 3 if the process or its sockets cannot be created, and status 2 if `cores` is 0 or exceeds
    /// [`CORES_MAX`].
    pub fn fork_with_cleanup(cores: usize, cleanup: Option<Command>) -> Result<Self, ExitError> {
        Self::fork_with(cores, cleanup, Isolation::default())
    }

    fn fork_with(cores: usize, cleanup: Option<Command>, isolation: Isolation) -> Result<Self, ExitError> {
        if cores == 0 || cores > CORES_MAX {
            return Err(ExitError::misuse(format!(
                "a supervisor serves 1 to {CORES_MAX} cores, not {cores}"
            )));
        }
        let cannot =
            |error: io::Error| ExitError::machine(format!("cannot start the process supervisor: {error}"));
        let pairs: io::Result<Vec<_>> = (0..=cores).map(|_| packet_socket::pair(4 * MESSAGE_MAX)).collect();
        let (ours, theirs): (Vec<_>, Vec<_>) = pairs.map_err(cannot)?.into_iter().unzip();
        let defaults = spawn::ChildDefaults::of_this_process(isolation).map_err(cannot)?;
        // The first reading sets the clock's origin. Read it before the fork, so that the supervisor has the same origin when it enforces
        // the deadlines of `RuntimeRequests::lease_children`.
        let _ = crate::timers::clock::origin();
        // SAFETY: the child runs `process::run` and never returns to the caller. The caller guarantees that there is no
        // other thread, so the child cannot inherit a held lock.
        match unsafe { libc::fork() } {
            -1 => Err(cannot(io::Error::last_os_error())),
            0 => {
                drop(ours);
                process::run(theirs, defaults, cleanup)
            }
            process => Ok(Self::from_inherited(SharedSupervisor { process, generation: 0, sockets: ours })),
        }
    }

    /// Creates a handle from the sockets of a running supervisor.
    ///
    /// # Panics
    /// Panics if there are no sockets.
    pub(crate) fn from_inherited(shared: SharedSupervisor) -> Self {
        let SharedSupervisor { process, generation, mut sockets } = shared;
        let own = sockets.pop().expect("the last socket is the control socket");
        Self { process, generation, clients: sockets.into_iter().map(Some).collect(), own }
    }

    /// Returns a handle with only the control socket, which is enough for `share`.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be duplicated.
    pub(crate) fn without_clients(&self) -> io::Result<Self> {
        let own = self.own.try_clone()?;
        Ok(Self { process: self.process, generation: self.generation, clients: Vec::new(), own })
    }

    /// Creates sockets for the `cores` cores of a new process. A child that the new process adopts is not killed until
    /// both processes have exited.
    ///
    /// # Errors
    /// Fails if a socket cannot be created or registered. Existing clients are unaffected.
    pub(crate) fn share(&self, cores: usize) -> io::Result<SharedSupervisor> {
        let mut sockets = Vec::with_capacity(cores + 1);
        for _ in 0..=cores {
            let (our, their) = packet_socket::pair(4 * MESSAGE_MAX)?;
            self.add_client(&[their])?;
            sockets.push(our);
        }
        Ok(SharedSupervisor { process: self.process, generation: self.generation.wrapping_add(1), sockets })
    }

    /// Passes the supervisor one more socket on which to accept requests. The supervisor never blocks, so the control socket is only ever
    /// full briefly.
    fn add_client(&self, socket: &[OwnedFd]) -> io::Result<()> {
        for _ in 0..REQUEST_TRIES {
            match packet_socket::send(&self.own, &protocol::write_add_client(), socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(REQUEST_WAIT),
                outcome => return outcome,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Takes the `SupervisorClient` through which `core` starts its children.
    ///
    /// # Panics
    /// Panics if `core` is out of range or its client has already been taken.
    #[must_use]
    pub fn client(&mut self, core: CoreId) -> SupervisorClient {
        let socket = self.clients[core.index()].take().expect("a core takes its client once");
        SupervisorClient::new(core, self.generation, socket)
    }

    /// The supervisor's process id.
    #[must_use]
    pub fn process(&self) -> u32 {
        self.process.unsigned_abs()
    }

    /// Disconnects from the supervisor and waits until it has terminated every child. Drop every [`SupervisorClient`]
    /// first, because the supervisor keeps running while any of them exists. If the supervisor was inherited in a hot
    /// upgrade, the wait has a timeout, because the previous process may still be connected to the supervisor.
    pub fn wait(self) {
        let Self { process, generation, clients, own } = self;
        let timeout_ms = if generation == 0 { -1 } else { SHARED_END_MAX_MS };
        // Open the pidfd before closing our sockets. Once they are closed, the supervisor may exit and its PID may be
        // reused. A pidfd is needed because `waitpid` works only for our own children, and after a hot upgrade the
        // supervisor is not our child. SAFETY: `pidfd_open` takes only integers and returns a new descriptor or a
        // negative value.
        let watched = unsafe { libc::syscall(libc::SYS_pidfd_open, process, 0) } as libc::c_int;
        drop((clients, own));
        let is_interrupted = || io::Error::last_os_error().kind() == io::ErrorKind::Interrupted;
        if watched >= 0 {
            let mut polled = libc::pollfd { fd: watched, events: libc::POLLIN, revents: 0 };
            // SAFETY: poll reads and writes this one entry.
            while unsafe { libc::poll(&raw mut polled, 1, timeout_ms) } < 0 && is_interrupted() {}
            // SAFETY: the descriptor was opened above and has no other owner.
            unsafe { libc::close(watched) };
        } else if generation > 0 {
            // Linux has pidfds since 5.3.
            let until = Instant::now() + Duration::from_millis(SHARED_END_MAX_MS as u64);
            while process_table::is_running(process) && Instant::now() < until {
                std::thread::sleep(process_table::POLL_EVERY);
            }
        }
        // SAFETY: `waitpid` accepts a null status pointer.
        while unsafe { libc::waitpid(process, std::ptr::null_mut(), 0) } < 0 && is_interrupted() {}
    }
}
