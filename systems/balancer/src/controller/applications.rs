//! Adds, updates and removes applications, and directs each application's traffic to the pools of its active version and its canary (a new
//! version that gets a share of the requests). A pool holds the replicas of one version.

use super::host_calls::Save;
use super::operation::Operation;
use super::{Controller, Phase, Pool, log};
use crate::config::{Application, Config, History, Role, Version};
use crate::message::{Context, Message, PoolChange};
use crate::metrics;
use crate::replica_id::PoolId;
use machine::{Instant, Metrics};
use std::collections::{BTreeMap, BTreeSet};

/// The status and the message of an error response.
pub(crate) type Refusal = (u16, String);

/// Why an application's active version has no processes for now. Its requests wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// The release command runs in this pool, before the version's first start.
    FirstRelease(PoolId),
    /// An operation must stop the version before it starts another.
    Operation,
    /// Such an operation has failed, and its processes have not all stopped yet.
    Cleanup,
}

/// The next step towards starting a first version that has a release command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReleaseAttempt {
    Due(Instant),
    Running(PoolId),
    /// The version starts as soon as no operation is in progress.
    Succeeded,
}

/// Core 0's state of an application.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) configured: Application,
    pub(crate) history: History,
    /// All open pools, including those that are starting or draining.
    pub(crate) pools: Vec<PoolId>,
    pub(crate) active: PoolId,
    pub(crate) canary: Option<PoolId>,
    pub(crate) operation: Option<Operation>,
    /// Why the latest operation, such as a deploy or a rollback, failed, if it did.
    pub(crate) last_failure: Option<String>,
    pub(super) hold: Option<Hold>,
    /// How often the release command has failed for the first version.
    pub(super) failed_releases: u32,
    pub(super) release_attempt: Option<ReleaseAttempt>,
    pub(crate) restarts: u64,
}

impl App {
    /// Creates an application without pools. The caller must then call [`Controller::apply_history`].
    pub(super) fn new(configured: &Application, history: History) -> Self {
        Self {
            configured: configured.clone(),
            history,
            pools: Vec::new(),
            active: PoolId::DEFAULT,
            canary: None,
            operation: None,
            last_failure: None,
            hold: None,
            failed_releases: 0,
            release_attempt: None,
            restarts: 0,
        }
    }

    pub(super) fn operation_mut(&mut self) -> &mut Operation {
        self.operation.as_mut().expect("an operation is in progress")
    }

    /// Returns the number of replicas that the application has without a scale operation.
    pub(super) fn configured_replicas(&self) -> usize {
        let replicas = &self.configured.config.replicas;
        self.history
            .kept_replicas
            .filter(|_| replicas.has_default_count && replicas.count > 0)
            .unwrap_or(replicas.count)
    }

    /// Ends the overrides of the number of replicas that the configuration has outdated. Returns whether the history must be saved.
    fn follow_configured_replicas(&mut self) -> bool {
        let replicas = self.configured_replicas();
        self.history.kept_replicas.take_if(|_| !self.configured.config.replicas.has_default_count);
        let saved = self.configured.saved.as_ref().and_then(|saved| saved.kept_replicas);
        self.history.scale.take_if(|scale| scale.configured != replicas).is_some()
            || saved != self.history.kept_replicas
    }

    pub(super) fn config_of(&self, version: &Version) -> Config {
        let mut config = version.applied_to(&self.configured.config);
        config.replicas.count = self.configured_replicas();
        if let Some(scale) = self.history.scale.filter(|scale| scale.configured == config.replicas.count) {
            config.replicas.count = scale.replicas;
        }
        config.is_incomplete = version.is_incomplete;
        if version.is_incomplete || version.code.lacks_replicas() {
            config.replicas.count = 0;
        }
        config
    }

    /// Whether the configuration differs from both the active version and the canary.
    pub(crate) fn is_changed(&self) -> bool {
        !self.configured.runs_nothing()
            && self.history.serving().all(|version| version.differs_from(&self.configured))
    }

    /// Whether the active version is only a placeholder, because the configuration had a problem.
    fn awaits_repair(&self) -> bool {
        let active = &self.history.active;
        active.is_incomplete && active.pending_release.is_none() && !self.history.has_deploys()
    }

    /// Schedules the repetition of a release command that an earlier process has begun, or reports that there will be none.
    fn resume_first_release(&mut self, now: Instant) {
        if self.history.active.repeated_release().is_some() {
            self.release_attempt.get_or_insert(ReleaseAttempt::Due(now));
        } else if self.history.active.is_incomplete && !self.awaits_repair() {
            let name = &self.configured.name;
            self.last_failure.get_or_insert_with(|| {
                format!("The release command of {name} has not succeeded, so the application is not started; deploy it")
            });
        }
    }

    fn held_back(&self) -> Option<String> {
        let name = &self.configured.name;
        let number = self.history.active.number;
        self.is_changed().then(|| {
            format!("{name} stays at version {number}, although its configuration has changed; run `balancer deploy {name}`")
        })
    }
}

impl Controller {
    /// Makes the set of applications match the configuration. If `is_plain` is true, an application that has never had a deploy
    /// also adopts its configured health check and the addresses of externally managed replicas. The reload that precedes a deploy passes
    /// false, because it must leave every active version unchanged.
    pub(super) fn update_applications(&mut self, is_plain: bool, cx: &mut impl Context) {
        let Some(applications) = self.config.applications.clone() else { return };
        self.retire(PoolId::DEFAULT, cx.now());
        let mut removed: BTreeSet<Box<str>> = self.apps.keys().cloned().collect();
        for configured in applications.iter() {
            let name = &configured.name;
            removed.remove(name);
            let is_fresh = self.discard_unused_version(configured, cx) || !self.apps.contains_key(name);
            let new = || App::new(configured, History::at_start(configured, cx.clocks().wall));
            let app = self.apps.entry(name.clone()).or_insert_with(new);
            app.configured = configured.clone();
            if app.awaits_repair()
                && let Some(problem) = &configured.problem
            {
                let message = format!(
                    "the application is not started: {problem}; it starts as soon as this is corrected, \
                     except that a change to the balancer's environment needs a restart"
                );
                log(self.config.logs.warn, name, &message);
                app.last_failure = Some(message);
            } else if is_plain && app.operation.is_none() {
                if !app.history.has_deploys() {
                    app.history.active.follow(configured);
                }
                if let Some(message) = app.held_back() {
                    log(self.config.logs.warn, "", &message);
                }
            }
            if app.operation.is_none() && !configured.runs_nothing() && app.follow_configured_replicas() {
                let history = app.history.clone();
                self.save(Save { app: name.clone(), history, requester: None }, cx);
            }
            if is_fresh {
                self.begin_first_release(name, cx);
            }
            self.app_mut(name).resume_first_release(cx.now());
            self.apply_history(name, cx);
        }
        for name in removed {
            self.end_operation(&name, Err((409, format!("{name} was removed from the configuration"))), cx);
            for id in self.apps.remove(&name).map(|app| app.pools).unwrap_or_default() {
                self.retire(id, cx.now());
            }
            log(self.config.logs.inform, &name, "the application was removed");
        }
    }

    /// Takes the applications whose directories, env files or users have appeared, and starts those that were waiting for them.
    pub(super) fn on_applications_repaired(&mut self, repaired: &[Application], cx: &mut impl Context) {
        if let Some(all) = &mut self.config.applications
            && !repaired.is_empty()
            && self.phase == Phase::Running
        {
            let by_name: BTreeMap<_, _> = repaired.iter().map(|app| (&app.name, app)).collect();
            *all = all.iter().map(|old| by_name.get(&old.name).copied().unwrap_or(old).clone()).collect();
            for app in repaired {
                log(self.config.logs.inform, &app.name, "the directory, env file and user are usable now");
            }
            self.update_applications(false, cx);
        }
    }

    /// Handles an application that ran nothing or could not start before this reload, and that needs replicas after it. If
    /// the application has had no deploy, its first version has never run. That version is then replaced with a version made from the
    /// current configuration, and this method returns true.
    fn discard_unused_version(&mut self, configured: &Application, cx: &mut impl Context) -> bool {
        if let Some(app) = self.apps.get_mut(&configured.name)
            && (app.configured.runs_nothing() || app.history.active.is_incomplete)
            && !configured.runs_nothing()
            && !app.history.has_deploys()
            && app.history.active.pending_release.is_none()
            && configured.problem.is_none()
        {
            app.history = History::at_start(configured, cx.clocks().wall);
            app.last_failure = None;
            let unused = app.active;
            self.retire(unused, cx.now());
            return true;
        }
        false
    }

    /// Sends the traffic to the active version and the canary, and retires (drains and stops) all pools that are not needed any more.
    pub(super) fn apply_history(&mut self, name: &str, cx: &mut impl Context) {
        let Some((name, mut app)) = self.apps.remove_entry(name) else { return };
        let History { active, canary, .. } = app.history.clone();
        app.active = self.provide_pool(&mut app, active, cx);
        let share = canary.as_ref().map_or(0, |canary| canary.share);
        app.canary = canary.map(|canary| self.provide_pool(&mut app, canary.version, cx));
        if let Some(message) = app.history.directories(app.active.0) {
            cx.send_to_all_cores(message);
        }
        // Every core receives this message before the messages that drain the old version.
        let change = PoolChange::Activate { canary: app.canary.map(|pool| pool.0), share };
        cx.send_to_all_cores(Message::PoolChanged { pool: app.active.0, change });
        let mut needed = self.provide_workers(&mut app, cx);
        let release =
            if let Some(ReleaseAttempt::Running(id)) = app.release_attempt { Some(id) } else { None };
        let candidate = app.operation.as_ref().and_then(|operation| operation.candidate);
        needed.extend([Some(app.active), app.canary, candidate, release].into_iter().flatten());
        for id in app.pools.iter().filter(|id| !needed.contains(id)) {
            self.retire(*id, cx.now());
        }
        self.apps.insert(name, app);
    }

    /// Returns the pool of a version. If the version already has a pool that is not being retired, that pool's settings are
    /// updated. Otherwise a new pool is opened.
    fn provide_pool(&mut self, app: &mut App, version: Version, cx: &mut impl Context) -> PoolId {
        let mut config = app.config_of(&version);
        config.is_held = app.hold.is_some();
        if config.is_held {
            config.replicas.count = 0;
        }
        let is_usable = |pool: &Pool| {
            pool.number() == version.number
                && pool.config.role == Role::Replicas
                && !pool.registry.is_retiring()
        };
        if let Some(&id) = app.pools.iter().find(|id| is_usable(&self.pools[id]))
            && let Some(pool) = self.pool_mut(id)
        {
            pool.registry.is_held = config.is_held;
            if pool.registry.wanted() != config.replicas.count {
                pool.registry.scale(config.replicas.count, cx.now());
            }
            pool.version = Some(version);
            pool.reload(config, cx.now());
            return id;
        }
        let id = self.open_pool(&app.configured.name, Some(version), config, &[], cx);
        app.pools.push(id);
        id
    }

    pub(super) fn app_mut(&mut self, name: &str) -> &mut App {
        self.apps.get_mut(name).expect("an operation ends before its application is removed")
    }

    pub(crate) fn app(&self, name: &str) -> Result<&App, Refusal> {
        self.apps.get(name).ok_or_else(|| (404, format!("There is no application named {name:?}")))
    }

    /// Returns the pool of the active version of the application `name`, which is a request's `app` parameter. The name may be
    /// omitted if there is only one application. A balancer without applications always returns its default pool.
    pub(crate) fn active_pool(&mut self, name: Option<&str>) -> Result<(PoolId, &mut Pool), Refusal> {
        let id = match (name, self.apps.first_key_value()) {
            _ if self.config.applications.is_none() => Some(PoolId::DEFAULT),
            (Some(name), _) => Some(self.app(name)?.active),
            (None, first) => first.filter(|_| self.apps.len() == 1).map(|(_, app)| app.active),
        };
        id.and_then(|id| Some((id, self.pool_mut(id)?)))
            .ok_or_else(|| (400, "Missing application: add ?app=NAME".to_owned()))
    }

    /// Returns a message for each configured setting that is not in effect.
    pub(crate) fn held_back(&self) -> Vec<Box<str>> {
        match self.pools.get(&PoolId::DEFAULT) {
            Some(pool) if self.config.applications.is_none() => pool.registry.held_back(),
            _ => {
                let changed = self.apps.values().filter_map(App::held_back).map(Into::into);
                self.config.needs_restart.iter().cloned().chain(changed).collect()
            }
        }
    }

    /// Returns the number of replicas that are serving and the number that `/rep` lists, each summed over all pools.
    pub(crate) fn replica_counts(&self) -> (usize, usize) {
        let counts = self
            .pools
            .values()
            .filter(|pool| pool.config.role == Role::Replicas)
            .map(|pool| pool.registry.counts());
        counts.fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        for (name, app) in &self.apps {
            let (healthy, listed) = self.pools[&app.active].registry.counts();
            let named = |metric| metrics::of_app(metric, name);
            into.gauge(
                named("balancer_app_version"),
                "the number of the active version",
                app.history.active.number.into(),
            );
            into.gauge(named("balancer_app_replicas"), "replicas of the active version", listed as i64);
            into.gauge(
                named("balancer_app_replicas_healthy"),
                "healthy replicas of the active version",
                healthy as i64,
            );
            into.counter(
                named("balancer_app_restarts_total"),
                "restarts of the application's replicas",
                app.restarts,
            );
        }
    }
}
