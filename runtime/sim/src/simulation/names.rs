//! Host name resolution, with addresses set by the test.

use super::Simulation;
use super::events::NodeEvent;
use crate::context::CoreReport;
use crate::net::{ip_of, name_of};
use machine::{CoreId, LookupError, LookupFailure, NodeId, Service, Ticket, distinct_addresses};
use std::net::IpAddr;

impl<S: Service> Simulation<S> {
    /// Sets the addresses of a host name for lookups and outgoing connections. By default, only the names of nodes resolve.
    pub fn set_addresses(&mut self, host: &str, addresses: Vec<IpAddr>) {
        self.names.insert(host.into(), distinct_addresses(addresses));
    }

    pub(super) fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        match host.parse() {
            Ok(address) => vec![address],
            Err(_) => self.names.get(host).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn resolve(&mut self, node: NodeId, core: CoreId, ticket: Ticket, host: Box<str>) {
        let at = self.time + self.packet_delay();
        self.schedule_on(node, at, NodeEvent::Resolved(core, ticket, host));
    }

    pub(super) fn resolved(&mut self, node: NodeId, core: CoreId, ticket: Ticket, host: &str) {
        let mut found = self.addresses_of(host);
        if found.is_empty() {
            found.extend((0..self.setup.nodes).map(NodeId).filter(|node| name_of(*node) == host).map(ip_of));
        }
        let found = if found.is_empty() {
            Err(LookupError::new(LookupFailure::Denial, "name or service not known"))
        } else {
            Ok(found)
        };
        self.core_mut(node, core).context.reports.push_back(CoreReport::Resolved(ticket, found));
        self.wake_soon(node, core);
    }
}
