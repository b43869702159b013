//! Formats the replies to INFO and MEMORY STATS.

use crate::config::Host;
use crate::stats::core_stats::{CoreStats, LOG_GROUPS};
use crate::stats::fields::{human, line};
use crate::stats::histogram::Histogram;
use crate::stats::recent_traffic::{self, Traffic};
use crate::stats::replication::{info_lines, replicas_of};
use crate::stats::runtime_stats::{CoreRuntimeStats, RuntimeStats};
use core::fmt::Write as _;
use data_encoding::HEXLOWER;
use dht_data::acl::denial::Reason;
use dht_data::commands::row::INTERNAL;
use dht_data::commands::server_command::InfoSections;
use dht_data::commands::table::COMMANDS;
use dht_data::config::{Durability, Limits, REDIS_VERSION};
use dht_data::keyspace::store::StoreId;
use machine::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::resp::Writer;

/// The default sections of INFO fit into this many bytes, unless the node has many cores.
const USUAL_BYTES_MAX: usize = 8192;

/// The process-wide values that INFO shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    pub(crate) host: Arc<Host>,
    /// The RESP port; 0 for none.
    pub(crate) port: u16,
    pub(crate) tls_port: Option<u16>,
    pub(crate) uptime_seconds: u64,
    pub(crate) now: Instant,
    pub(crate) limits: Limits,
    pub(crate) cores: u16,
    pub(crate) durability: Durability,
    pub(crate) is_append_only: bool,
    pub(crate) snapshots: SnapshotInfo,
    pub(crate) dumps: Option<SnapshotInfo>,
    /// The store at whose port the client is connected, if any.
    pub(crate) port_store: Option<StoreId>,
    /// The client is treated as a cluster client.
    pub(crate) is_cluster: bool,
    /// The client uses this node as a Sentinel.
    pub(crate) is_sentinel: bool,
    /// The client uses TLS.
    pub(crate) is_tls: bool,
    /// The runtime's counters, if the requested sections need them.
    pub(crate) runtime: Option<RuntimeStats>,
}

/// The snapshot values that INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SnapshotInfo {
    /// The running time of the current snapshot, if there is one.
    pub(crate) running_seconds: Option<u64>,
    /// The Unix time in seconds at which the last snapshot finished. Until a snapshot has finished, it is the time at which the server
    /// started.
    pub(crate) last_second: u64,
    /// The number of snapshots finished since startup.
    pub(crate) finished: u64,
    pub(crate) last_took_ms: u64,
    pub(crate) has_last_failed: bool,
}

/// Returns the text of INFO, with a blank line between sections.
pub(crate) fn text(sections: &InfoSections, info: &ServerInfo, mut cores: Vec<CoreStats>) -> String {
    cores.sort_unstable_by_key(|stats| stats.core);
    let mut text = String::with_capacity(USUAL_BYTES_MAX);
    let mut section =
        |name: &str, title: &str, is_default: bool, write: fn(&mut String, &ServerInfo, &[CoreStats])| {
            if sections.has(name, is_default) {
                if !text.is_empty() {
                    text.push_str("\r\n");
                }
                text.extend(["# ", title, "\r\n"]);
                write(&mut text, info, &cores);
            }
        };
    section("server", "Server", true, server);
    section("clients", "Clients", true, clients);
    section("memory", "Memory", true, memory_lines);
    section("persistence", "Persistence", true, persistence);
    section("stats", "Stats", true, stats);
    section("replication", "Replication", true, replication);
    section("cpu", "CPU", true, cpu);
    section("cores", "Cores", true, each_core);
    section("commandstats", "Commandstats", false, commands);
    section("errorstats", "Errorstats", true, errors);
    section("latencystats", "Latencystats", false, latencies);
    section("cluster", "Cluster", true, cluster);
    section("keyspace", "Keyspace", true, keyspace);
    text
}

/// Returns the text of INFO on the Sentinel port. `lines` are those of the section `sentinel`.
pub(crate) fn for_sentinel(sections: &InfoSections, info: &ServerInfo, lines: &[String]) -> String {
    let mut text = String::new();
    if sections.has("server", true) {
        text.push_str("# Server\r\n");
        server(&mut text, info, &[]);
    }
    if sections.has("sentinel", true) {
        text.push_str(if text.is_empty() { "# Sentinel\r\n" } else { "\r\n# Sentinel\r\n" });
        text.extend(lines.iter().flat_map(|line| [line.as_str(), "\r\n"]));
    }
    text
}

/// Returns the text of INFO when a script calls it. A script cannot wait for the other cores, so it gets only the fields that never change.
pub(crate) fn for_script(sections: &InfoSections) -> Result<String, &'static str> {
    if let InfoSections::Named(names) = sections
        && !names.iter().all(|name| matches!(name.as_str(), "server" | "replication" | "default"))
    {
        return Err("ERR a script can read only the sections server and replication of INFO");
    }
    let mut text = String::new();
    if sections.has("server", true) {
        text.push_str("# Server\r\n");
        versions(&mut text);
    }
    if sections.has("replication", true) {
        text.push_str(if text.is_empty() { "# Replication\r\n" } else { "\r\n# Replication\r\n" });
        replication(&mut text, &ServerInfo::default(), &[]);
    }
    Ok(text)
}

fn sum(cores: &[CoreStats], of: fn(&CoreStats) -> u64) -> u64 {
    cores.iter().map(of).sum()
}

fn versions(text: &mut String) {
    line(text, "redis_version", REDIS_VERSION);
    line(text, "ringwise_version", env!("CARGO_PKG_VERSION"));
}

fn server(text: &mut String, info: &ServerInfo, _: &[CoreStats]) {
    versions(text);
    let mode = if info.is_cluster { "cluster" } else { "standalone" };
    line(text, "redis_mode", if info.is_sentinel { "sentinel" } else { mode });
    line(text, "os", &info.host.os);
    line(text, "arch_bits", usize::BITS);
    line(text, "process_id", info.host.pid);
    line(text, "run_id", HEXLOWER.encode(&info.host.run_id));
    line(text, "tcp_port", info.port);
    if let Some(port) = info.tls_port {
        line(text, "tls_port", port);
    }
    line(text, "uptime_in_seconds", info.uptime_seconds);
    line(text, "uptime_in_days", info.uptime_seconds / 86_400);
}

fn clients(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    line(text, "connected_clients", sum(cores, |stats| stats.connections));
    line(text, "cluster_connections", 0);
    line(text, "maxclients", info.limits.clients_max);
    line(text, "blocked_clients", sum(cores, |stats| stats.blocked));
    line(text, "tracking_clients", sum(cores, |stats| stats.tracking_clients));
    line(text, "pubsub_clients", sum(cores, |stats| stats.subscribers));
    line(text, "clients_in_timeout_table", sum(cores, |stats| stats.blocked_with_timeout));
    line(text, "total_blocking_keys", sum(cores, |stats| stats.blocking_keys));
    line(text, "total_blocking_keys_on_nokey", sum(cores, |stats| stats.blocking_keys_on_deletion));
    line(text, "waiter_queues", sum(cores, |stats| stats.waiter_queues));
    line(text, "idle_clients_closed", sum(cores, |stats| stats.idle_closed));
    line(text, "overfull_clients_closed", sum(cores, |stats| stats.overfull_closed));
}

fn memory_lines(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let (dataset, held) = (sum(cores, |stats| stats.bytes), sum(cores, |stats| stats.client_bytes));
    line(text, "used_memory", dataset + held);
    line(text, "used_memory_human", human(dataset + held));
    let peak = sum(cores, |stats| stats.bytes_peak) + held;
    if let Some(runtime) = &info.runtime {
        line(text, "used_memory_rss", runtime.resident_bytes);
        line(text, "used_memory_rss_human", human(runtime.resident_bytes));
        let ratio = runtime.resident_bytes as f64 / (dataset + held).max(1) as f64;
        line(text, "mem_fragmentation_ratio", format!("{ratio:.2}"));
    }
    line(text, "used_memory_peak", peak);
    line(text, "used_memory_peak_human", human(peak));
    line(text, "used_memory_dataset", dataset);
    line(text, "total_system_memory", info.host.memory_bytes);
    line(text, "total_system_memory_human", human(info.host.memory_bytes));
    line(text, "mem_clients_normal", held);
    program_lines(text, cores);
    let memory_max = info.limits.memory_max;
    line(text, "maxmemory", memory_max);
    line(text, "maxmemory_human", human(memory_max));
    line(text, "maxmemory_per_core", memory_max / u64::from(info.cores.max(1)));
    line(text, "maxmemory_policy", info.limits.policy.name());
    line(text, "mem_allocator", "mimalloc");
    line(text, "lazyfree_pending_objects", sum(cores, |stats| stats.garbage));
    line(text, "lazyfreed_objects", sum(cores, |stats| stats.flushed));
}

fn program_lines(text: &mut String, cores: &[CoreStats]) {
    let scripts = sum(cores, |stats| stats.programs.script_vm_bytes);
    let functions = sum(cores, |stats| stats.programs.function_vm_bytes);
    let counts = cores.first().map(|stats| stats.programs).unwrap_or_default();
    line(text, "used_memory_lua", scripts);
    line(text, "used_memory_vm_eval", scripts);
    line(text, "used_memory_lua_human", human(scripts));
    line(text, "number_of_cached_scripts", counts.scripts);
    line(text, "number_of_functions", counts.functions);
    line(text, "number_of_libraries", counts.libraries);
    line(text, "used_memory_vm_functions", functions);
    line(text, "used_memory_vm_total", scripts + functions);
    line(text, "used_memory_vm_total_human", human(scripts + functions));
}

fn persistence(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let snapshots = info.snapshots;
    let saves = info.dumps.unwrap_or(snapshots);
    let is_loading =
        cores.iter().flat_map(|stats| &stats.replicaof).any(|status| status.upstream.is_loading());
    line(text, "loading", u8::from(is_loading));
    line(text, "async_loading", 0);
    let seconds = |seconds: Option<u64>| seconds.map_or(-1, |seconds| seconds as i64);
    let took = (saves.finished > 0 || saves.has_last_failed).then_some(saves.last_took_ms / 1000);
    line(text, "rdb_changes_since_last_save", sum(cores, |stats| stats.unsaved));
    line(text, "rdb_bgsave_in_progress", u8::from(saves.running_seconds.is_some()));
    line(text, "rdb_last_save_time", saves.last_second);
    line(text, "rdb_last_bgsave_status", if saves.has_last_failed { "err" } else { "ok" });
    line(text, "rdb_last_bgsave_time_sec", seconds(took));
    line(text, "rdb_current_bgsave_time_sec", seconds(saves.running_seconds));
    line(text, "rdb_saves", saves.finished);
    line(text, "rdb_last_cow_size", sum(cores, |stats| stats.snapshot_memory));
    line(text, "aof_enabled", u8::from(info.is_append_only));
    // BGREWRITEAOF starts a snapshot, and with `appendonly yes` also a dump.
    let is_rewriting = snapshots.running_seconds.is_some() || cores.iter().any(|stats| stats.is_rewriting);
    line(text, "aof_rewrite_in_progress", u8::from(is_rewriting));
    line(text, "aof_rewrite_scheduled", 0);
    let has_rewrite_failed = snapshots.has_last_failed || cores.iter().any(|stats| stats.has_rewrite_failed);
    line(text, "aof_last_bgrewrite_status", if has_rewrite_failed { "err" } else { "ok" });
    line(text, "aof_current_size", sum(cores, |stats| stats.log_bytes));
    let is_refused = cores.iter().any(|stats| stats.is_log_refused);
    line(text, "aof_last_write_status", if is_refused { "err" } else { "ok" });
    line(text, "durability", info.durability.name());
    let syncs = info.runtime.as_ref().map(|runtime| runtime.syncs).unwrap_or_default();
    line(text, "log_syncs", syncs.count);
    line(text, "log_slow_syncs", syncs.slow);
    line(text, "log_last_sync_us", syncs.last_us);
    line(text, "log_current_sync_us", syncs.current_us);
    line(text, "log_runs", sum(cores, |stats| stats.log_runs));
    line(text, "log_groups", group_sizes(cores));
    line(text, "log_answers_waiting", sum(cores, |stats| stats.log_held));
    line(text, "log_replayed", sum(cores, |stats| stats.log_replayed));
    line(text, "snapshot_took_ms", snapshots.last_took_ms);
    line(text, "snapshot_bytes", sum(cores, |stats| stats.snapshot_bytes));
    line(text, "snapshot_keys", sum(cores, |stats| stats.snapshot_keys));
    line(text, "snapshot_keys_ahead", sum(cores, |stats| stats.snapshot_keys_ahead));
    line(text, "log_facts_dropped", cores.iter().map(|stats| stats.log_undone).max().unwrap_or(0));
}

/// Formats the histogram of how many changes became durable together. Each bucket is named by its lower bound: `1=5,2=9,64=700`.
fn group_sizes(cores: &[CoreStats]) -> String {
    let of = |kind| cores.iter().filter_map(|stats| stats.log_groups.get(kind)).sum::<u64>();
    let some = (0..LOG_GROUPS).map(|kind| (kind, of(kind))).filter(|(_, count)| *count > 0);
    some.map(|(kind, count)| format!("{}={count}", 1_u64 << kind)).collect::<Vec<_>>().join(",")
}

fn stats(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let Traffic { commands, bytes_in, bytes_out } =
        recent_traffic::per_second(cores.iter().map(|stats| stats.recent), info.now);
    let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1024.0);
    line(text, "total_connections_received", sum(cores, |stats| stats.accepted));
    line(text, "total_commands_processed", sum(cores, CoreStats::commands));
    line(text, "instantaneous_ops_per_sec", commands);
    line(text, "total_net_input_bytes", sum(cores, |stats| stats.bytes_in));
    line(text, "total_net_output_bytes", info.runtime.as_ref().map_or(0, |runtime| runtime.sent_bytes));
    line(text, "instantaneous_input_kbps", kilobytes(bytes_in));
    line(text, "instantaneous_output_kbps", kilobytes(bytes_out));
    line(text, "rejected_connections", sum(cores, |stats| stats.rejected));
    let syncs = replicas_of(cores).counters;
    line(text, "sync_full", syncs.full);
    line(text, "sync_partial_ok", syncs.partial);
    line(text, "sync_partial_err", syncs.declined_partial);
    line(text, "expired_keys", sum(cores, |stats| stats.expired));
    line(text, "expired_keys_active", sum(cores, |stats| stats.expired_actively));
    line(text, "expired_subkeys", sum(cores, |stats| stats.expired_fields));
    line(text, "evicted_keys", sum(cores, |stats| stats.evicted));
    line(text, "evicted_clients", 0);
    line(text, "evicted_scripts", sum(cores, |stats| stats.evicted_scripts));
    line(text, "client_query_buffer_limit_disconnections", 0);
    line(text, "client_output_buffer_limit_disconnections", sum(cores, |stats| stats.overfull_closed));
    line(text, "keyspace_hits", sum(cores, |stats| stats.hits));
    line(text, "keyspace_misses", sum(cores, |stats| stats.misses));
    let topics = cores.first().map(|stats| stats.topics).unwrap_or_default();
    for (name, count) in
        ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"].into_iter().zip(topics)
    {
        line(text, name, count);
    }
    line(text, "tracking_total_keys", sum(cores, |stats| stats.tracking_keys));
    line(text, "tracking_total_items", sum(cores, |stats| stats.tracking_items));
    line(text, "tracking_total_prefixes", cores.first().map_or(0, |stats| stats.tracking_prefixes));
    line(text, "total_error_replies", sum(cores, |stats| stats.errors.iter().map(|(_, count)| count).sum()));
    for reason in Reason::ALL {
        let name = if reason == Reason::Command { "cmd" } else { reason.name() };
        let count: u64 = cores.iter().map(|stats| stats.denied[reason as usize]).sum();
        line(text, &format!("acl_access_denied_{name}"), count);
    }
    line(text, "limited_logins", sum(cores, |stats| stats.limited_logins));
    line(text, "forwarded_to_core", sum(cores, |stats| stats.forwarded_to_core));
    line(text, "core_hops", sum(cores, |stats| stats.forwarded_to_core));
}

fn cpu(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let runtime = info.runtime.as_ref();
    let seconds = |micros: Option<u64>| format!("{:.6}", micros.unwrap_or(0) as f64 / 1e6);
    line(text, "used_cpu_sys", seconds(runtime.map(|runtime| runtime.cpu_system_us)));
    line(text, "used_cpu_user", seconds(runtime.map(|runtime| runtime.cpu_user_us)));
    line(text, "cores", info.cores);
    for (name, value) in
        cores.iter().flat_map(|stats| stats.arrangement).flat_map(|stats| stats.info_fields())
    {
        line(text, name, value);
    }
}

fn replication(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let view = cores.iter().find_map(|stats| stats.view.as_ref()).map(|view| view.for_client(info.is_tls));
    let mut lines = info_lines(view.as_deref(), &replicas_of(cores), &HEXLOWER.encode(&info.host.run_id));
    cores.iter().flat_map(|stats| &stats.replicaof).for_each(|status| status.amend_info(&mut lines));
    for field in lines {
        let _ = write!(text, "{field}\r\n");
    }
}

/// Writes two lines for each core. The first has the counters of the store, and the second has the counters of the event loop.
fn each_core(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    for stats in cores {
        let _ = write!(
            text,
            "core{}:keys={},bytes={},clients={},commands={},hops={},hits={},misses={},expired={},evicted={}\r\n",
            stats.core,
            stats.keys,
            stats.bytes,
            stats.connections,
            stats.commands(),
            stats.forwarded_to_core,
            stats.hits,
            stats.misses,
            stats.expired,
            stats.evicted
        );
        let runtime = info.runtime.as_ref().and_then(|runtime| runtime.cores.get(usize::from(stats.core)));
        if let Some(runtime) = runtime {
            event_loop(text, stats, runtime);
        }
    }
}

fn event_loop(text: &mut String, stats: &CoreStats, runtime: &CoreRuntimeStats) {
    let ratio = |some: u64, of: u64| some as f64 / of.max(1) as f64;
    let _ = write!(
        text,
        "core{}_turns:turns={},events={},events_per_turn={:.2},enters={},enters_per_request={:.2},completions={},\
         parks={},hops={},hop_us_p50={:.1},hop_us_p99={:.1},stalls={},longest_us={},longest_in={}\r\n",
        stats.core,
        runtime.turns,
        runtime.events,
        ratio(runtime.events, runtime.turns),
        runtime.enters,
        ratio(runtime.enters, stats.commands()),
        runtime.completions,
        runtime.parks,
        runtime.hops,
        runtime.hop_median_ns as f64 / 1000.0,
        runtime.hop_late_ns as f64 / 1000.0,
        runtime.stalls,
        runtime.longest_us,
        runtime.longest_in
    );
}

/// Writes the section `commandstats`. Its times are estimates, as [`command_times`](crate::stats::command_times) explains.
fn commands(text: &mut String, _: &ServerInfo, cores: &[CoreStats]) {
    for (index, entry) in COMMANDS.iter().enumerate() {
        let of = |of: fn(&CoreStats) -> &Vec<u64>| {
            cores.iter().filter_map(|stats| of(stats).get(index)).sum::<u64>()
        };
        let (read, refused) = (of(|stats| &stats.by_command), of(|stats| &stats.refused));
        if read > 0 {
            let calls = read.saturating_sub(refused);
            let usec = of(|stats| &stats.nanos) as f64 / 1000.0;
            let failed = of(|stats| &stats.failed);
            let each = usec / calls.max(1) as f64;
            let _ = write!(
                text,
                "cmdstat_{}:calls={calls},usec={usec:.0},usec_per_call={each:.2},rejected_calls={refused},\
                 failed_calls={failed}\r\n",
                entry.name
            );
        }
    }
}

/// Iterates over the names and the histograms of the commands that have been used.
fn histograms(cores: &[CoreStats]) -> impl Iterator<Item = (&'static str, Histogram)> {
    COMMANDS.iter().enumerate().filter(|(_, command)| !command.has(INTERNAL)).filter_map(
        |(index, command)| {
            Some((
                command.name,
                Histogram::sum(cores.iter().filter_map(|stats| stats.histograms.get(index)))?,
            ))
        },
    )
}

/// A command with subcommands has a line for their sum, in addition to the lines that Redis has for each of them.
fn latencies(text: &mut String, _: &ServerInfo, cores: &[CoreStats]) {
    let mut lines: BTreeMap<&str, Histogram> = BTreeMap::new();
    for (name, histogram) in histograms(cores) {
        for name in name.split_once('|').map(|(parent, _)| parent).into_iter().chain([name]) {
            lines.entry(name).or_default().merge(&histogram);
        }
    }
    for (name, histogram) in lines {
        let percentiles =
            [50.0, 99.0, 99.9].map(|percent| format!("p{percent}={:.3}", histogram.percentile_us(percent)));
        line(text, &format!("latency_percentiles_usec_{name}"), percentiles.join(","));
    }
}

/// Writes the reply to LATENCY HISTOGRAM. The name of a command also selects its subcommands.
pub(crate) fn write_histograms(cores: &[CoreStats], names: &[String], into: &mut Writer<'_>) {
    let is_named = |name: &str| names.iter().any(|wanted| wanted == name);
    let wanted: Vec<_> = histograms(cores)
        .filter(|(name, _)| {
            names.is_empty()
                || is_named(name)
                || name.split_once('|').is_some_and(|(parent, _)| is_named(parent))
        })
        .collect();
    into.map(wanted.len());
    for (name, histogram) in wanted {
        into.bulk(name.as_bytes());
        histogram.write(into);
    }
}

fn errors(text: &mut String, _: &ServerInfo, cores: &[CoreStats]) {
    let mut all: BTreeMap<&str, u64> = BTreeMap::new();
    for (code, count) in cores.iter().flat_map(|stats| &stats.errors) {
        *all.entry(code).or_default() += count;
    }
    for (code, count) in all {
        let _ = write!(text, "errorstat_{code}:count={count}\r\n");
    }
}

fn cluster(text: &mut String, info: &ServerInfo, _: &[CoreStats]) {
    line(text, "cluster_enabled", u8::from(info.limits.cluster_enabled));
}

/// A core's own port reports only the keys of its store, as DBSIZE does, because a cluster client treats each such port as a node, and adds up
/// their counts.
fn keyspace(text: &mut String, info: &ServerInfo, cores: &[CoreStats]) {
    let stores = cores.iter().flat_map(|stats| &stats.stores);
    let stores = stores.filter(|keys| info.port_store.is_none_or(|store| store.0 == keys.store));
    for database in 0..stores.clone().map(|keys| keys.databases.len()).max().unwrap_or(0) {
        let of_cores = stores.clone().filter_map(|stats| stats.databases.get(database));
        let (keys, expires) = of_cores.fold((0, 0), |sum, core| (sum.0 + core.0, sum.1 + core.1));
        if keys > 0 {
            let _ = write!(text, "db{database}:keys={keys},expires={expires},avg_ttl=0\r\n");
        }
    }
}

/// Writes the fields of MEMORY STATS that apply to this server.
pub(crate) fn write_memory(cores: &[CoreStats], into: &mut Writer<'_>) {
    let (dataset, held) = (sum(cores, |stats| stats.bytes), sum(cores, |stats| stats.client_bytes));
    let keys = sum(cores, |stats| stats.keys);
    let fields = [
        ("total.allocated", dataset + held),
        ("clients.normal", held),
        ("overhead.total", held),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", dataset),
    ];
    into.map(fields.len());
    for (name, value) in fields {
        into.bulk(name.as_bytes());
        into.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_are_summed_up_and_shown_one_by_one() {
        let core = |core, keys| {
            let databases = vec![(keys, 0), (0, 0), (keys, 1)];
            let stores = vec![crate::stats::core_stats::StoreKeys { store: core, databases }];
            CoreStats { core, keys, stores, hits: 2, ..CoreStats::default() }
        };
        let info = ServerInfo { port: 6379, ..ServerInfo::default() };
        let all = text(&InfoSections::Default, &info, vec![core(1, 5), core(0, 3)]);
        assert!(all.starts_with("# Server\r\nredis_version:"));
        assert!(all.contains("\r\n\r\n# Stats\r\n") && all.contains("keyspace_hits:4\r\n"));
        assert!(all.contains("core0:keys=3,") && all.contains("core1:keys=5,"));
        assert!(
            all.ends_with(
                "# Keyspace\r\ndb0:keys=8,expires=0,avg_ttl=0\r\ndb2:keys=8,expires=2,avg_ttl=0\r\n"
            )
        );
        let only = text(&InfoSections::Named(vec!["keyspace".into()]), &info, vec![core(0, 0)]);
        assert_eq!(only, "# Keyspace\r\n");
        assert_eq!(text(&InfoSections::Named(vec!["foo".into()]), &info, Vec::new()), "");
    }
}
