//! Hot upgrade: a new balancer process takes over the replicas while they keep serving.
//!
//! The old process keeps a copy of the state and is still notified when its children exit, so it can resume control if
//! the new process fails to start. Replicas that are being removed stay with the old process, because the old process's
//! clients still have requests in flight to those replicas.
//!
//! The old process exports its state only after every `/add` in progress has finished. Control requests that arrive in the
//! meantime are deferred and then forwarded to the new process.
//!
//! The two processes may run different versions of the balancer, so the JSON field names must not change.

use super::replica::{Replica, ReplicaState};
use super::static_addresses::ExportedAddresses;
use super::{Action, ReplicaRegistry};
use crate::config::{Driver, parse_address};
use crate::control::ControlRequest;
use crate::message::ReplicaChange;
use crate::replica_id::ReplicaIndex;
use machine::{ChildId, Instant, Now};
use serde::{Deserialize, Serialize};

/// The progress of a hot upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UpgradePhase {
    /// No upgrade is in progress.
    #[default]
    None,
    /// The new process is waiting for the state. The state is exported as soon as `can_export` returns true.
    Requested,
    /// The state has been exported to the new process.
    Exported,
}

#[derive(Serialize, Deserialize)]
struct ExportedState {
    #[serde(rename = "lives")]
    last_id: u32,
    replicas: Vec<ExportedReplica>,
    /// Present only for static replicas, which are external servers that the balancer does not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    addresses: Option<ExportedAddresses>,
    /// Present only for replicas that the balancer starts.
    initial_replicas: Option<usize>,
    /// Whether the exporting process may still share the replicas with its own predecessor.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    has_predecessor: bool,
    /// Whether the exporting process served anything but the demo replicas, if that is known.
    #[serde(default)]
    has_site: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct ExportedReplica {
    name: String,
    #[serde(rename = "life")]
    id: u32,
    #[serde(rename = "standing")]
    phase: ExportedPhase,
    #[serde(rename = "at")]
    address: Option<String>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    is_at_ipv6_localhost: bool,
    /// The address of a static replica as it was configured or added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    written: Option<String>,
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    is_obsolete: bool,
    child: Option<u64>,
    container: Option<String>,
    ejections: u32,
    /// The fingerprint of the settings with which the replica was started. Without it, the replica counts as up to date.
    started_with: Option<u64>,
}

/// A simplified [`ReplicaState`], which is passed to the new process in a hot upgrade.
#[derive(Serialize, Deserialize)]
enum ExportedPhase {
    Waiting,
    Starting,
    Serving,
}

impl ReplicaRegistry {
    pub(crate) fn begin_upgrade(&mut self) {
        if self.upgrade == UpgradePhase::None {
            self.upgrade = UpgradePhase::Requested;
        }
    }

    /// Whether the state can be exported. This requires that no `/add` is in progress, and that every replica that is being
    /// started already has its process or container.
    pub(crate) fn can_export(&self) -> bool {
        let is_launching = |replica: &Replica| match replica.state {
            ReplicaState::CheckingPort { .. } => true,
            ReplicaState::Starting { .. } => {
                replica.child.is_none() && replica.container.is_none() && !self.is_static()
            }
            _ => false,
        };
        self.additions.is_empty() && !self.replicas.iter().any(is_launching)
    }

    /// Exports the state for the new process, which then takes over the health checks. Returns `None` if no upgrade was
    /// requested, if the state has already been exported, or if `can_export` is still false.
    pub(crate) fn export_state(&mut self) -> Option<String> {
        if self.upgrade != UpgradePhase::Requested || !self.can_export() {
            return None;
        }
        self.upgrade = UpgradePhase::Exported;
        let (leaving, exported): (Vec<Replica>, Vec<Replica>) =
            core::mem::take(&mut self.replicas).into_iter().partition(|replica| replica.is_leaving);
        self.actions.extend(exported.iter().map(|replica| Action::CancelProbes(replica.instance)));
        let replicas = exported.iter().map(ExportedReplica::new).collect();
        (self.replicas, self.exported) = (leaving, exported);
        let addresses = self.export_addresses();
        let initial_replicas = (!self.is_static()).then_some(self.rollout.initial_replicas);
        serde_json::to_string(&ExportedState {
            last_id: self.ids.last(),
            replicas,
            addresses,
            initial_replicas,
            has_site: Some(self.config.has_sites),
            has_predecessor: self.rollout.begins_at.is_some() || self.awaits_predecessor(),
        })
        .ok()
    }

    /// Resumes control of all replicas because the new process failed to start.
    pub(crate) fn abort_upgrade(&mut self, now: Now) {
        if core::mem::take(&mut self.upgrade) == UpgradePhase::Exported {
            let leaving = core::mem::take(&mut self.replicas);
            self.replicas = core::mem::take(&mut self.exported);
            self.replicas.extend(leaving);
            for replica in self.replicas.iter_mut().filter(|replica| !replica.is_leaving) {
                replica.checks.schedule(now.at);
                if replica.state == ReplicaState::Dead {
                    replica.enter(ReplicaState::Waiting { at: now.at }, now.at);
                }
            }
        }
        for request in self.take_deferred() {
            self.on_control_request(request, now);
        }
        self.tick(now.at);
    }

    pub(crate) fn has_exported(&self) -> bool {
        self.upgrade == UpgradePhase::Exported
    }

    /// The control requests that arrived during the upgrade.
    pub(crate) fn take_deferred(&mut self) -> Vec<ControlRequest> {
        core::mem::take(&mut self.deferred)
    }

    /// Handles the exit of an exported replica's process. This balancer process only removes the replica from the
    /// rotation. The new balancer process starts the replacement.
    pub(super) fn on_exported_ended(&mut self, child: ChildId, now: Instant) {
        let found = self.exported.iter_mut().find(|replica| replica.child == Some(child));
        let Some(replica) = found else { return };
        replica.child = None;
        if replica.state.has_joined() {
            self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Leave));
        }
        replica.enter(ReplicaState::Dead, now);
        self.tick(now);
    }

    /// Whether `state` is the state of one registry, in a format that is supported.
    pub(crate) fn can_import(state: &[u8]) -> bool {
        serde_json::from_slice::<ExportedState>(state)
            .is_ok_and(|state| state.addresses.is_some() || state.initial_replicas.is_some())
    }

    /// Whether the process that has exported `state` served anything but the demo replicas, if that is known.
    pub(crate) fn had_site(state: &[u8]) -> Option<bool> {
        let state = serde_json::from_slice::<ExportedState>(state).ok()?;
        state.has_site.or(state.addresses.map(|_| true))
    }

    /// Imports the state of the previous process. Malformed state is ignored, and new replicas are started instead.
    pub(crate) fn import_state(&mut self, state: &[u8]) {
        let Ok(state) = serde_json::from_slice::<ExportedState>(state) else { return };
        self.ids.skip_to(state.last_id);
        self.rollout.initial_replicas = state.initial_replicas.unwrap_or(self.config.replicas.count);
        self.rollout.has_earlier_predecessor = state.has_predecessor;
        let children: Vec<u64> = state.replicas.iter().filter_map(|replica| replica.child).collect();
        for (index, replica) in (0..).zip(state.replicas) {
            let replica = self.imported(replica, ReplicaIndex(index));
            self.replicas.push(replica);
        }
        self.import_addresses(state.addresses);
        // If the previous balancer ran replicas as processes and this balancer uses another `Driver` (containers or static replicas), the
        // replica processes are adopted only so that they can be stopped.
        if !matches!(self.config.replicas.driver, Driver::Process { .. }) {
            for child in children {
                let replica = self.insert("a replica of the previous driver", None, Instant::ZERO);
                replica.child = Some(ChildId(child));
                replica.is_leaving = true;
                replica.state = ReplicaState::Draining { until: Some(Instant::ZERO) };
            }
        }
        self.has_imported = true;
    }

    /// Converts an exported replica. If the previous process ran the replica with a different driver, the replica is
    /// started again with the configured driver.
    fn imported(&self, exported: ExportedReplica, index: ReplicaIndex) -> Replica {
        let address = exported.address.as_deref().map(parse_address);
        let mut replica = Replica::new(&exported.name, index, None, Instant::ZERO);
        if self.is_static() {
            replica.written = exported.written.as_deref().map(parse_address);
        }
        let still_runs = match &self.config.replicas.driver {
            Driver::Process { .. } => exported.child.is_some(),
            Driver::Docker(_) => exported.container.is_some(),
            Driver::Static(_) => replica.written.is_some(),
        };
        (replica.ejections, replica.is_obsolete) = (exported.ejections, exported.is_obsolete);
        replica.is_at_ipv6_localhost = exported.is_at_ipv6_localhost;
        if !still_runs || address.is_none() {
            return replica;
        }
        replica.instance.id = exported.id;
        replica.started_with = exported.started_with;
        (replica.address, replica.container) = (address, exported.container.map(Into::into));
        replica.child = exported.child.map(ChildId);
        replica.state = match exported.phase {
            ExportedPhase::Waiting => replica.state,
            ExportedPhase::Starting => ReplicaState::Starting { until: Instant::ZERO },
            ExportedPhase::Serving => ReplicaState::Healthy,
        };
        replica
    }

    /// Takes control of the imported replicas: adopts their processes, restarts their deadlines, and adds the serving
    /// replicas to the rotation.
    pub(super) fn take_over(&mut self, now: Instant) {
        let start = self.config.timeouts.start;
        let drained_at = now + self.config.timeouts.drain;
        self.rollout.begins_at = Some(drained_at);
        self.rollout.has_predecessor = true;
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            replica.since = now;
            replica.checks.schedule(now);
            self.actions.extend(replica.child.map(Action::Adopt));
            match &mut replica.state {
                ReplicaState::Waiting { at } => *at = now,
                ReplicaState::Starting { until } => *until = now + start,
                ReplicaState::Draining { until } => *until = Some(drained_at),
                _ => self.send_join(index, true),
            }
        }
    }
}

impl ExportedReplica {
    fn new(replica: &Replica) -> Self {
        let phase = match replica.state {
            // The new process sends no requests to these replicas until they pass a check. If they do not pass in time,
            // the new process stops them.
            ReplicaState::Starting { .. }
            | ReplicaState::Ready
            | ReplicaState::Unhealthy { is_busy: false }
            | ReplicaState::Draining { .. } => ExportedPhase::Starting,
            // A busy replica may be working on a slow request, so the start timeout must not apply to it.
            ReplicaState::Unhealthy { is_busy: true }
            | ReplicaState::Healthy
            | ReplicaState::Suspect
            | ReplicaState::Ejected { .. } => ExportedPhase::Serving,
            ReplicaState::Waiting { .. }
            | ReplicaState::CheckingPort { .. }
            | ReplicaState::Stopping { .. }
            | ReplicaState::Killed
            | ReplicaState::Dead => ExportedPhase::Waiting,
        };
        let runs = !matches!(phase, ExportedPhase::Waiting);
        Self {
            name: replica.name.to_string(),
            id: replica.instance.id,
            phase,
            address: replica.address.as_ref().map(ToString::to_string),
            is_at_ipv6_localhost: replica.is_at_ipv6_localhost,
            written: replica.written.as_ref().map(ToString::to_string),
            is_obsolete: replica.is_obsolete,
            child: replica.child.filter(|_| runs).map(|child| child.0),
            container: replica.container.as_deref().filter(|_| runs).map(str::to_owned),
            ejections: replica.ejections,
            started_with: replica.started_with,
        }
    }
}

#[cfg(test)]
mod tests;
