//! Passes all applications to a new process in a hot upgrade.
//!
//! A *pool* holds the replicas of one version of an application, and its `ReplicaRegistry` tracks their state. A balancer without
//! applications has only the default pool, and exports just that registry. Pools that are draining stay with the old process. If the new
//! version of a deploy is still starting, that deploy fails.

use super::{App, Controller, Phase, Pool};
use crate::config::{History, REMOVES_ALL_SITES, Role};
use crate::message::Context;
use crate::replica_id::PoolId;
use crate::replicas::ReplicaRegistry;
use machine::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state that is passed to the new process. The old and the new process may be different releases of the balancer, so the
/// field names must not change.
#[derive(Default, Serialize, Deserialize)]
struct Exported {
    apps: BTreeMap<Box<str>, ExportedApp>,
    /// All containers, including those that the old process is still draining.
    containers: Vec<Box<str>>,
    last_id: u32,
    /// Whether the supervisor is known to support `Command::stops_group`.
    stops_groups: bool,
}

#[derive(Serialize, Deserialize)]
struct ExportedApp {
    history: History,
    /// The states of the registries, in the order of [`History::serving`].
    registries: Vec<String>,
    /// The states of the active version's workers, in the order of their commands.
    workers: Vec<String>,
}

const UNSUPPORTED_STATE: &str = "the running balancer is older than release 0.1.6, so a hot upgrade cannot take over its replicas; \
    restart the balancer instead";

impl Exported {
    /// Parses the state of the previous process. It has no applications if it is empty or is the state of a single registry.
    fn parse(state: &[u8]) -> Result<Self, &'static str> {
        if state.is_empty() || ReplicaRegistry::can_import(state) {
            return Ok(Self::default());
        }
        serde_json::from_slice(state).map_err(|_| UNSUPPORTED_STATE)
    }
}

impl Controller {
    pub(crate) fn begin_upgrade(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Upgrading;
            self.registries_mut().for_each(ReplicaRegistry::begin_upgrade);
        }
    }

    pub(crate) fn abort_upgrade(&mut self, cx: &mut impl Context) {
        self.registries_mut().for_each(|registry| registry.abort_upgrade(cx.clocks()));
        self.forwarding.forget_authorizations();
        if matches!(self.phase, Phase::Upgrading | Phase::Exported) {
            self.phase = Phase::Running;
            self.update_applications(false, cx);
        }
    }

    /// Returns the state for the new process, once per upgrade. Returns `None` while a version history is being saved, a replica is
    /// being launched or a release command runs, so the caller must try again later.
    pub(crate) fn export_state(&mut self) -> Option<String> {
        // The new process could not know that it must wait for a release command or for a worker that is stopping.
        let is_settled = |pool: &Pool| {
            pool.registry.can_export()
                && match pool.config.role {
                    Role::Replicas => true,
                    Role::Worker(_) => !pool.registry.is_retiring(),
                    Role::Release => false,
                }
        };
        if self.phase != Phase::Upgrading
            || self.host_calls.is_saving()
            || !self.pools.values().all(|pool| is_settled(pool))
            || self.apps.values().any(|app| app.hold.is_some())
        {
            return None;
        }
        self.phase = Phase::Exported;
        self.changed.extend(self.pools.keys());
        if let Some(pool) = self.pools.get_mut(&PoolId::DEFAULT).filter(|pool| !pool.registry.is_retiring()) {
            return pool.registry.export_state();
        }
        let replicas = self.pools.values().flat_map(|pool| pool.registry.replicas());
        let containers = replicas.filter_map(|replica| replica.container.clone()).collect();
        let apps = self.apps.iter().map(|(name, app)| {
            let serving = [app.active].into_iter().chain(app.canary);
            let registries =
                serving.filter_map(|id| self.pools.get_mut(&id)?.registry.export_state()).collect();
            let export_worker = |id| {
                let pool = self.pools.get_mut(id)?;
                (matches!(pool.config.role, Role::Worker(_)) && !pool.registry.is_retiring())
                    .then(|| pool.registry.export_state())?
            };
            let workers = app.pools.iter().filter_map(export_worker).collect();
            (name.clone(), ExportedApp { history: app.history.clone(), registries, workers })
        });
        serde_json::to_string(&Exported {
            apps: apps.collect(),
            containers,
            last_id: self.run_ids.last(),
            stops_groups: !self.has_old_supervisor,
        })
        .ok()
    }

    /// Ends the wait for the previous process's requests as soon as that process has exited, because a `stop-first` application is
    /// down during that wait.
    pub(super) fn watch_predecessor(&mut self, now: Instant) {
        if !self.pools.values().any(|pool| pool.registry.awaits_predecessor()) {
            return;
        }
        if self.inspections.has_predecessor_exited {
            self.registries_mut().for_each(|registry| registry.on_predecessor_exited(now));
        } else {
            self.inspections.hasten();
        }
    }

    pub(crate) fn import_state(&mut self, state: &[u8]) {
        // Only core 0 exports any state, so appending never mixes the states of several cores.
        self.imported.extend_from_slice(state);
    }

    /// Opens a pool for each pool that the previous process exported. If there are no applications, opens the default pool
    /// instead. If an application has been removed from the configuration, its replicas are not taken over, and the supervisor
    /// stops them when the previous process exits.
    pub(super) fn take_over(&mut self, cx: &mut impl Context) -> Result<(), &'static str> {
        let state = core::mem::take(&mut self.imported);
        let mut exported = Exported::parse(&state)?;
        let had_sites = if exported.apps.is_empty() { ReplicaRegistry::had_site(&state) } else { Some(true) };
        if had_sites == Some(true) && !self.config.has_sites && !self.config.allows_no_sites {
            return Err(REMOVES_ALL_SITES);
        }
        self.has_old_supervisor = !state.is_empty() && !exported.stops_groups;
        self.run_ids.skip_to(exported.last_id);
        self.inherited_containers = exported.containers;
        let Some(applications) = self.config.applications.clone() else {
            let id = self.open_pool("", None, self.config.clone(), &state, cx);
            // The user's application does not inherit the number of the demo replicas.
            let (count, replaces_demo) =
                (self.config.replicas.count, had_sites == Some(false) && self.config.has_sites);
            if let Some(pool) = self.pool_mut(id).filter(|_| replaces_demo) {
                pool.registry.scale(count, cx.now());
            }
            return Ok(());
        };
        for configured in applications.iter() {
            let name = &configured.name;
            let Some(ExportedApp { history, registries, workers }) = exported.apps.remove(name) else {
                continue;
            };
            let mut app = App::new(configured, history.clone());
            for (version, registry) in history.serving().zip(registries) {
                let config = app.config_of(version);
                app.pools.push(self.open_pool(name, Some(version.clone()), config, registry.as_bytes(), cx));
            }
            for (index, (command, state)) in history.active.code.workers.iter().zip(workers).enumerate() {
                self.open_job(
                    &mut app,
                    &history.active,
                    Role::Worker(index),
                    command.clone(),
                    state.as_bytes(),
                    cx,
                );
            }
            self.apps.insert(name.clone(), app);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_of_the_previous_release_is_accepted_and_older_formats_are_refused() {
        let is_accepted = |state: &str| Exported::parse(state.as_bytes()).is_ok();
        assert!(is_accepted(""));
        assert!(is_accepted(r#"{"lives":2,"replicas":[],"initial_replicas":2}"#));
        assert!(is_accepted(
            r#"{"lives":0,"replicas":[],"addresses":{"configured":[],"names":[]},"initial_replicas":null}"#
        ));
        assert!(is_accepted(r#"{"apps":{},"containers":[],"last_id":2,"stops_groups":false}"#));
        assert!(!is_accepted(r#"{"lives":2,"replicas":[]}"#));
        assert!(!is_accepted(r#"{"apps":{},"containers":[],"last_id":2}"#));
    }
}
