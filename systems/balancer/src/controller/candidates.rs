//! The steps by which an operation replaces the running processes: stop the old version if it must stop first, run the release command, and
//! start the *candidate*, which is the new version without traffic. The `deploys` module then waits for the candidate to become healthy.

use super::applications::Hold;
use super::operation::{Order, Stage};
use super::pool::example_host;
use super::wind_down::WindDown;
use super::{Controller, Phase};
use crate::config::{HealthCheck, History, Role, Version};
use crate::message::Context;
use crate::routing::Route;
use machine::Instant;
use std::time::Duration;

pub(super) const UNAVAILABLE: &str = "The balancer is being upgraded or stopped: repeat the command";

impl Controller {
    /// Takes the first step of the application's operation, which leads to the history `next`.
    pub(super) fn begin_replacing(&mut self, name: &str, next: History, cx: &mut impl Context) {
        let inform = self.config.logs.inform;
        let app = self.app_mut(name);
        let active = app.active;
        if app.configured.config.lifecycle.stops_first {
            let drain = app.configured.config.timeouts.drain;
            let wind_down = WindDown::new(Some(name), drain, inform, cx.now());
            app.operation_mut().stage = Stage::WindingDown { next, wind_down };
            self.apply_history(name, cx);
        } else {
            app.operation_mut().stage = Stage::Stopping { next };
        }
        self.changed.insert(active);
    }

    /// Stops the old replicas once their wind-down is over. Returns the time at which this method must be called again.
    pub(super) fn continue_wind_down(&mut self, name: &str, cx: &mut impl Context) -> Option<Instant> {
        let app = self.apps.get_mut(name)?;
        let stage = &mut app.operation.as_mut()?.stage;
        let Stage::WindingDown { next, wind_down } = stage else { return None };
        if !wind_down.advance(app.pools.iter().map(|id| &*self.pools[id]), cx) {
            return wind_down.next_tick();
        }
        let since = wind_down.began_at();
        *stage = Stage::Stopping { next: next.clone() };
        app.hold = Some(Hold::Operation);
        self.apply_history(name, cx);
        for id in self.apps[name].pools.clone() {
            self.pool_mut(id).into_iter().for_each(|pool| pool.registry.hasten_drains(since, cx.now()));
        }
        None
    }

    /// Whether the processes have ended that must not run beside new ones: a release command always, and all processes during a hold.
    pub(super) fn has_stopped_enough(&self, name: &str) -> bool {
        let app = &self.apps[name];
        app.pools.iter().map(|id| &self.pools[id]).all(|pool| {
            let is_static = pool.version.as_ref().is_some_and(|version| version.code.is_static());
            pool.has_ended() || is_static || (app.hold.is_none() && pool.config.role != Role::Release)
        })
    }

    /// Starts the active version again once the processes of a failed operation have stopped.
    pub(super) fn continue_cleanup(&mut self, name: &str, cx: &mut impl Context) {
        if self.apps.get(name).is_some_and(|app| app.hold == Some(Hold::Cleanup))
            && !self.is_stopping
            && self.has_stopped_enough(name)
        {
            self.app_mut(name).hold = None;
            self.apply_history(name, cx);
        }
    }

    /// Runs the release command of a deploy, if there is one.
    pub(super) fn release(&mut self, name: &str, next: History, cx: &mut impl Context) {
        let app = self.app_mut(name);
        let order = app.operation_mut().order;
        let command = app.configured.config.lifecycle.release_command.clone();
        let Some(command) = command.filter(|_| matches!(order, Order::Deploy(_))) else {
            return self.start_candidate(name, next, cx);
        };
        let (name, mut app) = self.apps.remove_entry(name).expect("the application was just found");
        let version = new_version(order, &next);
        let id = self.open_job(&mut app, version, Role::Release, command, &[], cx);
        let operation = app.operation_mut();
        operation.output.version = Some(version.number);
        operation.candidate = Some(id);
        operation.stage = Stage::Releasing { next };
        self.apps.insert(name, app);
    }

    pub(super) fn start_candidate(&mut self, name: &str, next: History, cx: &mut impl Context) {
        if self.phase != Phase::Running {
            return self.end_operation(name, Err((503, UNAVAILABLE.to_owned())), cx);
        }
        let version = new_version(self.app_mut(name).operation_mut().order, &next).clone();
        let app = &self.apps[name];
        let mut config = app.config_of(&version);
        config.replicas.count = config.replicas.count.max((!version.code.lacks_replicas()).into());
        // Some gRPC servers reset every request that is not a gRPC call. If no health check path is configured, an HTTP/2
        // candidate therefore only has to send its connection preface, whereas an HTTP/1.1 candidate must answer a request.
        config.health.awaits_http2_preface = config.replicas.has_http2;
        let speaks_http1 = !config.replicas.has_http2 && config.handling.fastcgi.is_none();
        if version.health_check == HealthCheck::Connect && speaks_http1 {
            config.health.check = first_request(&app.configured.route);
        }
        // Frameworks redirect a plain request to HTTPS before they run any code of the application, so a broken release would pass.
        let serves_https =
            !self.config.https.hosts.is_empty() || !self.config.traffic.trusted_proxies.is_empty();
        let expects_page = matches!(&config.health.check,
            HealthCheck::Http { statuses, .. } if statuses.iter().any(|(first, _)| *first <= 200));
        config.health.is_as_https =
            serves_https && expects_page && config.traffic.forwarded_headers.x_forwarded;
        let patience = if version.code.is_static() { config.timeouts.start } else { Duration::ZERO };
        let number = version.number;
        let id = self.open_pool(name, Some(version), config, &[], cx);
        let app = self.app_mut(name);
        app.pools.push(id);
        let operation = app.operation_mut();
        operation.output.version = Some(number);
        operation.candidate = Some(id);
        operation.stage = Stage::Starting { next, patient_until: cx.now() + patience, healthy_since: None };
    }
}

/// Returns the version that an operation starts.
fn new_version(order: Order, next: &History) -> &Version {
    next.canary.as_ref().filter(|_| order != Order::Restart).map_or(&next.active, |canary| &canary.version)
}

/// Returns the health check for a candidate that has no configured health check path. The check sends a real request. It is not
/// enough that the candidate accepts connections, because servers such as gunicorn listen before they load the application.
fn first_request(route: &Route) -> HealthCheck {
    let prefix = if route.strips_path { "" } else { &route.path };
    HealthCheck::Http {
        path: format!("{prefix}/").into(),
        host: example_host(route),
        statuses: vec![(200, 499)],
    }
}
