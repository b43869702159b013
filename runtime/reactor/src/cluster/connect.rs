//! Dialling, redialling and accepting links.

use super::{DialledLink, Role, Target};
use crate::connections::Owner;
use crate::context::{CoreContext, PendingEvent};
use crate::timers::RuntimeTimer;
use machine::address_race::AddressRace;
use machine::{Address, ConnId, DisconnectReason, LinkEvent, ListenerId, Listening, Message, NodeId, Opened};
use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;

/// The initial and the maximum delay before a link is redialled. The delay doubles after each failure.
const REDIAL_FIRST: Duration = Duration::from_millis(20);
const REDIAL_MAX: Duration = Duration::from_secs(1);
/// The dial timeout. The kernel sends a SYN after 0, 1 and 3 seconds, so two SYNs are sent within this time.
const DIAL_MAX: Duration = Duration::from_secs(2);
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);
/// An idle link is closed after this many unanswered keep-alive probes, which are sent a second apart.
const KEEPALIVE_PROBES: u32 = 3;
/// The maximum number of accepted links that have not completed their handshake. Further links are closed immediately.
const UNKNOWN_MAX: usize = 256;

impl<M: Message> CoreContext<M> {
    pub(crate) fn start_links(&mut self) {
        let Some(at) = self.links.config.as_ref().map(|config| config.at) else { return };
        self.links.listener = Some(self.start_listening_for_nodes(at.into()));
        for index in 0..self.links.dialled.len() {
            self.dial_link(index);
        }
    }

    /// Whether the connection was accepted by the cluster listener.
    pub(crate) fn is_link(&self, opened: &Opened) -> bool {
        matches!(opened, Opened::Accepted { listener, .. } if Some(*listener) == self.links.listener)
    }

    /// Whether `listener` is the cluster listener, whose events are not delivered to the service. The program exits if
    /// that listener has failed.
    pub(crate) fn is_link_listener(&mut self, listener: ListenerId, event: &Listening) -> bool {
        if Some(listener) != self.links.listener {
            return false;
        }
        if let Listening::Failed(why) = event {
            self.lifecycle
                .failure
                .get_or_insert_with(|| format!("cannot accept links from other nodes: {why}"));
        }
        true
    }

    /// Adds a link to a node, changes the link's address, or drops the link if `address` is `None`. A dropped link
    /// keeps its entry in `dialled`, because `Role::Dialled` refers to those entries by index.
    pub(crate) fn set_link_address(&mut self, node: NodeId, address: Option<Address>) {
        if self.links.config.is_none() || node == self.shard.node {
            return;
        }
        let target = address.and_then(|address| match address {
            Address::Ip(at) => Some(Target::Addresses(vec![at])),
            Address::Name(host, port) => Some(Target::Name(host, port)),
            Address::Unix(_) => None,
        });
        let dialled = &mut self.links.dialled;
        let index = dialled.iter().position(|link| link.node == node).unwrap_or_else(|| {
            dialled.push(DialledLink::new(node, None));
            dialled.len() - 1
        });
        let link = &mut dialled[index];
        if link.target == target {
            return;
        }
        link.target = target;
        link.failures = 0;
        match link.conn {
            Some(id) if link.target.is_none() => self.disconnect(id, DisconnectReason::Unreachable),
            None if self.links.listener.is_some() => self.dial_link(index),
            Some(_) | None => {}
        }
        let members = self.links.dialled.iter().filter(|link| link.target.is_some());
        self.links.tls_support.set_members(members.map(|link| link.node.0));
    }

    fn dial_link(&mut self, index: usize) {
        let by = self.now.at + DIAL_MAX;
        self.links.dialled[index].redial_at = None;
        let id = match self.links.dialled[index].target.clone() {
            Some(Target::Addresses(all)) => self.dial_any(Owner::Cluster, AddressRace::new(&all, None, by)),
            Some(Target::Name(host, port)) => self.dial_name(Owner::Cluster, host, port, by),
            None => return,
        };
        let link = &mut self.links.dialled[index];
        link.conn = Some(id);
        let number = self.links.order.next(self.now.wall);
        let handshake = self.new_handshake(Some(number));
        self.links.roles.insert(id, Role::Dialled(index, handshake));
    }

    pub(crate) fn accept_link(&mut self, id: ConnId) {
        let is_unknown = |role: &&Role| matches!(role, Role::Accepting(_));
        let unknown = self.links.roles.values().filter(is_unknown).count();
        self.connections.assign_to_cluster(id);
        if unknown >= UNKNOWN_MAX {
            return self.disconnect(id, DisconnectReason::Exhausted);
        }
        let handshake = self.new_handshake(None);
        self.links.roles.insert(id, Role::Accepting(handshake));
        self.limit_silence(id);
    }

    pub(crate) fn link_connected(&mut self, id: ConnId) {
        self.limit_silence(id);
        self.send_hello(id);
    }

    /// Sets the handshake timeout and enables TCP keep-alive.
    fn limit_silence(&mut self, id: ConnId) {
        self.runtime_timers.set(RuntimeTimer::Connection(id), self.now.at + HANDSHAKE_MAX);
        let Some(socket) = self.connections.socket(id) else { return };
        let second = Duration::from_secs(1);
        let keepalive =
            TcpKeepalive::new().with_time(second).with_interval(second).with_retries(KEEPALIVE_PROBES);
        // If keep-alive is unsupported, a dead peer merely takes longer to detect.
        let _ = SockRef::from(&socket).set_tcp_keepalive(&keepalive);
    }

    pub(super) fn link_is_up(&mut self, id: ConnId, index: usize, version: u16) {
        self.runtime_timers.set(RuntimeTimer::Connection(id), None);
        let link = &mut self.links.dialled[index];
        (link.is_up, link.failures, link.silent_checks) = (true, 0, 0);
        self.links.tls_support.record(link.node.0, self.connections.tls_stream(id).is_some());
        self.links.warnings.remove(&Some(link.node));
        self.report_link(index, LinkEvent::Up { version: u32::from(version) });
    }

    fn report_link(&mut self, index: usize, event: LinkEvent) {
        let node: NodeId = self.links.dialled[index].node;
        self.pending.push_back(PendingEvent::Link(node, event));
    }

    pub(crate) fn link_ended(&mut self, id: ConnId, reason: DisconnectReason) {
        self.kill(id);
        let Some(Role::Dialled(index, _)) = self.links.roles.remove(&id) else { return };
        let link = &mut self.links.dialled[index];
        link.conn = None;
        let wait = REDIAL_FIRST.saturating_mul(1 << link.failures.min(10)).min(REDIAL_MAX);
        // `Untrusted` means that the handshake was refused, for example because of a wrong key. Such a link keeps
        // failing until the operator intervenes, so redial it at the maximum interval.
        let wait = if reason == DisconnectReason::Untrusted { REDIAL_MAX } else { wait };
        link.failures += 1;
        link.redial_at = Some(self.now.at + wait);
        let was_up = std::mem::take(&mut link.is_up);
        if was_up {
            self.report_link(index, LinkEvent::Down(reason));
        }
        self.schedule_redial();
    }

    fn schedule_redial(&mut self) {
        let next = self.links.dialled.iter().filter_map(|link| link.redial_at).min();
        self.runtime_timers.set(RuntimeTimer::Redial, next);
    }

    pub(crate) fn redial_links(&mut self) {
        for index in 0..self.links.dialled.len() {
            if self.links.dialled[index].redial_at.is_some_and(|at| at <= self.now.at) {
                self.dial_link(index);
            }
        }
        self.schedule_redial();
    }
}
