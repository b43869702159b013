//! One HTTP/2 connection to a client or a replica.

use super::limits::{
    CLIENT_WINDOW, LIFETIME_RESETS_MAX, LINGER, REPLICA_WINDOW, RESET_PERIOD, RESETS_MAX, STREAMS_MAX,
    UNREAD_STREAMS_MAX, header_list_max, session_window, stream_window,
};
use super::outgoing::Payload;
use super::path_escaper::PathEscaper;
use super::stream::Target;
use super::task::Task;
use super::transport::Transport;
use crate::config::response_limits;
use h2::{Reason, RecvStream, client, server};
use machine::{BufferPressure, ConnId, Instant, Opened};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use wire::http::Limits;

/// The number of requests that a connection can carry, because their stream IDs are odd and have 31 bits.
const REQUESTS_MAX: u32 = 1 << 30;

/// A client's request, and the handle for its response.
pub(super) type Accepted = (http::Request<RecvStream>, server::SendResponse<Payload>);

#[derive(Debug)]
pub(super) enum Peer {
    /// A client whose connection preface is incomplete.
    NewClient(Box<server::Handshake<Transport, Payload>>, Opened),
    Client(Box<server::Connection<Transport, Payload>>, Opened),
    Replica {
        connection: Box<client::Connection<Transport, Payload>>,
        sender: client::SendRequest<Payload>,
        target: Target,
    },
}

impl Peer {
    pub(super) fn client(
        opened: Opened,
        limits: &Limits,
        streams_max: usize,
        window: u32,
        transport: &Transport,
    ) -> Self {
        let handshake = server::Builder::new()
            .max_concurrent_streams(streams_max as u32)
            .max_pending_accept_reset_streams(RESETS_MAX as usize)
            .initial_window_size(window)
            .initial_connection_window_size(session_window(CLIENT_WINDOW))
            .max_header_list_size(header_list_max(limits))
            .handshake(transport.clone());
        Self::NewClient(Box::new(handshake), opened)
    }

    /// Begins a connection to a replica, and passes its preface to `write`.
    pub(super) fn replica(target: Target, transport: &Transport, write: impl FnOnce(&[u8])) -> Self {
        let mut builder = client::Builder::new();
        builder
            .enable_push(false)
            // The limit on streams stays 0 until the replica's SETTINGS frame arrives. `Session::poll` therefore takes a limit
            // above 0 as proof that the replica speaks HTTP/2.
            .initial_max_send_streams(0)
            .initial_window_size(REPLICA_WINDOW)
            .initial_connection_window_size(session_window(REPLICA_WINDOW))
            .max_header_list_size(header_list_max(&response_limits()));
        transport.begin(&[], usize::MAX);
        let handshake = pin!(builder.handshake(transport.clone()));
        let Poll::Ready(Ok((sender, connection))) = handshake.poll(&mut Context::from_waker(Waker::noop()))
        else {
            unreachable!("a client's handshake only writes, and the transport is writable")
        };
        write(&transport.take_preface());
        Self::Replica { connection: Box::new(connection), sender, target }
    }
}

/// Detects a client that floods the balancer with requests whose responses it never receives, either because it resets the
/// streams or because it does not read from its connection.
#[derive(Debug, Default)]
pub(super) struct FloodGuard {
    period_end: Instant,
    recent_resets: u32,
    lifetime_resets: u32,
    /// The number of streams that were opened since the connection stopped being writable.
    pub(super) unread_streams: usize,
}

impl FloodGuard {
    pub(super) fn count_completion(&mut self) {
        self.recent_resets = self.recent_resets.saturating_sub(1);
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.recent_resets > RESETS_MAX
            || self.lifetime_resets > 2 * LIFETIME_RESETS_MAX
            || self.unread_streams > UNREAD_STREAMS_MAX
    }
}

/// The input that waits in the streams of one session.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) bytes: usize,
    /// The value of `bytes` when the pressure last changed.
    pub(super) earlier_bytes: usize,
    /// Whether the session is not read because its backlog has grown too much.
    pub(super) is_paused: bool,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) task: Task,
    pub(super) peer: Peer,
    /// Only the session of a client has an escaper.
    pub(super) escaper: Option<PathEscaper>,
    pub(super) streams: Vec<ConnId>,
    /// In a client's session, the streams that have no request in progress and can be reused.
    pub(super) idle: Vec<ConnId>,
    /// The number of streams that a replica allows, or that a client is allowed. For a replica, it is an estimate until the
    /// replica's preface arrives.
    pub(super) streams_max: usize,
    /// The flow-control window of each stream, as last announced to the peer.
    pub(super) window: u32,
    pub(super) backlog: Backlog,
    /// The deadline for the peer's preface, or `None` once that has arrived.
    pub(super) preface_by: Option<Instant>,
    /// Whether new requests should use another session.
    pub(super) is_draining: bool,
    /// When the last request ended, or the session began to drain.
    pub(super) used_at: Instant,
    /// How long the session stays open without requests, unless it is a client's and is not draining.
    pub(super) linger: Duration,
    /// When a client's first request arrived. It is reset if the client has received all responses when a stop begins.
    pub(super) first_request_at: Option<Instant>,
    pub(super) received_at: Instant,
    pub(super) timer_at: Option<Instant>,
    pub(super) flood_guard: FloodGuard,
    /// The number of requests that were sent to a replica.
    pub(super) requests: u32,
}

impl Session {
    pub(super) fn new(task: Task, peer: Peer, now: Instant, preface_by: Instant) -> Self {
        task.wake();
        Self {
            task,
            peer,
            escaper: None,
            streams: Vec::new(),
            idle: Vec::new(),
            streams_max: STREAMS_MAX,
            window: REPLICA_WINDOW,
            backlog: Backlog::default(),
            preface_by: Some(preface_by),
            is_draining: false,
            used_at: now,
            linger: LINGER,
            first_request_at: None,
            received_at: now,
            timer_at: None,
            flood_guard: FloodGuard::default(),
            requests: 0,
        }
    }

    pub(super) fn is_client(&self) -> bool {
        !matches!(self.peer, Peer::Replica { .. })
    }

    /// Reads and writes frames. Returns a client's next request, or `None` when the connection has ended.
    pub(super) fn poll(&mut self) -> Poll<Option<Result<Accepted, h2::Error>>> {
        let task = &mut self.task.context();
        match &mut self.peer {
            Peer::NewClient(handshake, opened) => {
                let connection = ready!(Pin::new(handshake).poll(task))?;
                self.peer = Peer::Client(Box::new(connection), opened.clone());
                self.preface_by = None;
                self.poll()
            }
            Peer::Client(connection, _) => {
                if self.is_draining {
                    connection.graceful_shutdown();
                }
                connection.poll_accept(task)
            }
            Peer::Replica { connection, sender, .. } => {
                let ended = Pin::new(connection).poll(task)?;
                let allowed = sender.current_max_send_streams();
                if allowed > 0 {
                    self.preface_by = None;
                    self.streams_max = allowed.min(STREAMS_MAX);
                }
                self.is_draining |= matches!(sender.poll_ready(task), Poll::Ready(Err(_)));
                self.is_draining |= allowed == 0 && self.preface_by.is_none();
                ended.map(|()| None)
            }
        }
    }

    /// Announces the stream window that suits the pressure on the buffer budget, and schedules the poll that sends it. `h2`
    /// refuses while earlier settings are unacknowledged, so this is tried again after every poll.
    pub(super) fn adjust_window(&mut self, pressure: BufferPressure) {
        let window = stream_window(if self.is_client() { CLIENT_WINDOW } else { REPLICA_WINDOW }, pressure);
        if window == self.window {
            return;
        }
        let is_queued = match &mut self.peer {
            Peer::NewClient(..) => false,
            Peer::Client(connection, _) => connection.set_initial_window_size(window).is_ok(),
            Peer::Replica { connection, .. } => connection.set_initial_window_size(window).is_ok(),
        };
        if is_queued {
            self.window = window;
            self.task.wake();
        }
    }

    /// If the peer is a client, writes the queued frames and then the final GOAWAY.
    pub(super) fn go_away(&mut self, reason: Reason) {
        let task = &mut self.task.context();
        if let Peer::Client(connection, _) = &mut self.peer
            && connection.poll_closed(task).is_pending()
        {
            connection.abrupt_shutdown(reason);
            // The connection is closed next, whatever the result.
            let _ = connection.poll_closed(task);
        }
    }

    /// Lets the current requests finish, and directs new ones to another session.
    pub(super) fn drain(&mut self, now: Instant) {
        self.is_draining = true;
        self.used_at = now;
        self.task.wake();
    }

    /// Records a request to a replica. The session drains as soon as it has no stream ID left for another request.
    pub(super) fn count_request(&mut self, now: Instant) {
        self.requests += 1;
        if self.requests == REQUESTS_MAX {
            self.drain(now);
        }
    }

    /// Records that a client has cancelled a stream, or has caused it to be reset.
    pub(super) fn count_reset(&mut self, now: Instant) {
        let guard = &mut self.flood_guard;
        if now >= guard.period_end {
            guard.period_end = now + RESET_PERIOD;
            guard.recent_resets = 0;
        }
        guard.recent_resets += 1;
        guard.lifetime_resets += 1;
        self.is_draining |= guard.lifetime_resets > LIFETIME_RESETS_MAX;
    }

    pub(super) fn detach(&mut self, stream: ConnId, now: Instant) {
        self.streams.retain(|other| *other != stream);
        match self.idle.iter().position(|other| *other == stream) {
            Some(position) => _ = self.idle.remove(position),
            None => self.used_at = now,
        }
        self.task.wake();
    }

    /// Returns when the session times out. A session with requests in progress has no idle timeout, because the service's
    /// timeouts apply to those requests.
    pub(super) fn deadline(&self, idle_timeout: Duration) -> Option<Instant> {
        let span = if self.is_client() && !self.is_draining { idle_timeout } else { self.linger };
        let unused_by = (self.streams.len() == self.idle.len()).then(|| self.used_at + span);
        unused_by.into_iter().chain(self.preface_by).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http2::task::ReadyQueue;
    use machine::Address;

    #[test]
    fn a_session_drains_before_its_stream_ids_wrap() {
        let target = Target { address: Address::Unix("replica".into()), tls: None, is_private: false };
        let peer = Peer::replica(target, &Transport::default(), |_| {});
        let task = Task::new(ConnId::from_bits(0), &ReadyQueue::default());
        let mut session = Session::new(task, peer, Instant::ZERO, Instant::ZERO);
        session.requests = REQUESTS_MAX - 2;
        session.count_request(Instant::ZERO);
        assert!(!session.is_draining);
        session.count_request(Instant::ZERO);
        assert!(session.is_draining);
    }
}
