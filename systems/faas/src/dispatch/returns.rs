//! Keeps the tasks of applications in order when one of them is returned to another core or to the shared store.
//!
//! The owner may already have sent later tasks, which would overtake the returned one. Until the owner has requeued all returned tasks,
//! this core therefore returns those later tasks too, and asks the owner for no more.

use crate::tasks::Owner;
use machine::CoreId;

/// The owner of each returned task that has not been requeued yet.
#[derive(Debug, Default)]
pub(crate) struct Returns(Vec<Owner>);

impl Returns {
    pub(super) fn add(&mut self, owner: Owner) {
        self.0.push(owner);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn awaits(&self, owner: Owner) -> bool {
        self.0.contains(&owner)
    }

    pub(super) fn on_requeued(&mut self, core: CoreId) {
        if let Some(at) = self.0.iter().position(|owner| *owner == Owner::Core(core)) {
            self.0.swap_remove(at);
        }
    }

    /// Call this when an exchange with the shared store begins. An exchange claims tasks only after it has requeued the returned ones.
    pub(crate) fn on_exchange(&mut self) {
        self.0.clear();
    }
}
