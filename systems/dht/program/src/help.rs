//! The layout of `-h` and `--help`.

use cli::options::{Help, Page};

pub(super) const HELP: Help = Help {
    examples: &[
        "dht serve --data keys",
        "dht serve --durability memory --max-memory 2gb --max-memory-policy allkeys-lru",
        "dht cluster status",
        "dht serve --port 6380 --data node2 --key-file key --join 127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381",
        "dht client --host 10.0.0.1",
        "dht cluster rebalance --dry-run",
        "dht cluster drain second --rate 50mb",
        "dht cluster cancel",
        "dht cluster remove 10.0.0.3:6379",
        "dht cluster transfer 10.0.0.2:6379",
        "dht cluster recover --server 10.0.0.1:6379 --accept-data-loss",
        "dht doctor --config dht.toml",
        "dht check keys",
        "dht salvage keys rescued",
        "dht export 127.0.0.1:6379",
        "dht import dump.rdb --to 127.0.0.1:6379",
    ],
    pages: &[
        Page {
            commands: "serve",
            common: "port listen data durability max-memory max-memory-policy auth-file tls-cert key-file join cores config",
            headings: &[
                (
                    "Limits",
                    "max-clients max-key max-value max-memory-clients client-output-buffer-limit timeout databases",
                ),
                ("Storage", "snapshot-after log-segment"),
                (
                    "Replication and shards",
                    "shard advertise link-port accept-key-file election-timeout replication-backlog checksum-interval job-queues \
                     tls-links tls-cluster-*",
                ),
                ("Other ports", "metrics-port unixsocket* frame-port core-port"),
                ("Cluster and Sentinel clients", "cluster-* sentinel-*"),
                ("Following a Redis server", "replicaof master* tls-replication"),
                ("Users", "acl*"),
                (
                    "Commands and scripts",
                    "notify-keyspace-events script-* busy-reply-threshold tracking-* stream-* parallel-pipelines strict-pipelines spread",
                ),
                ("Slow requests", "slowlog-* latency-monitor-threshold stall-threshold"),
                ("Fixed list of nodes", "nodes id placement prompt"),
            ],
        },
        Page { commands: "doctor", common: "config tls-*", headings: &[] },
    ],
    notes: &[
        (
            "serve",
            "data",
            " [default: a directory for the port under `$XDG_STATE_HOME/ringwise/dht` or ~/.local/state/ringwise/dht; none with --durability \
             memory or --port 0]",
        ),
        ("serve", "insecure-open", ". Every client then has full access"),
    ],
};
