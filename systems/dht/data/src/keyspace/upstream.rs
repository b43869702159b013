//! The stored state of REPLICAOF. This state is logged together with the writes that were received from the primary, so a restarted node or
//! a new leader knows exactly where to resume the primary's stream. The rkyv layout of these types is part of the storage format.

use super::Keyspace;
use crate::config::replica_of::Primary;
use crate::keyspace::effect::Effect;
use crate::protocol::archive;
use rkyv::{Archive, Deserialize, Serialize};
use std::sync::Arc;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    /// While this is set, only the writes that come from the primary change the data.
    pub primary: Option<Primary>,
    pub contents: Contents,
    /// Whether a command has set `primary`. If so, the `replicaof` option of the configuration is ignored.
    pub is_set_by_command: bool,
}

/// The relation between the stored keys and those of the primary.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub enum Contents {
    /// The keys are not a copy of a primary.
    #[default]
    Own,
    /// Only a part of a snapshot or of a transaction has been applied.
    Partial,
    Complete(Position),
    /// The copy is consistent, but the primary has sent a later change that could not be applied.
    Outdated,
}

/// A position in the primary's stream of commands, outside any transaction.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The primary's replication ID.
    pub id: String,
    pub offset: u64,
    /// The database that the stream has selected.
    pub database: u8,
}

impl Upstream {
    pub fn position(&self) -> Option<&Position> {
        if let Contents::Complete(position) = &self.contents { Some(position) } else { None }
    }

    pub fn offset(&self) -> u64 {
        self.position().map_or(0, |position| position.offset)
    }

    pub fn is_loading(&self) -> bool {
        self.contents == Contents::Partial
    }

    pub fn awaits_copy(&self) -> bool {
        self.primary.is_some() && matches!(self.contents, Contents::Own | Contents::Partial)
    }

    /// Records that a write which the primary sent could not be applied.
    pub fn mark_outdated(&mut self) {
        if self.position().is_some() {
            self.contents = Contents::Outdated;
        }
    }

    /// Adds the state to a snapshot, unless REPLICAOF has never been used.
    pub fn write(&self, into: &mut Vec<u8>) {
        if *self != Self::default() {
            Effect::Upstream(&archive::encode(self)).write(into);
        }
    }
}

impl Keyspace<'_> {
    pub fn upstream(&self) -> &Upstream {
        &self.stores[0].upstream
    }

    /// Logs the new state and sets it in every store. The keyspace must have the stores of all cores.
    pub fn set_upstream(&mut self, upstream: Upstream) {
        self.journal.record_for_all(1, &Effect::Upstream(&archive::encode(&upstream)));
        let upstream = Arc::new(upstream);
        self.stores.iter_mut().for_each(|store| store.upstream = upstream.clone());
    }

    pub fn change_count(&self) -> u64 {
        self.journal.changes
    }

    /// The size in bytes of the effects that have not been sent to the log yet.
    pub fn effect_bytes(&self) -> usize {
        self.journal.bytes()
    }
}
