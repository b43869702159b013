//! Sends and delivers messages between nodes, and cuts and repairs links. Each side detects a failed link
//! independently, after a delay.

use super::Simulation;
use super::events::Event;
use crate::context::FromLink;
use crate::link::{Sent, pair};
use core::time::Duration;
use machine::{CoreId, DisconnectReason, LinkEvent, NodeId, Service};

/// The protocol version of all simulated nodes.
const VERSION: u32 = 1;
/// A cut link times out after a random time in this range, in nanoseconds.
const SILENCE: (u64, u64) = (500_000_000, 3_000_000_000);
/// Two nodes wait for a random time in this range, in nanoseconds, before they try to connect.
const RETRY: (u64, u64) = (20_000_000, 500_000_000);

impl<S: Service> Simulation<S> {
    pub(super) fn link_all(&mut self) {
        for one in 0..self.setup.nodes {
            for other in one + 1..self.setup.nodes {
                self.link_retry(NodeId(one), NodeId(other));
            }
        }
    }

    pub(super) fn link_retry(&mut self, one: NodeId, other: NodeId) {
        let after = self.rngs.network.between(RETRY.0, RETRY.1);
        self.schedule_event(self.time + Duration::from_nanos(after), Event::LinkTry(one, other));
    }

    pub(super) fn link_try(&mut self, one: NodeId, other: NodeId) {
        let believed = self.links.direction(one, other).up || self.links.direction(other, one).up;
        if !self.node(one).alive || !self.node(other).alive || self.links.is_cut(one, other) || believed {
            return;
        }
        if self.lacks_address(one, other) {
            return;
        }
        for (node, to) in [(one, other), (other, one)] {
            self.links.direction(node, to).up = true;
            self.links.direction(node, to).dead = false;
            self.report_link_event(node, to, LinkEvent::Up { version: VERSION });
        }
    }

    /// From now on, two nodes have no link while a core of either has set the other's address to `None`. Any address restores the link.
    pub fn follow_node_addresses(&mut self) {
        self.links.follows_addresses = true;
    }

    fn lacks_address(&self, one: NodeId, other: NodeId) -> bool {
        let has_removed =
            |node, peer| self.node(node).cores.iter().any(|core| core.context.removed_nodes.contains(&peer));
        self.links.follows_addresses && (has_removed(one, other) || has_removed(other, one))
    }

    pub(super) fn apply_node_address(&mut self, node: NodeId, other: NodeId) {
        if !self.links.follows_addresses || other == node || other.0 >= self.setup.nodes {
            return;
        }
        if self.lacks_address(node, other) {
            self.link_ends(node, other, DisconnectReason::Unreachable);
        } else {
            self.link_retry(node, other);
        }
    }

    fn report_link_event(&mut self, node: NodeId, other: NodeId, link: LinkEvent) {
        for core in self.core_ids(node) {
            let context = &mut self.core_mut(node, core).context;
            context.from_links.entry(other).or_default().push_back(FromLink::Link(link));
            self.wake_soon(node, core);
        }
    }

    pub(super) fn flush_links(&mut self, node: NodeId, core: CoreId) {
        for (to_node, to, parcel) in core::mem::take(&mut self.core_mut(node, core).context.sends) {
            assert!(
                to_node.0 < self.setup.nodes && to.0 < self.node(to_node).core_count,
                "sent to {to_node:?} {to:?}"
            );
            let at = self.time + self.packet_delay();
            let direction = self.links.direction(node, to_node);
            if !direction.up || direction.dead {
                self.counts.count("sent without a link");
                continue;
            }
            direction.last_at = direction.last_at.max(at);
            direction.waiting += parcel.len();
            let (at, waiting) = (direction.last_at, direction.waiting);
            direction.in_flight.push_back(Sent { at, from: core, to, parcel });
            if waiting > self.setup.limits.link_max {
                self.counts.count("link overfull");
                self.link_ends(node, to_node, DisconnectReason::BufferLimit);
                continue;
            }
            self.schedule_event(at, Event::Link(node, to_node));
        }
    }

    /// Delivers all messages that are due, unless this direction is cut.
    pub(super) fn link_delivers(&mut self, from: NodeId, to: NodeId) {
        loop {
            let time = self.time;
            let direction = self.links.direction(from, to);
            if direction.cut || direction.in_flight.front().is_none_or(|sent| sent.at > time) {
                return;
            }
            let Some(sent) = direction.in_flight.pop_front() else { return };
            direction.waiting -= sent.parcel.len();
            let context = &mut self.core_mut(to, sent.to).context;
            context.from_links.entry(from).or_default().push_back(FromLink::Message(sent.from, sent.parcel));
            self.wake_soon(to, sent.to);
        }
    }

    /// Takes a link down and schedules an attempt to reconnect. Each of the two nodes is notified after its own random delay.
    pub(super) fn link_ends(&mut self, one: NodeId, other: NodeId, why: DisconnectReason) {
        self.links.end_generation(one, other);
        for (node, to) in [(one, other), (other, one)] {
            let direction = self.links.direction(node, to);
            if direction.up && !direction.dead {
                direction.dead = true;
                let after = Duration::from_nanos(self.rngs.network.between(0, SILENCE.0));
                self.schedule_event(self.time + after, Event::LinkDown(node, to, why));
            }
        }
        self.link_retry(one, other);
    }

    pub(super) fn link_down(&mut self, node: NodeId, other: NodeId, why: DisconnectReason) {
        let direction = self.links.direction(node, other);
        if !direction.up || !direction.dead {
            return;
        }
        direction.up = false;
        if self.node(node).alive {
            self.report_link_event(node, other, LinkEvent::Down(why));
        }
        self.link_retry(node, other);
    }

    /// Blocks all traffic from `from` to `to`, and also in the opposite direction if `both` is set. Both nodes see the
    /// link go down within a few seconds. Until the link is repaired, new connections between the two nodes time out. Existing connections
    /// between their services stay open, but deliver nothing in a blocked direction.
    pub fn cut_link(&mut self, from: NodeId, to: NodeId, both: bool) {
        self.links.direction(from, to).is_held = self.setup.checks.varies_order;
        if both {
            self.links.direction(to, from).is_held = self.setup.checks.varies_order;
        }
        self.block_link(from, to, both);
    }

    pub(super) fn block_link(&mut self, from: NodeId, to: NodeId, both: bool) {
        self.watch_for_silence(|nodes| nodes.contains(&from) && nodes.contains(&to));
        let what = if both { "link cut" } else { "link cut one way" };
        self.note(None, what, u64::from(from.0), u64::from(to.0));
        self.links.direction(from, to).cut = true;
        if both {
            self.links.direction(to, from).cut = true;
        }
        let generation = self.links.generation(from, to);
        let after = Duration::from_nanos(self.rngs.network.between(SILENCE.0, SILENCE.1));
        let (one, other) = pair(from, to);
        self.schedule_event(self.time + after, Event::LinkDies(one, other, generation));
    }

    /// Repairs the link between two nodes in both directions.
    pub fn heal_link(&mut self, one: NodeId, other: NodeId) {
        self.links.direction(one, other).is_held = false;
        self.links.direction(other, one).is_held = false;
        self.end_random_cut(one, other);
    }

    /// Repairs the directions of a link that the test has not cut.
    pub(super) fn end_random_cut(&mut self, one: NodeId, other: NodeId) {
        let was_cut = self.links.is_cut(one, other);
        for (from, to) in [(one, other), (other, one)] {
            let direction = self.links.direction(from, to);
            if !direction.is_held && core::mem::replace(&mut direction.cut, false) {
                self.link_delivers(from, to);
            }
        }
        if self.setup.checks.varies_order && was_cut {
            self.disturbed_until = self.disturbed_until.max(self.time);
            if !self.links.is_cut(one, other) {
                self.note(None, "link healed", u64::from(one.0), u64::from(other.0));
            }
        }
        self.link_retry(one, other);
    }

    /// Returns whether the link works and both nodes consider it up.
    #[must_use]
    pub fn linked(&self, one: NodeId, other: NodeId) -> bool {
        [(one, other), (other, one)].iter().all(|directions| {
            self.links
                .directions
                .get(directions)
                .is_some_and(|direction| direction.up && !direction.dead && !direction.cut)
        })
    }
}
