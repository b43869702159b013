//! Periodically resolves the host names of static replicas, which are external servers. Each address of a name is one replica.
//!
//! [`HostName`] decides when an address is dropped. A name without addresses keeps one replica, which reports the problem.

use super::host_name::{HostName, answer_of};
use super::replica::{Presence, Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::control::replica_names;
use machine::{Address, Instant, LookupError, LookupFailure, Ticket};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A lookup that has found no address is repeated after at most this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A host name that is resolved periodically.
#[derive(Debug)]
pub(super) struct WatchedName {
    ticket: Ticket,
    pub(super) written: Address,
    pub(super) host: HostName,
    port: u16,
    /// When the next lookup is due, or `None` while one is in progress.
    next_lookup: Option<Instant>,
}

impl WatchedName {
    /// Brings the next lookup forward to `at`, unless a lookup is in progress or is due earlier.
    pub(super) fn look_up_by(&mut self, at: Instant) {
        self.next_lookup = self.next_lookup.map(|next| next.min(at));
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
            host: HostName::new(host, known),
            port: *port,
            next_lookup: Some(now),
        });
    }

    /// Starts the lookups that are due, and forgets names that are not configured and have no replicas left.
    pub(super) fn look_up_names(&mut self, now: Instant) {
        if self.has_exported() {
            return;
        }
        let (replicas, driver) = (&self.replicas, &self.config.replicas.driver);
        // Only the names that are due are examined, because each health check leads here.
        self.watched_names.retain(|name| {
            name.next_lookup.is_none_or(|at| at > now)
                || driver.has_address(&name.written)
                || replicas.iter().any(|replica| replica.is_at(&name.written))
        });
        for name in &mut self.watched_names {
            if name.next_lookup.is_some_and(|at| at <= now) {
                name.next_lookup = None;
                self.actions.push(Action::LookUp(name.ticket, name.host.text.clone()));
            }
        }
    }

    pub(super) fn next_lookup(&self) -> Option<Instant> {
        let names = self.watched_names.iter().filter(|_| !self.has_exported());
        names.filter_map(|name| name.next_lookup).min()
    }

    /// Brings the lookup of a replica's host name forward to `now`. Returns false if the replica has no such name.
    pub(super) fn look_up_name_of(&mut self, index: usize, now: Instant) -> bool {
        let Some(name) = self.watched_names.iter_mut().find(|name| self.replicas[index].is_at(&name.written))
        else {
            return false;
        };
        name.look_up_by(now);
        true
    }

    /// Handles the new addresses of a name in any pool. Other names with one of them must confirm it. Returns whether there are any.
    pub(crate) fn contest(&mut self, host: &str, new: &[IpAddr], now: Instant) -> bool {
        let mut is_affected = false;
        for name in &mut self.watched_names {
            if name.host.contest(host, new) {
                name.look_up_by(now);
                is_affected = true;
            }
        }
        is_affected
    }

    /// Handles the result of a lookup. If the name has new addresses, returns the arguments for [`Self::contest`].
    pub(crate) fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        now: Instant,
    ) -> Option<(Box<str>, Vec<IpAddr>)> {
        let index = self.watched_names.iter().position(|name| name.ticket == ticket)?;
        let pause_max = if found.is_ok() { Duration::MAX } else { RETRY_INTERVAL };
        self.watched_names[index].next_lookup =
            Some(now + self.config.replicas.resolve_interval.min(pause_max));
        if self.has_exported() {
            return None;
        }
        let name = &self.watched_names[index].host;
        let is_own_failure = found.as_ref().is_err_and(|why| why.kind == LookupFailure::Shortage);
        if is_own_failure && name.addresses().next().is_some() {
            return None;
        }
        let host = name.text.clone();
        let answer = answer_of(&found);
        let why = match found {
            Ok(_) => format!("{host} no longer has its address"),
            Err(why) => format!("{host} could not be looked up: {why}"),
        };
        if answer.is_none() && name.failing_since.is_none() && name.addresses().next().is_some() {
            self.actions.push(Action::Warn(format!("{why}; its previous addresses stay in use for now")));
        }
        let new = self.follow_name(index, answer.as_deref(), &why, now);
        self.tick(now);
        (!new.is_empty()).then_some((host, new))
    }

    /// Makes the replicas of a name match its addresses, and returns the new addresses. `why` explains a missing address.
    fn follow_name(
        &mut self,
        index: usize,
        answer: Option<&[IpAddr]>,
        why: &str,
        now: Instant,
    ) -> Vec<IpAddr> {
        let name = &mut self.watched_names[index];
        let (written, port) = (name.written.clone(), name.port);
        let own = || self.replicas.iter().filter(|replica| replica.is_at(&written));
        let interrupted: Vec<IpAddr> =
            own().filter(|replica| replica.presence != Presence::Unbroken).filter_map(Replica::ip).collect();
        // A name that was removed from the configuration can only lose addresses.
        let is_wanted =
            self.config.replicas.driver.has_address(&written) || own().any(|replica| !replica.is_obsolete);
        let (new, dropped) = name.host.update(answer, &interrupted, now);
        for address in new.iter().filter(|_| is_wanted) {
            self.add_address_of(&written, Address::Ip(SocketAddr::new(*address, port)), now);
        }
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            match replica.ip() {
                _ if !replica.is_at(&written) => {}
                Some(ip) if dropped.contains(&ip) => self.drop_address(index, &written, why, now),
                Some(_) => {
                    replica.is_obsolete &= !is_wanted;
                    self.on_address_kept(index, now);
                }
                None => self.fail_without_address(index, why, now),
            }
        }
        new
    }

    /// Removes a replica. Its open connections have no deadline, because they were made to the right server, and no process must stop.
    fn drop_address(&mut self, index: usize, written: &Address, why: &str, now: Instant) {
        let Replica { name, addition, is_obsolete, .. } = self.replicas[index].clone();
        if let Some(number) = addition {
            return self.cancel_addition(number, index, "lost its address", now);
        }
        self.replicas[index].is_leaving = true;
        self.drain_and_stop(index, None, now);
        if !is_obsolete && !self.replicas.iter().any(|replica| replica.is_at(written)) {
            let successor = self.replicas.len();
            self.insert(&name, None, now).written = Some(written.clone());
            self.start(successor, now);
            self.fail_without_address(successor, why, now);
        }
    }

    fn fail_without_address(&mut self, index: usize, why: &str, now: Instant) {
        if matches!(self.replicas[index].state, ReplicaState::Starting { .. }) {
            self.on_start_failed(index, &format!("has no address, because {why}"), now);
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
            if let Some(error) = &mut replica.last_error {
                *error = format!("has not passed a health check at {address}");
            }
            replica.address = Some(address);
            return replica.checks.schedule(now);
        }
        let name = if self.config.replicas.driver.has_address(written) {
            self.free_name(1, replica_names::initial)
        } else {
            self.free_name(2, |number| format!("{written}-{number}"))
        };
        let replica = self.insert(&name, None, now);
        (replica.written, replica.address) = (Some(written.clone()), Some(address));
    }
}
