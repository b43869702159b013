//! The supervisor of child processes: a small process of one thread that owns every child of the program. It exists because a
//! server must not fork (measured: 11 ms from 200 MB, 146 ms from 4 GB), because a core must not wait for children, and because
//! somebody has to end the children when the program itself is killed. The supervisor notices that by the end of its sockets,
//! kills every process group it owns, and, being the subreaper of all that descends from it, also those who have left their group.
//!
//! A program that takes over gets sockets of its own. A child belongs to every core that started or adopted it, and ends when the
//! last of them is gone: so whichever of two programs is killed, nothing is left without an owner.
//!
//! It watches by one signal descriptor and waitid(2) rather than by a pidfd for each child: adopted grandchildren, which have no
//! pidfd of ours, must be reaped too, and as nobody else reaps, a process id stays valid until we have looked at it.

pub(crate) mod children;
mod client;
mod core_io;
mod exec;
mod isolation;
mod memory;
mod memory_group;
pub(crate) mod packet_socket;
mod process;
mod process_table;
mod process_tree;
mod protocol;
mod spawn;

pub use client::{ChildUpdate, SupervisorClient};
pub use isolation::Isolation;
pub use memory_group::MemoryGroups;

use crate::lifecycle::fatal::ExitError;
use machine::{Command, CoreId};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The most cores one supervisor serves: one socket each.
pub const CORES_MAX: usize = 1024;

/// The longest message either side sends, and so the bound on a command's program, arguments and environment
/// together. The kernel takes no longer single argument either (MAX_ARG_STRLEN).
pub const MESSAGE_MAX: usize = 128 * 1024;

/// The most children alive under one supervisor. A further one is `Unstarted`.
pub const CHILDREN_MAX: usize = 16 * 1024;

/// How long the cleanup command may take; then it is killed.
pub const CLEANUP_MAX: Duration = Duration::from_secs(30);

/// How long a program waits for the end of a supervisor that it has from the program before it. That one may live on for its clients,
/// and the children with it; usually both end in one shutdown, and this is enough.
const SHARED_END_MAX_MS: libc::c_int = 30_000;

/// How often, and how long in between, a request is tried for which the supervisor's socket has no room.
const REQUEST_TRIES: usize = 100;
const REQUEST_WAIT: Duration = Duration::from_millis(5);

/// The program's side of its supervisor: the sockets not yet given to their cores, and one of the program's own, by which it asks
/// for those of a program that takes over.
#[derive(Debug)]
pub struct ProcessSupervisor {
    process: libc::pid_t,
    /// How many programs had this supervisor before: the ids of each one's children differ.
    generation: u16,
    clients: Vec<Option<OwnedFd>>,
    own: OwnedFd,
}

/// What a program that takes over gets of the supervisor.
#[derive(Debug)]
pub(crate) struct SharedSupervisor {
    pub(crate) process: libc::pid_t,
    pub(crate) generation: u16,
    /// One for each core, then the program's own.
    pub(crate) sockets: Vec<OwnedFd>,
}

impl ProcessSupervisor {
    /// [`fork_with_cleanup`](Self::fork_with_cleanup) without a cleanup command.
    ///
    /// # Errors
    /// As there.
    pub fn fork(cores: usize) -> Result<Self, ExitError> {
        Self::fork_with(cores, None, Isolation::default())
    }

    /// [`fork`](Self::fork) for children of which some are other people's programs ([`machine::Limit::Isolated`]).
    ///
    /// # Errors
    /// As there.
    pub fn fork_with_isolation(cores: usize, isolation: Isolation) -> Result<Self, ExitError> {
        Self::fork_with(cores, None, isolation)
    }

    /// Forks the supervisor for this many cores. Call it first in `main`, before there is a thread (a fork copies only
    /// the calling one, and with it the locks the others held), before the program pins itself (children run
    /// where the program was allowed to when it began) and before it opens anything.
    ///
    /// `cleanup` is started when the program is gone, whoever ended it, and every child with it: it puts in order
    /// outside of this machine's processes what the program cannot any more. It has [`CLEANUP_MAX`].
    ///
    /// # Errors
    /// Status 3 when the machine gives no process or descriptor; status 2 for no core or over [`CORES_MAX`].
    pub fn fork_with_cleanup(cores: usize, cleanup: Option<Command>) -> Result<Self, ExitError> {
        Self::fork_with(cores, cleanup, Isolation::default())
    }

    fn fork_with(cores: usize, cleanup: Option<Command>, isolation: Isolation) -> Result<Self, ExitError> {
        if cores == 0 || cores > CORES_MAX {
            return Err(ExitError::misuse(format!("a keeper serves 1 to {CORES_MAX} cores, not {cores}")));
        }
        let cannot = |error: io::Error| {
            ExitError::machine(format!("cannot make the keeper of child processes: {error}"))
        };
        let pairs: io::Result<Vec<_>> = (0..=cores).map(|_| packet_socket::pair(4 * MESSAGE_MAX)).collect();
        let (ours, theirs): (Vec<_>, Vec<_>) = pairs.map_err(cannot)?.into_iter().unzip();
        let defaults = spawn::ChildDefaults::of_this_process(isolation).map_err(cannot)?;
        // SAFETY: the child runs `process::run` and never returns into the caller's frames. The caller promises that
        // there is no other thread, so no lock is held by somebody the child does not have.
        match unsafe { libc::fork() } {
            -1 => Err(cannot(io::Error::last_os_error())),
            0 => {
                drop(ours);
                process::run(theirs, defaults, cleanup)
            }
            process => {
                Ok(Self::of_earlier_program(SharedSupervisor { process, generation: 0, sockets: ours }))
            }
        }
    }

    /// The supervisor of the program before this one.
    ///
    /// # Panics
    /// Without any socket.
    pub(crate) fn of_earlier_program(shared: SharedSupervisor) -> Self {
        let SharedSupervisor { process, generation, mut sockets } = shared;
        let own = sockets.pop().expect("the last is the program's own");
        Self { process, generation, clients: sockets.into_iter().map(Some).collect(), own }
    }

    /// This supervisor without the sockets of cores: enough to ask it for more.
    ///
    /// # Errors
    /// When there is no descriptor left.
    pub(crate) fn without_clients(&self) -> io::Result<Self> {
        let own = self.own.try_clone()?;
        Ok(Self { process: self.process, generation: self.generation, clients: Vec::new(), own })
    }

    /// Sockets for a program that takes over, on so many cores. Children that it adopts end only when both are gone.
    ///
    /// # Errors
    /// What the kernel refuses; then nothing has changed.
    pub(crate) fn share(&self, cores: usize) -> io::Result<SharedSupervisor> {
        let mut sockets = Vec::with_capacity(cores + 1);
        for _ in 0..=cores {
            let (our, their) = packet_socket::pair(4 * MESSAGE_MAX)?;
            self.add_client(&[their])?;
            sockets.push(our);
        }
        Ok(SharedSupervisor { process: self.process, generation: self.generation.wrapping_add(1), sockets })
    }

    /// Gives the supervisor one more socket. It may be a few requests behind, but it never waits for anybody.
    fn add_client(&self, socket: &[OwnedFd]) -> io::Result<()> {
        for _ in 0..REQUEST_TRIES {
            match packet_socket::send(&self.own, &protocol::write_add_client(), socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(REQUEST_WAIT),
                outcome => return outcome,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// What this core starts its children with. Once for each core.
    ///
    /// # Panics
    /// When the core is none of those the supervisor was forked for, or was given its client before.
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

    /// Lets the supervisor go and waits until it has ended every child. Drop all clients before: while one is held, the
    /// supervisor stays, and this waits; not for ever where the program before this one may hold one.
    pub fn wait(self) {
        let Self { process, generation, clients, own } = self;
        let timeout_ms = if generation == 0 { -1 } else { SHARED_END_MAX_MS };
        // Opened while the supervisor must be alive, because we hold a socket to it: afterwards the id could be another's. It
        // may be the child of a program before this one, so waitpid alone does not do.
        // SAFETY: pidfd_open takes numbers and gives a descriptor of ours, or less than 0.
        let watched = unsafe { libc::syscall(libc::SYS_pidfd_open, process, 0) } as libc::c_int;
        drop((clients, own));
        let is_interrupted = || io::Error::last_os_error().kind() == io::ErrorKind::Interrupted;
        if watched >= 0 {
            let mut polled = libc::pollfd { fd: watched, events: libc::POLLIN, revents: 0 };
            // SAFETY: poll reads and writes this one entry.
            while unsafe { libc::poll(&raw mut polled, 1, timeout_ms) } < 0 && is_interrupted() {}
            // SAFETY: it was opened above and belongs to nobody else.
            unsafe { libc::close(watched) };
        }
        // SAFETY: waitpid may be told to write no status.
        while unsafe { libc::waitpid(process, std::ptr::null_mut(), 0) } < 0 && is_interrupted() {}
    }
}
