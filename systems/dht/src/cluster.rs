//! The cluster: the owners of slots, how clients are redirected to them, and requests for keys of other nodes.

pub(crate) mod gathering;
mod listing;
pub(crate) mod node_connections;
pub(crate) mod routes;
pub(crate) mod shard_protocol;
pub(crate) mod topology;

use crate::arrangement::Arrangement;
use crate::config::Config;
use dht_data::commands::server_command::ClusterQuery;
use dht_data::config::Durability;
use dht_data::config::nodes::{self, Node};
use dht_data::config::tls::TlsSetup;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::store::StoreId;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::errors::{Error, Result};
use machine::Seed;
use machine::{Blob, CoreId, NodeId, ShardInfo};
use prefetch_index::prefetch_index;
use routes::Routes;
use state::{Member, Placement, Slot, SlotSet};
use std::sync::Arc;
use topology::{Client, ReplyCache, View, static_address};
use wire::resp::Version;

/// The owners of all slots.
#[derive(Debug)]
pub(crate) struct Cluster {
    shard: ShardInfo,
    placement: Placement,
    /// The store of each slot. This table is smaller than `placement`, and its entries can be prefetched.
    stores: Arc<[StoreId]>,
    arrangement: Arrangement,
    /// The number of times that the arrangement has changed. It is the same on all cores.
    epoch: u32,
    /// The core that holds each store.
    holders: Box<[CoreId]>,
    /// The slots of the stores that this core holds.
    own_slots: SlotSet,
    own_slot_count: usize,
    /// The *static nodes*: a fixed list from the configuration, among which the keys are divided. It is empty if this node has all keys.
    nodes: Vec<Node>,
    cache: ReplyCache,
    /// Present on a replicated node that answers CLUSTER.
    pub(crate) routes: Option<Routes>,
}

fn count_slots(slots: &SlotSet) -> usize {
    Slot::all().filter(|slot| slots.contains(*slot)).count()
}

impl Cluster {
    pub(crate) fn new(config: &Config, shard: ShardInfo) -> Self {
        let placement = match config.nodes.get(usize::from(shard.node.0)) {
            Some(this) => {
                assert_eq!(this.cores, shard.cores, "every node knows how many cores the others have");
                nodes::placement(&config.nodes)
            }
            None => {
                let members: Vec<Member> = shard.all_cores().map(|core| (shard.node, core)).collect();
                Placement::propose(&members)
            }
        };
        let placement = placement.expect("the number of cores is within the placement's limits");
        let this = (shard.node, shard.core);
        let own_slots = Slot::all().filter(|slot| placement.owner(*slot) == this).collect();
        // The slots of other nodes are never executed here, so any store will do for them.
        let store_of = |(node, core): Member| StoreId(if node == shard.node { core.0 } else { 0 });
        let stores = Slot::all().map(|slot| store_of(placement.owner(slot))).collect();
        Self {
            shard,
            placement,
            stores,
            arrangement: Arrangement::initial(shard.cores, config.durability != Durability::Memory),
            epoch: 0,
            holders: shard.all_cores().collect(),
            own_slot_count: count_slots(&own_slots),
            own_slots,
            nodes: config.nodes.clone(),
            cache: ReplyCache::default(),
            routes: None,
        }
    }

    /// Returns the empty store that this core fills during the recovery.
    pub(crate) fn initial_stores(&self, seed: Seed) -> Stores {
        Stores::new(Store::new(StoreId(self.shard.core.0), self.own_slots.clone(), seed), self.stores.clone())
    }

    #[inline]
    pub(crate) fn arrangement(&self) -> Arrangement {
        self.arrangement
    }

    #[inline]
    pub(crate) fn epoch(&self) -> u32 {
        self.epoch
    }

    pub(crate) fn rearrange(&mut self, to: Arrangement) {
        self.arrangement = to;
        self.epoch = self.epoch.wrapping_add(1);
        self.holders = (0..to.cores).map(|store| to.holder(StoreId(store))).collect();
        self.own_slots = if to.is_holder(self.shard.core) {
            Slot::all()
                .filter(|slot| self.core_of(*slot) == self.shard.core && self.is_on_this_node(*slot))
                .collect()
        } else {
            SlotSet::from_ranges([])
        };
        self.own_slot_count = count_slots(&self.own_slots);
    }

    /// This core.
    #[inline]
    pub(crate) fn own_core(&self) -> CoreId {
        self.shard.core
    }

    /// Returns the store on which a command runs that can use any store. It is one of this core's, if there is any.
    pub(crate) fn nearest_store(&self) -> StoreId {
        let is_holder = self.arrangement.is_holder(self.shard.core);
        if is_holder { self.arrangement.first_store(self.shard.core) } else { StoreId(0) }
    }

    /// The node that owns a slot, and the core whose port serves the slot there.
    #[inline]
    pub(crate) fn owner(&self, slot: Slot) -> Member {
        self.placement.owner(slot)
    }

    #[inline]
    pub(crate) fn store_of(&self, slot: Slot) -> StoreId {
        self.stores[slot.index()]
    }

    /// Whether the slots belong to more than one store.
    #[inline]
    pub(crate) fn spans_stores(&self, slots: &[Slot]) -> bool {
        slots.windows(2).any(|pair| self.store_of(pair[0]) != self.store_of(pair[1]))
    }

    /// The core of this node that holds the store of a slot.
    #[inline]
    pub(crate) fn core_of(&self, slot: Slot) -> CoreId {
        self.holders[usize::from(self.store_of(slot).0)]
    }

    /// Prefetches the memory that [`core_of`](Self::core_of) reads.
    #[inline]
    pub(crate) fn prefetch_owner(&self, slot: Slot) {
        prefetch_index(&self.stores, slot.index());
    }

    /// Whether this core owns a slot.
    #[inline]
    pub(crate) fn is_own(&self, slot: Slot) -> bool {
        self.own_slots.contains(slot)
    }

    #[inline]
    pub(crate) fn is_on_this_node(&self, slot: Slot) -> bool {
        self.nodes.is_empty() || self.owner(slot).0 == self.shard.node
    }

    pub(crate) fn has_other_nodes(&self) -> bool {
        self.nodes.len() > 1
    }

    pub(crate) fn own_slot_count(&self) -> usize {
        self.own_slot_count
    }

    /// Returns the reply to a CLUSTER command.
    pub(crate) fn reply(
        &mut self,
        query: ClusterQuery<'_>,
        config: &Config,
        client: Client<'_>,
        version: Version,
    ) -> Blob {
        let view = View { placement: &self.placement, config, shard: self.shard, client };
        self.cache.reply(view, query, version)
    }

    /// Fails if this node cannot execute a command with keys in these slots. If static nodes are configured, or if the client is connected
    /// to a core's own port, all keys of a command must be in one slot, as in Redis Cluster.
    ///
    /// `tls` returns `None` for a client without TLS. It is a closure that is called only for a redirect, so that other requests do not
    /// read the rarely used part of the session.
    #[inline]
    pub(crate) fn check_slots<'t>(
        &self,
        slots: &[Slot],
        is_at_core_port: bool,
        tls: impl FnOnce() -> Option<&'t TlsSetup>,
    ) -> Result {
        match slots {
            [first, rest @ ..]
                if (is_at_core_port || !self.nodes.is_empty()) && rest.iter().any(|slot| slot != first) =>
            {
                Err(Error::CROSS_SLOT)
            }
            [first, ..] if !self.is_on_this_node(*first) => {
                Err(self.moved(*first, self.owner(*first).0, tls()))
            }
            _ => Ok(()),
        }
    }

    /// Redirects a client to the node that owns a slot.
    #[cold]
    fn moved(&self, slot: Slot, node: NodeId, tls: Option<&TlsSetup>) -> Error {
        let to = &self.nodes[usize::from(node.0)];
        let slot = slot.number();
        match static_address(&self.nodes, node, tls) {
            // As in Redis, an IPv6 address is written without brackets.
            Some((host, port)) => format!("MOVED {slot} {host}:{port}").into(),
            None => format!(
                "ERR slot {slot} is on node {}, whose RESP port is not in the list of nodes; that node serves framed text at {}",
                node.0, to.frame
            )
            .into(),
        }
    }
}
