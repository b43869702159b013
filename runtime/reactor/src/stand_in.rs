//! Answers clients on the main thread while the cores recover their logs, which can take minutes.
//!
//! No connection may be refused or lost when the cores take over. The main thread therefore accepts from the same
//! listening sockets that the cores use later. If a connection is still in a socket's backlog when the recovery ends, a
//! core accepts it.

use crate::lifecycle::fatal::ExitError;
use crate::listeners::ListenAddresses;
use crate::listeners::descriptor_reserve::descriptor_limit;
use socket2::Socket;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The stand-in waits this long before it answers, so it serves no clients if startup is quick.
const QUICK_START: Duration = Duration::from_millis(100);

/// The poll timeout in milliseconds. The stand-in checks between polls whether the recovery is over, so it delays
/// startup by at most this much.
const POLL_MS: u8 = 2;

/// The stand-in keeps at most this many connections, and uses at most a quarter of the file descriptors, so that enough
/// remain for the recovery. At this limit, accepting a new connection closes the oldest one.
const CLIENTS_MAX: usize = 512;

/// The maximum size of an incomplete request in bytes. A connection that exceeds it is closed.
const INPUT_MAX: usize = 1024 * 1024;

/// The maximum number of bytes per read from a connection.
const READ_SIZE: usize = 16 * 1024;

/// Answers clients in place of a service that is recovering its data. See [`RuntimeConfig::stand_in`](crate::RuntimeConfig::stand_in).
pub trait StandIn {
    /// The state of one connection.
    type Session: Default;

    /// Called every few milliseconds, with the time since startup and the number of bytes recovered so far.
    fn on_progress(&mut self, elapsed: Duration, bytes: u64);

    /// Removes the complete requests from `input`, and appends their replies to `output`. Returns false to close the
    /// connection. The connection is also closed if its socket has no room for the replies.
    fn on_bytes(&self, session: &mut Self::Session, input: &mut Vec<u8>, output: &mut Vec<u8>) -> bool;

    /// Returns whether the service can take over the connection when the recovery ends, treating it as newly accepted.
    /// If this returns false, the connection is closed when the recovery ends.
    fn can_hand_over(&self, session: &Self::Session) -> bool;
}

/// Answers the clients of these listeners until the recovery has ended or its function returns true, and returns their connections.
type Serve =
    Box<dyn FnOnce(&[(SocketAddr, Socket)], &Recovery, &dyn Fn() -> bool) -> Vec<EarlyConnection> + Send>;

/// A [`StandIn`], and the addresses at which it answers.
pub struct StandInConfig {
    addresses: Vec<SocketAddr>,
    serve: Serve,
}

impl StandInConfig {
    /// The addresses must be reserved in `RuntimeConfig::listen`, and the service must be listening on them by the time `on_ready` is
    /// called. Clients of a port that accepts TLS wait until the recovery is over.
    pub fn new(addresses: Vec<SocketAddr>, mut stand_in: impl StandIn + Send + 'static) -> Self {
        let serve: Serve = Box::new(move |listeners, recovery, is_interrupted| {
            serve(&mut stand_in, listeners, recovery, is_interrupted)
        });
        Self { addresses, serve }
    }

    /// Starts listening, and returns the function that answers the clients on the main thread.
    pub(crate) fn listen(
        self,
        reserved: &ListenAddresses,
        keepalive: Duration,
    ) -> Result<impl FnOnce(&Recovery, &dyn Fn() -> bool) -> Vec<EarlyConnection> + use<>, ExitError> {
        let listeners = reserved.listen_early(&self.addresses, keepalive)?;
        Ok(move |recovery: &Recovery, is_interrupted: &dyn Fn() -> bool| {
            (self.serve)(&listeners, recovery, is_interrupted)
        })
    }
}

/// The state of the recovery, which the cores share with the main thread.
#[derive(Default)]
pub(crate) struct Recovery {
    /// The number of bytes that core 0 has recovered.
    pub(crate) bytes: AtomicU64,
    /// Whether recovery has finished. A core sets this flag before it starts accepting connections, and the stand-in
    /// holds the lock while it accepts. If the flag is still false after the stand-in's poll, no core can have taken
    /// the waiting connection, so the stand-in's `accept` call never blocks.
    is_over: Mutex<bool>,
}

impl Recovery {
    pub(crate) fn finish(&self) {
        *self.is_over() = true;
    }

    fn is_over(&self) -> MutexGuard<'_, bool> {
        self.is_over.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection that the stand-in accepted, and the address of its listener.
pub(crate) type EarlyConnection = (SocketAddr, OwnedFd);

struct Client<S> {
    at: SocketAddr,
    socket: Socket,
    input: Vec<u8>,
    session: S,
}

/// Serves the connections of `listeners`, which are from `ListenAddresses::listen_early`, until the recovery is over or
/// `is_interrupted` returns true. Returns the connections that the service can take over.
fn serve<T: StandIn>(
    stand_in: &mut T,
    listeners: &[(SocketAddr, Socket)],
    recovery: &Recovery,
    is_interrupted: &dyn Fn() -> bool,
) -> Vec<EarlyConnection> {
    let started_at = Instant::now();
    let clients_max = CLIENTS_MAX.min(descriptor_limit() as usize / 4);
    let mut clients: VecDeque<Client<T::Session>> = VecDeque::new();
    while !*recovery.is_over() && !is_interrupted() {
        let bytes = recovery.bytes.load(Ordering::Relaxed);
        if bytes == 0 || started_at.elapsed() < QUICK_START {
            std::thread::sleep(Duration::from_millis(POLL_MS.into()));
            continue;
        }
        stand_in.on_progress(started_at.elapsed(), bytes);
        let sockets = clients.iter().map(|client| &client.socket);
        let sockets = sockets.chain(listeners.iter().map(|(_, socket)| socket));
        let mut readable = wait_readable(sockets).into_iter();
        let is_over = recovery.is_over();
        if *is_over {
            break;
        }
        clients.retain_mut(|client| readable.next() == Some(false) || client.answer(stand_in));
        for ((at, listener), is_readable) in listeners.iter().zip(readable) {
            if is_readable
                && let Ok((socket, _)) = listener.accept()
                && socket.set_nonblocking(true).is_ok()
            {
                if clients.len() == clients_max {
                    clients.pop_front();
                }
                clients.push_back(Client { at: *at, socket, input: Vec::new(), session: Default::default() });
            }
        }
    }
    clients.retain(|client| {
        client.input.is_empty()
            && stand_in.can_hand_over(&client.session)
            && client.socket.set_nonblocking(false).is_ok()
    });
    clients.into_iter().map(|client| (client.at, client.socket.into())).collect()
}

impl<S> Client<S> {
    /// Answers the requests that have arrived. Returns whether the connection stays open.
    fn answer(&mut self, stand_in: &impl StandIn<Session = S>) -> bool {
        let mut buffer = [0; READ_SIZE];
        match self.socket.read(&mut buffer) {
            Ok(0) => return false,
            Ok(count) => self.input.extend_from_slice(&buffer[..count]),
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
        let mut output = Vec::new();
        let stays_open = stand_in.on_bytes(&mut self.session, &mut self.input, &mut output);
        self.socket.write_all(&output).is_ok() && stays_open && self.input.len() <= INPUT_MAX
    }
}

/// Waits up to [`POLL_MS`], and returns for each socket whether it is readable or has failed.
fn wait_readable<'a>(sockets: impl Iterator<Item = &'a Socket>) -> Vec<bool> {
    let entry = |socket: &Socket| libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let mut entries: Vec<_> = sockets.map(entry).collect();
    // SAFETY: the pointer and the length describe `entries`. After an error, no socket counts as readable.
    unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as libc::nfds_t, POLL_MS.into()) };
    entries.iter().map(|entry| entry.revents != 0).collect()
}
