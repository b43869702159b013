//! The HTTP server for operators, which serves the status page, `/metrics` and `/healthz` on a separate port. Any core can serve a request.
//! That core collects the metrics of all cores on demand.

use crate::stats::arrangement;
use crate::stats::key_survey::KeyReport;
use crate::stats::runtime_stats::{CoreRuntimeStats, RuntimeStats, SyncStats};
use dht_data::values::Type;
use machine::metrics::Value;
use machine::{Metrics, Now};
use serde_json::json;
use std::collections::BTreeMap;
use web::{Asset, HttpConfig, HttpServer, Route, Tokens};

const ASSETS: &[Asset] = &[
    Asset::html("/", include_str!("../../page/index.html")),
    Asset::js("/page.js", include_str!("../../page/page.js")),
    Asset::js("/node.js", include_str!("../../page/node.js")),
    Asset::js("/keys.js", include_str!("../../page/keys.js")),
    Asset::js("/replication.js", include_str!("../../page/replication.js")),
    Asset::js("/shards.js", include_str!("../../page/shards.js")),
];

/// The per-core values on the status page: each JSON field and the metric that it comes from.
const SHOWN: &[(&str, &str)] = &[
    ("hops", "ringwise_dht_forwarded_to_core_total"),
    ("hits", "ringwise_dht_hits_total"),
    ("misses", "ringwise_dht_misses_total"),
    ("expired", "ringwise_dht_expired_total"),
    ("evicted", "ringwise_dht_evicted_total"),
    ("keys", "ringwise_dht_keys"),
    ("bytes", "ringwise_dht_bytes"),
    ("clients", "ringwise_dht_connections"),
    ("slots", "ringwise_dht_slots"),
    ("received", "reactor_received_bytes_total"),
    ("sent", "reactor_sent_bytes_total"),
    ("stalls", "reactor_stalls_total"),
];

/// The requests that the HTTP server cannot answer by itself.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PageRoute {
    Node,
    Keys,
    Replication,
    Shards,
    Health(Probe),
}

/// The question that a health check asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    Serves,
    Leads,
    /// Whether the node has its data and its vote, so that another node may be replaced next.
    IsReady,
}

/// This core's share of the server.
pub(crate) type MetricsServer = HttpServer<PageRoute>;

pub(crate) fn new(host_names: &[Box<str>]) -> MetricsServer {
    let host_names = host_names.to_vec();
    let config = HttpConfig { assets: ASSETS, view: write_live, host_names, ..HttpConfig::default() };
    let routes = [
        Route::get("/node", PageRoute::Node).for_readers(true),
        Route::get("/keys", PageRoute::Keys).for_readers(true),
        Route::get("/replication", PageRoute::Replication).for_readers(true),
        Route::get("/shards", PageRoute::Shards).for_readers(true),
        Route::get("/healthz", PageRoute::Health(Probe::Serves)).read_only(),
        Route::get("/healthz/leader", PageRoute::Health(Probe::Leads)).read_only(),
        Route::get("/readyz", PageRoute::Health(Probe::IsReady)).read_only(),
    ];
    let mut server = HttpServer::new(config, routes);
    server.guard(Tokens::default(), |route| matches!(route, PageRoute::Health(_)));
    server
}

/// Returns the body of `/keys`, which is `null` until every core has finished collecting its key statistics. A key name that is not UTF-8
/// is escaped.
pub(crate) fn keys_as_json(report: Option<KeyReport>, shows_names: bool) -> serde_json::Value {
    let Some(KeyReport { by_type, largest, hottest }) = report else { return json!(null) };
    let name = |name: &[u8]| {
        shows_names
            .then(|| str::from_utf8(name).map_or_else(|_| name.escape_ascii().to_string(), str::to_owned))
    };
    let types = Type::ALL
        .iter()
        .zip(by_type)
        .map(|(kind, (keys, bytes))| json!({ "type": kind.name(), "keys": keys, "bytes": bytes }));
    let largest = largest.iter().map(|key| {
        let kind = Type::ALL[usize::from(key.tag)].name();
        json!({ "name": name(&key.name), "database": key.database, "type": kind, "length": key.length, "bytes": key.bytes })
    });
    let hottest = hottest.iter().map(|key| {
        json!({ "name": name(&key.name), "database": key.database, "uses_per_second": key.uses_per_second })
    });
    json!({ "types": Vec::from_iter(types), "largest": Vec::from_iter(largest), "hottest": Vec::from_iter(hottest) })
}

/// Writes the values that the page shows.
fn write_live(now: Now, cores: &[Metrics], into: &mut String) {
    let runtime = RuntimeStats::read(cores);
    let SyncStats { slow, last_us, current_us, .. } = runtime.syncs;
    let mut by_command = BTreeMap::<_, i64>::new();
    for (name, count) in cores.iter().flat_map(commands).filter(|(_, count)| *count > 0) {
        *by_command.entry(name).or_default() += count;
    }
    let live = json!({
        "at_ms": now.at.nanos() / 1_000_000,
        "resident": runtime.resident_bytes,
        "syncs": { "slow": slow, "last_us": last_us, "current_us": current_us },
        "arrangement": cores.first().map(arrangement::as_json),
        "cores": Vec::from_iter(cores.iter().zip(&runtime.cores).map(core_as_json)),
        "commands": by_command,
    });
    into.push_str(&live.to_string());
}

fn core_as_json((core, runtime): (&Metrics, &CoreRuntimeStats)) -> serde_json::Value {
    let mut values = json!({
        "commands": commands(core).map(|(_, count)| count).sum::<i64>(),
        "hop_p50_us": runtime.hop_median_ns as f64 / 1000.0,
        "hop_p99_us": runtime.hop_late_ns as f64 / 1000.0,
        "longest_us": runtime.longest_us,
    });
    for (name, metric) in SHOWN {
        values[name] = core.number(metric).into();
    }
    values
}

/// Returns the number of requests that a core has read, by command.
fn commands(core: &Metrics) -> impl Iterator<Item = (&str, i64)> {
    core.entries().iter().filter_map(|entry| {
        let rest = entry.name.strip_prefix("ringwise_dht_commands_total{command=\"")?;
        match entry.value {
            Value::Counter(count) => {
                Some((rest.strip_suffix("\"}")?, i64::try_from(count).unwrap_or(i64::MAX)))
            }
            Value::Level(_) | Value::Spread(_) => None,
        }
    })
}
