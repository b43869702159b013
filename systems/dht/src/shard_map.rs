//! The shard map, which lists the shards of a cluster, their members, their slots, and the operation that is moving slots.
//!
//! One shard is the *coordinator*. Only that shard changes the map, through its own Raft log. These types are stored on disk and sent to
//! other nodes, so their layout never changes. `runtime/decisions/shards.md` gives the reasons for the design.

mod assignment;
mod json;
pub(crate) mod operation;
pub(crate) mod plan;
pub(crate) mod topology;

use crate::membership::member_list::Endpoint;
use dht_data::config::tls::TlsAddress;
use dht_data::sharding::slot_ranges::SlotRanges;
use dht_data::sharding::{SHARDS_MAX, ShardId};
use operation::Operation;
use rkyv::{Archive, Deserialize, Serialize};

/// The name that the first shard gets if it is started without `--shard`.
pub(crate) const DEFAULT_NAME: &str = "main";

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardMap {
    /// A random number that identifies the whole cluster.
    pub(crate) cluster: u64,
    /// The epoch grows with every change. A cluster of one unnamed shard stores no map, and its nodes derive a map with epoch 0.
    pub(crate) epoch: u64,
    pub(crate) coordinator: ShardId,
    /// The shard to which the coordinator is handing over its role.
    pub(crate) successor: Option<ShardId>,
    /// The number of the most recently added shard.
    pub(crate) last_shard: ShardId,
    /// The shards in the order of their numbers. Each slot belongs to exactly one of them.
    pub(crate) shards: Vec<Shard>,
    pub(crate) operation: Option<Operation>,
    /// The operation that has ended most recently.
    pub(crate) last_operation: Option<Operation>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shard {
    pub(crate) id: ShardId,
    pub(crate) name: String,
    pub(crate) usage: Usage,
    pub(crate) slots: SlotRanges,
    /// This number grows whenever `dht cluster recover` replaces the shard's Raft group.
    pub(crate) generation: u64,
    /// The random number that identifies the shard's Raft group.
    pub(crate) group: u64,
    pub(crate) members: Vec<ShardMember>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// No rebalance or drain has involved the shard, so it cannot hold any keys.
    New,
    Active,
    /// A drain has moved all of the shard's slots to other shards. The shard gets slots again only if the operator explicitly includes it
    /// in a rebalance.
    Drained,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardMember {
    /// The member's number within its shard.
    pub(crate) node: u16,
    pub(crate) disk: u64,
    pub(crate) endpoint: Endpoint,
    pub(crate) tls_address: TlsAddress,
    pub(crate) cluster_client_port: Option<u16>,
    /// The member is known not to offer TLS on its link port.
    pub(crate) is_plain: bool,
    pub(crate) is_voter: bool,
}

impl ShardMap {
    /// Returns the implicit map (epoch 0) of a cluster that has never stored a map. Its only shard owns all slots.
    pub(crate) fn of_first_shard(name: String, group: u64, members: Vec<ShardMember>) -> Self {
        let id = ShardId::FIRST;
        let slots = SlotRanges::all();
        Self {
            cluster: group,
            epoch: 0,
            coordinator: id,
            successor: None,
            last_shard: id,
            shards: vec![Shard { id, name, usage: Usage::Active, slots, generation: 0, group, members }],
            operation: None,
            last_operation: None,
        }
    }

    fn index_of(&self, id: ShardId) -> Option<usize> {
        self.shards.binary_search_by_key(&id, |shard| shard.id).ok()
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.index_of(id).map(|index| &self.shards[index])
    }

    /// # Panics
    /// Panics if the map has no such shard.
    pub(crate) fn shard_mut(&mut self, id: ShardId) -> &mut Shard {
        let index = self.index_of(id).expect("the shard is in the map");
        &mut self.shards[index]
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.name == name)
    }

    /// Like [`named`](Self::named), but with an error for the operator.
    fn find(&self, name: &str) -> Result<&Shard, String> {
        // `dht cluster remove-shard` recognizes these words, so they are a part of the protocol.
        self.named(name).ok_or_else(|| format!("the cluster has no shard named {name:?}"))
    }

    /// Returns the name of a shard, which is empty if the shard has been removed.
    pub(crate) fn name_of(&self, id: ShardId) -> &str {
        self.shard(id).map_or("", |shard| &shard.name)
    }

    /// Whether the cluster has ever had a second shard.
    pub(crate) fn has_grown(&self) -> bool {
        self.last_shard != ShardId::FIRST
    }

    /// Whether this map replaces `other`. Normally the higher epoch decides.
    ///
    /// A recovered coordinator cannot wait for a shard whose creation it has forgotten, and its maps then have high epochs but lack that
    /// shard. The forgotten map replaces those maps, unless an operation has begun since the recovery.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        if self.epoch > other.epoch {
            !self.is_behind(other.last_shard, other.epoch)
        } else {
            other.is_behind(self.last_shard, self.epoch)
        }
    }

    /// Whether a map with this last shard and this epoch may [supersede](Self::supersedes) this map.
    pub(crate) fn is_behind(&self, last_shard: ShardId, epoch: u64) -> bool {
        let newest = self.operation.as_ref().or(self.last_operation.as_ref());
        self.epoch < epoch || (self.last_shard < last_shard && newest.is_none_or(|newest| newest.id <= epoch))
    }

    /// Whether two slots may belong to different shards.
    pub(crate) fn is_partitioned(&self) -> bool {
        self.current_move().is_some()
            || self.shards.iter().filter(|shard| !shard.slots.is_empty()).nth(1).is_some()
    }

    /// Adds a shard without slots. On failure, returns a message for the operator.
    pub(crate) fn add(&mut self, name: String, group: u64, founder: ShardMember) -> Result<(), String> {
        if self.shards.len() >= SHARDS_MAX {
            return Err(format!("a cluster has at most {SHARDS_MAX} shards"));
        }
        let id = ShardId(self.last_shard.0.checked_add(1).ok_or("the cluster has used all shard numbers")?);
        self.last_shard = id;
        let slots = SlotRanges::default();
        self.shards.push(Shard {
            id,
            name,
            usage: Usage::New,
            slots,
            generation: 0,
            group,
            members: vec![founder],
        });
        Ok(())
    }

    /// Removes a shard. It fails with a message for the operator if the shard is the coordinator, owns slots, or takes part in the running
    /// operation.
    pub(crate) fn remove(&mut self, name: &str) -> Result<(), String> {
        let shard = self.find(name)?;
        let id = shard.id;
        if self.shards.len() == 1 {
            return Err(format!("shard {name} is the only shard"));
        }
        if self.operation.as_ref().is_some_and(|operation| operation.involves(shard)) {
            return Err(format!(
                "shard {name} takes part in the running operation: wait for it, or cancel it"
            ));
        }
        if !shard.slots.is_empty() {
            return Err(format!("shard {name} owns {} slots: drain it first", shard.slots.len()));
        }
        if id == self.coordinator {
            return Err(format!("shard {name} is the coordinator: drain it first"));
        }
        self.shards.retain(|shard| shard.id != id);
        Ok(())
    }
}
