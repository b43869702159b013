//! Delivers the service's messages, either to another process or to this process itself. Handling a message may produce further
//! messages, which are delivered in turn.

use super::connections::Frame;
use super::packet::Packet;
use super::pending_replies::Reply;
use super::{MemberProcess, REDIAL};
use crate::api::MemberMessage;
use crate::message::{ArchivedMessage, COORDINATOR, Cx, Message, send_refusal};
use crate::topology::UnitId;
use crate::topology::change::ArchivedNetworkChange;
use crate::topology::request::{ArchivedChangeRequest, Refusal};
use crate::wave::json::SharedClock;
use crate::wave::message::{MessageBatch, to_native};
use machine::{CoreId, Now, Peer, Service as _};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};

pub(super) type Deliveries = VecDeque<Delivery>;

/// A message that is to be sent to a process, or was received from one.
#[derive(Debug)]
pub(super) enum Delivery {
    To(u16, Packet),
    From(u16, Packet),
}

impl MemberProcess {
    /// Delivers messages until no more are triggered.
    pub(super) fn deliver(&mut self, mut deliveries: Deliveries, cx: &mut impl Cx) {
        loop {
            for message in core::mem::take(&mut self.waves.api.member_messages) {
                deliveries.extend(self.read(message, cx.clocks()));
            }
            match deliveries.pop_front() {
                Some(Delivery::To(member, packet)) => self.send(member, packet, &mut deliveries, cx),
                Some(Delivery::From(member, packet)) => match packet.message() {
                    Some(ArchivedMessage::RequestChange { .. }) => {
                        self.change_requests.push_back((member, packet))
                    }
                    _ => self.receive(member, packet, &mut deliveries, cx),
                },
                // The network changes only after all messages of the previous change have been sent, because `send` uses the
                // current network to decide which processes to address, start and kill.
                None => match self.next_change_request() {
                    Some((member, packet)) => self.receive(member, packet, &mut deliveries, cx),
                    None => break,
                },
            }
        }
        if self.connections.next_redial() != self.redial_at {
            self.redial_at = self.connections.next_redial();
            cx.set_timer_at(REDIAL, self.redial_at);
        }
        self.finish_shutdown(cx);
    }

    /// Takes the oldest request to change the network, unless it revives a unit whose killed process has not exited yet. That
    /// process could still accept messages for the unit, and its exit would be mistaken for the death of the revived unit.
    /// Later requests wait too, until `on_child` resumes the delivery.
    fn next_change_request(&mut self) -> Option<(u16, Packet)> {
        let (_, packet) = self.change_requests.front()?;
        if let Some(ArchivedMessage::RequestChange { request: ArchivedChangeRequest::Revive(port), .. }) =
            packet.message()
            && let Some(unit) = self.waves.network.graph.by_port(port.to_native())
            && !self.waves.network.is_alive(unit)
            && self.processes.child_of(unit).is_some()
        {
            return None;
        }
        self.change_requests.pop_front()
    }

    /// Handles a message from another process or from this one.
    fn receive(&mut self, member: u16, packet: Packet, deliveries: &mut Deliveries, cx: &mut impl Cx) {
        let Some(message) = packet.message() else { return };
        if let ArchivedMessage::RequestChange { request, reply_to } = message
            && matches!(request, ArchivedChangeRequest::Revive(_) | ArchivedChangeRequest::Add(_))
            && self.is_shutting_down
        {
            // `terminate_all` has already run, so nothing would stop a new process.
            let refusal = Refusal::Conflict("waves is shutting down".into());
            return self.run_with(deliveries, cx, |_, cx| send_refusal(to_native(reply_to), refusal, cx));
        }
        self.pending_replies.remove(member, message);
        let from = Peer::Core(CoreId(member));
        self.run_with(deliveries, cx, |waves, cx| match packet.blob.clone() {
            Some(blob) => waves.on_message_with_blob(from, message, blob, cx),
            None => waves.on_message(from, message, cx),
        });
        if let ArchivedMessage::ApplyChange { change: ArchivedNetworkChange::Kill(unit), .. } = message {
            self.remove_unit(UnitId(unit.to_native()), deliveries, cx);
        }
    }

    /// Kills the process of a unit that has been marked as dead. If this process is still waiting for replies from the unit, it generates
    /// substitute replies so that no request waits forever.
    fn remove_unit(&mut self, unit: UnitId, deliveries: &mut Deliveries, cx: &mut impl Cx) {
        let member = unit.0 as u16 + 1;
        self.processes.kill(unit, cx);
        self.connections.remove(member, cx);
        self.waves.forget_core(CoreId(member));
        let replies = self.pending_replies.take(member).into_iter();
        deliveries.extend(replies.map(|reply| received(member, &reply.for_dead_process(true))));
    }

    /// Sends a message to another process, or to this one.
    fn send(&mut self, member: u16, packet: Packet, deliveries: &mut Deliveries, cx: &mut impl Cx) {
        if member == self.config.member {
            return deliveries.push_back(Delivery::From(member, packet));
        }
        let Some(message) = packet.message() else { return };
        if let ArchivedMessage::ApplyChange { change, .. } = message
            && self.config.member == COORDINATOR.0
            && self.apply_to_process(UnitId(u32::from(member) - 1), change, deliveries, cx)
        {
            return;
        }
        let Some(to) = self.address(member) else {
            let replies = Reply::expected(message).into_iter();
            return deliveries.extend(replies.map(|reply| received(member, &reply.for_dead_process(false))));
        };
        let clock = clock(cx.clocks());
        if let ArchivedMessage::Wave(batch) = message {
            // A unit that listens on the wildcard address is reached through loopback.
            let ip =
                if self.config.ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { self.config.ip };
            for (message, words) in batch.iter() {
                let text = self.codec.write(&message, words, (&self.waves.network.graph, ip), clock);
                self.connections.send(member, to, Frame::Text(text), cx);
            }
            return;
        }
        self.pending_replies.add(member, message);
        let bytes = packet.to_bytes(self.config.member, &self.config.key, clock);
        self.connections.send(member, to, Frame::Binary(bytes), cx);
    }

    /// Called in the parent process before it sends `change` to the process of the unit `own`. If the change adds or revives
    /// that unit, this function starts the unit's process. If the change kills that unit, this function kills the process. In
    /// these cases the result is true, and the change need not be sent.
    fn apply_to_process(
        &mut self,
        own: UnitId,
        change: &ArchivedNetworkChange,
        deliveries: &mut Deliveries,
        cx: &mut impl Cx,
    ) -> bool {
        let is_last = own.index() + 1 == self.waves.network.graph.units().len();
        match change {
            ArchivedNetworkChange::Kill(unit) if *unit == own.0 => self.remove_unit(own, deliveries, cx),
            ArchivedNetworkChange::Revive(unit) if *unit == own.0 => {
                self.processes.start(own, &self.config, true, cx);
            }
            ArchivedNetworkChange::Add { .. } if is_last => {
                self.processes.start(own, &self.config, true, cx);
            }
            _ => return false,
        }
        true
    }

    /// Returns a process's address, or `None` if the process does not exist or is dead.
    fn address(&self, member: u16) -> Option<SocketAddr> {
        let Some(unit) = member.checked_sub(1) else { return Some(self.config.balancer_at) };
        let (unit, network) = (UnitId(u32::from(unit)), &self.waves.network);
        let spec = network.graph.spec(unit).filter(|_| network.is_alive(unit))?;
        Some(SocketAddr::new(self.config.ip, spec.port))
    }

    /// Decodes a message from another process. Returns `None` if it is invalid.
    pub(super) fn read(&mut self, message: MemberMessage, now: Now) -> Option<Delivery> {
        let clock = clock(now);
        match message {
            MemberMessage::Wave(to, value) => {
                let graph = &self.waves.network.graph;
                let (message, words) = self.codec.read(&value, to, graph, clock, now.at)?;
                let mut batch = MessageBatch::default();
                batch.add(message, &words);
                Some(received(message.from as u16 + 1, &Message::Wave(batch)))
            }
            MemberMessage::Binary(bytes) => {
                let (sender, packet) = Packet::from_bytes(&bytes, &self.config.key, clock)?;
                Some(Delivery::From(sender, packet))
            }
        }
    }
}

fn clock(now: Now) -> SharedClock {
    SharedClock { origin_us: now.wall.micros().saturating_sub(now.at.nanos() / 1000) }
}

fn received(member: u16, message: &Message) -> Delivery {
    Delivery::From(member, Packet::new(message, None))
}
