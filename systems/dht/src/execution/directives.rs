//! Sends directives from core 0 to the other holders. A directive is an instruction from the replica, for example to apply the effects of a
//! log entry. Effects on keys go only to the cores that own those keys, so that one write does not wake every core of a follower.
//!
//! A log entry also carries a time, which advances the clock of each core that receives the entry. The remaining cores are sent the latest
//! time separately, just before the next directive that goes to all cores. Every core therefore has the latest time before it starts to
//! lead or gets a new lease for reads.

use crate::cluster::Cluster;
use crate::execution::outbox::{Outbox, Shipment};
use crate::execution::transaction::Transaction;
use crate::replication::directive::Directive;
use bytes::Bytes;
use dht_data::keyspace::effect::{Effect, Scope};
use dht_data::keyspace::events::Cores;
use machine::WallTime;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Directives {
    /// The directives that wait until no transaction uses this core's stores.
    pub(super) waiting: VecDeque<Directive>,
    /// On core 0, the transactions that may begin strict order only after the pending directives have been sent. Directives are not sent
    /// during strict order, so a steady flow of reads could otherwise delay the directives forever.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    pub(super) deferred: Vec<Box<Transaction>>,
    /// On core 0, the time of the latest log entry that was sent to only some of the cores. `distribute` later sends this time to all
    /// cores.
    unsent_time: Option<WallTime>,
}

impl Directives {
    /// Returns the next directive, if it can be carried out. `is_unlocked` is true if no transaction holds or awaits a lock.
    pub(super) fn pop(&mut self, is_unlocked: bool) -> Option<Directive> {
        self.waiting.pop_front_if(|directive| {
            // Directives normally wait until no transaction holds or awaits a lock, which may never happen on a busy leader. `Lead` and
            // `Pause` do not use the stores, so they need not wait.
            matches!(directive, Directive::Lead { .. } | Directive::Pause { .. }) || is_unlocked
        })
    }

    pub(super) fn distribute(&mut self, directive: &Directive, cluster: &Cluster, outbox: &mut Outbox) {
        let mut ship =
            |core, directive: &Directive| outbox.ship(core, Shipment::Directive(directive.clone()));
        if let Directive::Apply { effects, time } = directive
            && let Some(owners) = other_owners(effects, cluster)
        {
            self.unsent_time = self.unsent_time.max(Some(*time));
            return owners.into_iter().for_each(|core| ship(core, directive));
        }
        let clock = self.unsent_time.take().map(|time| Directive::Apply { effects: Bytes::new(), time });
        for directive in clock.iter().chain([directive]) {
            cluster.arrangement().holders().skip(1).for_each(|core| ship(core, directive));
        }
    }
}

/// Passes a directive about the role or the lease on to the cores without stores. Core 0 does this when it carries the directive out,
/// because those cores depend on core 0 for the users and the settings that earlier directives have changed.
pub(super) fn relay(directive: &Directive, cluster: &Cluster, outbox: &mut Outbox) {
    let end = match directive {
        Directive::Fresh { cores, .. } => *cores,
        Directive::Lead { .. } | Directive::Pause { .. } => cluster.arrangement().cores,
        _ => return,
    };
    for core in cluster.arrangement().cores_without_stores().take_while(|core| core.0 < end) {
        outbox.ship(core, Shipment::Directive(directive.clone()));
    }
}

/// Returns the other cores whose keys the effects change, or `None` if all cores must receive the effects.
fn other_owners(mut effects: &[u8], cluster: &Cluster) -> Option<Cores> {
    let mut owners = Cores::new();
    // Once half of the cores need the effects, stop searching and send the effects to all cores. Decoding the rest would cost more than
    // it could save.
    while owners.len() < usize::from(cluster.arrangement().data_cores / 2) {
        match Effect::read(&mut effects)?.scope() {
            Scope::NewKey(slot) => {
                let owner = cluster.core_of(slot);
                if owner != cluster.own_core() && !owners.contains(&owner) {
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
