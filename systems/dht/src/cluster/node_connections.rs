//! Connections to other nodes, for forwarding framed text requests.
//!
//! When the keys are divided among a fixed list of nodes, a client may send a request to any node. RESP clients are redirected, as cluster
//! clients expect. Framed text has no redirection, so this core forwards the request, acting as a client of the other
//! node. The connection is opened on first use and then kept.
//!
//! When a connection is lost, its pending requests get `FAILURE`, although the other node may have executed them or may still do so.
//!
//! Two nodes with different lists of nodes could forward a request to each other forever. To prevent this, every connection begins with a
//! greeting frame, which contains the word `nodes`, the fingerprint of the sender's list, and credentials if users are configured. A node
//! with a different list refuses the connection, and requests that arrive from another node are never forwarded again.

use crate::config::Config;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::nodes::{Node, fingerprint};
use dht_data::protocol::reply::ReplyTo;
use machine::blob::BLOB_MIN;
use machine::{Address, Blob, ConnId, Context, Dial, Input, Instant, NodeId, Piece, Tls};
use std::collections::VecDeque;
use wire::{Outcome, frame};

/// The connection timeout. It allows for two lost handshake packets.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a forwarded request may wait for its reply before the connection is aborted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The first word on a connection between nodes.
const GREETING: &[u8] = b"nodes ";

/// The connections from this core to the other nodes.
#[derive(Debug)]
pub(crate) struct NodeConnections {
    /// Indexed by node ID. This node's own entry is unused. Empty if this node has all keys.
    nodes: Vec<NodeConnection>,
    /// The fingerprint of the list of nodes.
    fingerprint: u64,
    /// The credentials that this node sends to the others.
    credentials: Option<Vec<u8>>,
    /// The maximum length of a frame's text, in bytes.
    text_max: usize,
    has_timer: bool,
    /// The number of forwarded requests, and the number that failed because their connection was lost.
    pub(crate) forwarded: u64,
    pub(crate) failed: u64,
}

#[derive(Debug)]
struct NodeConnection {
    address: Address,
    tls: Option<Tls>,
    /// `None` until the connection is opened, and after it is lost.
    conn: Option<ConnId>,
    /// The other node has accepted the greeting.
    is_accepted: bool,
    /// The connection's output buffer is full.
    is_full: bool,
    /// Unanswered requests and the times when they were sent. Each client has at most `pending_max` of them.
    pending: VecDeque<(ReplyTo, Instant)>,
}

/// The pending requests of an aborted connection, and the error reply that they all get.
#[derive(Debug)]
pub(crate) struct LostConnection {
    pub(crate) pending: Vec<ReplyTo>,
    pub(crate) reply: String,
}

impl NodeConnections {
    pub(crate) fn new(config: &Config) -> Self {
        let tls = &config.network.tls;
        let server_name = |index, node: &Node| {
            tls.node_host(index).map_or_else(|| node.frame.ip().to_string().into(), Box::from)
        };
        let connection = |(index, node): (usize, &Node)| NodeConnection {
            address: Address::Ip(node.frame),
            tls: tls.dials_nodes.then(|| Tls::new(server_name(index, node))),
            conn: None,
            is_accepted: false,
            is_full: false,
            pending: VecDeque::new(),
        };
        Self {
            nodes: config.nodes.iter().enumerate().map(connection).collect(),
            fingerprint: fingerprint(&config.nodes),
            credentials: config.acl.node_login.clone(),
            text_max: frame::text_max(config.settings.limits.key_max, config.settings.limits.value_max),
            has_timer: false,
            forwarded: 0,
            failed: 0,
        }
    }

    /// Whether any connection's output is full. Framed text clients must then be paused.
    pub(crate) fn is_full(&self) -> bool {
        self.nodes.iter().any(|node| node.is_full)
    }

    /// Checks that a node with this fingerprint may forward requests here. The error is the reason for refusing.
    pub(crate) fn check_fingerprint(&self, theirs: u64) -> Result<(), &'static str> {
        if self.nodes.is_empty() {
            Err("this node is not part of a list of nodes")
        } else if theirs != self.fingerprint {
            Err("this node has a different list of nodes")
        } else {
            Ok(())
        }
    }

    /// Forwards a request to another node. If the request ends in a long value, `value` holds the same bytes as a blob, which is sent
    /// without being copied.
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

    /// Returns the connection to a node, and opens it if necessary.
    fn connect(&mut self, index: usize, cx: &mut impl Context) -> ConnId {
        let node = &mut self.nodes[index];
        if let Some(conn) = node.conn {
            return conn;
        }
        let by = cx.now() + DIAL_TIMEOUT;
        let conn = cx.dial(Dial { to: node.address.clone(), from: None, tls: node.tls.clone(), by });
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

    /// Reads the next reply to a forwarded request, or returns an error if the connection had to be aborted. Returns
    /// `None` if no complete reply is available, or if `conn` is not a connection to a node.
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
                    None => "sent an unexpected reply".to_owned(),
                },
                Outcome::Done { value: b"SUCCESS", used } => {
                    input.consume(used);
                    node.is_accepted = true;
                    continue;
                }
                Outcome::Done { value, .. } => {
                    let reason =
                        value.strip_prefix(b"FAILURE ").unwrap_or(b"it did not accept the list of nodes");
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
            return Some(Err(self.disconnect(index, &why, cx)));
        }
    }

    /// Handles a connection that has ended or whose peer has shut down its write side.
    pub(crate) fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) -> Option<LostConnection> {
        self.index_of(conn).map(|index| self.disconnect(index, "cannot be reached", cx))
    }

    /// Records that a connection is writable again. Returns whether it is a connection to a node.
    pub(crate) fn on_writable(&mut self, conn: ConnId) -> bool {
        let Some(index) = self.index_of(conn) else { return false };
        self.nodes[index].is_full = false;
        true
    }

    /// Aborts the connections whose oldest request has timed out.
    pub(crate) fn on_timer(&mut self, cx: &mut impl Context) -> Vec<LostConnection> {
        let due = |node: &NodeConnection| node.pending.front().map(|(_, sent_at)| *sent_at + REPLY_TIMEOUT);
        let silent: Vec<usize> = (0..self.nodes.len())
            .filter(|index| due(&self.nodes[*index]).is_some_and(|due| due <= cx.now()))
            .collect();
        let lost = silent.into_iter().map(|index| self.disconnect(index, "does not answer", cx)).collect();
        let next = self.nodes.iter().filter_map(due).min();
        self.has_timer = next.is_some();
        if next.is_some() {
            cx.set_timer_at(Timer::Nodes.id(), next);
        }
        lost
    }

    fn disconnect(&mut self, index: usize, why: &str, cx: &mut impl Context) -> LostConnection {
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

/// Parses a node's greeting into its fingerprint and credentials. Returns `None` for any other frame.
pub(crate) fn parse_greeting(text: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, line) = text.strip_prefix(GREETING)?.split_at_checked(16)?;
    let line = if line.is_empty() { line } else { line.strip_prefix(b" ")? };
    Some((u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, line))
}
