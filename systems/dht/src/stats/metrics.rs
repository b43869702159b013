//! The metrics of this service in `/metrics`.

use crate::stats::core_stats::CoreStats;
use crate::stats::replication;
use dht_data::acl::denial::Reason;
use dht_data::commands::table;
use machine::Metrics;
use std::sync::LazyLock;

/// The ID of each top-level command, and the name of its counter. The names are formatted once, because INFO collects the metrics too.
static COMMAND_METRICS: LazyLock<Vec<(usize, String)>> = LazyLock::new(|| {
    table::top_level()
        .map(|entry| (entry.id.into(), format!("ringwise_dht_commands_total{{command=\"{}\"}}", entry.name)))
        .collect()
});

/// Writes this core's metrics. Their names must not change, because dashboards use them.
pub(crate) fn write(stats: &CoreStats, into: &mut Metrics) {
    for (id, name) in &*COMMAND_METRICS {
        into.counter(name.as_str(), "requests received, by command", stats.by_command[*id]);
    }
    let errors = stats.errors.iter().map(|(_, count)| count).sum();
    let (overfull, to_core, failures) =
        (stats.overfull_closed, stats.forwarded_to_core, stats.forward_failures);
    into.counter("ringwise_dht_unknown_total", "requests for unknown commands", stats.unknown_commands);
    into.counter("ringwise_dht_hits_total", "key lookups that found a value", stats.hits);
    into.counter("ringwise_dht_misses_total", "key lookups that found no value", stats.misses);
    into.counter("ringwise_dht_expired_total", "keys that expired", stats.expired);
    into.counter("ringwise_dht_evicted_total", "keys evicted to free memory", stats.evicted);
    into.counter("ringwise_dht_idle_total", "clients disconnected because they were idle", stats.idle_closed);
    into.counter(
        "ringwise_dht_overfull_total",
        "clients disconnected because they had too many unread replies",
        overfull,
    );
    into.counter("ringwise_dht_errors_total", "error replies sent", errors);
    into.counter("ringwise_dht_forwarded_to_core_total", "commands forwarded to another core", to_core);
    into.counter("ringwise_dht_forwarded_total", "requests forwarded to other nodes", stats.forwarded);
    into.counter(
        "ringwise_dht_forward_failures_total",
        "requests to other nodes that failed because the connection was lost",
        failures,
    );
    into.counter(
        "ringwise_dht_rejected_total",
        "connections rejected because the client limit was reached",
        stats.rejected,
    );
    for reason in Reason::ALL {
        let name = format!("ringwise_dht_access_denied_total{{reason=\"{}\"}}", reason.name());
        into.counter(name, "failed logins and forbidden requests, by reason", stats.denied[reason as usize]);
    }
    into.counter(
        "ringwise_dht_limited_logins_total",
        "logins refused because of too many failures",
        stats.limited_logins,
    );
    into.counter(
        "ringwise_dht_requeued_jobs_total",
        "jobs returned to their queues (--job-queues) after a leader change",
        stats.requeued_jobs,
    );
    into.counter(
        "ringwise_dht_unprotected_jobs_total",
        "jobs popped from --job-queues with no copy kept for failover, because the copy buffer was full",
        stats.unprotected_jobs,
    );
    into.gauge("ringwise_dht_keys", "keys stored", stats.keys as i64);
    into.gauge("ringwise_dht_bytes", "bytes used by keys and values", stats.bytes as i64);
    into.gauge("ringwise_dht_connections", "clients connected", stats.connections as i64);
    into.gauge("ringwise_dht_log_bytes", "bytes of log that a restart would replay", stats.log_bytes as i64);
    into.counter("ringwise_dht_snapshots_total", "snapshots written", stats.snapshots);
    into.gauge(
        "ringwise_dht_snapshot_bytes",
        "size of the last snapshot in bytes",
        stats.snapshot_bytes as i64,
    );
    into.gauge("ringwise_dht_slots", "hash slots owned", stats.slots as i64);
    stats.arrangement.iter().for_each(|arrangement| arrangement.write_metrics(into));
    if let Some(view) = &stats.view {
        replication::write_metrics(view, into);
    }
}
