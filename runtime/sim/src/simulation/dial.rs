//! The dials of services. A dial to a name whose addresses the test has set makes one attempt for each of them, as in the reactor.

use super::Simulation;
use super::events::{Event, NodeEvent};
use crate::net::Holder;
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
        let by = self.time + dial.by.since(self.now_on(node).at);
        let at = by.min(self.time + self.way());
        if dial.tls.is_some() {
            return self.enter_on(node, at, NodeEvent::DialFails(core, conn, DisconnectReason::Untrusted));
        }
        let addresses = self.addresses_to_race(&dial.to);
        if addresses.is_empty() {
            self.enter_on(node, by, NodeEvent::DialFails(core, conn, DisconnectReason::TimedOut));
            self.attempt(node, core, conn, dial.to, at);
        } else if let Some(found) = self.core_mut(node, core).desk.conn(conn) {
            found.race = Some(AddressRace::new(&addresses, dial.from, by));
            self.enter_on(node, at, NodeEvent::AdvanceRace(core, conn));
        }
    }

    /// The addresses of a name. Empty for anything else, and for a name at which a server of the test serves directly.
    fn addresses_to_race(&self, to: &Address) -> Vec<SocketAddr> {
        match to {
            Address::Name(host, port) if self.servers.iter().all(|(at, _)| at != to) => {
                self.addresses_of(host).into_iter().map(|ip| SocketAddr::new(ip, *port)).collect()
            }
            Address::Name(..) | Address::Ip(_) | Address::Unix(_) => Vec::new(),
        }
    }

    /// Starts an attempt that arrives, unless a fault strikes, at that instant.
    fn attempt(&mut self, node: NodeId, core: CoreId, conn: ConnId, to: Address, at: Instant) {
        if self.strikes(self.setup.faults.lose_dial, "fault: lost dial") {
            return;
        }
        if self.strikes(self.setup.faults.refuse, "fault: refused dial") {
            let reasons = [DisconnectReason::Refused, DisconnectReason::Unreachable];
            let reason = reasons[self.chance.faults.below(2) as usize];
            return self.enter_on(node, at, NodeEvent::DialFails(core, conn, reason));
        }
        self.enter(at, Event::Knock(Holder::Service(node, core, conn), node, to));
    }

    /// Starts the next attempt of a dial to a name if one is due, or ends the dial if it has failed.
    pub(super) fn advance_race(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let now = self.time;
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        let Some(race) = &mut found.race else { return };
        match race.poll(now) {
            Ok(Some(to)) => {
                let wake_at = race.wake_at();
                self.enter_on(node, wake_at, NodeEvent::AdvanceRace(core, conn));
                let at = now + self.way();
                self.attempt(node, core, conn, to.into(), at);
            }
            Ok(None) => {}
            Err(reason) => {
                found.race = None;
                self.dial_fails(node, core, conn, reason);
            }
        }
    }

    /// An attempt has failed. The dial fails with it unless it has other addresses.
    pub(super) fn dial_fails(&mut self, node: NodeId, core: CoreId, conn: ConnId, reason: DisconnectReason) {
        let desk = &mut self.core_mut(node, core).desk;
        let Some(found) = desk.conn(conn) else { return };
        if let Some(race) = &mut found.race {
            race.attempt_failed(reason);
            self.advance_race(node, core, conn);
        } else if found.ends.is_none() && !found.open && found.gone.is_none() {
            desk.ends(conn, reason);
            self.rouse(node, core);
        }
    }
}
