//! The cluster: the owners of slots, how clients are redirected to them, and requests for keys of other nodes.

pub(crate) mod gathering;
mod listing;
pub(crate) mod node_connections;
pub(crate) mod routes;
pub(crate) mod shard_protocol;
pub(crate) mod topology;

use crate::commands::server_command::ClusterQuery;
use crate::config::Config;
use crate::config::nodes::{self, Node};
use crate::config::tls::TlsSetup;
use crate::protocol::errors::{Error, Result};
use machine::{Blob, CoreId, NodeId, ShardInfo};
use prefetch_index::prefetch_index;
use routes::Routes;
use state::{Member, Placement, Slot, SlotSet};
use topology::{Client, ReplyCache, View, static_address};
use wire::resp::Version;

/// The owners of all slots.
#[derive(Debug)]
pub(crate) struct Cluster {
    shard: ShardInfo,
    placement: Placement,
    pub(crate) own_slots: SlotSet,
    /// The owning core of each slot. This table is smaller than `placement`, and its entries can be prefetched.
    cores: Box<[CoreId]>,
    /// The *static nodes*: a fixed list from the configuration, among which the keys are divided. It is empty if this node has all keys.
    nodes: Vec<Node>,
    cache: ReplyCache,
    /// Present on a replicated node that answers CLUSTER.
    pub(crate) routes: Option<Routes>,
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
        let cores = Slot::all().map(|slot| placement.owner(slot).1).collect();
        Self {
            shard,
            placement,
            own_slots,
            cores,
            nodes: config.nodes.clone(),
            cache: ReplyCache::default(),
            routes: None,
        }
    }

    /// The node and the core that own a slot.
    #[inline]
    pub(crate) fn owner(&self, slot: Slot) -> Member {
        self.placement.owner(slot)
    }

    /// The core of this node that owns a slot.
    #[inline]
    pub(crate) fn core_of(&self, slot: Slot) -> CoreId {
        self.cores[slot.index()]
    }

    /// Prefetches the memory that [`core_of`](Self::core_of) reads.
    #[inline]
    pub(crate) fn prefetch_owner(&self, slot: Slot) {
        prefetch_index(&self.cores, slot.index());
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
        self.placement.slots_of((self.shard.node, self.shard.core)).count()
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
