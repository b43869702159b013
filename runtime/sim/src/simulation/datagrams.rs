//! The network for UDP. Each datagram has its own delay, so datagrams overtake each other. They can also be lost or duplicated, and a cut
//! link drops them.

use super::Simulation;
use super::events::{Event, NodeEvent};
use crate::context::CoreReport;
use crate::udp::SocketKey;
use core::time::Duration;
use machine::udp::{Datagram, UdpEvent, UdpRequest};
use machine::{NodeId, Service};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The duration of a request. Without it, a task that sends in a loop would keep virtual time from advancing.
const CALL_DURATION: Duration = Duration::from_micros(2);

impl<S: Service> Simulation<S> {
    /// Returns the IPv6 address at which other nodes reach the sockets of a node.
    #[must_use]
    pub fn ipv6(node: NodeId) -> IpAddr {
        crate::net::ipv6_of(node)
    }

    /// Sets the probabilities that a UDP datagram is lost and that it is duplicated, in parts per thousand. Both default to
    /// [`Faults::lose_dial`](crate::Faults::lose_dial).
    pub fn set_datagram_faults(&mut self, lost: u64, duplicated: u64) {
        self.datagram_faults = (lost, duplicated);
    }

    pub(super) fn start_udp_request(&mut self, node: NodeId, key: SocketKey, request: UdpRequest) {
        let sockets = &mut self.node_mut(node).udp;
        match request {
            UdpRequest::Bind { at, is_shared } => {
                let bound = if is_local(at.ip()) || Self::has_ip(node, at.ip()) {
                    sockets.bind(key, at, is_shared)
                } else {
                    Err(ErrorKind::AddrNotAvailable.into())
                };
                self.complete_udp(node, key, UdpEvent::Bound(bound));
            }
            UdpRequest::Receive => {
                sockets.get(key).is_receiving = true;
                self.receive_datagrams(node, key);
            }
            UdpRequest::Send(datagram) => {
                let source = sockets.get(key).address;
                let sent = self.send_datagram(node, source, datagram);
                self.complete_udp(node, key, UdpEvent::Sent(sent));
            }
            UdpRequest::Close => sockets.close(key),
        }
    }

    fn send_datagram(
        &mut self,
        node: NodeId,
        mut source: SocketAddr,
        datagram: Datagram,
    ) -> std::io::Result<()> {
        let Datagram { peer: to, bytes } = datagram;
        self.trace.bytes(&bytes);
        let mut nodes = (0..self.setup.nodes).map(NodeId);
        let receiver =
            if is_local(to.ip()) { Some(node) } else { nodes.find(|other| Self::has_ip(*other, to.ip())) };
        if source.ip().is_loopback() && receiver != Some(node) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if source.ip().is_unspecified() {
            source.set_ip(Self::source_ip(node, to.ip()));
        }
        let (lost, duplicated) = self.datagram_faults;
        let Some(receiver) = receiver else { return Ok(()) };
        if self.inject_fault(lost, "fault: lost datagram") {
            return Ok(());
        }
        let copies = 1 + usize::from(self.inject_fault(duplicated, "fault: duplicated datagram"));
        for datagram in std::iter::repeat_n(Datagram { peer: source, bytes }, copies) {
            let mut delay = self.packet_delay();
            if self.inject_fault(self.setup.faults.stall, "fault: stall") {
                delay += self.random_duration(self.setup.faults.stall_max);
            }
            self.schedule_event(self.time + delay, Event::Datagram(node, receiver, to, Box::new(datagram)));
        }
        Ok(())
    }

    pub(super) fn datagram_arrives(
        &mut self,
        sender: NodeId,
        node: NodeId,
        to: SocketAddr,
        datagram: Datagram,
    ) {
        let is_cut = self.links.directions.get(&(sender, node)).is_some_and(|direction| direction.cut);
        if !is_cut && let Some(key) = self.node_mut(node).udp.deliver(to, datagram) {
            self.receive_datagrams(node, key);
        } else {
            self.counts.count("dropped datagram");
        }
    }

    fn receive_datagrams(&mut self, node: NodeId, key: SocketKey) {
        if let Some(batch) = self.node_mut(node).udp.get(key).take_batch() {
            self.complete_udp(node, key, UdpEvent::Received(batch));
        }
    }

    fn complete_udp(&mut self, node: NodeId, key: SocketKey, event: UdpEvent) {
        self.schedule_on(node, self.time + CALL_DURATION, NodeEvent::Udp(key, event));
    }

    pub(super) fn report_udp(&mut self, node: NodeId, (core, id): SocketKey, event: UdpEvent) {
        self.core_mut(node, core).context.reports.push_back(CoreReport::Udp(id, event));
        self.wake_soon(node, core);
    }

    fn has_ip(node: NodeId, ip: IpAddr) -> bool {
        ip == Self::ip(node) || ip == Self::ipv6(node)
    }

    fn source_ip(node: NodeId, to: IpAddr) -> IpAddr {
        match to {
            IpAddr::V4(_) if is_local(to) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) if is_local(to) => Ipv6Addr::LOCALHOST.into(),
            IpAddr::V4(_) => Self::ip(node),
            IpAddr::V6(_) => Self::ipv6(node),
        }
    }
}

fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified()
}
