//! Connections to other nodes, for requests of framed text about keys that those have.
//!
//! With static nodes on a ring a client may ask any node. Clients of RESP are redirected, as cluster clients expect.
//! Framed text has no redirection, so this core asks the other node as a client would, over a connection that is
//! dialled when it is first needed and then kept.
//!
//! When a connection is lost, the requests that wait on it get `FAILURE`, although the other node may have carried them
//! out or may still do so. Two nodes with different lists could forward a request to each other for ever: so the first
//! frame on such a connection is `nodes` with the fingerprint of the list, and credentials where there are users. A
//! node with another list refuses, and what comes over such a connection is never forwarded.

use crate::config::Config;
use crate::config::auth::Users;
use crate::config::nodes::{Node, fingerprint};
use crate::protocol::reply::ReplyTo;
use crate::timer::Timer;
use core::time::Duration;
use machine::blob::BLOB_MIN;
use machine::{Address, Blob, ConnId, Context, Dial, Input, Instant, NodeId, Piece};
use std::collections::VecDeque;
use wire::{Outcome, frame};

/// How long a dial may take: longer than two lost packets of its handshake cost.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long another node may send nothing while it has requests. After that the connection is cut.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The first word on a connection between nodes.
const GREETING: &[u8] = b"nodes ";

/// The connections from this core to the other nodes.
#[derive(Debug)]
pub(crate) struct NodeConnections {
    /// By node; this node's own is never used. Empty when this node has all keys.
    nodes: Vec<NodeConnection>,
    /// Of the list of nodes.
    fingerprint: u64,
    /// What this node authenticates with.
    credentials: Option<Vec<u8>>,
    /// Bytes of the longest frame.
    text_max: usize,
    has_timer: bool,
    /// Requests that were forwarded, and those that a lost connection answered.
    pub(crate) forwarded: u64,
    pub(crate) failed: u64,
}

#[derive(Debug)]
struct NodeConnection {
    address: Address,
    /// None when it has to be dialled.
    conn: Option<ConnId>,
    /// The other node has accepted the greeting.
    is_accepted: bool,
    /// Its output has no room.
    is_full: bool,
    /// Requests without a reply, with when they were sent: at most `pending_max` of each client.
    pending: VecDeque<(ReplyTo, Instant)>,
}

/// A connection that was cut, with the requests that wait on it and the reply to all of them.
#[derive(Debug)]
pub(crate) struct LostConnection {
    pub(crate) pending: Vec<ReplyTo>,
    pub(crate) reply: String,
}

impl NodeConnections {
    pub(crate) fn new(config: &Config) -> Self {
        let connection = |node: &Node| NodeConnection {
            address: Address::Ip(node.frame),
            conn: None,
            is_accepted: false,
            is_full: false,
            pending: VecDeque::new(),
        };
        Self {
            nodes: config.nodes.iter().map(connection).collect(),
            fingerprint: fingerprint(&config.nodes),
            credentials: Users::first_line(&config.users),
            text_max: frame::text_max(config.limits.key_max, config.limits.value_max),
            has_timer: false,
            forwarded: 0,
            failed: 0,
        }
    }

    /// Whether some connection has no room: then no client of framed text may send more.
    pub(crate) fn is_full(&self) -> bool {
        self.nodes.iter().any(|node| node.is_full)
    }

    /// Whether a node with this list may ask this one; if not, the reason.
    pub(crate) fn check_fingerprint(&self, theirs: u64) -> Result<(), &'static str> {
        if self.nodes.is_empty() {
            Err("this node has all keys and shares none")
        } else if theirs != self.fingerprint {
            Err("this node has another list of nodes")
        } else {
            Ok(())
        }
    }

    /// Forwards the text of a request to another node. `value` is the end of that text again, if that is long.
    pub(crate) fn forward(
        &mut self,
        to: NodeId,
        text: &[u8],
        value: Option<Blob>,
        reply_to: ReplyTo,
        cx: &mut impl Context,
    ) {
        let conn = self.connect(usize::from(to.0), cx);
        cx.write(conn, &frame::header(text.len()));
        cx.write(conn, &text[..text.len() - value.as_ref().map_or(0, |value| value.len())]);
        if let Some(value) = value {
            cx.write_blob(conn, value);
        }
        let node = &mut self.nodes[usize::from(to.0)];
        node.pending.push_back((reply_to, cx.now()));
        node.is_full |= cx.writable_bytes(conn) == 0;
        self.forwarded += 1;
        if !core::mem::replace(&mut self.has_timer, true) {
            cx.set_timer(Timer::Nodes.id(), REPLY_TIMEOUT);
        }
    }

    /// The connection to a node, dialled if there is none.
    fn connect(&mut self, index: usize, cx: &mut impl Context) -> ConnId {
        let node = &mut self.nodes[index];
        if let Some(conn) = node.conn {
            return conn;
        }
        let by = cx.now() + DIAL_TIMEOUT;
        let conn = cx.dial(Dial { to: node.address.clone(), from: None, tls: None, by });
        node.conn = Some(conn);
        let fingerprint = format!("{:016x}", self.fingerprint);
        let mut greeting = Vec::new();
        match &self.credentials {
            Some(line) => frame::write(&mut greeting, &[GREETING, fingerprint.as_bytes(), b" ", line]),
            None => frame::write(&mut greeting, &[GREETING, fingerprint.as_bytes()]),
        }
        cx.write(conn, &greeting);
        conn
    }

    /// The next reply to a forwarded request, as the client gets it, or the end of the connection. None when there is no
    /// more, or the connection is not one of these.
    pub(crate) fn next_reply<'i>(
        &mut self,
        conn: ConnId,
        input: &mut Input<'i>,
        cx: &mut impl Context,
    ) -> Option<Result<(ReplyTo, Piece<'i>), LostConnection>> {
        let index = self.index_of(conn)?;
        loop {
            let node = &mut self.nodes[index];
            let why = match frame::read(input.bytes(), self.text_max) {
                Outcome::Done { value, used } if node.is_accepted => match node.pending.pop_front() {
                    Some((reply_to, _)) if value.len() < BLOB_MIN => {
                        input.consume(used);
                        return Some(Ok((reply_to, Piece::Bytes(value))));
                    }
                    Some((reply_to, _)) => {
                        input.consume(frame::HEADER);
                        return Some(Ok((reply_to, Piece::Blob(input.take(value.len())))));
                    }
                    None => "sent a reply that nobody asked for".to_owned(),
                },
                Outcome::Done { value: b"SUCCESS", used } => {
                    input.consume(used);
                    node.is_accepted = true;
                    continue;
                }
                Outcome::Done { value, .. } => {
                    let reason = value.strip_prefix(b"FAILURE ").unwrap_or(b"it shares no list of nodes");
                    format!("refuses: {}", String::from_utf8_lossy(reason))
                }
                Outcome::Partial { need } => {
                    if need >= BLOB_MIN {
                        input.require(need);
                    }
                    return None;
                }
                Outcome::Fault(_) => "does not speak framed text".to_owned(),
            };
            return Some(Err(self.cut(index, &why, cx)));
        }
    }

    /// A connection has ended, or its node sends nothing more.
    pub(crate) fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) -> Option<LostConnection> {
        self.index_of(conn).map(|index| self.cut(index, "cannot be reached", cx))
    }

    /// There is room again on a connection. Whether it is one of these.
    pub(crate) fn on_writable(&mut self, conn: ConnId) -> bool {
        let Some(index) = self.index_of(conn) else { return false };
        self.nodes[index].is_full = false;
        true
    }

    /// The timer: cuts connections whose node was silent for too long.
    pub(crate) fn on_timer(&mut self, cx: &mut impl Context) -> Vec<LostConnection> {
        let due = |node: &NodeConnection| node.pending.front().map(|(_, sent_at)| *sent_at + REPLY_TIMEOUT);
        let silent: Vec<usize> = (0..self.nodes.len())
            .filter(|index| due(&self.nodes[*index]).is_some_and(|due| due <= cx.now()))
            .collect();
        let lost = silent.into_iter().map(|index| self.cut(index, "does not answer", cx)).collect();
        let next = self.nodes.iter().filter_map(due).min();
        self.has_timer = next.is_some();
        if next.is_some() {
            cx.set_timer_at(Timer::Nodes.id(), next);
        }
        lost
    }

    fn cut(&mut self, index: usize, why: &str, cx: &mut impl Context) -> LostConnection {
        let node = &mut self.nodes[index];
        (node.is_accepted, node.is_full) = (false, false);
        if let Some(conn) = node.conn.take() {
            cx.abort(conn);
        }
        let pending: Vec<ReplyTo> = node.pending.drain(..).map(|(reply_to, _)| reply_to).collect();
        self.failed += pending.len() as u64;
        LostConnection { pending, reply: format!("FAILURE node {index} {why}") }
    }

    fn index_of(&self, conn: ConnId) -> Option<usize> {
        self.nodes.iter().position(|node| node.conn == Some(conn))
    }
}

/// The fingerprint and the credentials in a frame, if it is the greeting of a node.
pub(crate) fn parse_greeting(text: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, line) = text.strip_prefix(GREETING)?.split_at_checked(16)?;
    let line = if line.is_empty() { line } else { line.strip_prefix(b" ")? };
    Some((u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, line))
}
