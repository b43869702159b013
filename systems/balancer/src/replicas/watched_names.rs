//! Periodically resolves the host names of static replicas, which are external servers. Each address of a name is one replica.
//!
//! DNS servers may omit an address briefly, and some return only a subset each time. An address is therefore dropped
//! only after several consecutive lookups without it.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::control::{REPLICAS_MAX, replica_names};
use machine::{Address, Instant, Ticket};
use std::net::{IpAddr, SocketAddr};

/// An address is dropped when this many consecutive lookups omit it.
const MISSED_MAX: u32 = 3;

/// A host name that is resolved periodically.
#[derive(Debug)]
pub(super) struct WatchedName {
    ticket: Ticket,
    pub(super) written: Address,
    host: Box<str>,
    port: u16,
    /// The known addresses, each with the number of consecutive lookups that omitted it.
    known: Vec<(IpAddr, u32)>,
    /// When the next lookup is due, or `None` while one is in progress.
    next_lookup: Option<Instant>,
    /// The last lookup failed, and the failure has been reported.
    is_failing: bool,
}

impl WatchedName {
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.known.iter().map(|(address, _)| *address)
    }

    /// Brings the next lookup forward to `at`, unless a lookup is in progress or is due earlier.
    pub(super) fn look_up_by(&mut self, at: Instant) {
        self.next_lookup = self.next_lookup.map(|next| next.min(at));
    }

    /// Records the result of a lookup. Returns the new addresses and the dropped addresses.
    fn update(&mut self, found: &[IpAddr]) -> (Vec<IpAddr>, Vec<IpAddr>) {
        let new = found.iter().copied().filter(|address| self.addresses().all(|known| known != *address));
        let new: Vec<IpAddr> = new.collect();
        for (address, missed) in &mut self.known {
            *missed = if found.contains(address) { 0 } else { *missed + 1 };
        }
        let gone = self.known.iter().filter(|(_, missed)| *missed >= MISSED_MAX);
        let gone = gone.map(|(address, _)| *address).collect();
        self.known.retain(|(_, missed)| *missed < MISSED_MAX);
        self.known.extend(new.iter().map(|address| (*address, 0)));
        (new, gone)
    }
}

impl ReplicaRegistry {
    /// Starts watching `written` if it is a host name. Lookups add a replica only for a new address. The addresses in
    /// `known` do not count as new, and neither do the addresses of the name's existing replicas.
    pub(super) fn watch_name(&mut self, written: &Address, mut known: Vec<IpAddr>, now: Instant) {
        let Address::Name(host, port) = written else { return };
        for replica in self.replicas.iter().filter(|replica| replica.is_at(written)) {
            if let Some(Address::Ip(at)) = &replica.address
                && !known.contains(&at.ip())
            {
                known.push(at.ip());
            }
        }
        self.watched_names.retain(|name| name.written != *written);
        self.last_ticket += 1;
        self.watched_names.push(WatchedName {
            ticket: Ticket(self.last_ticket),
            written: written.clone(),
            host: host.clone(),
            port: *port,
            known: known.into_iter().map(|address| (address, 0)).collect(),
            next_lookup: Some(now),
            is_failing: false,
        });
    }

    /// Starts the lookups that are due, and forgets names that are not configured and have no replicas left.
    pub(super) fn look_up_names(&mut self, now: Instant) {
        if self.has_exported() {
            return;
        }
        let (replicas, driver) = (&self.replicas, &self.config.driver);
        self.watched_names.retain(|name| {
            driver.has_address(&name.written) || replicas.iter().any(|replica| replica.is_at(&name.written))
        });
        for name in &mut self.watched_names {
            if name.next_lookup.is_some_and(|at| at <= now) {
                name.next_lookup = None;
                self.actions.push(Action::LookUp(name.ticket, name.host.clone()));
            }
        }
    }

    pub(super) fn next_lookup(&self) -> Option<Instant> {
        let names = self.watched_names.iter().filter(|_| !self.has_exported());
        names.filter_map(|name| name.next_lookup).min()
    }

    /// Handles the result of a lookup.
    pub(crate) fn on_resolved(&mut self, ticket: Ticket, found: Result<Vec<IpAddr>, Box<str>>, now: Instant) {
        let Some(index) = self.watched_names.iter().position(|name| name.ticket == ticket) else { return };
        self.watched_names[index].next_lookup = Some(now + self.config.resolve_interval);
        if self.has_exported() {
            return;
        }
        match found {
            Ok(found) if !found.is_empty() => self.follow_name(index, found, now),
            Ok(_) => self.on_lookup_failed(index, "the lookup returned no addresses", now),
            Err(why) => self.on_lookup_failed(index, &why, now),
        }
        self.tick(now);
    }

    /// Adds replicas for a name's new addresses, and marks the replicas at dropped addresses as obsolete, so that they are removed once
    /// another replica serves.
    fn follow_name(&mut self, index: usize, mut found: Vec<IpAddr>, now: Instant) {
        // If a name has both IPv4 and IPv6 addresses, only the IPv4 addresses are used. Both kinds are assumed to
        // belong to the same servers, like 127.0.0.1 and ::1.
        if found.iter().any(IpAddr::is_ipv4) {
            found.retain(IpAddr::is_ipv4);
        }
        found.truncate(REPLICAS_MAX);
        let name = &mut self.watched_names[index];
        name.is_failing = false;
        let (written, port) = (name.written.clone(), name.port);
        let (new, gone) = name.update(&found);
        for address in new {
            self.add_address_of(&written, Address::Ip(SocketAddr::new(address, port)), now);
        }
        for replica in self.replicas.iter_mut().filter(|replica| replica.is_at(&written)) {
            let Some(Address::Ip(at)) = &replica.address else { continue };
            if found.contains(&at.ip()) {
                replica.is_obsolete = false;
            } else if gone.contains(&at.ip()) {
                replica.is_obsolete = true;
            }
        }
    }

    /// Adds a resolved address of a host name. If one of the name's replicas has no address yet, that replica gets the
    /// address. Otherwise a new replica is created.
    fn add_address_of(&mut self, written: &Address, address: Address, now: Instant) {
        if self.replicas.iter().any(|each| each.is_at(written) && each.address.as_ref() == Some(&address)) {
            return;
        }
        let is_waiting = |replica: &&mut Replica| replica.is_at(written) && replica.address.is_none();
        if let Some(replica) = self.replicas.iter_mut().find(is_waiting) {
            replica.address = Some(address);
            return replica.checks.schedule(now);
        }
        let name = if self.config.driver.has_address(written) {
            self.free_name(1, replica_names::initial)
        } else {
            self.free_name(2, |number| format!("{written}-{number}"))
        };
        let replica = self.insert(&name, None, now);
        (replica.written, replica.address) = (Some(written.clone()), Some(address));
    }

    /// Handles a failed lookup. The name's replicas keep their addresses, and a replica without an address fails to start.
    fn on_lookup_failed(&mut self, index: usize, why: &str, now: Instant) {
        let name = &mut self.watched_names[index];
        let is_first = !core::mem::replace(&mut name.is_failing, true);
        let name = &self.watched_names[index];
        let is_waiting = |replica: &Replica| replica.is_at(&name.written) && replica.address.is_none();
        match self.replicas.iter().position(is_waiting) {
            Some(waiting) if matches!(self.replicas[waiting].state, ReplicaState::Starting { .. }) => {
                let why = format!("has no address, because {} could not be looked up: {why}", name.host);
                self.on_start_failed(waiting, &why, now);
            }
            Some(_) => {}
            None if is_first => {
                let message = format!(
                    "{} could not be looked up, so its previous addresses stay in use: {why}",
                    name.host
                );
                self.actions.push(Action::Warn(message));
            }
            None => {}
        }
    }
}
