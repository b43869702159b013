//! Static replicas, which are managed externally. Their addresses come from the configuration and from `/add`.
//!
//! An address may be a host name (see `watched_names.rs`). Operators can also add and remove replicas manually, so the
//! registry never forces the set of replicas to match the configuration. A reload, a hot upgrade or a DNS lookup adds or
//! removes only the addresses that differ from the previous configuration or lookup. Manual changes are therefore
//! preserved.
//!
//! A replica whose address has left the configuration is *obsolete*. It stays in rotation until a non-obsolete
//! replica is serving, because the new address may be slow to respond or may never respond.

use super::{ReplicaRegistry, taken_names};
use crate::config::Driver;
use crate::config::parse_address;
use crate::control::{self, ControlError, ReplicaSelection, Requester, replica_names};
use machine::{Address, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The address state that is exported in a hot upgrade.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ExportedAddresses {
    /// The addresses in the configuration.
    configured: Vec<String>,
    /// Each watched host name with its known addresses.
    names: Vec<(String, Vec<IpAddr>)>,
}

impl ReplicaRegistry {
    pub(crate) fn is_static(&self) -> bool {
        matches!(self.config.replicas.driver, Driver::Static(_))
    }

    /// Adds a replica for each address that is in `after` but not in `before`.
    pub(super) fn add_new_addresses(&mut self, before: &[Address], after: &[Address], now: Instant) {
        let before = BTreeSet::from_iter(before);
        let added: BTreeSet<&Address> = after.iter().filter(|written| !before.contains(written)).collect();
        let mut present = BTreeSet::new();
        for replica in self.replicas.iter_mut().filter(|replica| !replica.is_leaving) {
            if let Some(written) = replica.written.as_ref().and_then(|written| added.get(written)) {
                replica.is_obsolete = false;
                present.insert(*written);
            }
        }
        let taken: BTreeSet<Box<str>> = self.replicas.iter().map(|replica| (*replica.name).into()).collect();
        let mut names = (1..).map(replica_names::initial).filter(|name| !taken.contains(&**name));
        for written in after.iter().filter(|written| added.contains(written)) {
            if !present.insert(written) {
                self.watch_name(written, Vec::new(), now);
            } else {
                let name = names.next().expect("there are more names than replicas");
                self.insert_address(&name, written, None, now);
            }
        }
    }

    /// Handles the addresses that were removed from the configuration: marks their replicas as obsolete.
    /// Manually added replicas are unaffected, because they are not in `before`.
    pub(super) fn drop_old_addresses(&mut self, before: &[Address], after: &[Address]) {
        let [before, after] = [before, after].map(BTreeSet::from_iter);
        let is_gone = |written: &Address| before.contains(written) && !after.contains(written);
        for replica in &mut self.replicas {
            replica.is_obsolete |= replica.written.as_ref().is_some_and(is_gone);
        }
    }

    /// Removes obsolete replicas once a non-obsolete replica is serving. If an obsolete replica is not serving itself,
    /// it is removed as soon as any non-obsolete replica exists.
    pub(super) fn drain_obsolete(&mut self, now: Instant) {
        let staying = || self.replicas.iter().filter(|replica| !replica.is_obsolete && !replica.is_leaving);
        let has_others = staying().next().is_some();
        let is_replaced = staying().any(|replica| replica.state.is_serving());
        for index in 0..self.replicas.len() {
            let replica = &self.replicas[index];
            let may_leave = is_replaced || (has_others && !replica.state.is_available());
            if !replica.is_obsolete || replica.is_leaving || !may_leave {
                continue;
            }
            match replica.addition {
                Some(number) => self.cancel_addition(number, index, "lost its address", now),
                None => self.drain(index, now),
            }
        }
    }

    /// Handles `/add` for static replicas. The request's `hostnames` are the addresses of the new replicas.
    pub(super) fn add_static(
        &mut self,
        requester: Requester,
        selection: &ReplicaSelection,
        now: Instant,
    ) -> Result<(), ControlError> {
        let staying = self.replicas.iter().filter(|replica| !replica.is_leaving);
        let present: Vec<String> = staying
            .flat_map(|replica| {
                let addresses = replica.written.iter().chain(&replica.address).map(ToString::to_string);
                addresses.chain([replica.name.to_string()])
            })
            .collect();
        let present: Vec<&str> = present.iter().map(String::as_str).collect();
        let added = control::add_addresses(selection, &present, self.slots_left())?;
        control::check_room(added.len(), taken_names(&self.replicas).len())?;
        let number = self.begin_addition(requester);
        for written in added {
            self.insert_address(&written.to_string(), &written, Some(number), now);
        }
        self.tick(now);
        Ok(())
    }

    fn insert_address(&mut self, name: &str, written: &Address, addition: Option<u32>, now: Instant) {
        self.watch_name(written, Vec::new(), now);
        // A replica with a host name has no address until the name is resolved.
        let address = (!matches!(written, Address::Name(..))).then(|| written.clone());
        let replica = self.insert(name, addition, now);
        (replica.written, replica.address) = (Some(written.clone()), address);
    }

    /// Returns the first unused name among `name(first)`, `name(first + 1)` and so on.
    pub(super) fn free_name(&self, first: usize, name: impl Fn(usize) -> String) -> String {
        let taken: BTreeSet<&str> = self.replicas.iter().map(|replica| &*replica.name).collect();
        let is_free = |name: &String| !taken.contains(&**name);
        (first..).map(name).find(is_free).expect("there are more names than replicas")
    }

    pub(super) fn export_addresses(&self) -> Option<ExportedAddresses> {
        let Driver::Static(configured) = &self.config.replicas.driver else { return None };
        let names = self.watched_names.iter();
        Some(ExportedAddresses {
            configured: configured.iter().map(ToString::to_string).collect(),
            names: names.map(|name| (name.written.to_string(), name.host.addresses().collect())).collect(),
        })
    }

    /// Applies configuration changes to the imported replicas. `exported` is `None` if the previous process had another driver.
    pub(super) fn import_addresses(&mut self, exported: Option<ExportedAddresses>) {
        let Driver::Static(after) = &self.config.replicas.driver else { return };
        let after = after.clone();
        self.replicas.retain(|replica| replica.written.is_some());
        let exported = exported.unwrap_or_default();
        for (written, addresses) in exported.names {
            self.watch_name(&parse_address(&written), addresses, Instant::ZERO);
        }
        let before: Vec<Address> = exported.configured.iter().map(|text| parse_address(text)).collect();
        self.drop_old_addresses(&before, &after);
        self.add_new_addresses(&before, &after, Instant::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::control::{ControlRequest, REPLICAS_MAX};
    use crate::message::ControlAction;
    use crate::replicas::Action;
    use machine::{ConnId, CoreId, Now, Seed};
    use std::net::SocketAddr;

    fn registry(addresses: &[&str]) -> ReplicaRegistry {
        let here: SocketAddr = "127.0.0.1:1".parse().unwrap();
        let driver = Driver::Static(addresses.iter().map(|text| parse_address(text)).collect());
        ReplicaRegistry::new(&Config::new(here.into(), here.into(), driver), 1, &Seed::new(1))
    }

    /// Simulates all actions: every check passes, and every name resolves to one address.
    fn execute(registry: &mut ReplicaRegistry) {
        loop {
            let actions = registry.take_actions();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                match action {
                    Action::CheckHealth(replica, ..) => registry.on_checked(replica, Ok(()), Instant::ZERO),
                    Action::LookUp(ticket, _) => {
                        registry.on_resolved(ticket, Ok(vec!["10.0.0.9".parse().unwrap()]), Instant::ZERO);
                    }
                    _ => {}
                }
            }
        }
    }

    fn request(registry: &mut ReplicaRegistry, action: ControlAction, body: &str) {
        let requester = Requester { core: CoreId(0), conn: ConnId::from_bits(1 << 32) };
        let request = ControlRequest { requester, action, is_json: true, body: body.into() };
        registry.on_control_request(request, Now::default());
        execute(registry);
    }

    #[test]
    fn manual_changes_survive_a_hot_upgrade() {
        let mut old = registry(&["10.0.0.1:80", "10.0.0.2:80"]);
        old.begin(Instant::ZERO);
        execute(&mut old);
        request(&mut old, ControlAction::Add, r#"{"n":1,"hostnames":["web:80"]}"#);
        request(&mut old, ControlAction::Remove, r#"{"n":1,"hostnames":["Server-1"]}"#);
        assert_eq!(old.names().collect::<Vec<_>>(), ["Server-2", "web:80"]);
        old.begin_upgrade();
        let state = old.export_state().expect("the state was not exported");

        let mut new = registry(&["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
        new.import_state(state.as_bytes());
        new.begin(Instant::ZERO);
        execute(&mut new);
        assert_eq!(new.names().collect::<Vec<_>>(), ["Server-2", "web:80", "Server-1"]);
        let addresses = new.listed().filter_map(|replica| replica.address.as_ref().map(ToString::to_string));
        assert_eq!(addresses.collect::<Vec<_>>(), ["10.0.0.2:80", "10.0.0.9:80", "10.0.0.3:80"]);
    }

    #[test]
    fn add_enforces_the_replica_limit() {
        let mut registry = registry(&["10.0.0.1:80"]);
        registry.begin(Instant::ZERO);
        execute(&mut registry);
        for (count, expected) in [(REPLICAS_MAX, 1), (REPLICAS_MAX - 1, REPLICAS_MAX)] {
            let names: Vec<String> =
                (0..count).map(|number| format!("10.1.{}.{}:80", number / 256, number % 256)).collect();
            let body = serde_json::json!({ "n": count, "hostnames": names }).to_string();
            request(&mut registry, ControlAction::Add, &body);
            assert_eq!(registry.names().count(), expected);
        }
    }
}
