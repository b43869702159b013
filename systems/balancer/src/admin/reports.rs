//! `/distribution` and `/replicas`: reports on the replicas and their shares of requests.

use super::algorithm_shares::{self, round};
use crate::balancing::CoreView;
use crate::config::{Driver, KeyFrom};
use crate::controller::Pool;
use crate::metrics::{self, ERROR_STATUSES, RECENT_REQUEST_TIME, REQUEST_TIME};
use crate::proxy::Caller;
use hdrhistogram::Histogram;
use machine::{Instant, Metrics};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) fn line(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default() + "\n"
}

/// A replica's share of the requests. The order of the fields determines their order in the JSON.
#[derive(Debug, Serialize)]
struct Share {
    hostname: String,
    requests: i64,
    share: f64,
    ideal: f64,
}

/// Returns the response of `/distribution`: `{"replicas":[{"hostname":…,"requests":n,"share":x,"ideal":x}]}`. `share` is the
/// replica's measured share of the requests, and `ideal` is the share of all keys that it owns.
pub(super) fn distribution(pool: &Pool, view: &mut CoreView, cores: &[Metrics]) -> String {
    line(&BTreeMap::from([("replicas", shares(pool, view, cores))]))
}

fn shares(pool: &Pool, view: &mut CoreView, cores: &[Metrics]) -> Vec<Share> {
    let registry = &pool.registry;
    let labels = metrics::version_labels(&pool.app, pool.number());
    let ideals = view.shares();
    let counts: Vec<i64> =
        registry.names().map(|name| sum(cores, &metrics::responses_of(&labels, name))).collect();
    let total: i64 = counts.iter().sum();
    let share = |(replica, requests): (&crate::replicas::Replica, i64)| {
        let ideal = ideals.iter().find(|(index, _)| *index == replica.instance.index);
        Share {
            hostname: replica.name.to_string(),
            requests,
            share: if total > 0 { round(requests as f64 / total as f64) } else { 0.0 },
            ideal: ideal.map_or(0.0, |(_, share)| round(*share)),
        }
    };
    registry.listed().zip(counts).map(share).collect()
}

fn sum(cores: &[Metrics], name: &str) -> i64 {
    cores.iter().map(|core| core.number(name)).sum()
}

/// Returns all data for the admin page in one response.
pub(super) fn replicas(
    pool: &Pool,
    view: &mut CoreView,
    algorithms: Value,
    cores: &[Metrics],
    caller: &Caller,
    now: Instant,
) -> String {
    let registry = &pool.registry;
    let config = &pool.config;
    let totals = metrics::Totals::new(cores);
    let shares = shares(pool, view, cores);
    let mut entries: Vec<Value> = shares.iter().map(|share| json!(share)).collect();
    for (entry, replica) in entries.iter_mut().zip(registry.listed()) {
        entry["state"] = json!(replica.status());
        entry["since_s"] = json!(now.since(replica.since).as_secs());
        entry["misses"] = json!(replica.checks.misses);
        entry["id"] = json!(replica.instance.id);
        entry["at"] = json!(replica.reached_at().map(|address| address.to_string()));
        entry["trouble"] = json!(replica.problem().as_deref().map(|why| caller.visible_part(why)));
        entry["failed_starts"] = json!(replica.failed_starts);
    }
    let (recent, all) = (totals.histogram(RECENT_REQUEST_TIME), totals.histogram(REQUEST_TIME));
    let quantile = |times: &Option<Histogram<u64>>, part| {
        times.as_ref().map_or(0, |times| times.value_at_quantile(part))
    };
    let errors: i64 = ERROR_STATUSES.iter().map(|status| sum(cores, &metrics::errors_of(*status))).sum();
    let mut report = json!({
        "replicas": entries,
        // The page needs this flag, because the balancer does not start static replicas: `/add` takes their addresses, and there is no
        // process to kill.
        "static": matches!(config.replicas.driver, Driver::Static(_)),
        "ring": algorithm_shares::name(config.balancing.algorithm, entries.len()),
        "key": match &config.balancing.key {
            _ if pool.config.rules.cookie.is_some() => "a cookie".to_owned(),
            KeyFrom::RequestId => "a random request id".to_owned(),
            KeyFrom::Path => "the path".to_owned(),
            KeyFrom::Header(name) => format!("the header {name}"),
            KeyFrom::ClientIp => "the client's address".to_owned(),
        },
        "requests": sum(cores, "balancer_requests_total"),
        "retries": sum(cores, "balancer_retries_total"),
        "failed": errors,
        "clients": sum(cores, "balancer_clients"),
        "waiting": sum(cores, "balancer_waiting"),
        "p50_us": quantile(&recent, 0.5),
        "p99_us": quantile(&recent, 0.99),
        "p99_ever_us": quantile(&all, 0.99),
        "held_back": registry.held_back(),
        "rings": algorithms,
    });
    // If the replicas belong to a named application, `/apps` reports these values instead.
    if pool.app.is_empty() {
        report["statuses"] = json!(totals.statuses_of(""));
        report["restarts"] = json!(registry.restarts);
        report["maintenance"] = json!(pool.config.rules.maintenance.is_some());
    }
    line(&report)
}
