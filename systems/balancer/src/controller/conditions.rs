//! Keeps the [list of problems](crate::problems) up to date with the controller's state, the certificates and the inspections.

use super::inspections::Waiter;
use super::limit_counters::COLLECTION;
use super::{App, Controller, Pool};
use crate::config::Role;
use crate::message::Context;
use crate::problems::{Kind, Problem};
use crate::replicas::ReplicaState;
use machine::{BufferPressure, Instant, Metrics, Parcel, RuntimeStatus, WallTime};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;

impl Controller {
    /// Continues a request after the next inspection.
    pub(crate) fn await_inspection(&mut self, waiter: Waiter, cx: &mut impl Context) {
        if self.inspections.wait(waiter) { self.inspect_if_due(cx) } else { self.resume(waiter, cx) }
    }

    pub(super) fn inspect_if_due(&mut self, cx: &mut impl Context) {
        for waiter in self.inspections.tick(&self.config, &self.problems, cx) {
            self.resume(waiter, cx);
        }
    }

    pub(crate) fn on_inspected(&mut self, result: Parcel, cx: &mut impl Context) {
        let (waiters, repaired) = self.inspections.finish(result, &mut self.problems, cx.now());
        self.on_applications_repaired(&repaired, cx);
        if self.apps.values().any(|app| app.history.active.is_incomplete && app.configured.problem.is_some())
        {
            self.inspections.hasten();
        }
        self.watch_predecessor(cx.now());
        self.update_problems(cx);
        if waiters.is_empty() {
            cx.collect_metrics(COLLECTION);
        }
        waiters.into_iter().for_each(|waiter| self.resume(waiter, cx));
    }

    pub(crate) fn on_metrics(&mut self, cores: &[Metrics], now: Instant) {
        self.limit_counters.report_increases(cores, &mut self.problems, now);
    }

    fn resume(&self, waiter: Waiter, cx: &mut impl Context) {
        match waiter {
            Waiter::Report(ticket) => cx.collect_metrics(ticket),
            Waiter::Reload(requester) => {
                let held_back = self.held_back_or_unusable();
                let body = json!({ "message": { "held_back": held_back }, "status": "successful" });
                requester.respond(200, format!("{body}\n"), cx);
            }
        }
    }

    /// Returns the field `held_back` for operators, which also has the unusable files and the probable mistakes.
    pub(crate) fn held_back_or_unusable(&self) -> Vec<Box<str>> {
        let conditions = self.inspections.conditions.iter();
        let found = conditions.filter(|problem| matches!(problem.kind, Kind::File | Kind::Configuration));
        self.held_back().into_iter().chain(found.map(|problem| problem.line().into())).collect()
    }

    pub(crate) fn update_problems(&mut self, cx: &impl Context) {
        let mut all = self.inspections.conditions.clone();
        let of_events =
            self.pools.values().flat_map(|pool| of_pool(pool)).chain(self.apps.values().flat_map(of_app));
        all.extend(of_events.chain(self.of_reloads()).map(Problem::already_logged));
        all.extend(self.of_certificates(cx.wall_time()));
        if self.has_old_supervisor
            && self.apps.values().any(|app| !app.history.active.code.workers.is_empty())
        {
            let text =
                "stopping a worker may kill its child processes until the balancer has had a full restart";
            all.push(Problem::new("", Kind::Configuration, text, text));
        }
        if cx.runtime_status().buffer_pressure() > BufferPressure::Low {
            let text = "transfers are slowed down, because over a quarter of --buffer-memory is in use";
            all.push(Problem::new("", Kind::Request, text, text));
        }
        self.problems.set_conditions(all, |name| self.apps.contains_key(name), cx.now());
    }

    fn of_certificates(&self, now: WallTime) -> Vec<Problem> {
        let https = &self.config.https;
        let mut owners: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, app) in &self.apps {
            for host in &app.configured.route.hosts {
                let may_be_plain =
                    app.configured.config.traffic.allows_plain_hosts || is_address_or_localhost(host);
                owners
                    .entry(host)
                    .or_default()
                    .extend((https.covers(host) || !may_be_plain).then_some(&**name));
            }
        }
        let mut all = Vec::new();
        for status in https.statuses() {
            let apps = owners.remove(&*status.host).unwrap_or_else(|| vec![""]);
            all.extend(apps.iter().filter_map(|app| status.problem(app, now)));
        }
        for (host, apps) in owners.iter().filter(|(host, _)| !https.hosts.is_empty() && !https.covers(host)) {
            let text = format!("{host} has no certificate, because no --tls-cert names it");
            all.extend(apps.iter().map(|app| Problem::new(app, Kind::Certificate, &text, &text)));
        }
        all
    }

    fn of_reloads(&self) -> impl Iterator<Item = Problem> {
        let held_back =
            if self.apps.is_empty() { self.held_back() } else { self.config.needs_restart.clone() };
        let failed = self.reloads.last_failure.iter().map(|why| {
            let summary = "the last reload has failed";
            Problem::new("", Kind::Operation, summary, format_args!("{summary}: {why}"))
        });
        held_back
            .into_iter()
            .map(|text| Problem::new("", Kind::Configuration, "a setting is not in effect", text))
            .chain(failed)
    }
}

/// Such a host usually serves local tools beside a site's public names, and nobody expects it to have a certificate.
fn is_address_or_localhost(host: &str) -> bool {
    host.rsplit('.').next() == Some("localhost") || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

fn of_app(app: &App) -> impl Iterator<Item = Problem> {
    let name = &app.configured.name;
    let failed = app
        .last_failure
        .iter()
        .map(|why| Problem::new(name, Kind::Operation, "the last start or operation has failed", why));
    failed.chain((app.operation.is_none() && app.is_changed()).then(|| {
        let text = format!("the configuration differs from the active version; run `balancer deploy {name}`");
        Problem::new(name, Kind::Configuration, &text, &text)
    }))
}

fn of_pool(pool: &Pool) -> impl Iterator<Item = Problem> {
    pool.registry.listed().filter(|replica| !replica.state.is_serving()).filter_map(|replica| {
        let name = &replica.name;
        let why = match replica.state {
            ReplicaState::Ejected { .. } => "is ejected, because its requests have failed".to_owned(),
            _ => replica.problem()?,
        };
        let text = match replica.failed_starts {
            count if count == 0 || pool.registry.is_static() || pool.config.role != Role::Replicas => {
                format!("{name} {why}")
            }
            1 => format!("{name} failed to start once: it {why}"),
            count => format!("{name} failed to start {count} times: it {why}"),
        };
        Some(Problem::new(&pool.app, Kind::Replica, &format!("{name} is not healthy"), text))
    })
}
