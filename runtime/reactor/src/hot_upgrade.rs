//! Hot upgrade: a new process of the same program replaces the running one without disturbing clients or child
//! processes. Both processes share the listening sockets, so new connections wait in the same accept queues. Both
//! processes also own the child processes until the old process exits.
//!
//! The old process starts the new one ([`child`]). It then sends its resources and state to the new process over a
//! socket ([`protocol`]). This file implements the new process's side.
//!
//! Either process may be killed between any two messages, so the old process gives nothing up during the handover. It
//! sends duplicates of its sockets, and it remains an owner of the child processes. It keeps serving until the new
//! process reports that it is serving.

pub(crate) mod child;
mod container;
mod protocol;

use crate::lifecycle::fatal::ExitError;
use crate::listeners::ListenAddresses;
use crate::listeners::addresses::Inherited;
use crate::supervisor::{ProcessSupervisor, SharedSupervisor};
use machine::CoreId;
pub use protocol::PROTOCOL;
use protocol::{HandoverSocket, Message, VARIABLE};
use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};

/// The resources that a process inherits from its predecessor in a hot upgrade. Receive them at the start of `main`.
#[derive(Debug)]
pub struct UpgradeHandover {
    socket: HandoverSocket,
    addresses: Vec<Inherited>,
    supervisor: Option<SharedSupervisor>,
}

impl UpgradeHandover {
    /// Receives the previous process's resources. `cores` is the number of cores on which this process will run.
    /// Returns `None` if this process was not started by a hot upgrade. Call this before spawning any thread.
    ///
    /// # Errors
    /// Returns exit status 3 if the previous process exited or aborted the handover.
    pub fn take(cores: usize) -> Result<Option<Self>, ExitError> {
        let Some(named) = std::env::var_os(VARIABLE) else { return Ok(None) };
        // SAFETY: the caller has no other thread that could read the environment.
        unsafe { std::env::remove_var(VARIABLE) };
        let fd = named.to_str().and_then(|text| text.parse::<RawFd>().ok()).filter(|fd| *fd > 2);
        let wrong = || ExitError::misuse(format!("{VARIABLE} does not name the socket of a hot upgrade"));
        let fd = fd.filter(|fd| is_open(*fd)).ok_or_else(wrong)?;
        // SAFETY: the parent process left this descriptor open for us, and nothing else owns it.
        let mut socket = HandoverSocket::new(unsafe { OwnedFd::from_raw_fd(fd) });
        let gone = |error: io::Error| {
            ExitError::machine(format!("the previous process did not complete the handover: {error}"))
        };
        socket.send(&Message::Hello(PROTOCOL, cores as u16), None).map_err(gone)?;
        let (mut addresses, mut supervisor): (Vec<Inherited>, Option<SharedSupervisor>) = (Vec::new(), None);
        loop {
            match (socket.receive().map_err(gone)?, addresses.last_mut(), supervisor.as_mut()) {
                ((Message::ListenAddress(asked, found), _), _, _) => {
                    addresses.push(Inherited { asked, found, sockets: Vec::new() });
                }
                ((Message::ListenSocket, Some(listener)), Some(address), _) => {
                    address.sockets.push(listener);
                }
                ((Message::Supervisor(process, generation), _), _, _) => {
                    supervisor = Some(SharedSupervisor { process, generation, sockets: Vec::new() });
                }
                ((Message::SupervisorSocket, Some(socket)), _, Some(supervisor)) => {
                    supervisor.sockets.push(socket);
                }
                ((Message::EndOfResources, _), _, _) => {
                    return Ok(Some(Self { socket, addresses, supervisor }));
                }
                _ => return Err(gone(io::ErrorKind::InvalidData.into())),
            }
        }
    }

    /// Takes the addresses on which the previous process listens.
    pub fn listen_addresses(&mut self) -> ListenAddresses {
        ListenAddresses::from_inherited(std::mem::take(&mut self.addresses))
    }

    /// Takes the previous process's supervisor, if it had one.
    pub fn supervisor(&mut self) -> Option<ProcessSupervisor> {
        self.supervisor.take().map(ProcessSupervisor::from_inherited)
    }

    /// Waits for the state that each core of the previous process exports.
    pub(crate) fn receive_state(&mut self) -> Result<Vec<(CoreId, Vec<u8>)>, ExitError> {
        let gone = |error: io::Error| {
            ExitError::machine(format!("the previous process exited during the handover: {error}"))
        };
        self.socket.send(&Message::Ready, None).map_err(gone)?;
        let (mut all, mut parts): (Vec<(CoreId, Vec<u8>)>, Vec<u8>) = (Vec::new(), Vec::new());
        loop {
            match self.socket.receive().map_err(gone)?.0 {
                Message::State(core, is_last, part) => {
                    parts.extend_from_slice(&part);
                    if is_last {
                        all.push((CoreId(core), std::mem::take(&mut parts)));
                    }
                }
                Message::EndOfState => return Ok(all),
                _ => return Err(gone(io::ErrorKind::InvalidData.into())),
            }
        }
    }

    /// Reports that this process is serving. It does not matter if the previous process has already exited.
    pub(crate) fn report_serving(self) {
        let _ = self.socket.send(&Message::Serving, None);
    }
}

fn is_open(fd: RawFd) -> bool {
    // SAFETY: `F_GETFD` only reads flags, and fails harmlessly for an invalid descriptor.
    unsafe { libc::fcntl(fd, libc::F_GETFD) >= 0 }
}
