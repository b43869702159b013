//! The seeds, which are the link addresses given with `--join`.

use crate::config::replication::Replication;
use machine::Address;
use std::collections::BTreeSet;

#[derive(Debug)]
pub(super) struct Seeds {
    pub(super) all: BTreeSet<Address>,
    /// The seeds at which this node has reached itself on the last attempt.
    pub(super) own: BTreeSet<Address>,
    are_optional: bool,
}

impl Seeds {
    pub(super) fn new(config: &Replication) -> Self {
        let all = config.join.iter().cloned().collect();
        Self { all, own: BTreeSet::new(), are_optional: config.grows_without_join }
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Address> {
        self.all.difference(&self.own)
    }

    pub(super) fn has_others(&self) -> bool {
        self.own.len() < self.all.len()
    }

    /// Whether the seeds lack another node, without which the cluster [may not grow](super::growth).
    pub(super) fn are_lacking(&self) -> bool {
        !self.has_others() && !self.are_optional
    }

    /// Whether `address` is the seed of another node.
    pub(super) fn contains(&self, address: &Address) -> bool {
        self.all.contains(address) && !self.own.contains(address)
    }

    /// Whether the seeds name this node as well as others, as when all members of a cluster have the same command line.
    pub(super) fn name_all_members(&self) -> bool {
        !self.own.is_empty() && self.has_others()
    }

    /// Records which node has answered at `dialled`. If the host name that this node advertises is a seed, any other seed that leads to this
    /// node is a stale name of another node.
    pub(super) fn on_answer(&mut self, dialled: &Address, is_this_node: bool, advertised: &Address) {
        let is_stale =
            matches!(advertised, Address::Name(..)) && dialled != advertised && self.all.contains(advertised);
        if is_this_node && !is_stale && self.all.contains(dialled) {
            self.own.insert(dialled.clone());
        } else {
            self.own.remove(dialled);
        }
    }

    /// Lists all seeds. The text is the same on all nodes whose `--join` has the same addresses in any order.
    pub(super) fn describe(&self) -> String {
        self.all.iter().map(Address::to_string).collect::<Vec<_>>().join(", ")
    }
}
