//! The messages of a hot upgrade. The old and the new process exchange them over a socket that the new one inherits.

use crate::supervisor::packet_socket::{self, Packet};
use crate::syscall::check;
use machine::CoreId;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

/// The version of the hot upgrade and supervisor protocols. A new process with a different version is refused, and the
/// old one keeps serving.
pub const PROTOCOL: u32 = 1;

/// The environment variable that holds the descriptor number of the new process's end of the socket.
pub(super) const VARIABLE: &str = "RINGWISE_HANDOVER";

/// The maximum packet size in bytes. Longer state is split over several packets.
const PACKET_MAX: usize = 64 * 1024;
/// The maximum number of state bytes in one packet.
const PART_MAX: usize = PACKET_MAX - 16;

/// The messages are sent in this order:
///
/// 1. `Hello`.
/// 2. Each `ListenAddress` with its `ListenSocket`s, `Supervisor` with its `SupervisorSocket`s, and `EndOfResources`.
/// 3. `Ready`.
/// 4. Each `State`, and `EndOfState`.
/// 5. `Serving`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// From the new process: its protocol version and number of cores.
    Hello(u32, u16),
    /// From the old process: a listen address, first as it was configured and then as it was bound. The two differ if
    /// port 0 was configured.
    ListenAddress(SocketAddr, SocketAddr),
    /// From the old process: carries the descriptor of a listening socket for the preceding `ListenAddress`.
    ListenSocket,
    /// From the old process: the supervisor's PID, and the number of processes that have used this supervisor before the new one. That
    /// number keeps the IDs of the new process's children distinct from those of the old process's children.
    Supervisor(i32, u16),
    /// From the old process: carries the descriptor of a socket to the supervisor.
    SupervisorSocket,
    EndOfResources,
    /// From the new process: it can serve as soon as it has the state.
    Ready,
    /// From the old process: one part of a core's exported state. The fields are the core's number, whether this is the
    /// last part, and the bytes.
    State(u16, bool, Vec<u8>),
    EndOfState,
    /// From the new process: it is serving.
    Serving,
}

impl Message {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Hello(version, cores) => [&[1][..], &version.to_le_bytes(), &cores.to_le_bytes()].concat(),
            Self::ListenAddress(asked, found) => [&[2][..], format!("{asked} {found}").as_bytes()].concat(),
            Self::ListenSocket => vec![3],
            Self::Supervisor(process, generation) => {
                [&[4][..], &process.to_le_bytes(), &generation.to_le_bytes()].concat()
            }
            Self::SupervisorSocket => vec![5],
            Self::EndOfResources => vec![6],
            Self::Ready => vec![7],
            Self::State(core, is_last, part) => {
                [&[8][..], &core.to_le_bytes(), &[u8::from(*is_last)], part].concat()
            }
            Self::EndOfState => vec![9],
            Self::Serving => vec![10],
        }
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let message = match (kind, rest) {
            (1, [a, b, c, d, e, f]) => {
                Self::Hello(u32::from_le_bytes([*a, *b, *c, *d]), u16::from_le_bytes([*e, *f]))
            }
            (2, text) => {
                let (asked, found) = std::str::from_utf8(text).ok()?.split_once(' ')?;
                Self::ListenAddress(asked.parse().ok()?, found.parse().ok()?)
            }
            (3, []) => Self::ListenSocket,
            (4, [a, b, c, d, e, f]) => {
                Self::Supervisor(i32::from_le_bytes([*a, *b, *c, *d]), u16::from_le_bytes([*e, *f]))
            }
            (5, []) => Self::SupervisorSocket,
            (6, []) => Self::EndOfResources,
            (7, []) => Self::Ready,
            (8, [a, b, is_last, part @ ..]) => {
                Self::State(u16::from_le_bytes([*a, *b]), *is_last != 0, part.to_vec())
            }
            (9, []) => Self::EndOfState,
            (10, []) => Self::Serving,
            _ => return None,
        };
        Some(message)
    }
}

/// One end of the handover socket. Its operations block.
#[derive(Debug)]
pub(super) struct HandoverSocket {
    pub(super) socket: OwnedFd,
    buffer: Vec<u8>,
}

impl HandoverSocket {
    pub(super) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) = packet_socket::pair(4 * PACKET_MAX)?;
        Ok((Self::new(one), Self::new(other)))
    }

    pub(super) fn new(socket: OwnedFd) -> Self {
        Self { socket, buffer: vec![0; PACKET_MAX] }
    }

    /// Sends a message and an optional descriptor, blocking until there is room.
    pub(super) fn send(&self, message: &Message, descriptor: Option<OwnedFd>) -> io::Result<()> {
        let descriptors: Vec<OwnedFd> = descriptor.into_iter().collect();
        loop {
            match packet_socket::send(&self.socket, &message.bytes(), &descriptors) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait(libc::POLLOUT)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }

    /// Sends a core's exported state, split over as many messages as needed.
    pub(super) fn send_state(&self, core: CoreId, state: &[u8]) -> io::Result<()> {
        let mut parts = state.chunks(PART_MAX).peekable();
        if parts.peek().is_none() {
            return self.send(&Message::State(core.0, true, Vec::new()), None);
        }
        while let Some(part) = parts.next() {
            self.send(&Message::State(core.0, parts.peek().is_none(), part.to_vec()), None)?;
        }
        Ok(())
    }

    /// Receives the next message and its descriptor, if any. Fails on EOF or an unknown message.
    pub(super) fn receive(&mut self) -> io::Result<(Message, Option<OwnedFd>)> {
        loop {
            match packet_socket::receive(&self.socket, &mut self.buffer) {
                Ok(Packet { length: 0, .. }) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(Packet { length, descriptors }) => {
                    let message = Message::read(&self.buffer[..length]).ok_or(io::ErrorKind::InvalidData)?;
                    return Ok((message, descriptors.into_iter().next()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait(libc::POLLIN)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits up to `wait` for a message or EOF, and returns whether one is available.
    pub(super) fn is_readable(&self, wait: Duration) -> io::Result<bool> {
        self.poll(libc::POLLIN, i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)).map(|count| count > 0)
    }

    fn wait(&self, events: libc::c_short) -> io::Result<()> {
        self.poll(events, -1).map(drop)
    }

    fn poll(&self, events: libc::c_short, timeout_ms: i32) -> io::Result<i32> {
        let mut polled = libc::pollfd { fd: self.socket.as_raw_fd(), events, revents: 0 };
        loop {
            // SAFETY: poll reads and writes this one entry.
            match check(unsafe { libc::poll(&raw mut polled, 1, timeout_ms) }) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_do_not() {
        let at: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let messages = [
            Message::Hello(1, 2),
            Message::ListenAddress(at, "[::1]:80".parse().unwrap()),
            Message::ListenSocket,
            Message::Supervisor(77, 3),
            Message::SupervisorSocket,
            Message::EndOfResources,
            Message::Ready,
            Message::State(3, true, b"all".to_vec()),
            Message::EndOfState,
            Message::Serving,
        ];
        for message in messages {
            let bytes = message.bytes();
            for cut in 0..bytes.len() {
                assert_ne!(Message::read(&bytes[..cut]).as_ref(), Some(&message), "{message:?} cut at {cut}");
            }
            assert_eq!(Message::read(&bytes), Some(message));
        }
        assert_eq!(Message::read(&[11]), None);
    }

    #[test]
    fn long_state_is_split_and_reassembled() {
        let (old, mut new) = HandoverSocket::pair().unwrap();
        let long: Vec<u8> = (0..PART_MAX * 2 + 5).map(|at| at as u8).collect();
        let exported = long.clone();
        let sending = std::thread::Builder::new().spawn(move || {
            old.send_state(CoreId(1), &exported).unwrap();
            old.send_state(CoreId(2), &[]).unwrap();
        });
        let mut received = Vec::new();
        let mut ends = 0;
        while ends < 2 {
            let (Message::State(_, is_last, part), None) = new.receive().unwrap() else {
                panic!("only state")
            };
            received.extend_from_slice(&part);
            ends += u32::from(is_last);
        }
        sending.unwrap().join().unwrap();
        assert_eq!(received, long);
        assert!(new.receive().is_err(), "receive should fail after the peer has closed its socket");
    }
}
