//! Outgoing connections (dials). As in the reactor, which is the real runtime, a dial to a host name makes a separate connection attempt
//! for each address of the host, until one attempt succeeds.

use super::Simulation;
use super::events::NodeEvent;
use crate::faults::Kind;
use machine::address_race::AddressRace;
use machine::{Address, ConnId, CoreId, Dial, DisconnectReason, Instant, NodeId, Service};
use std::net::{IpAddr, SocketAddr};

impl<S: Service> Simulation<S> {
    /// Sets whether dials to this address get no answer at all, as behind a firewall that drops packets. Established
    /// connections are not affected.
    pub fn set_unresponsive(&mut self, address: IpAddr, is_unresponsive: bool) {
        if is_unresponsive {
            self.unresponsive.insert(address);
        } else {
            self.unresponsive.remove(&address);
        }
    }

    pub(super) fn dial(&mut self, node: NodeId, core: CoreId, conn: ConnId, dial: Dial) {
        let by = self.node(node).clock.time_of(dial.by).max(self.time);
        let at = by.min(self.time + self.packet_delay());
        let addresses = self.addresses_to_race(&dial.to);
        if addresses.is_empty() {
            self.schedule_on(node, by, NodeEvent::DialFails(core, conn, DisconnectReason::TimedOut));
            self.attempt(node, core, conn, dial.to, at);
        } else if let Some(found) = self.core_mut(node, core).context.conn(conn) {
            found.race = Some(AddressRace::new(&addresses, dial.from, by));
            self.schedule_on(node, at, NodeEvent::AdvanceRace(core, conn));
        }
    }

    /// Resolves a host name. Returns an empty list if `to` is not a host name, or if a mock server is registered under
    /// the name.
    fn addresses_to_race(&self, to: &Address) -> Vec<SocketAddr> {
        match to {
            Address::Name(host, port) if self.servers.iter().all(|(at, _)| at != to) => {
                self.addresses_of(host).into_iter().map(|ip| SocketAddr::new(ip, *port)).collect()
            }
            Address::Name(..) | Address::Ip(_) | Address::Unix(_) => Vec::new(),
        }
    }

    /// Starts a connection attempt, whose request reaches `to` at time `at`. An injected fault can lose the request or make the attempt
    /// fail.
    fn attempt(&mut self, node: NodeId, core: CoreId, conn: ConnId, to: Address, at: Instant) {
        if self.inject_on(Some(node), Kind::LostDial, self.setup.faults.lose_dial) {
            return;
        }
        if self.inject_on(Some(node), Kind::RefusedDial, self.setup.faults.refuse) {
            let reasons = [DisconnectReason::Refused, DisconnectReason::Unreachable];
            let reason = reasons[self.rngs.faults.below(2) as usize];
            return self.schedule_on(node, at, NodeEvent::DialFails(core, conn, reason));
        }
        self.schedule_on(node, at, NodeEvent::DialArrives(core, conn, to));
    }

    /// Advances a dial to a host name. Starts the next connection attempt if one is due, or ends the dial if the dial
    /// as a whole has failed.
    pub(super) fn advance_race(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let now = self.time;
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let Some(race) = &mut found.race else { return };
        match race.poll(now) {
            Ok(Some(to)) => {
                let wake_at = race.wake_at();
                self.schedule_on(node, wake_at, NodeEvent::AdvanceRace(core, conn));
                let at = now + self.packet_delay();
                self.attempt(node, core, conn, to.into(), at);
            }
            Ok(None) => {}
            Err(reason) => {
                found.race = None;
                self.dial_fails(node, core, conn, reason);
            }
        }
    }

    /// Handles a failed attempt. The dial fails too unless it has other addresses to try.
    pub(super) fn dial_fails(&mut self, node: NodeId, core: CoreId, conn: ConnId, reason: DisconnectReason) {
        let context = &mut self.core_mut(node, core).context;
        let Some(found) = context.conn(conn) else { return };
        if reason == DisconnectReason::Untrusted {
            // As in the reactor, a refused TLS handshake ends the dial, even if the host has other addresses.
            found.race = None;
        }
        if let Some(race) = &mut found.race {
            race.attempt_failed(reason);
            self.advance_race(node, core, conn);
        } else if found.ends.is_none() && !found.open && found.gone.is_none() {
            context.ends(conn, reason);
            self.wake_soon(node, core);
        }
    }
}
