//! The part that a core plays in its node. Only core 0 writes the log, either through a sequencer or through the replica of a Raft group.

use crate::execution::migration::leader::Migration;
use crate::execution::raft_state::Replicated;
use crate::log::sequencer::{LogInput, Sequencer};
use crate::membership::view::View;
use crate::message::{DhtContext, ToSequencer};
use crate::replication::Replica;
use crate::shard_map::Shard;
use crate::shard_map::topology::Topology;
use machine::CoreId;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) enum Role {
    /// A core of a single node that does not write the log. Core 0 has this role until its recovery has ended.
    #[default]
    Worker,
    /// Core 0 of a single node.
    Sequencer(Box<Sequencer>),
    /// Like `Worker`, on a replicated node.
    ReplicatedWorker(Box<Replicated>),
    /// Core 0 of a replicated node. It has a `migration` while it leads a shard that has a shard map.
    Replica { state: Box<Replicated>, replica: Box<Replica>, migration: Option<Box<Migration>> },
}

impl Role {
    #[inline]
    pub(crate) fn is_replicated(&self) -> bool {
        self.replicated().is_some()
    }

    #[inline]
    pub(crate) fn replicated(&self) -> Option<&Replicated> {
        match self {
            Self::ReplicatedWorker(state) | Self::Replica { state, .. } => Some(state),
            Self::Worker | Self::Sequencer(_) => None,
        }
    }

    #[inline]
    pub(crate) fn replicated_mut(&mut self) -> Option<&mut Replicated> {
        match self {
            Self::ReplicatedWorker(state) | Self::Replica { state, .. } => Some(state),
            Self::Worker | Self::Sequencer(_) => None,
        }
    }

    /// Returns this node's view of the cluster, or `None` without replication. The log indexes in the view are not kept up to date.
    pub(crate) fn optional_view(&self) -> Option<&View> {
        self.replicated().map(|state| &state.view)
    }

    /// # Panics
    /// Panics if the node is not replicated.
    pub(crate) fn view(&self) -> &View {
        self.optional_view().expect("only a replicated node has a view")
    }

    #[inline]
    pub(crate) fn replica(&self) -> Option<&Replica> {
        if let Self::Replica { replica, .. } = self { Some(replica) } else { None }
    }

    #[inline]
    pub(crate) fn replica_mut(&mut self) -> Option<&mut Replica> {
        if let Self::Replica { replica, .. } = self { Some(replica) } else { None }
    }

    #[inline]
    pub(crate) fn has_migration(&self) -> bool {
        matches!(self, Self::Replica { migration: Some(_), .. })
    }

    /// Returns the shards of the cluster, or `None` if this node is not replicated or is still joining.
    #[inline]
    pub(crate) fn topology(&self) -> Option<&Arc<Topology>> {
        self.replicated()?.topology()
    }

    /// Returns the entry of this node's shard in the shard map.
    pub(crate) fn shard(&self) -> Option<&Shard> {
        self.topology().and_then(|topology| topology.map.shard(topology.own))
    }

    pub(super) fn on_log_input(&mut self, from: CoreId, input: LogInput, cx: &mut impl DhtContext) {
        match self {
            Self::Replica { replica, migration, .. } => {
                if let (Some(migration), LogInput::Batch { effects, .. }) = (migration, &input) {
                    effects.buffers().iter().for_each(|buffer| migration.source.on_effects(buffer));
                }
                replica.on_input(from, input, cx)
            }
            role => role.sequencer().on_input(from, input, cx),
        }
    }

    pub(crate) fn on_sequencer_request(
        &mut self,
        from: CoreId,
        message: ToSequencer,
        cx: &mut impl DhtContext,
    ) {
        match self {
            Self::Replica { replica, .. } => replica.on_sequencer_message(from, message, cx),
            role => role.sequencer().on_message(from, message, cx),
        }
    }

    /// # Panics
    /// Panics if this core has no sequencer.
    pub(crate) fn sequencer(&mut self) -> &mut Sequencer {
        let Self::Sequencer(sequencer) = self else { panic!("only core 0 gets the work of the sequencer") };
        sequencer
    }
}
