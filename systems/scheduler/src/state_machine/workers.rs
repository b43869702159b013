//! The settings of each worker that a leader must know. They are replicated, because a new leader must know how long to wait before it
//! reassigns a worker's jobs, even if it has never reached that worker. A worker gets no job until its current profile is stored.

use crate::job::labels::Labels;
use crate::lease::WorkerTimeout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A worker's settings, which are valid until it restarts.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) boot_id: u64,
    pub(crate) labels: Labels,
    pub(crate) timeout: WorkerTimeout,
    pub(crate) pid: u32,
    /// See `Settings::pid_space`.
    pub(crate) pid_space: Option<String>,
}

/// Replaces a worker's profile.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) worker: u16,
    /// The boot ID of the profile to replace. A worker gets a new boot ID at each start. If the stored profile has another boot ID, the
    /// registration is ignored. A delayed registration from before the worker's restart therefore cannot overwrite the current profile.
    pub(crate) replaces: Option<u64>,
    pub(crate) profile: Profile,
}

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Workers(BTreeMap<u16, Profile>);

impl Workers {
    pub(super) fn register(&mut self, Registration { worker, replaces, profile }: Registration) {
        if self.boot_id(worker) == replaces {
            self.0.insert(worker, profile);
        }
    }

    pub(crate) fn profile(&self, worker: u16) -> Option<&Profile> {
        self.0.get(&worker)
    }

    pub(crate) fn boot_id(&self, worker: u16) -> Option<u64> {
        self.profile(worker).map(|profile| profile.boot_id)
    }

    pub(crate) fn timeout(&self, worker: u16) -> WorkerTimeout {
        self.profile(worker).map_or(WorkerTimeout::MIN, |profile| profile.timeout)
    }

    /// Whether the worker has all the `required` labels.
    pub(crate) fn has_labels(&self, worker: u16, required: &Labels) -> bool {
        let own = |name| self.profile(worker)?.labels.get(name);
        required.iter().all(|(name, value)| own(name) == Some(value))
    }
}
