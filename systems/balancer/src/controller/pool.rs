//! A pool: the replicas of one version of one application. A pool's registry tracks the replicas and decides what to do with
//! them, and this module executes the registry's actions. A balancer without applications has a single pool, the *default
//! pool*.

use super::{Controller, Phase, log};
use crate::balancing::SharedPool;
use crate::config::{Config, Driver, HealthCheck, Role, Run, Version};
use crate::docker::{Engine, Template};
use crate::health::CheckStyle;
use crate::health::{ProbeResult, Probes};
use crate::message::{Context, Message, PoolChange, broadcast};
use crate::problems::{Kind, Problem};
use crate::replica_id::{PoolId, ReplicaInstance};
use crate::replicas::{Action, ReplicaRegistry, ReplicaState};
use crate::routing::Route;
use machine::{ConnId, Dial, Instant, Ticket, Tls};
use std::sync::Arc;

/// Health checks that lack a resource are reported at most this often.
const STARVED_REPORT_INTERVAL: core::time::Duration = core::time::Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Pool {
    /// The application's name, which is empty for the default pool.
    pub(crate) app: Box<str>,
    /// The version, which is `None` for the default pool.
    pub(crate) version: Option<Version>,
    pub(crate) config: Config,
    pub(crate) registry: ReplicaRegistry,
    probes: Probes,
    /// This pool's entries in `Controller::probe_owners` and `Controller::deadlines`. They are recorded here so that they can
    /// be removed from those indices.
    indexed_probes: Vec<ConnId>,
    shared: Arc<SharedPool>,
    indexed_deadline: Option<Instant>,
    /// The number of replica changes that were sent to the cores.
    changes: u64,
    /// The number of file operations (calls of the `Host` trait) that are in progress for the pool's processes. The pool stays open until
    /// they end.
    pub(super) host_calls: usize,
    pub(super) has_stopped: bool,
    /// In the pool of a release command, how the command has ended.
    pub(super) release_outcome: Result<(), String>,
    /// In the pool of a worker, its first crash.
    pub(super) crash: Option<String>,
}

impl Pool {
    pub(crate) fn number(&self) -> u32 {
        self.version.as_ref().map_or(0, |version| version.number)
    }

    pub(super) fn reload(&mut self, config: Config, now: Instant) {
        self.registry.reload(&config, now);
        self.config = config;
    }

    pub(super) fn run(&self, id: u32, replica: &str) -> Run {
        let socket_user =
            self.config.lifecycle.user.clone().filter(|_| self.config.replicas.driver.has_sockets());
        Run {
            id,
            app: self.app.clone(),
            version: self.number(),
            replica: replica.into(),
            is_adopted: false,
            socket_user,
        }
    }

    /// Whether the pool has no processes, and their output is stored.
    pub(super) fn has_ended(&self) -> bool {
        self.registry.replicas().is_empty() && self.host_calls == 0
    }

    /// Whether the pool has been replaced, but still has requests or a worker.
    pub(super) fn is_finishing_work(&self) -> bool {
        let has_worker = matches!(self.config.role, Role::Worker(_)) && !self.has_ended();
        self.registry.is_retiring() && (has_worker || self.shared.has_requests())
    }

    fn log(&self, logger: Option<fn(&str)>, message: &str) {
        let subject = self.version.as_ref().map(|version| format!("{} v{}", self.app, version.number));
        log(logger, &subject.unwrap_or_default(), message);
    }
}

impl Controller {
    /// Creates a pool and starts its replicas. After a hot upgrade, `imported` holds the state that the previous process
    /// exported, and the pool takes over the replicas listed there. Otherwise `imported` is empty.
    pub(super) fn open_pool(
        &mut self,
        app: &str,
        version: Option<Version>,
        config: Config,
        imported: &[u8],
        cx: &mut impl Context,
    ) -> PoolId {
        let mut id = PoolId::DEFAULT;
        let mut seed = cx.seed();
        if let Some(version) = &version {
            id = self.free_pools.pop().unwrap_or(PoolId(self.last_pool.0 + 1));
            self.last_pool = self.last_pool.max(id);
            seed = seed.derive(app, self.run_ids.last().into());
            let change = PoolChange::Open { app: app.into(), version: version.number };
            cx.send_to_all_cores(Message::PoolChanged { pool: id.0, change });
        }
        let shared = Arc::new(SharedPool::default());
        broadcast(&(id, shared.clone()), cx);
        let mut registry =
            ReplicaRegistry::new(&config, cx.shard().cores, &seed).with_ids(self.run_ids.clone());
        registry.import_state(imported);
        if let (Driver::Docker(docker), None) = (&config.replicas.driver, &self.engine) {
            let mut engine = Engine::new(docker, config.timeouts.stop, config.replicas.stop_signal)
                .with_output(self.config.logs.container_output.clone());
            let own = registry.replicas().iter().filter_map(|replica| replica.container.clone());
            engine.adopt(own.chain(self.inherited_containers.drain(..)).collect());
            engine.begin(cx);
            self.engine = Some(engine);
        }
        registry.begin(cx.now());
        let pool = Pool {
            app: app.into(),
            version,
            config,
            registry,
            probes: Probes::default(),
            indexed_probes: Vec::new(),
            shared,
            indexed_deadline: None,
            changes: 0,
            host_calls: 0,
            has_stopped: false,
            release_outcome: Err("was stopped".to_owned()),
            crash: None,
        };
        self.pools.insert(id, Box::new(pool));
        self.changed.insert(id);
        id
    }

    /// Drains and stops a pool's replicas. The pool is closed when the last one has stopped.
    pub(super) fn retire(&mut self, id: PoolId, now: Instant) {
        if let Some(pool) = self.pool_mut(id).filter(|pool| !pool.registry.is_retiring()) {
            pool.registry.retire(now);
        }
    }

    pub(super) fn on_probe_event(
        &mut self,
        conn: ConnId,
        now: Instant,
        handle: impl FnOnce(&mut Probes) -> Option<ProbeResult>,
    ) {
        let Some(id) = self.probe_owners.get(&conn) else { return };
        let Some(pool) = self.pools.get_mut(id) else { return };
        self.changed.insert(*id);
        match handle(&mut pool.probes) {
            Some(ProbeResult::Port(replica, is_free)) => {
                let state = pool.registry.replica_of_run(replica.id).map(|replica| replica.state);
                let is_assigned = matches!(state, Some(ReplicaState::CheckingPort { port, .. }) if self.ports.contains(&port));
                pool.registry.on_port_checked(replica, is_free && !is_assigned, now);
            }
            Some(ProbeResult::Health(replica, outcome)) => pool.registry.on_checked(replica, outcome, now),
            None => {}
        }
    }

    pub(super) fn on_probe_exhausted(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(&id) = self.probe_owners.get(&conn)
            && let Some(pool) = self.pool_mut(id)
            && let Some(replica) = pool.probes.on_exhausted(conn, cx)
        {
            pool.registry.postpone_check(replica, cx.now());
            let text = format!("a health check was delayed because of {}", crate::shortage::SETTINGS);
            if self.starved_check_at.is_none_or(|at| cx.now().since(at) >= STARVED_REPORT_INTERVAL) {
                self.starved_check_at = Some(cx.now());
                self.problems.add_failure(Problem::new("", Kind::Request, &text, &text), None, cx.now());
            }
        }
    }

    /// Called after a pool has changed. Executes the actions that the pool's registry has queued, and updates the indices of probes and
    /// deadlines. If an operator's request, such as a deploy or a rollback, is waiting for this pool, continues that request.
    pub(super) fn settle(&mut self, id: PoolId, cx: &mut impl Context) {
        let Some(mut pool) = self.pools.remove(&id) else { return };
        for action in pool.registry.take_actions() {
            self.execute(id, &mut pool, action, cx);
        }
        if self.phase == Phase::Replaced {
            for request in pool.registry.take_deferred() {
                self.forwarding.send(&self.config, &pool.app, &request, cx);
            }
        }
        self.index_probes(id, &mut pool);
        if let Some(at) = pool.indexed_deadline.take() {
            self.deadlines.remove(&(at, id));
        }
        let name = pool.app.clone();
        if let Some(app) = self.apps.get_mut(&name) {
            app.restarts += core::mem::take(&mut pool.registry.restarts);
        }
        if pool.registry.is_retiring() && pool.has_ended() {
            self.close_pool(id, &name, cx);
            if pool.config.role != Role::Replicas {
                self.on_job_closed(id, *pool, cx);
            }
        } else {
            self.pools.insert(id, pool);
        }
        self.continue_cleanup(&name, cx);
        let operation =
            self.continue_operation(&name, id, cx).or_else(|| self.retry_first_release(&name, id, cx));
        if let Some(pool) = self.pools.get_mut(&id) {
            pool.indexed_deadline = pool.registry.next_tick().into_iter().chain(operation).min();
            self.deadlines.extend(pool.indexed_deadline.map(|at| (at, id)));
        }
    }

    fn index_probes(&mut self, id: PoolId, pool: &mut Pool) {
        let before = core::mem::replace(&mut pool.indexed_probes, pool.probes.connections().collect());
        for conn in before.iter().filter(|conn| pool.indexed_probes.binary_search(conn).is_err()) {
            self.probe_owners.remove(conn);
        }
        let new = pool.indexed_probes.iter().filter(|conn| before.binary_search(conn).is_err());
        self.probe_owners.extend(new.map(|conn| (*conn, id)));
    }

    fn close_pool(&mut self, id: PoolId, name: &str, cx: &mut impl Context) {
        self.lookups.retain(|_, (pool, _)| *pool != id);
        if let Some(app) = self.apps.get_mut(name) {
            app.pools.retain(|pool| *pool != id);
        }
        if id != PoolId::DEFAULT {
            self.free_pools.push(id);
            cx.send_to_all_cores(Message::PoolChanged { pool: id.0, change: PoolChange::Close });
        }
    }

    fn execute(&mut self, id: PoolId, pool: &mut Pool, action: Action, cx: &mut impl Context) {
        match action {
            Action::CheckPort(replica, port) => pool.probes.check_port(replica, port, cx),
            Action::Spawn(replica, port) => self.start_process(id, pool, replica, port, cx),
            Action::StartContainer(replica, name) => self.start_container(pool, replica, name, cx),
            Action::RemoveContainer(replica, container, mode) => {
                if let Some(engine) = &mut self.engine {
                    engine.set_stop_timeout(pool.config.timeouts.stop);
                    engine.remove(replica, &container, mode, cx);
                }
            }
            Action::CheckHealth(replica, ..) if pool.config.role != Role::Replicas => {
                pool.check_job(replica, cx.now());
                self.changed.insert(id);
            }
            Action::CheckHealth(replica, at, by) => {
                let check = pool.registry.health_check_of(replica);
                let tls = pool
                    .registry
                    .tls_of(replica)
                    .map(|tls| Tls { trust: pool.config.replicas.trust.clone(), ..tls });
                let dial = Dial { to: at, from: None, tls, by };
                let is_http2 = match check {
                    HealthCheck::Connect => pool.config.health.awaits_http2_preface,
                    HealthCheck::Http { .. } => pool.registry.has_http2,
                };
                let lacks_host = matches!(pool.config.health.check, HealthCheck::Http { host: None, .. });
                let app = self.apps.get(&pool.app).filter(|_| lacks_host);
                let app_host = app.and_then(|app| example_host(&app.configured.route));
                pool.probes.check_health_over(
                    dial,
                    CheckStyle { is_http2, is_as_https: pool.config.health.is_as_https, app_host },
                    replica,
                    &check,
                    cx,
                );
            }
            Action::CancelProbes(replica) => pool.probes.cancel(replica, cx),
            Action::Signal(child, signal) => cx.signal(child, signal),
            Action::Adopt(child) => self.adopt_process(id, pool, child, cx),
            Action::SendChange(replica, change) => {
                cx.send_to_all_cores(Message::ReplicaChanged {
                    pool: id.0,
                    number: pool.changes,
                    index: replica.index.0,
                    id: replica.id,
                    change,
                });
                pool.changes += 1;
            }
            Action::SendLeaving(replica, step) => {
                cx.send_to_all_cores(Message::ReplicaLeaving { pool: id.0, index: replica.index.0, step });
            }
            Action::ReportKill(name) => self.report_kill(pool, &name, cx.now()),
            Action::LookUp(ticket, host) => {
                self.last_lookup += 1;
                self.lookups.insert(self.last_lookup, (id, ticket));
                cx.resolve(Ticket(self.last_lookup), &host);
            }
            Action::SendExpected(is_expected) => {
                cx.send_to_all_cores(Message::PoolChanged {
                    pool: id.0,
                    change: PoolChange::Expect { is_expected },
                });
            }
            Action::Warn(message) => pool.log(self.config.logs.warn, &message),
            Action::Inform(message) => pool.log(self.config.logs.inform, &message),
            Action::Respond(requester, status, body) => {
                self.confirmations.respond(requester, status, body, cx)
            }
            Action::AllStopped => pool.has_stopped = true,
        }
    }

    fn report_kill(&mut self, pool: &Pool, name: &str, now: Instant) {
        let version = pool.version.as_ref().map(|version| format!(" of {} v{}", pool.app, version.number));
        let text = format!(
            "{name}{} was killed, because it had not exited {} s after its stop signal, so its work may be lost; \
             check --stop-timeout and --stop-signal",
            version.unwrap_or_default(),
            pool.config.timeouts.stop.as_secs_f64()
        );
        self.report_lost_work(Problem::new(&pool.app, Kind::Operation, &text, &text), now);
    }

    pub(crate) fn report_lost_work(&mut self, mut problem: Problem, now: Instant) {
        // The list drops the problems of a removed application.
        if !self.apps.contains_key(&problem.app) {
            problem.app = Box::default();
        }
        self.problems.add_failure(problem, None, now);
    }

    fn start_container(
        &mut self,
        pool: &Pool,
        replica: ReplicaInstance,
        hostname: Box<str>,
        cx: &mut impl Context,
    ) {
        let config = &pool.config;
        let (Some(engine), Driver::Docker(docker)) = (&mut self.engine, &config.replicas.driver) else {
            return;
        };
        let name = match pool.version {
            Some(_) => pool.run(replica.id, &hostname).container_name(&docker.network),
            None => hostname.to_string(),
        };
        let variables = pool.config.replicas.variables.clone();
        let template = Template {
            docker: docker.clone(),
            stop_signal: config.replicas.stop_signal,
            hostname,
            variables,
        };
        engine.start_from(template, replica, &name, cx);
    }
}

/// Returns a host under which visitors reach an application.
pub(super) fn example_host(route: &Route) -> Option<Box<str>> {
    route.hosts.first().map(|host| host.replace("**", "*").replace('*', "www").into())
}
