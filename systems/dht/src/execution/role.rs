//! The part that a core plays in its node. Only core 0 writes the log, either through a sequencer or through the replica of a Raft group.

use super::migration::leader::Migration;
use super::raft_state::Replicated;
use crate::log::sequencer::Sequencer;
use crate::membership::view::View;
use crate::replication::Replica;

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
    pub(super) fn has_migration(&self) -> bool {
        matches!(self, Self::Replica { migration: Some(_), .. })
    }

    /// Returns the place of the migration, or `None` if this core can never have a migration.
    pub(super) fn migration_slot(&mut self) -> Option<&mut Option<Box<Migration>>> {
        if let Self::Replica { migration, .. } = self { Some(migration) } else { None }
    }

    pub(super) fn migration_mut(&mut self) -> Option<&mut Migration> {
        self.migration_slot()?.as_deref_mut()
    }

    /// # Panics
    /// Panics if this core has no sequencer.
    pub(crate) fn sequencer(&mut self) -> &mut Sequencer {
        let Self::Sequencer(sequencer) = self else { panic!("only core 0 gets the work of the sequencer") };
        sequencer
    }
}
