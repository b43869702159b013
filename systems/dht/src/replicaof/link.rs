//! One connection to the primary (the Redis server that this node follows with REPLICAOF): its handshake, its acknowledgements, its
//! timeouts and its back-pressure.

use super::batch::Work;
use super::decoder::{Decoder, Fault, Step};
use crate::config::Config;
use crate::message::DhtContext;
use crate::stats::replicaof::{LinkCounters, LinkState, ReplicaOfStatus};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::config::replica_of::{Primary, ReplicaOf};
use dht_data::keyspace::journal::Journal;
use dht_data::keyspace::upstream::Upstream;
use machine::{ConnId, Dial, DisconnectReason, Instant, Tls};
use std::collections::VecDeque;

const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The link is closed if the primary sends nothing for this long. This is the default `repl-timeout` of Redis. An idle primary sends a PING
/// every 10 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// At this interval, the node sends the primary an acknowledgement or an empty line, so that the primary does not time out the link.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Before this node is promoted, it drains the link: it keeps reading until the primary closes the connection. The node stops waiting once
/// the primary has been silent for this long, or after `DRAIN_TIMEOUT` in total.
const DRAIN_SILENCE_MAX: Duration = Duration::from_secs(1);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Reading pauses while this many bytes wait to be decoded. The primary then buffers its writes.
const BACKLOG_MAX: usize = 4 << 20;
/// Replaces `BACKLOG_MAX` during a promotion. It is large enough for the contents of the socket buffers of both machines.
const DRAIN_BACKLOG_MAX: usize = 64 << 20;

/// The parts of this node's state that the link and the `Receiver` need to read.
pub(crate) struct Node<'a> {
    pub(crate) upstream: &'a Upstream,
    pub(crate) config: &'a Config,
    pub(crate) settings: &'a ReplicaOf,
    pub(crate) journal: &'a Journal,
    /// The ID of this node's cluster, or 0.
    pub(crate) cluster: u64,
    pub(crate) has_other_shards: bool,
}

impl Node<'_> {
    pub(crate) fn warn(&self, text: &str) {
        self.config.hooks.warn.iter().for_each(|warn| warn(&format!("replicaof: {text}")));
    }
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) conn: ConnId,
    decoder: Decoder,
    state: LinkState,
    /// The reason why the connection has ended. The link remains until its input has been applied.
    ended: Option<DisconnectReason>,
    drain_deadline: Option<Instant>,
    is_paused: bool,
    received_at: Instant,
    heartbeat_at: Instant,
    /// The applied batches that are not durable yet. This queue is bounded, because no further batches are applied while the log is
    /// congested.
    unconfirmed: VecDeque<Applied>,
    durable_offset: Option<u64>,
}

#[derive(Debug)]
struct Applied {
    log_batch: u64,
    offset: u64,
    needs_acknowledgement: bool,
}

impl Link {
    pub(super) fn dial(primary: &Primary, node: &Node<'_>, cx: &mut impl DhtContext) -> Self {
        let ReplicaOf { user, password, uses_tls, .. } = node.settings;
        let tls = uses_tls.then(|| Tls::new(primary.host.as_str()));
        let conn = cx.dial(Dial { to: primary.address(), from: None, tls, by: cx.now() + DIAL_TIMEOUT });
        match (user.as_bytes(), &password[..]) {
            (_, []) => send(conn, &[b"PING"], cx),
            ([], password) => send(conn, &[b"AUTH", password], cx),
            (user, password) => send(conn, &[b"AUTH", user, password], cx),
        }
        let network = &node.config.network;
        let port = network.tls.port.filter(|_| *uses_tls).or(network.resp.map(|at| at.port()));
        let port = port.unwrap_or(0).to_string();
        // A dht refuses a replica of its own cluster. Redis ignores capabilities that it does not know.
        let identity = format!("dht-{}", node.cluster);
        let options: [&[&[u8]]; 3] = [
            &[b"REPLCONF", b"listening-port", port.as_bytes()],
            &[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", b"capa", identity.as_bytes()],
            // Valkey sends hashes with expiring fields only to a replica that reports at least this version.
            &[b"REPLCONF", b"version", b"9.0.0"],
        ];
        options.iter().for_each(|words| send(conn, words, cx));
        cx.set_timer(Timer::PrimaryLink.id(), HEARTBEAT_INTERVAL);
        Self {
            conn,
            decoder: Decoder::new(options.len(), node.upstream.position().cloned()),
            state: LinkState::Handshake,
            ended: None,
            drain_deadline: None,
            is_paused: false,
            received_at: cx.now(),
            heartbeat_at: cx.now() + HEARTBEAT_INTERVAL,
            unconfirmed: VecDeque::new(),
            durable_offset: None,
        }
    }

    pub(super) fn state(&self) -> LinkState {
        self.state
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.state == LinkState::Up && self.decoder.backlog() == 0
    }

    pub(super) fn on_bytes(&mut self, bytes: &[u8], cx: &mut impl DhtContext) {
        self.received_at = cx.now();
        self.decoder.receive(bytes);
        self.apply_back_pressure(cx);
    }

    fn apply_back_pressure(&mut self, cx: &mut impl DhtContext) {
        let is_full =
            self.decoder.backlog() >= if self.is_draining() { DRAIN_BACKLOG_MAX } else { BACKLOG_MAX };
        if core::mem::replace(&mut self.is_paused, is_full) != is_full {
            self.received_at = cx.now();
            if is_full { cx.pause(self.conn) } else { cx.resume(self.conn) }
        }
    }

    pub(super) fn end(&mut self, reason: DisconnectReason, cx: &mut impl DhtContext) {
        self.ended.get_or_insert(reason);
        cx.abort(self.conn);
    }

    /// Shuts down the write side, which makes the primary close the connection. The bytes that the primary has already sent still arrive.
    pub(super) fn drain(&mut self, cx: &mut impl DhtContext) {
        if !self.is_draining() {
            self.drain_deadline = Some(cx.now() + DRAIN_TIMEOUT);
            self.received_at = cx.now();
            cx.set_timer(Timer::PrimaryLink.id(), DRAIN_SILENCE_MAX);
            cx.close_write(self.conn);
            self.apply_back_pressure(cx);
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drain_deadline.is_some()
    }

    /// Checks the timeouts, and sends an acknowledgement or a heartbeat if one is due.
    pub(super) fn maintain(&mut self, node: &Node<'_>, cx: &mut impl DhtContext) {
        let mut is_due = cx.now() >= self.heartbeat_at;
        while let Some(applied) = self.unconfirmed.pop_front_if(|next| node.journal.is_synced(next.log_batch))
        {
            // After a diskless transfer, the primary sends no commands before the first acknowledgement.
            is_due |= self.durable_offset.replace(applied.offset).is_none() || applied.needs_acknowledgement;
        }
        self.check_timeout(cx);
        if !is_due || self.is_draining() {
            return;
        }
        match self.durable_offset {
            Some(offset) => send(self.conn, &[b"REPLCONF", b"ACK", offset.to_string().as_bytes()], cx),
            None if self.state == LinkState::Handshake => {}
            None => cx.write(self.conn, b"\n"),
        }
        self.heartbeat_at = cx.now() + HEARTBEAT_INTERVAL;
        cx.set_timer_at(Timer::PrimaryLink.id(), self.heartbeat_at);
    }

    fn check_timeout(&mut self, cx: &mut impl DhtContext) {
        let deadline = match self.drain_deadline {
            _ if self.is_paused => return,
            Some(latest) => latest.min(self.received_at + DRAIN_SILENCE_MAX),
            None => self.received_at + SILENCE_MAX,
        };
        if cx.now() >= deadline {
            self.end(DisconnectReason::TimedOut, cx);
        } else if self.is_draining() {
            cx.set_timer_at(Timer::PrimaryLink.id(), deadline);
        }
    }

    /// Continues the handshake, and returns the next batch if one has arrived.
    pub(super) fn next_work(
        &mut self,
        node: &Node<'_>,
        counters: &mut LinkCounters,
        cx: &mut impl DhtContext,
    ) -> Result<Option<Work>, Fault> {
        let work = loop {
            match self.decoder.next(&node.config.settings.limits)? {
                Step::Continue => {}
                Step::RequestSync(None) => send(self.conn, &[b"PSYNC", b"?", b"-1"], cx),
                Step::RequestSync(Some(at)) => {
                    send(self.conn, &[b"PSYNC", at.id.as_bytes(), (at.offset + 1).to_string().as_bytes()], cx)
                }
                Step::FullSync => {
                    counters.full_syncs += 1;
                    self.state = LinkState::Sync;
                    node.warn(
                        "the primary is preparing a snapshot, which will replace the data of this node",
                    );
                }
                Step::Apply(work) => break Some(work),
                Step::NeedInput => match self.ended {
                    Some(reason) => return Err(Fault::Link(self.explain(reason).to_owned())),
                    None => break None,
                },
            }
        };
        counters.partial_syncs += u64::from(work.is_some() && self.state == LinkState::Handshake);
        self.apply_back_pressure(cx);
        Ok(work)
    }

    fn explain(&self, reason: DisconnectReason) -> &'static str {
        match reason {
            DisconnectReason::Refused => "the primary refuses the connection",
            DisconnectReason::Unreachable => "the primary's host is unknown or unreachable",
            DisconnectReason::TimedOut => "the primary does not respond",
            DisconnectReason::Untrusted => {
                "TLS with the primary has failed: check --tls-ca, --tls-server-name and --tls-client-cert"
            }
            DisconnectReason::Exhausted => "this machine has run out of sockets",
            _ if self.state == LinkState::Handshake => {
                "the primary has closed the connection during the handshake: check its port and tls-replication"
            }
            _ => {
                "the connection was lost: if that repeats, raise the primary's client-output-buffer-limit for replicas"
            }
        }
    }

    pub(super) fn on_applied(&mut self, log_batch: u64, needs_acknowledgement: bool, node: &Node<'_>) {
        let Some(offset) = node.upstream.position().map(|position| position.offset) else { return };
        self.unconfirmed.push_back(Applied { log_batch, offset, needs_acknowledgement });
        if core::mem::replace(&mut self.state, LinkState::Up) != LinkState::Up {
            node.warn(&format!("this node follows the primary's writes from offset {offset}"));
        }
    }

    pub(super) fn report(&self, status: &mut ReplicaOfStatus, now: Instant) {
        status.silent_seconds = now.since(self.received_at).as_secs();
        (status.snapshot_read_bytes, status.snapshot_bytes) = self.decoder.snapshot_progress();
        if self.state == LinkState::Up {
            status.lag_bytes = self.decoder.received_offset().saturating_sub(status.upstream.offset());
        }
    }
}

fn send(conn: ConnId, words: &[&[u8]], cx: &mut impl DhtContext) {
    let mut bytes = Vec::new();
    let mut writer = wire::resp::Writer::new(&mut bytes, wire::resp::Version::Two);
    writer.array(words.len());
    words.iter().for_each(|word| writer.bulk(word));
    cx.write(conn, &bytes);
}
