//! Messages between this node and its peers, and this node's view of each peer.

use super::{CORE, Node, bulk};
use crate::job::JobId;
use crate::lease::LEASE;
use crate::members::member::NodeKind;
use crate::message::{ArchivedMessage, Cx, Heartbeat, Message};
use crate::resources::Resources;
use crate::state_machine::JobStore;
use crate::worker::Worker;
use consensus::{ParseError, Standing};
use core::time::Duration;
use machine::{Blob, Instant, LinkEvent, NodeId};

/// This node's view of another node.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    /// The last heartbeat and its arrival time.
    pub(super) heartbeat: Option<(Instant, Heartbeat)>,
    /// The arrival time of the last reading of the peer's wall clock, and that reading in Unix milliseconds.
    pub(super) clock: Option<(Instant, u64)>,
    /// Whether there is a connection in at least one direction.
    pub(super) is_connected: bool,
    /// Whether there is an outgoing connection. After a restart, the outgoing connection may be established a second
    /// later than the incoming connection.
    pub(super) is_reachable: bool,
    /// The number of the next log line to send to the peer.
    pub(super) next_log_line: u64,
    pub(super) is_logged_as_foreign: bool,
    pub(super) bulk: bulk::Window,
    /// The feature level that the peer has announced.
    pub(super) level: Option<u32>,
    /// For how long this node has been running without a heartbeat from the peer.
    pub(super) silence: Duration,
}

impl Peer {
    /// If the peer is shutting down, returns its position among the nodes that have announced a shutdown, earliest first.
    pub(super) fn stopping_position(&self, node: u16, store: &JobStore) -> Option<usize> {
        let (_, heartbeat) = self.heartbeat.as_ref()?;
        store.stopping_position(node, heartbeat.boot_id)
    }

    pub(super) fn is_alive(&self, now: Instant) -> bool {
        self.is_connected && self.heartbeat.as_ref().is_some_and(|(at, _)| now.since(*at) < LEASE)
    }
}

impl Node {
    pub(crate) fn on_message(
        &mut self,
        from: NodeId,
        message: &ArchivedMessage,
        blob: Option<Blob>,
        cx: &mut impl Cx,
    ) {
        match message {
            _ if self.is_stopped || self.storage.has_failed => {}
            ArchivedMessage::Members { cluster, json } => {
                let cluster = rkyv::deserialize::<_, rkyv::rancor::Error>(cluster);
                self.on_announcement(from, cluster.expect("deserializing an ID cannot fail"), json, cx);
            }
            _ if !self.peers.contains_key(&from.0) => {}
            // Raft must not make progress while it cannot write its records.
            ArchivedMessage::Raft(_) if self.storage.is_full => {}
            ArchivedMessage::Raft(message) => {
                if let Err(error) = self.raft.on_message(cx.now(), from, message) {
                    self.warn(&format!("{}: {error}", self.members.name(from.0)));
                    if error == ParseError::Contradiction {
                        self.on_disk_failed(cx);
                    }
                }
                self.check_identity();
            }
            // A foreign node has another cluster's data or a different member list. Ignore its message, but repeat the Raft group's
            // greeting, which exchanges identities, to detect when the node stops being foreign.
            _ if self.raft.standing(from) == Standing::Foreign => self.raft.greet(from),
            ArchivedMessage::Heartbeat { heartbeat, wall_ms } => {
                let heartbeat = rkyv::deserialize::<_, rkyv::rancor::Error>(heartbeat);
                self.on_heartbeat(from, heartbeat.expect("deserializing a heartbeat cannot fail"), cx);
                if let Some(peer) = self.peers.get_mut(&from.0) {
                    peer.clock = Some((cx.now(), wall_ms.to_native()));
                }
            }
            ArchivedMessage::HeartbeatAck { boot_id, number, term, unconfirmed_ms } => {
                let is_current = *boot_id == self.boot_id && *term >= self.raft.term();
                if let Some(worker) = self.worker.as_mut().filter(|_| is_current) {
                    worker.lease.on_heartbeat_ack(
                        number.to_native(),
                        Duration::from_millis(unconfirmed_ms.to_native()),
                    );
                }
            }
            ArchivedMessage::ConfirmTerm { term, asked_ns } => {
                self.on_confirm_term(from, term.to_native(), asked_ns.to_native(), cx)
            }
            ArchivedMessage::TermConfirmed { term, asked_ns } => {
                self.on_term_confirmed(from, term.to_native(), asked_ns.to_native())
            }
            ArchivedMessage::BulkMark(mark) => {
                cx.send_to_node(from, CORE, Message::BulkAck(mark.to_native()))
            }
            ArchivedMessage::BulkAck(mark) => self.on_bulk_ack(from, mark.to_native()),
            ArchivedMessage::Propose { origin, change } => {
                let origin = rkyv::deserialize::<_, rkyv::rancor::Error>(origin);
                let change = rkyv::deserialize::<_, rkyv::rancor::Error>(change);
                if let (Ok(origin), Ok(change)) = (origin, change) {
                    self.propose(cx.clocks(), origin, change);
                }
            }
            ArchivedMessage::ProposeOperation { origin, json } => {
                if let Ok(origin) = rkyv::deserialize::<_, rkyv::rancor::Error>(origin) {
                    self.append_operation(cx.clocks(), origin, json);
                }
            }
            ArchivedMessage::Chunk(message) => {
                if let Ok(message) = rkyv::deserialize::<_, rkyv::rancor::Error>(message) {
                    self.chunks.on_message(from.0, message, blob.as_deref().unwrap_or_default(), cx);
                }
            }
            ArchivedMessage::RunJob { id, attempt, index, boot_id } => {
                let id = JobId(id.0.to_native());
                self.on_run_job(id, attempt.to_native(), index.to_native(), boot_id.to_native());
            }
            ArchivedMessage::LogLines { boot_id, first, lines } => {
                let lines: Vec<&str> = lines.iter().map(|line| line.as_str()).collect();
                self.on_log_lines(from.0, boot_id.to_native(), first.to_native(), &lines);
            }
        }
    }

    /// Builds this node's heartbeat.
    pub(super) fn heartbeat(&self) -> Heartbeat {
        // A node with a full disk offers no resources, because it could not even apply an assignment.
        let none = Resources { cpu_milli: 0, memory_mb: 0, ..self.resources };
        Heartbeat {
            boot_id: self.boot_id,
            number: self.heartbeats,
            pid: self.config.process.pid,
            resources: if self.storage.is_full { none } else { self.resources },
            applied: self.store.applied(),
            attempts: self.worker.as_ref().map(Worker::attempts).unwrap_or_default(),
            given_up: self.worker.as_ref().map(Worker::given_up).unwrap_or_default(),
        }
    }

    /// Sends a heartbeat to all other nodes. If this node is the leader, it also delivers the heartbeat to itself.
    pub(super) fn send_heartbeat(&mut self, cx: &mut impl Cx) {
        self.heartbeats += 1;
        let heartbeat = self.heartbeat();
        self.request_confirmation(cx);
        let unconfirmed = self.unconfirmed_for(cx.now());
        if let Some(worker) = &mut self.worker {
            worker.lease.on_heartbeat_sent(self.heartbeats, cx.now());
            if let Some(unconfirmed) = unconfirmed {
                worker.lease.on_heartbeat_ack(self.heartbeats, unconfirmed);
            }
        }
        let message = Message::Heartbeat { heartbeat: heartbeat.clone(), wall_ms: cx.clocks().wall.millis() };
        for node in self.peers.keys() {
            cx.send_to_node(NodeId(*node), CORE, &message);
        }
        self.notify_leader(cx.now(), self.me.node, heartbeat);
    }

    fn on_heartbeat(&mut self, from: NodeId, heartbeat: Heartbeat, cx: &mut impl Cx) {
        // Nodes exchange Raft greetings, which identify the disk that each node currently has. This node may have missed the sender's
        // greeting, because it ignores greetings while it simulates a crash (`is_stopped`) or its disk is full. If the sender does not
        // count as a voter, greet it again.
        if !self.is_voter(from) {
            self.raft.greet(from);
        }
        if let Some(unconfirmed) = self.unconfirmed_for(cx.now()) {
            let ack = Message::HeartbeatAck {
                boot_id: heartbeat.boot_id,
                number: heartbeat.number,
                term: self.raft.term(),
                unconfirmed_ms: unconfirmed.as_millis() as u64,
            };
            cx.send_to_node(from, CORE, ack);
        }
        if let Some(peer) = self.peers.get_mut(&from.0) {
            if let Some((before, _)) = peer.heartbeat.replace((cx.now(), heartbeat.clone())) {
                self.pace.on_heartbeat(cx.now(), cx.now().since(before));
            }
            peer.is_connected = true;
            peer.silence = Duration::ZERO;
            self.is_changed = true;
        }
        self.notify_leader(cx.now(), from, heartbeat);
    }

    /// Passes a worker's heartbeat to the leader role, if this node is the leader.
    fn notify_leader(&mut self, now: Instant, from: NodeId, heartbeat: Heartbeat) {
        let is_worker = self.members.get(from).is_some_and(|member| member.kind == NodeKind::Server);
        if let Some(leader) = self.leader.as_mut().filter(|_| is_worker) {
            leader.on_heartbeat(now, from.0, heartbeat);
        }
    }

    /// Handles a link to another node coming up or going down.
    pub(crate) fn on_link(&mut self, now: Instant, node: NodeId, link: LinkEvent) {
        let is_up = matches!(link, LinkEvent::Up { .. });
        self.discovery.on_link(node, is_up);
        self.is_changed = true;
        // Send a heartbeat immediately, so that the peer learns that this node is still alive. Two nodes have one connection in each
        // direction, and the peer may have lost only one of them.
        self.ticked_at = Instant::ZERO;
        if let Some(peer) = self.peers.get_mut(&node.0) {
            peer.is_connected = is_up;
            peer.is_reachable = is_up;
            peer.next_log_line = 0;
        }
        if is_up {
            self.raft.greet(node);
            self.proposals.send_all_again();
            // The node that is configured as `first_leader` cannot win the first election until a majority is
            // connected, so it starts a new election whenever a link comes up.
            let is_new = self.raft.term() <= 1 && self.raft.leader().is_none();
            if is_new && self.config.cluster.first_leader == Some(self.me.node) {
                self.raft.campaign(now);
            }
            return;
        }
        if !self.storage.is_full {
            self.raft.on_unreachable(now, node);
        }
    }
}
