//! The old process's side of a hot upgrade. It starts the new process, sends the resources and the state, and tracks
//! the new process's progress. This runs on a separate thread, because the new process may be slow and the main thread
//! must handle signals.

use super::container;
use super::protocol::{HandoverSocket, Message, PROTOCOL, VARIABLE};
use crate::lifecycle::fatal::{ExitError, ExitOnPanic};
use crate::listeners::ListenAddresses;
use crate::supervisor::ProcessSupervisor;
use crate::syscall::check;
use flume::{Receiver, RecvTimeoutError, Sender};
use machine::CoreId;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd as _, OwnedFd};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// After the state has been sent, the new process must start serving within this time, or the upgrade fails. The wait is limited because
/// the old process keeps serving in the meantime, so the state that it has sent gets more and more out of date.
const SERVING_MAX: Duration = Duration::from_secs(30);
/// The interval between checks that the new process is still alive.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// How long to wait for the new process to exit after it has closed its socket.
const EXIT_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The new process is waiting for the cores' exported state.
    Ready,
    /// The new process is serving, so this one can shut down.
    Serving,
    Failed(String),
}

type States = Vec<(CoreId, Vec<u8>)>;

/// The main thread's handle to the new process.
pub(crate) struct UpgradeChild {
    pub(crate) progress: Receiver<Progress>,
    states: Sender<States>,
    process: u32,
}

impl UpgradeChild {
    /// Starts the new process with this process's command line.
    ///
    /// # Errors
    /// Fails if the kernel refuses a socket, process or thread, or if the container would end with this process. The running service is
    /// unaffected.
    pub(crate) fn start(
        addresses: &ListenAddresses,
        supervisor: Option<&ProcessSupervisor>,
    ) -> Result<Self, ExitError> {
        if container::ends_with_this_process() {
            return Err(ExitError::misuse(
                "a hot upgrade would end the container, which stops when this process exits: restart or replace the container instead",
            ));
        }
        let cannot = |error: io::Error| ExitError::machine(format!("cannot start the hot upgrade: {error}"));
        let (socket, theirs) = HandoverSocket::pair().map_err(cannot)?;
        let child = spawn(&theirs).map_err(cannot)?;
        drop(theirs);
        let process = child.id();
        let (report, progress) = flume::unbounded();
        let (states, exported) = flume::bounded(1);
        let addresses = addresses.clone();
        let supervisor = supervisor.map(ProcessSupervisor::without_clients).transpose().map_err(cannot)?;
        let hand_over = move || {
            let _exit = ExitOnPanic::default();
            let mut handover = Handover { socket, child };
            let sent = handover.send_resources(&addresses, supervisor.as_ref());
            // Drop this copy of the supervisor handle as soon as possible. While any copy exists, the supervisor
            // considers this process alive.
            drop((addresses, supervisor));
            let outcome = sent.and_then(|()| {
                let _ = report.send(Progress::Ready);
                handover.send_states(&exported)
            });
            let _ = report.send(match outcome {
                Ok(()) => Progress::Serving,
                Err(error) => Progress::Failed(handover.give_up(&error)),
            });
            // Reap the child if it exits before we do, so that it does not remain a zombie.
            let _ = handover.child.wait();
        };
        std::thread::Builder::new().name("upgrade".into()).spawn(hand_over).map_err(cannot)?;
        Ok(Self { progress, states, process })
    }

    /// Kills the new process unless it is already serving or has failed. Called when this process exits.
    pub(crate) fn abandon(self) {
        let is_over = self.progress.try_iter().any(|progress| progress != Progress::Ready);
        if !is_over {
            // SAFETY: `kill` takes only integers. The PID cannot have been reused, because the child is reaped only
            // after the final `Progress` report.
            unsafe { libc::kill(self.process.cast_signed(), libc::SIGKILL) };
        }
    }

    pub(crate) fn send_state(&self, states: States) {
        let _ = self.states.send(states);
    }
}

fn spawn(theirs: &HandoverSocket) -> io::Result<Child> {
    let program = std::env::args_os().next().unwrap_or_default();
    let inherited = inheritable(&theirs.socket)?;
    let start = |program: &OsStr| {
        let arguments = std::env::args_os().skip(1);
        Command::new(program).args(arguments).env(VARIABLE, inherited.as_raw_fd().to_string()).spawn()
    };
    match start(&program) {
        // The program name from the original command line may no longer be found in the current directory or in PATH.
        // Fall back to the path of this process's executable.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let own = std::env::current_exe()?;
            let text = own.to_string_lossy();
            start(text.strip_suffix(" (deleted)").unwrap_or(&text).as_ref())
        }
        outcome => outcome,
    }
}

/// Duplicates `socket` so that it survives `exec`. The duplicate cannot leak to the service's child processes, because
/// the supervisor forks them, and the supervisor does not have the duplicate.
fn inheritable(socket: &OwnedFd) -> io::Result<OwnedFd> {
    // SAFETY: `socket` is a valid descriptor. The duplicate has no close-on-exec flag and is above the standard
    // streams.
    let fd = check(unsafe { libc::fcntl(socket.as_raw_fd(), libc::F_DUPFD, 3) })?;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

struct Handover {
    socket: HandoverSocket,
    child: Child,
}

impl Handover {
    fn send_resources(
        &mut self,
        addresses: &ListenAddresses,
        supervisor: Option<&ProcessSupervisor>,
    ) -> io::Result<()> {
        let cores = match self.socket.receive()?.0 {
            Message::Hello(PROTOCOL, cores) => usize::from(cores),
            Message::Hello(version, _) => {
                let sentence =
                    format!("it uses handover protocol version {version}, but this process uses {PROTOCOL}");
                return Err(io::Error::other(sentence));
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        for address in addresses.duplicate()? {
            self.socket.send(&Message::ListenAddress(address.asked, address.found), None)?;
            for socket in address.sockets {
                self.socket.send(&Message::ListenSocket, Some(socket))?;
            }
        }
        if let Some(supervisor) = supervisor {
            let shared = supervisor.share(cores)?;
            self.socket.send(&Message::Supervisor(shared.process, shared.generation), None)?;
            for socket in shared.sockets {
                self.socket.send(&Message::SupervisorSocket, Some(socket))?;
            }
        }
        self.socket.send(&Message::EndOfResources, None)?;
        match self.socket.receive()?.0 {
            Message::Ready => Ok(()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    fn send_states(&mut self, exported: &Receiver<States>) -> io::Result<()> {
        // The new process may exit while the cores are exporting their state.
        let states = loop {
            match exported.recv_timeout(CHECK_EVERY) {
                Ok(states) => break states,
                Err(RecvTimeoutError::Disconnected) => return Err(io::ErrorKind::Interrupted.into()),
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(status) = self.child.try_wait()? {
                        return Err(io::Error::other(format!("it ended with {status}")));
                    }
                }
            }
        };
        for (core, state) in states {
            self.socket.send_state(core, &state)?;
        }
        self.socket.send(&Message::EndOfState, None)?;
        if !self.socket.is_readable(SERVING_MAX)? {
            return Err(io::ErrorKind::TimedOut.into());
        }
        match self.socket.receive()?.0 {
            Message::Serving => Ok(()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Kills and reaps the new process, and returns the reason for the failure. The new process must be gone before the
    /// failure is reported, because it may share resources that the old process continues to use.
    fn give_up(&mut self, error: &io::Error) -> String {
        // EOF on the socket usually means that the new process is exiting. Wait briefly for its exit status, which
        // explains the failure better than the EOF does.
        let until = Instant::now() + EXIT_MAX;
        let mut ended = self.child.try_wait().ok().flatten();
        while ended.is_none() && error.kind() == io::ErrorKind::UnexpectedEof && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(5));
            ended = self.child.try_wait().ok().flatten();
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        match ended {
            Some(status) => format!("the new process ended with {status}"),
            None => format!("the new process did not take over: {error}"),
        }
    }
}
