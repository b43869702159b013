//! Finds the replica to which a client's affinity cookie points.

use super::core_view::CoreView;
use super::key::Key;
use super::replica_view::{ReplicaView, Rotation};
use crate::config::Driver;
use crate::replica_id::ReplicaIndex;
use crate::rules::Affinity;
use state::hash::hash64;

impl Affinity {
    pub(crate) fn key(self) -> Key {
        Key::of_text(&self.id.to_le_bytes())
    }

    /// Returns a cookie with the same id that points to `replica`. The cookie identifies a process or container by its
    /// name, which survives restarts. It identifies a static replica by its address, because that replica's name depends on
    /// the order of the addresses in the configuration.
    pub(crate) fn moved_to(self, replica: &ReplicaView, driver: &Driver) -> Self {
        let identity =
            if matches!(driver, Driver::Static(_)) { &replica.address_text } else { &replica.name };
        Self { replica: hash64(identity.as_bytes(), self.id), ..self }
    }

    pub(crate) fn is_for(self, replica: &ReplicaView) -> bool {
        [&replica.name, &replica.address_text]
            .iter()
            .any(|identity| hash64(identity.as_bytes(), self.id) == self.replica)
    }

    /// Returns the client's replica if it is in rotation.
    pub(crate) fn replica_in(self, view: &CoreView) -> Option<ReplicaIndex> {
        let found = view.replicas().find(|replica| replica.rotation == Rotation::In && self.is_for(replica));
        found.map(|replica| replica.instance.index)
    }
}
