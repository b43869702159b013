//! Sends directives from core 0 to the other holders. A directive is an instruction from the replica, for example to apply the effects of a
//! log entry. Effects on keys go only to the cores that own those keys, so that one write does not wake every core of a follower.
//!
//! A log entry also carries a time, which advances the clock of each core that receives the entry. The remaining cores are sent the latest
//! time separately, just before the next directive that goes to all cores. Every core therefore has the latest time before it starts to
//! lead or gets a new lease for reads.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::replication::directive::Directive;
use dht_data::keyspace::effect::{Effect, Scope};
use dht_data::keyspace::events::Cores;
use std::sync::Arc;

impl Engine {
    pub(super) fn distribute(&mut self, directive: &Directive) {
        let owners =
            if let Directive::Apply { effects, .. } = directive { self.other_owners(effects) } else { None };
        let Some(state) = self.role.replicated_mut() else { return };
        let mut ship =
            |core, directive: &Directive| self.outbox.ship(core, Shipment::Directive(directive.clone()));
        if let (Directive::Apply { time, .. }, Some(owners)) = (directive, owners) {
            state.unsent_time = state.unsent_time.max(Some(*time));
            return owners.into_iter().for_each(|core| ship(core, directive));
        }
        let clock = state.unsent_time.take().map(|time| Directive::Apply { effects: Arc::default(), time });
        for directive in clock.iter().chain([directive]) {
            self.cluster.arrangement().holders().skip(1).for_each(|core| ship(core, directive));
        }
    }

    /// Passes a directive about the role or the lease on to the cores without stores. Core 0 does this when it carries the directive out,
    /// because those cores depend on core 0 for the users and the settings that earlier directives have changed.
    pub(super) fn relay(&mut self, directive: &Directive) {
        let end = match directive {
            Directive::Fresh { cores, .. } => *cores,
            Directive::Lead { .. } | Directive::Pause { .. } => self.shard.cores,
            _ => return,
        };
        for core in self.cluster.arrangement().cores_without_stores().take_while(|core| core.0 < end) {
            self.outbox.ship(core, Shipment::Directive(directive.clone()));
        }
    }

    /// Returns the other cores whose keys the effects change, or `None` if all cores must receive the effects.
    fn other_owners(&self, mut effects: &[u8]) -> Option<Cores> {
        let mut owners = Cores::new();
        // Once half of the cores need the effects, stop searching and send the effects to all cores. Decoding the rest would cost more than
        // it could save.
        while owners.len() < usize::from(self.cluster.arrangement().data_cores / 2) {
            match Effect::read(&mut effects)?.scope() {
                Scope::NewKey(slot) => {
                    let owner = self.cluster.core_of(slot);
                    if owner != self.shard.core && !owners.contains(&owner) {
                        owners.push(owner);
                    }
                }
                Scope::Key => {}
                Scope::Databases | Scope::Shard => return None,
            }
            if effects.is_empty() {
                return Some(owners);
            }
        }
        None
    }
}
