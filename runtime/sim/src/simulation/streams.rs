//! Moves bytes over wires. A wire is a simulated connection or pipe, and its two ends are side 0 and side 1. This module splits queued
//! output into packets, delivers the packets, and closes or resets connections.

use super::Simulation;
use super::events::Event;
use super::variation::draw_cut;
use crate::context::{Conn, Ends};
use crate::direct_socket::Calls;
use crate::faults::Kind;
use crate::net::{Owner, Packet, move_front};
use crate::trace::{NoteKind, sentences};
use core::time::Duration;
use machine::direct_io::ReadMode;
use machine::id::Key;
use machine::{Closing, DisconnectReason, Ending, Instant, NodeId, Service, closing};

/// The maximum size of a packet in bytes.
const PACKET_MAX: usize = 64 * 1024;
/// The retransmission interval for a packet that is blocked by a cut link.
const RESEND: Duration = Duration::from_millis(200);

impl<S: Service> Simulation<S> {
    /// Returns how many packets and how many payload bytes a node has sent, summed across restarts. Output that is sent after the service
    /// has closed the connection is not counted. Without faults, everything that one turn writes to a connection is sent as one packet,
    /// provided that it fits into 64 KiB and into the peer's window.
    #[must_use]
    pub fn sent_by(&self, node: NodeId) -> (u64, u64) {
        (self.node(node).sent_packets, self.node(node).sent_bytes)
    }

    /// Adds the output of a connection to the trace.
    pub(super) fn note_sent(&mut self, Ends { wire, side }: Ends, bytes: &[u8]) {
        self.trace.bytes(bytes);
        if self.trace.takes_notes()
            && !bytes.is_empty()
            && let Some(wire) = self.wires.get(wire)
            && let Some((node, _, conn)) = wire.ends[side].connection()
        {
            let receiver = wire.nodes.map(|nodes| nodes[1 - side]).or(wire.ends[1 - side].node());
            let receiver = receiver.map_or("its peer", |node| &self.node(node).name);
            let peer = wire.ends[1 - side].connection().map(|(.., peer)| peer.0);
            let text = sentences::message(bytes, receiver, conn.0, peer);
            self.explain(Some(node), NoteKind::Action, || text);
        }
    }

    /// Sends the bytes queued at this end, as far as the peer's window allows. A task can fill the rest of the window directly.
    pub(super) fn pump(&mut self, key: Key, side: usize) {
        while self.send_next_packet(Ends { wire: key, side }).is_some() {}
        let Some(wire) = self.wires.get(key) else { return };
        let room = wire.room(side);
        if let Owner::Service(node, core, conn) = wire.ends[side]
            && let Some(Conn { direct: Some(direct), .. }) = self.core_mut(node, core).context.conn(conn)
        {
            direct.set_send_room(room);
        }
    }

    /// Returns `None` if no further packet can follow now.
    fn send_next_packet(&mut self, ends @ Ends { wire: key, side }: Ends) -> Option<()> {
        let wire = self.wires.get(key).filter(|wire| !wire.flows[side].fin_sent)?;
        let (owner, flow) = (wire.ends[side], &wire.flows[side]);
        if flow.waiting.is_empty() && flow.fin_wanted {
            self.send_packet(key, side, Packet::Fin);
            return None;
        }
        let size = self.draw_packet_size(ends, wire.room(side).min(flow.waiting.len()))?;
        let mut bytes = Vec::with_capacity(size);
        move_front(&mut self.wires.get_mut(key)?.flows[side].waiting, size, &mut bytes);
        if self.read_files(owner, &mut bytes).is_err() {
            self.report_disconnect(owner, DisconnectReason::Broken);
            self.abort_end(key, side, DisconnectReason::Reset);
            return None;
        }
        self.send_bytes(ends, owner, bytes);
        self.release_output(owner, size);
        Some(())
    }

    /// Chooses how many of the `available` bytes the next packet carries. Returns `None` if there are none, or if it has injected a reset.
    fn draw_packet_size(&mut self, ends: Ends, available: usize) -> Option<usize> {
        let wire =
            self.wires.get(ends.wire).filter(|wire| available > 0 && !wire.flows[ends.side].fin_sent)?;
        // The `reset` fault does not apply to the pipes of child processes.
        let is_pipe = wire.ends.iter().any(|end| matches!(end, Owner::Child(..)));
        let sender = wire.ends[ends.side].node();
        let size = if self.inject_fault(self.setup.faults.cut, "fault: cut packet") {
            draw_cut(available.min(PACKET_MAX), self.setup.checks.varies_order, &mut self.rngs.network)
        } else {
            available.min(PACKET_MAX)
        };
        if !is_pipe && self.inject_on(sender, Kind::Reset, self.setup.faults.reset) {
            self.inject_reset(ends);
            return None;
        }
        Some(size)
    }

    fn send_bytes(&mut self, ends: Ends, owner: Owner, mut bytes: Vec<u8>) {
        if self.inject(self.setup.lies.wrong_byte, "lie: wrong byte") {
            bytes[0] ^= 1;
        }
        if let Owner::Service(node, ..) = owner {
            self.node_mut(node).sent_packets += 1;
            self.node_mut(node).sent_bytes += bytes.len() as u64;
        }
        self.send_packet(ends.wire, ends.side, Packet::Bytes(bytes));
    }

    /// Applies a task's calls to the wire. As with a real socket, their bytes would overtake any output that the runtime still has.
    pub(super) fn apply_direct_calls(&mut self, ends: Ends, mode: ReadMode, calls: Calls) {
        self.counts.add(&calls.counts);
        self.note_sent(ends, &calls.sent);
        let Some(wire) = self.wires.get_mut(ends.wire) else { return };
        let (owner, input) = (wire.ends[ends.side], &mut wire.flows[1 - ends.side]);
        input.arrived.drain(..calls.received);
        input.is_read_by_task = mode != ReadMode::Runtime;
        let mut rest = &calls.sent[..];
        while let Some(size) = self.draw_packet_size(ends, rest.len()) {
            self.send_bytes(ends, owner, rest[..size].to_vec());
            rest = &rest[size..];
        }
        self.pump(ends.wire, ends.side);
        self.pump(ends.wire, 1 - ends.side);
    }

    /// Completes the next packet of `owner` with the bytes that come from files.
    fn read_files(&mut self, owner: Owner, packet: &mut [u8]) -> std::io::Result<()> {
        let Some((node, core, conn)) = owner.connection() else { return Ok(()) };
        self.core_mut(node, core)
            .context
            .sender(conn)
            .map_or(Ok(()), |found| found.borrowed.fill(found.taken, packet))
    }

    /// Removes a packet's bytes from the output buffer of `owner`.
    fn release_output(&mut self, owner: Owner, size: usize) {
        let Some((node, core, conn)) = owner.connection() else { return };
        let now = self.now_on(node).at;
        let context = &mut self.core_mut(node, core).context;
        context.handed_over(conn, size, now);
        if context.conn(conn).is_some_and(|found| found.active) {
            self.wake_soon(node, core);
        }
        self.wake_for_buffer_check(node, core);
    }

    /// Returns a random one-way delay for a packet.
    pub(super) fn packet_delay(&mut self) -> Duration {
        let (min_delay, max_delay) = self.setup.faults.delay;
        let nanos = (machine::time::nanos(min_delay), machine::time::nanos(max_delay));
        Duration::from_nanos(self.rngs.network.between(nanos.0, nanos.1))
    }

    /// Like [`packet_delay`](Self::packet_delay), but the packet may be stalled.
    pub(super) fn draw_transit_time(&mut self, sender: Option<NodeId>) -> Duration {
        self.packet_delay()
            + self.inject_delay(sender, Kind::Stall, self.setup.faults.stall, self.setup.faults.stall_max)
    }

    fn send_packet(&mut self, key: Key, side: usize, packet: Packet) {
        let sender = self.wires.get(key).and_then(|wire| wire.ends[side].node());
        let at = self.time + self.draw_transit_time(sender);
        let Some(wire) = self.wires.get_mut(key) else { return };
        let flow = &mut wire.flows[side];
        match &packet {
            Packet::Bytes(bytes) => flow.in_flight_bytes += bytes.len(),
            Packet::Fin => flow.fin_sent = true,
            Packet::Reset(_) => {}
        }
        flow.last_at = flow.last_at.max(at);
        let at: Instant = flow.last_at;
        flow.in_flight.push_back((at, packet));
        self.schedule_event(at, Event::Arrive(key, 1 - side));
    }

    pub(super) fn arrive(&mut self, key: Key, side: usize) {
        if self.is_cut_off(key, side) {
            // The kernel retransmits the packet until it gets through.
            return self.schedule_event(self.time + RESEND, Event::Arrive(key, side));
        }
        let Some(wire) = self.wires.get_mut(key) else { return };
        let owner = wire.ends[side];
        let flow = &mut wire.flows[1 - side];
        let Some((_, packet)) = flow.in_flight.pop_front() else { return };
        match packet {
            Packet::Bytes(bytes) => {
                flow.in_flight_bytes -= bytes.len();
                flow.taken += bytes.len() as u64;
                match owner {
                    Owner::Lingering(..) => wire.closing[side].drop_bytes(bytes.len()),
                    Owner::Closed => return self.abort_end(key, side, DisconnectReason::Reset),
                    Owner::Nobody => {}
                    Owner::Service(..) | Owner::Client(_) | Owner::Child(..) | Owner::Coming => {
                        flow.arrived.extend(&bytes);
                    }
                }
                self.pump(key, 1 - side);
            }
            Packet::Fin => flow.fin_arrived = true,
            Packet::Reset(why) => {
                let drops = self.rngs.network.below(2) == 0;
                if why == DisconnectReason::Reset && self.survive_reset(owner, Ends { wire: key, side }) {
                    return;
                }
                if !drops && matches!(owner, Owner::Client(_)) {
                    self.client_receives_remaining(key, side);
                }
                self.wires.remove(key);
                return self.report_disconnect(owner, why);
            }
        }
        match owner {
            Owner::Service(node, core, conn) => {
                self.core_mut(node, core).context.activate(conn);
                self.wake_soon(node, core);
            }
            Owner::Client(_) => self.client_receives(key, side),
            Owner::Child(node, child, _) => self.child_receives(node, child, key, side),
            Owner::Coming => {}
            Owner::Lingering(..) | Owner::Closed | Owner::Nobody => {
                self.pump(key, 1 - side);
                self.remove_if_closed(key);
            }
        }
    }

    /// Returns whether traffic towards this side of the wire is blocked by a cut link or a power cut.
    pub(super) fn is_cut_off(&self, key: Key, side: usize) -> bool {
        let Some(nodes) = self.wires.get(key).and_then(|wire| wire.nodes) else { return false };
        let (from, to) = (nodes[1 - side], nodes[side]);
        self.node(to).is_powered_off
            || self.links.directions.get(&(from, to)).is_some_and(|direction| direction.cut)
    }

    /// Notifies the owner of an end that the connection has ended.
    pub(super) fn report_disconnect(&mut self, owner: Owner, why: DisconnectReason) {
        match owner {
            Owner::Service(node, core, conn) => {
                if self.node(node).alive {
                    self.core_mut(node, core).context.ends(conn, why);
                    self.wake_soon(node, core);
                }
            }
            Owner::Client(client) => self.client_ends(client, why),
            Owner::Lingering(..) => self.release_closed(owner),
            Owner::Child(..) | Owner::Closed | Owner::Nobody | Owner::Coming => {}
        }
    }

    /// Aborts this end immediately. The peer receives a reset with the given reason.
    pub(super) fn abort_end(&mut self, key: Key, side: usize, why: DisconnectReason) {
        self.release_closed(self.wires.get(key).map_or(Owner::Nobody, |wire| wire.ends[side]));
        let Some(wire) = self.wires.get_mut(key) else { return };
        wire.ends[side] = Owner::Nobody;
        if wire.ends[1 - side] == Owner::Nobody {
            self.wires.remove(key);
            return;
        }
        for flow in &mut wire.flows {
            flow.waiting.clear();
            flow.fin_sent = true;
        }
        self.send_packet(key, side, Packet::Reset(why));
    }

    /// Removes the connection once both sides have shut down writing and read all their input.
    pub(super) fn remove_if_closed(&mut self, key: Key) {
        let Some(wire) = self.wires.get(key) else { return };
        let ends = wire.ends;
        let all_received = [0, 1].map(|side| {
            let flow = &wire.flows[1 - side];
            flow.fin_arrived && flow.arrived.is_empty()
        });
        for side in [0, 1] {
            let is_reported = match ends[side] {
                Owner::Service(node, core, conn) => {
                    let context = &self.nodes[usize::from(node.0)].cores[core.index()].context;
                    context.conns.get(conn.0).is_none_or(|found| found.read_closed_reported)
                }
                _ => true,
            };
            if !all_received[side] || !is_reported {
                return;
            }
        }
        self.wires.remove(key);
        for owner in ends {
            self.report_disconnect(owner, DisconnectReason::Closed);
        }
    }

    /// Checks the progress of a graceful close. The close completes once the peer has received all output. If the peer accepts no bytes for
    /// the duration of `Limits::flush`, the connection is reset.
    pub(super) fn check_closing(&mut self, key: Key, side: usize) {
        let Some(wire) = self.wires.get_mut(key) else { return };
        if !matches!(wire.ends[side], Owner::Lingering(..)) {
            return;
        }
        let progress = wire.flows[side].progress(0);
        match wire.closing[side].next_step(self.time, progress, self.setup.limits.flush) {
            closing::Next::LookAt(at) => self.schedule_event(at, Event::CheckClosing(key, side)),
            closing::Next::End(Ending::Delivered) => {
                let owner = core::mem::replace(&mut wire.ends[side], Owner::Closed);
                self.release_closed(owner);
            }
            closing::Next::End(Ending::GivenUp) => self.abort_end(key, side, DisconnectReason::Reset),
        }
    }

    pub(super) fn closed_by_service(&mut self, owner: Owner, ends: Option<Ends>, pending: Vec<u8>) {
        let Some(Ends { wire: key, side }) = ends else { return self.release_closed(owner) };
        let is_brief = owner.connection().is_some_and(|(node, core, conn)| {
            self.core_mut(node, core).context.sender(conn).is_some_and(|found| found.is_task_stream)
        });
        let Some(wire) = self.wires.get_mut(key) else { return self.release_closed(owner) };
        wire.ends[side] = owner;
        let closing = if is_brief { Closing::brief(self.time) } else { Closing::new(self.time) };
        wire.closing[side] = closing;
        wire.flows[side].waiting.extend(&pending);
        wire.flows[side].fin_wanted = true;
        wire.flows[1 - side].arrived.clear();
        self.note_sent(Ends { wire: key, side }, &pending);
        self.schedule_event(closing.first_look(self.setup.limits.flush), Event::CheckClosing(key, side));
        self.pump(key, side);
        self.pump(key, 1 - side);
        self.remove_if_closed(key);
    }
}
