//! The network for UDP. Each datagram has its own delay, so datagrams overtake each other. They can also be lost or duplicated, and a cut
//! link drops them.

use super::Simulation;
use super::events::{Event, NodeEvent};
use crate::context::CoreReport;
use crate::faults::Kind;
use crate::udp::{SocketKey, is_broadcast};
use core::time::Duration;
use machine::errno::{EADDRNOTAVAIL, EINVAL};
use machine::udp::{Datagram, UdpAddresses, UdpBinding, UdpEvent, UdpOptions, UdpRequest};
use machine::{NodeId, Service};
use std::io;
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
                    sockets.bind(key, at, is_shared).map(|address| {
                        Box::new(UdpBinding { address, options: UdpOptions::DEFAULT, direct: None })
                    })
                } else if at.ip() != at.ip().to_canonical() {
                    Err(EINVAL.into())
                } else {
                    Err(EADDRNOTAVAIL.into())
                };
                self.complete_udp(node, key, UdpEvent::Bound(bound));
            }
            UdpRequest::Connect(to) => {
                let connected = self.connect_udp(node, key, to);
                self.complete_udp(node, key, UdpEvent::Connected(connected.map(Box::new)));
            }
            UdpRequest::SetOptions(options) => sockets.get(key).may_broadcast = options.broadcast,
            UdpRequest::Receive => {
                sockets.get(key).is_receiving = true;
                self.receive_datagrams(node, key);
            }
            UdpRequest::Send(datagram) => {
                let sent = self.send_datagram(node, key, datagram);
                self.complete_udp(node, key, UdpEvent::Sent(sent));
            }
            UdpRequest::Close => sockets.close(key),
        }
    }

    fn connect_udp(&mut self, node: NodeId, key: SocketKey, to: SocketAddr) -> io::Result<UdpAddresses> {
        let socket = self.node_mut(node).udp.get(key);
        socket.check_destination(to.ip())?;
        let (local, peer) = Self::route_datagram(node, socket.address, to)?;
        socket.address = local;
        socket.peer = (peer.port() != 0).then_some(peer);
        Ok(UdpAddresses { local, peer: socket.peer })
    }

    /// Returns the source and the destination of a datagram, with specific addresses in place of unspecified ones.
    fn route_datagram(
        node: NodeId,
        mut from: SocketAddr,
        mut to: SocketAddr,
    ) -> io::Result<(SocketAddr, SocketAddr)> {
        if from.ip().is_unspecified() {
            from.set_ip(Self::source_ip(node, to.ip()));
        }
        if to.ip().is_unspecified() {
            to.set_ip(from.ip());
        }
        let stays_on_node = is_local(to.ip()) || is_broadcast(to.ip()) || Self::has_ip(node, to.ip());
        if from.ip().is_loopback() && !stays_on_node { Err(EINVAL.into()) } else { Ok((from, to)) }
    }

    fn send_datagram(&mut self, node: NodeId, key: SocketKey, datagram: Datagram) -> io::Result<()> {
        self.trace.bytes(&datagram.bytes);
        let socket = self.node_mut(node).udp.get(key);
        socket.check_send(&datagram)?;
        let (from, to) = Self::route_datagram(node, socket.address, datagram.peer)?;
        let is_receiver = |other: &NodeId| {
            if is_local(from.ip()) || is_local(to.ip()) {
                *other == node
            } else {
                is_broadcast(to.ip()) || Self::has_ip(*other, to.ip())
            }
        };
        for receiver in (0..self.setup.nodes).map(NodeId).filter(is_receiver) {
            self.transmit_datagram(
                node,
                receiver,
                to,
                Datagram { peer: from, bytes: datagram.bytes.clone() },
            );
        }
        Ok(())
    }

    fn transmit_datagram(&mut self, node: NodeId, receiver: NodeId, to: SocketAddr, datagram: Datagram) {
        let (lost, duplicated) = self.datagram_faults;
        if self.inject_on(Some(node), Kind::LostDatagram, lost) {
            return;
        }
        let copies = 1 + usize::from(self.inject_on(Some(node), Kind::DuplicatedDatagram, duplicated));
        for datagram in std::iter::repeat_n(datagram, copies) {
            let delay = self.draw_transit_time(Some(node));
            self.schedule_event(self.time + delay, Event::Datagram(node, receiver, to, Box::new(datagram)));
        }
    }

    pub(super) fn datagram_arrives(
        &mut self,
        sender: NodeId,
        node: NodeId,
        to: SocketAddr,
        datagram: Datagram,
    ) {
        let [is_cut, is_return_cut] = [(sender, node), (node, sender)]
            .map(|ends| self.links.directions.get(&ends).is_some_and(|direction| direction.cut));
        let from = datagram.peer;
        let sockets = &mut self.node_mut(node).udp;
        let receiver = sockets.receiver(from, to);
        if !is_cut
            && let Some(key) = receiver
            && sockets.get(key).deliver(datagram)
        {
            return self.receive_datagrams(node, key);
        }
        self.counts.count("dropped datagram");
        let is_refused = receiver.is_none() && !is_cut && !is_return_cut && !is_broadcast(to.ip());
        if is_refused && let Some(key) = self.node_mut(sender).udp.refuse(from, to) {
            self.receive_datagrams(sender, key);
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
