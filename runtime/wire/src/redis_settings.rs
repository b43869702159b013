//! The settings of Redis and Valkey that `dht` accepts although they have no effect.
//!
//! A configuration may contain all of them. CONFIG SET accepts those in [`HARMLESS`], because applications and deployment tools set them as
//! a matter of course. Both log the same [`warning`].

use Syntax::{Integer, Memory, OneOf, Text, YesOrNo};

/// The values that Redis accepts for a setting.
#[derive(Clone, Copy, Debug)]
pub enum Syntax {
    /// `yes` or `no`.
    YesOrNo,
    /// An integer from a minimum to a maximum.
    Integer(i64, i64),
    /// A number of bytes with an optional unit, and its minimum.
    Memory(i64),
    /// One of these words, which are separated by a comma and a space.
    OneOf(&'static str),
    /// Any text.
    Text,
}

const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;
const COUNT: Syntax = Integer(0, INT);
const LARGE_COUNT: Syntax = Integer(0, LONG);

/// The name, the syntax and the default of each setting that CONFIG SET accepts. A setting that Redis 7.0 does not list has no default,
/// so CONFIG GET reports it only once it has been set.
///
/// `loglevel`, `tcp-keepalive` and `aof-load-truncated` do take effect at start-up, and those in [`REPLICATION`] at any time.
#[rustfmt::skip]
pub const HARMLESS: &[(&str, Syntax, Option<&str>)] = &[
    ("active-defrag-cycle-max", Integer(1, 99), Some("25")),
    ("active-defrag-cycle-min", Integer(1, 99), Some("1")),
    ("active-defrag-cycle-us", Integer(0, 100_000), None),
    ("active-defrag-ignore-bytes", Memory(1), Some("104857600")),
    ("active-defrag-max-scan-fields", Integer(1, LONG), Some("1000")),
    ("active-defrag-threshold-lower", Integer(0, 1000), Some("10")),
    ("active-defrag-threshold-upper", Integer(0, 1000), Some("100")),
    ("active-expire-effort", Integer(1, 10), Some("1")),
    ("activedefrag", YesOrNo, Some("no")),
    ("activerehashing", YesOrNo, Some("yes")),
    ("aof-disable-auto-gc", YesOrNo, None),
    ("aof-load-corrupt-tail-max-size", LARGE_COUNT, None),
    ("aof-load-truncated", YesOrNo, Some("yes")),
    ("aof-rewrite-incremental-fsync", YesOrNo, Some("yes")),
    ("aof-timestamp-enabled", YesOrNo, Some("no")),
    ("aof-use-rdb-preamble", YesOrNo, Some("yes")),
    ("array-slice-size", Integer(256, 65_536), None),
    ("array-sparse-kmax", Integer(0, 256), None),
    ("array-sparse-kmin", Integer(0, 256), None),
    ("auto-aof-rewrite-min-size", Memory(0), Some("67108864")),
    ("auto-aof-rewrite-percentage", COUNT, Some("100")),
    ("availability-zone", Text, None),
    ("client-query-buffer-limit", Memory(1_048_576), Some("1073741824")),
    ("cluster-allow-pubsubshard-when-down", YesOrNo, Some("yes")),
    ("cluster-allow-reads-when-down", YesOrNo, Some("no")),
    ("cluster-allow-replica-migration", YesOrNo, Some("yes")),
    ("cluster-announce-bus-port", Integer(0, 65_535), Some("0")),
    ("cluster-announce-client-ipv4", Text, None),
    ("cluster-announce-client-ipv6", Text, None),
    ("cluster-announce-client-port", Integer(0, 65_535), None),
    ("cluster-announce-client-tls-port", Integer(0, 65_535), None),
    ("cluster-announce-human-nodename", Text, None),
    ("cluster-announce-port", Integer(0, 65_535), Some("0")),
    ("cluster-blacklist-ttl", LARGE_COUNT, None),
    ("cluster-compatibility-sample-ratio", Integer(0, 100), None),
    ("cluster-config-save-behavior", OneOf("sync, best-effort"), None),
    ("cluster-link-sendbuf-limit", Memory(0), Some("0")),
    ("cluster-manual-failover-timeout", Integer(1, INT), None),
    ("cluster-migration-barrier", COUNT, Some("1")),
    ("cluster-node-timeout", LARGE_COUNT, Some("15000")),
    ("cluster-preferred-endpoint-type", OneOf("ip, hostname, unknown-endpoint"), Some("ip")),
    ("cluster-replica-no-failover", YesOrNo, Some("no")),
    ("cluster-replica-validity-factor", COUNT, Some("10")),
    ("cluster-require-full-coverage", YesOrNo, Some("no")),
    ("cluster-slot-migration-handoff-max-lag-bytes", Memory(0), None),
    ("cluster-slot-migration-log-max-len", LARGE_COUNT, None),
    ("cluster-slot-migration-write-pause-timeout", LARGE_COUNT, None),
    ("cluster-slot-stats-enabled", OneOf("no, yes, cpu, net, mem"), None),
    ("commandlog-large-reply-max-len", LARGE_COUNT, None),
    ("commandlog-large-request-max-len", LARGE_COUNT, None),
    ("commandlog-reply-larger-than", Integer(-1, LONG), None),
    ("commandlog-request-larger-than", Integer(-1, LONG), None),
    ("crash-log-enabled", YesOrNo, Some("yes")),
    ("crash-memcheck-enabled", YesOrNo, Some("yes")),
    ("dual-channel-replication-enabled", YesOrNo, None),
    ("dynamic-hz", YesOrNo, Some("yes")),
    ("extended-redis-compatibility", YesOrNo, None),
    ("hide-user-data-from-log", YesOrNo, None),
    ("hz", COUNT, Some("10")),
    ("ignore-warnings", Text, Some("")),
    ("jemalloc-bg-thread", YesOrNo, Some("yes")),
    ("key-memory-histograms", YesOrNo, None),
    ("latency-tracking", YesOrNo, Some("yes")),
    ("latency-tracking-info-percentiles", Text, Some("50 99 99.9")),
    ("lazyfree-lazy-eviction", YesOrNo, Some("no")),
    ("lazyfree-lazy-expire", YesOrNo, Some("no")),
    ("lazyfree-lazy-server-del", YesOrNo, Some("no")),
    ("lazyfree-lazy-user-del", YesOrNo, Some("no")),
    ("lazyfree-lazy-user-flush", YesOrNo, Some("no")),
    ("lfu-decay-time", COUNT, Some("1")),
    ("lfu-log-factor", COUNT, Some("10")),
    ("locale-collate", Text, None),
    ("log-timestamp-format", OneOf("legacy, iso8601, milliseconds"), None),
    ("loglevel", OneOf("debug, verbose, notice, warning, nothing"), Some("notice")),
    ("lookahead", Integer(1, INT), None),
    ("max-new-connections-per-cycle", Integer(1, 1000), None),
    ("max-new-tls-connections-per-cycle", Integer(1, 1000), None),
    ("maxmemory-eviction-tenacity", Integer(0, 100), Some("10")),
    ("maxmemory-samples", Integer(1, INT), Some("5")),
    ("min-replicas-max-lag", COUNT, Some("10")),
    ("no-appendfsync-on-rewrite", YesOrNo, Some("no")),
    ("oom-score-adj", OneOf("no, yes, relative, absolute"), Some("no")),
    ("oom-score-adj-values", Text, Some("0 200 800")),
    ("prefetch-batch-max-size", Integer(0, 128), None),
    ("proc-title-template", Text, Some("{title} {listen-addr} {server-mode}")),
    ("propagation-error-behavior", OneOf("ignore, panic, panic-on-replicas"), Some("ignore")),
    ("rdb-del-sync-files", YesOrNo, Some("no")),
    ("rdb-key-save-delay", Integer(-INT - 1, INT), None),
    ("rdb-save-incremental-fsync", YesOrNo, Some("yes")),
    ("rdb-version-check", OneOf("strict, relaxed"), None),
    ("repl-backlog-size", Memory(1), Some("1048576")),
    ("repl-backlog-ttl", LARGE_COUNT, Some("3600")),
    ("repl-disable-tcp-nodelay", YesOrNo, Some("no")),
    ("repl-diskless-load", OneOf("disabled, on-empty-db, swapdb, flushdb, flush-before-load"), Some("disabled")),
    ("repl-diskless-sync", YesOrNo, Some("yes")),
    ("repl-diskless-sync-delay", COUNT, Some("5")),
    ("repl-diskless-sync-max-replicas", COUNT, Some("0")),
    ("repl-ping-replica-period", Integer(1, INT), Some("10")),
    ("repl-rdb-channel", YesOrNo, None),
    ("repl-timeout", Integer(1, INT), Some("60")),
    ("replica-announce-ip", Text, Some("")),
    ("replica-announce-port", Integer(0, 65_535), Some("0")),
    ("replica-announced", YesOrNo, Some("yes")),
    ("replica-full-sync-buffer-limit", Memory(0), None),
    ("replica-ignore-disk-write-errors", YesOrNo, Some("no")),
    ("replica-ignore-maxmemory", YesOrNo, Some("yes")),
    ("replica-lazy-flush", YesOrNo, Some("no")),
    ("replica-priority", COUNT, Some("100")),
    ("replica-read-only", YesOrNo, Some("yes")),
    ("replica-serve-stale-data", YesOrNo, Some("yes")),
    ("sanitize-dump-payload", OneOf("no, yes, clients"), Some("no")),
    ("shutdown-timeout", COUNT, Some("10")),
    ("slot-migration-max-failover-repl-bytes", Memory(0), None),
    ("slowlog-entry-max-argc", Integer(2, INT), None),
    ("slowlog-entry-max-string-len", Integer(1, LONG), None),
    ("tcp-keepalive", COUNT, Some("300")),
    ("tls-session-cache-size", COUNT, Some("20480")),
    ("tls-session-cache-timeout", COUNT, Some("300")),
    ("tls-session-caching", YesOrNo, Some("yes")),
    ("vset-force-single-threaded-execution", YesOrNo, None),
];

/// The settings in [`HARMLESS`] that apply to the replicas of `dht`.
pub const REPLICATION: [&str; 4] =
    ["repl-backlog-size", "repl-backlog-ttl", "repl-ping-replica-period", "repl-timeout"];

/// Settings that Redis cannot change while it runs either, or that only the configuration files of old versions have.
const IMMUTABLE: &str = "
    always-show-logo aof-rewrite-cpulist appenddirname appendfilename bgsave-cpulist bio-cpulist cluster-config-file cluster-databases
    cluster-port daemonize dbfilename disable-thp enable-debug-command enable-module-command enable-protected-configs gopher-enabled
    hash-seed io-threads io-threads-do-reads loadmodule logfile mptcp pidfile rdbchecksum rdma-completion-vector rdma-rx-size
    repl-diskless-sync-period repl-mptcp server-cpulist set-proc-title socket-mark-id supervised syslog-enabled syslog-facility
    syslog-ident tcp-backlog";

/// Settings of durability or access. CONFIG SET refuses to change them, because the client would rely on the change. A configuration is
/// refused if it depends on one of them.
const GUARANTEES: &str = "
    bind-source-addr import-mode min-replicas-to-write rdma-bind rdma-port shutdown-on-sigint shutdown-on-sigterm
    stop-writes-on-bgsave-error tls-auth-clients-user tls-auto-reload-interval tls-ciphers tls-ciphersuites tls-client-key-file-pass
    tls-cluster tls-dh-params-file tls-key-file-pass tls-prefer-server-ciphers unixsocketgroup";

/// Settings for the encoding of values, which CONFIG SET handles separately because some of them have an effect.
const ENCODINGS: &str = "
    hash-max-listpack-entries hash-max-listpack-value hll-sparse-max-bytes list-compress-depth list-max-listpack-entries
    list-max-listpack-size list-max-listpack-value rdbcompression set-max-intset-entries set-max-listpack-entries set-max-listpack-value
    stream-node-max-bytes stream-node-max-entries zset-max-listpack-entries zset-max-listpack-value";

/// Redis versions before 7 use `slave` instead of `replica`, and `ziplist` instead of `listpack`.
fn current_name(name: &str) -> String {
    name.to_ascii_lowercase().replace("slave", "replica").replace("ziplist", "listpack")
}

/// Returns the index of a setting in [`HARMLESS`]. The name may be an old one, and in any case.
#[must_use]
pub fn find_harmless(name: &str) -> Option<usize> {
    let name = current_name(name);
    HARMLESS.iter().position(|(known, ..)| *known == name)
}

/// Whether a setting is in [`REPLICATION`]. The name may be an old one, and in any case.
#[must_use]
pub fn is_for_replicas(name: &str) -> bool {
    REPLICATION.contains(&&*current_name(name))
}

/// Whether a configuration may contain this setting although `dht` has no such option.
#[must_use]
pub fn is_listed(name: &str) -> bool {
    let name = current_name(name);
    let mut others = [IMMUTABLE, GUARANTEES, ENCODINGS].into_iter().flat_map(str::split_whitespace);
    find_harmless(&name).is_some() || others.any(|known| known == name)
}

/// Returns the warning about ignored settings, or `None` if there are none.
#[must_use]
pub fn warning(ignored: &[String]) -> Option<String> {
    (!ignored.is_empty())
        .then(|| format!("ignored these settings, which have no effect here: {}", ignored.join(", ")))
}
