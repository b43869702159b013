//! A core's non-blocking client of the supervisor.
//!
//! Each spawn results in exactly one `Started` or `Unstarted` event. After `Started`, exactly one more event reports
//! the end of the child. This holds even if the command is too long, this process has no descriptors left for the
//! pipes, or the supervisor is killed.

use super::protocol::{self, Report};
use super::{MESSAGE_MAX, packet_socket};
use machine::{ChildEvent, ChildId, Command, CoreId, PipeKind, Signal, StopCause};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

/// The maximum bytes of unsent requests. A spawn that would exceed this limit fails with `Unstarted`. At that point the
/// supervisor is hundreds of spawns behind.
pub(super) const UNSENT_MAX: usize = 16 * 1024 * 1024;

/// An event for a child process, and any pipes that came with it.
#[derive(Debug)]
pub struct ChildUpdate {
    /// The child that the event concerns.
    pub child: ChildId,
    /// The event.
    pub what: ChildEvent,
    /// Our ends of the requested pipes, non-blocking and close-on-exec. Only `Started` has them.
    pub pipes: Vec<(PipeKind, OwnedFd)>,
}

/// One core's connection to the supervisor.
#[derive(Debug)]
pub struct SupervisorClient {
    core: CoreId,
    generation: u16,
    socket: OwnedFd,
    spawned: u64,
    unsent: VecDeque<(ChildId, Vec<u8>)>,
    unsent_bytes: usize,
    /// The children that have been requested and have not ended, with their PIDs once they have started.
    alive: BTreeMap<ChildId, Option<u32>>,
    /// The children whose adoption the supervisor has not answered yet.
    adopting: BTreeSet<ChildId>,
    /// `Unstarted` updates that were generated locally.
    refused: VecDeque<ChildUpdate>,
    is_supervisor_gone: bool,
    buffer: Box<[u8]>,
}

impl SupervisorClient {
    pub(super) fn new(core: CoreId, generation: u16, socket: OwnedFd) -> Self {
        Self {
            core,
            generation,
            socket,
            spawned: 0,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            alive: BTreeMap::new(),
            adopting: BTreeSet::new(),
            refused: VecDeque::new(),
            is_supervisor_gone: false,
            buffer: vec![0; protocol::SENTENCE_MAX + 64].into_boxed_slice(),
        }
    }

    /// The socket's descriptor. Poll it for reading, and also for writing while [`unsent`](Self::unsent) is true.
    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Returns a new, unique child ID. It consists of the core (16 bits), the number of hot upgrades since the supervisor started (16 bits)
    /// and a counter.
    pub fn next_child(&mut self) -> ChildId {
        self.spawned += 1;
        ChildId(u64::from(self.core.0) << 48 | u64::from(self.generation) << 32 | self.spawned)
    }

    /// Becomes an additional owner of another client's child. [`receive`](Self::receive) then returns `Started`, or
    /// `Unstarted` if the child no longer exists.
    pub fn adopt(&mut self, child: ChildId) {
        self.alive.insert(child, None);
        self.adopting.insert(child);
        self.queue(child, protocol::write_adopt(child));
    }

    /// Whether an adoption still awaits the supervisor's answer. Until then, the child dies with its previous owner.
    pub(super) fn is_adopting(&self) -> bool {
        !self.adopting.is_empty() && !self.is_supervisor_gone
    }

    /// Whether the supervisor has died, which also kills all children.
    #[must_use]
    pub fn is_supervisor_gone(&self) -> bool {
        self.is_supervisor_gone
    }

    /// How many children of this core were requested and have not ended.
    #[must_use]
    pub fn children(&self) -> usize {
        self.alive.len()
    }

    /// Queues a request to start a child, which [`flush`](Self::flush) sends. [`receive`](Self::receive) returns the
    /// result. If the command is too large or too many requests are queued, the request is not sent, and the result is
    /// available immediately.
    pub fn spawn(&mut self, child: ChildId, command: &Command) {
        let bytes = protocol::write_spawn(child, command);
        self.alive.insert(child, None);
        if bytes.len() > MESSAGE_MAX {
            let sentence = format!(
                "cannot start {}: its arguments and environment take {} bytes, but the limit is {MESSAGE_MAX}",
                shortened(&command.program),
                bytes.len(),
            );
            self.refuse(child, sentence);
        } else if self.unsent_bytes + bytes.len() > UNSENT_MAX {
            self.refuse(
                child,
                format!("cannot start {}: too many spawn requests are queued", shortened(&command.program)),
            );
        } else {
            self.queue(child, bytes);
        }
    }

    /// Signals a child's whole process group. Does nothing if the child has ended or was never started.
    pub fn signal(&mut self, child: ChildId, signal: Signal) {
        if self.alive.contains_key(&child) {
            self.queue(child, protocol::write_signal(child, signal));
        }
    }

    /// Renews this client's lease. Without another renewal, the supervisor terminates the children that depend on the lease at `until`. The
    /// renewal is queued ahead of all unsent requests. If an earlier renewal is still unsent, the new one replaces it.
    pub(super) fn lease(&mut self, until: machine::Instant) {
        if self.unsent.front().is_some_and(|(_, bytes)| protocol::is_lease(bytes)) {
            self.unsent[0].1 = protocol::write_lease(until);
        } else {
            self.queue(ChildId(0), protocol::write_lease(until));
            self.unsent.rotate_right(1);
        }
    }

    /// Sends as many queued requests as possible without blocking.
    pub fn flush(&mut self) {
        while let Some((_, bytes)) = self.unsent.front() {
            match packet_socket::send(&self.socket, bytes, &[]) {
                Ok(()) => drop(self.take_unsent()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => match error.raw_os_error() {
                    Some(libc::EPIPE | libc::ECONNRESET | libc::ENOTCONN) => {
                        self.is_supervisor_gone = true;
                        self.unsent.clear();
                        self.unsent_bytes = 0;
                    }
                    Some(libc::EMSGSIZE) => {
                        if let Some((child, _)) = self.take_unsent() {
                            let sentence = "cannot start the child: its arguments and environment exceed this \
                                            machine's net.core.wmem_default";
                            self.refuse(child, sentence);
                        }
                    }
                    _ => return,
                },
            }
        }
    }

    /// Whether any requests are waiting for room in the socket.
    #[must_use]
    pub fn unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns the next update. After each spawn, and whenever the socket is readable, call this repeatedly until it
    /// returns `None`.
    pub fn receive(&mut self) -> Option<ChildUpdate> {
        loop {
            if let Some(update) = self.refused.pop_front() {
                return Some(update);
            }
            if self.is_supervisor_gone {
                return self.end_next();
            }
            match packet_socket::receive(&self.socket, &mut self.buffer) {
                Ok(packet) if packet.length == 0 => self.is_supervisor_gone = true,
                Ok(packet) => {
                    let report = protocol::read_report(&self.buffer[..packet.length]);
                    let report = report.expect("the supervisor has the same version of the protocol");
                    if let Some(update) = self.accept(report, packet.descriptors) {
                        return Some(update);
                    }
                }
                Err(error) => match error.kind() {
                    io::ErrorKind::Interrupted => {}
                    io::ErrorKind::ConnectionReset => self.is_supervisor_gone = true,
                    _ => return None,
                },
            }
        }
    }

    fn accept(&mut self, report: Report, descriptors: Vec<OwnedFd>) -> Option<ChildUpdate> {
        let Report { child, what, pipes } = report;
        self.adopting.remove(&child);
        let has_started = self.alive.get(&child)?.is_some();
        let what = match what {
            ChildEvent::Unstarted(usage) if has_started => ChildEvent::Stopped(StopCause::OutOfMemory(usage)),
            other => other,
        };
        match what {
            ChildEvent::Started { .. } if descriptors.len() < pipes.len() => {
                self.signal(child, Signal::Kill);
                self.flush();
                self.refuse(
                    child,
                    "cannot start the child: this process has no descriptor left for its pipes",
                );
                return None;
            }
            ChildEvent::Started { pid } => {
                self.alive.insert(child, Some(pid));
            }
            ChildEvent::Unstarted(_)
            | ChildEvent::Exited(_)
            | ChildEvent::Killed(_)
            | ChildEvent::Stopped(_) => {
                self.alive.remove(&child);
            }
        }
        Some(ChildUpdate { child, what, pipes: pipes.into_iter().zip(descriptors).collect() })
    }

    /// Reports the end of one remaining child after the supervisor has died. The kernel has already killed the child
    /// itself. This method kills the rest of the child's process group.
    fn end_next(&mut self) -> Option<ChildUpdate> {
        let (child, started) = self.alive.pop_first()?;
        let what = match started {
            None => ChildEvent::Unstarted("cannot start the child: the process supervisor has exited".into()),
            Some(pid) => {
                // This cannot hit an unrelated group in practice. A group's ID is not reused while the group has
                // members. If the group has just become empty, its ID is reused only after the kernel has cycled
                // through all other PIDs.
                // SAFETY: `kill` takes only integers.
                unsafe { libc::kill(-pid.cast_signed(), libc::SIGKILL) };
                ChildEvent::Killed(libc::SIGKILL)
            }
        };
        Some(ChildUpdate { child, what, pipes: Vec::new() })
    }

    fn queue(&mut self, child: ChildId, bytes: Vec<u8>) {
        if self.is_supervisor_gone {
            return;
        }
        self.unsent_bytes += bytes.len();
        self.unsent.push_back((child, bytes));
    }

    fn take_unsent(&mut self) -> Option<(ChildId, Vec<u8>)> {
        let first = self.unsent.pop_front()?;
        self.unsent_bytes -= first.1.len();
        Some(first)
    }

    fn refuse(&mut self, child: ChildId, sentence: impl Into<Box<str>>) {
        self.alive.remove(&child);
        let what = ChildEvent::Unstarted(sentence.into());
        self.refused.push_back(ChildUpdate { child, what, pipes: Vec::new() });
    }
}

/// Truncates a program name for use in a message.
fn shortened(program: &str) -> &str {
    &program[..program.floor_char_boundary(200)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A PID above PID_MAX_LIMIT (2^22), so no process or group has it.
    const NOBODY: u32 = 1 << 30;

    fn client() -> (SupervisorClient, OwnedFd) {
        let (ours, theirs) = packet_socket::pair(1 << 16).unwrap();
        (SupervisorClient::new(CoreId(2), 0, ours), theirs)
    }

    fn command(arg: String) -> Command {
        Command { program: "true".into(), args: vec![arg.into()], ..Command::default() }
    }

    fn report(supervisor: &OwnedFd, child: ChildId, what: ChildEvent, pipes: Vec<PipeKind>) {
        packet_socket::send(supervisor, &protocol::write_report(&Report { child, what, pipes }), &[])
            .unwrap();
    }

    #[test]
    fn ids_carry_the_core_and_never_repeat() {
        let (mut client, _supervisor) = client();
        assert_eq!([client.next_child(), client.next_child()], [ChildId(2 << 48 | 1), ChildId(2 << 48 | 2)]);
    }

    #[test]
    fn ids_do_not_wrap_after_32_bits_without_a_hot_upgrade() {
        let (mut client, _supervisor) = client();
        client.spawned = u32::MAX.into();
        assert_eq!(client.next_child(), ChildId(2 << 48 | 1 << 32));
    }

    #[test]
    fn oversized_command_is_refused_without_being_sent() {
        let (mut client, supervisor) = client();
        let child = client.next_child();
        client.spawn(child, &command("x".repeat(MESSAGE_MAX)));
        assert!(!client.unsent());
        let update = client.receive().unwrap();
        let ChildEvent::Unstarted(sentence) = update.what else { panic!("expected `Unstarted`") };
        assert_eq!(update.child, child);
        assert!(sentence.contains("131"), "{sentence}");
        assert!(client.receive().is_none());
        assert!(packet_socket::receive(&supervisor, &mut [0; 16]).is_err(), "nothing should have been sent");
    }

    #[test]
    fn requests_are_queued_up_to_a_limit_while_the_supervisor_is_slow() {
        let (mut client, supervisor) = client();
        let mut refused = 0;
        for _ in 0..200 {
            let child = client.next_child();
            client.spawn(child, &command("x".repeat(100_000)));
            client.flush();
            refused += usize::from(client.receive().is_some());
        }
        assert!(client.unsent());
        assert!(refused > 0 && client.unsent_bytes <= UNSENT_MAX);
        let mut buffer = vec![0; MESSAGE_MAX];
        let mut arrived = 0;
        loop {
            client.flush();
            let Ok(packet) = packet_socket::receive(&supervisor, &mut buffer) else { break };
            assert!(protocol::read_request(&buffer[..packet.length]).is_some());
            arrived += 1;
        }
        assert_eq!(arrived + refused, 200);
        assert_eq!(client.unsent_bytes, 0);
    }

    #[test]
    fn every_child_gets_a_final_event_when_the_supervisor_dies() {
        let (mut client, supervisor) = client();
        let [started, requested, later] = [client.next_child(), client.next_child(), client.next_child()];
        client.spawn(started, &command(String::new()));
        client.spawn(requested, &command(String::new()));
        client.flush();
        report(&supervisor, started, ChildEvent::Started { pid: NOBODY }, Vec::new());
        assert_eq!(client.receive().unwrap().what, ChildEvent::Started { pid: NOBODY });
        // Closing is not enough, because a process that a parallel test spawns holds a copy of the socket until its `exec`.
        socket2::SockRef::from(&supervisor).shutdown(std::net::Shutdown::Both).unwrap();
        drop(supervisor);
        client.spawn(later, &command(String::new()));
        client.flush();
        let ends: Vec<_> =
            std::iter::from_fn(|| client.receive()).map(|update| (update.child, update.what)).collect();
        assert_eq!(ends.len(), 3);
        assert_eq!(ends[0], (started, ChildEvent::Killed(libc::SIGKILL)));
        assert!(ends[1..].iter().all(|(_, what)| matches!(what, ChildEvent::Unstarted(_))));
        let last = client.next_child();
        client.spawn(last, &command(String::new()));
        client.flush();
        std::assert_matches!(client.receive().unwrap().what, ChildEvent::Unstarted(_));
    }

    #[test]
    fn child_is_killed_if_its_pipes_cannot_be_received() {
        let (mut client, supervisor) = client();
        let child = client.next_child();
        client.spawn(child, &command(String::new()));
        client.flush();
        report(&supervisor, child, ChildEvent::Started { pid: NOBODY }, vec![PipeKind::Output]);
        std::assert_matches!(client.receive().unwrap().what, ChildEvent::Unstarted(_));
        report(&supervisor, child, ChildEvent::Killed(9), Vec::new());
        assert!(client.receive().is_none(), "no event should follow `Unstarted`");
        let mut buffer = [0; 256];
        packet_socket::receive(&supervisor, &mut buffer).unwrap();
        let packet = packet_socket::receive(&supervisor, &mut buffer).unwrap();
        let kill = protocol::Request::Signal(child, libc::SIGKILL);
        assert_eq!(protocol::read_request(&buffer[..packet.length]), Some(kill));
    }

    #[test]
    fn a_signal_to_a_child_that_ended_is_not_sent() {
        let (mut client, supervisor) = client();
        let child = client.next_child();
        client.spawn(child, &command(String::new()));
        client.flush();
        report(&supervisor, child, ChildEvent::Exited(0), Vec::new());
        assert!(client.receive().is_some());
        client.signal(child, Signal::Kill);
        assert!(!client.unsent());
    }
}
