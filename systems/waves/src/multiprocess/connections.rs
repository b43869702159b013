//! WebSocket connections to the other processes. A connection is opened when the first message is sent. If the connection closes, it is
//! reopened only when there is another message to send.
//!
//! Messages wait in a bounded queue until the connection is open. Messages in transit are lost if a connection ends,
//! but all processes run on one machine, where a connection does not end while both of its processes are alive.

use super::{MemberConfig, SocketDirectory};
use crate::message::Cx;
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, Input, Instant, Rng};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use wire::Outcome;
use wire::http::{Asked, Limits, ResponseReader};
use wire::websocket::{Incoming, Socket, request};

/// The maximum size of a received message in bytes. The limit is far above the size of a message with a spanning tree of all units.
const MESSAGE_MAX: usize = 4 << 20;

/// The maximum number of queued bytes per connection. Beyond it, the oldest messages are dropped.
const WAITING_MAX: usize = 8 << 20;

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before reconnecting to a process that refused the connection. The process may still be starting.
const REDIAL_AFTER: Duration = Duration::from_millis(50);

/// A WebSocket message.
#[derive(Clone, Debug)]
pub(super) enum Frame {
    /// A wave message.
    Text(String),
    /// Any other message.
    Binary(Vec<u8>),
}

impl Frame {
    fn len(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Binary(bytes) => bytes.len(),
        }
    }
}

#[derive(Debug)]
enum State {
    Closed,
    /// The handshake is in progress. The string is the value that the response's `Sec-WebSocket-Accept` header must have.
    Handshake(ConnId, ResponseReader, String),
    Open(ConnId, Box<Socket>),
}

#[derive(Debug)]
struct Connection {
    to: SocketAddr,
    state: State,
    waiting: Vec<Frame>,
    redial_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Connections {
    by_member: BTreeMap<u16, Connection>,
    members: BTreeMap<ConnId, u16>,
    nonces: Rng,
    /// The bearer token, if the network requires one.
    token: Option<Box<str>>,
    socket_directory: Option<SocketDirectory>,
}

impl Connections {
    pub(super) fn new(nonces: Rng, config: &MemberConfig) -> Self {
        Self {
            by_member: BTreeMap::new(),
            members: BTreeMap::new(),
            nonces,
            token: config.full_tokens.first().cloned(),
            socket_directory: config.socket_directory.clone(),
        }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.members.contains_key(&conn)
    }

    /// Returns when [`redial`](Self::redial) must be called next.
    pub(super) fn next_redial(&self) -> Option<Instant> {
        self.by_member.values().filter_map(|connection| connection.redial_at).min()
    }

    /// Sends a message to process `member`, which listens at `to`. If no connection is open, queues the message until one is.
    pub(super) fn send(&mut self, member: u16, to: SocketAddr, frame: Frame, cx: &mut impl Context) {
        let connection = self.by_member.entry(member).or_insert_with(|| Connection {
            to,
            state: State::Closed,
            waiting: Vec::new(),
            redial_at: None,
        });
        if let State::Open(conn, socket) = &mut connection.state {
            write(*conn, socket, &frame, cx);
            return;
        }
        connection.waiting.push(frame);
        let mut bytes: usize = connection.waiting.iter().map(Frame::len).sum();
        while bytes > WAITING_MAX {
            bytes -= connection.waiting.remove(0).len();
        }
        if matches!(connection.state, State::Closed) && connection.redial_at.is_none() {
            self.dial(member, cx);
        }
    }

    fn dial(&mut self, member: u16, cx: &mut impl Context) {
        let Some(connection) = self.by_member.get_mut(&member) else { return };
        connection.redial_at = None;
        let to = match &self.socket_directory {
            Some(directory) => Address::Unix(directory.socket_of(member)),
            None => Address::Ip(connection.to),
        };
        let by = cx.now() + DIAL_TIMEOUT;
        let conn = cx.dial(Dial { to, from: None, tls: None, by });
        let nonce = u128::from(self.nonces.next_u64()) << 64 | u128::from(self.nonces.next_u64());
        let (mut head, accept) = request(&connection.to.to_string(), "/ws", nonce.to_le_bytes());
        if let Some(token) = &self.token {
            head.truncate(head.len() - "\r\n".len());
            head += &format!("Authorization: Bearer {token}\r\n\r\n");
        }
        cx.write(conn, head.as_bytes());
        connection.state = State::Handshake(conn, ResponseReader::new(Limits::default()), accept);
        self.members.insert(conn, member);
    }

    /// Aborts the connection to a dead process, and discards the messages that are queued for that process.
    pub(super) fn remove(&mut self, member: u16, cx: &mut impl Context) {
        let Some(connection) = self.by_member.remove(&member) else { return };
        if let State::Handshake(conn, ..) | State::Open(conn, _) = connection.state {
            self.members.remove(&conn);
            cx.abort(conn);
        }
    }

    pub(super) fn redial(&mut self, cx: &mut impl Context) {
        let is_due = |connection: &Connection| connection.redial_at.is_some_and(|at| at <= cx.now());
        let due = self.by_member.iter().filter(|(_, connection)| is_due(connection));
        let due: Vec<u16> = due.map(|(member, _)| *member).collect();
        for member in due {
            self.dial(member, cx);
        }
    }

    /// Returns the messages that have arrived.
    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) -> Vec<Frame> {
        let mut frames = Vec::new();
        let Some(member) = self.members.get(&conn) else { return frames };
        let Some(connection) = self.by_member.get_mut(member) else { return frames };
        if let State::Handshake(_, reader, accept) = &mut connection.state {
            let is_accepted = match reader.next(input.bytes(), Asked::Upgrade) {
                Outcome::Partial { need: _ } => return frames,
                Outcome::Done { value, used } => {
                    let shown = value.fields.get("sec-websocket-accept");
                    let is_accepted = value.status == 101 && shown == Some(accept.as_bytes());
                    input.consume(used);
                    is_accepted
                }
                Outcome::Fault(_) => false,
            };
            if !is_accepted {
                input.consume(input.bytes().len());
                cx.abort(conn);
                self.on_close(conn, cx);
                return frames;
            }
            let mut socket = Box::new(Socket::client(MESSAGE_MAX));
            for frame in connection.waiting.drain(..) {
                write(conn, &mut socket, &frame, cx);
            }
            connection.state = State::Open(conn, socket);
        }
        let State::Open(_, socket) = &mut connection.state else { return frames };
        let before = input.bytes();
        let (mut rest, mut answer) = (before, Vec::new());
        let mut is_over = false;
        while let Some(received) = socket.take(&mut rest, &mut answer) {
            match received {
                Incoming::Text(text) => frames.push(Frame::Text(text.to_string())),
                Incoming::Binary(data) => frames.push(Frame::Binary(data.to_vec())),
                Incoming::Pong => {}
                Incoming::Closed => is_over = true,
            }
        }
        input.consume(before.len() - rest.len());
        if !answer.is_empty() {
            cx.write(conn, &answer);
        }
        if is_over {
            cx.close(conn);
            self.on_close(conn, cx);
        }
        frames
    }

    /// Handles a connection that was closed or could not be established.
    pub(super) fn on_close(&mut self, conn: ConnId, cx: &impl Context) {
        let Some(member) = self.members.remove(&conn) else { return };
        let Some(connection) = self.by_member.get_mut(&member) else { return };
        connection.state = State::Closed;
        connection.redial_at = (!connection.waiting.is_empty()).then(|| cx.now() + REDIAL_AFTER);
    }
}

fn write(conn: ConnId, socket: &mut Socket, frame: &Frame, cx: &mut impl Context) {
    let mut bytes = Vec::new();
    match frame {
        Frame::Text(text) => socket.text(text, &mut bytes),
        Frame::Binary(data) => socket.binary(data, &mut bytes),
    };
    cx.write(conn, &bytes);
}
