//! Formats the state of REPLICAOF for ROLE, INFO and `/metrics`.

use dht_data::keyspace::upstream::{Contents, Upstream};
use machine::Metrics;
use rkyv::{Archive, Deserialize, Serialize};
use wire::resp::Writer;

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    #[default]
    Down,
    Handshake,
    /// The primary is preparing or sending its snapshot.
    Sync,
    Up,
    /// A change could not be applied, and the operator must act.
    Stopped,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounters {
    pub(crate) full_syncs: u64,
    pub(crate) partial_syncs: u64,
    pub(crate) received_bytes: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaOfStatus {
    pub(crate) upstream: Upstream,
    /// Whether this node is the one that connects to the primary. It is false on the followers of a shard, where only
    /// `upstream` is meaningful.
    pub(crate) is_receiver: bool,
    pub state: LinkState,
    pub error: Option<String>,
    pub(crate) counters: LinkCounters,
    /// The bytes of commands that have been received but not applied.
    pub(crate) lag_bytes: u64,
    /// The time since this node was last caught up, that is, since the link was last up with no backlog.
    pub(crate) lag_ms: u64,
    pub(crate) silent_seconds: u64,
    pub(crate) snapshot_read_bytes: u64,
    /// The size of the primary's snapshot. The primary announces it only if it has written the snapshot to a file
    /// first.
    pub(crate) snapshot_bytes: Option<u64>,
}

impl ReplicaOfStatus {
    /// Returns the host and the port of the primary, if this node is the one that connects to it.
    fn connects_to(&self) -> Option<(&str, u16)> {
        let primary = self.upstream.primary.as_ref()?;
        self.is_receiver.then_some((&primary.host, primary.port))
    }

    /// Writes the reply to ROLE. Returns false, and writes nothing, unless this node connects to a primary.
    pub(crate) fn write_role(&self, into: &mut Writer<'_>) -> bool {
        let Some((host, port)) = self.connects_to() else { return false };
        into.array(5);
        into.bulk(b"slave");
        into.bulk(host.as_bytes());
        into.integer(port.into());
        into.bulk(match self.state {
            LinkState::Down | LinkState::Stopped => b"connect",
            LinkState::Handshake => b"handshake",
            LinkState::Sync => b"sync",
            LinkState::Up => b"connected",
        });
        into.integer(if self.state == LinkState::Up { self.upstream.offset() as i64 } else { -1 });
        true
    }

    /// Adds the fields of REPLICAOF to `lines`, which hold the `replication` section of INFO. An existing line for the same field is
    /// replaced.
    pub(crate) fn amend_info(&self, lines: &mut Vec<String>) {
        let Some(primary) = &self.upstream.primary else { return };
        let mut own = self.connects_to().map_or_else(Vec::new, |(host, port)| self.link_lines(host, port));
        lines.retain(|line| own.iter().all(|new| new.split(':').next() != line.split(':').next()));
        own.append(lines);
        let copy = match self.upstream.contents {
            Contents::Own => "none",
            Contents::Partial => "partial",
            Contents::Complete(_) => "complete",
            Contents::Outdated => "outdated",
        };
        own.extend([
            format!("replicaof_primary:{primary}"),
            format!("replicaof_copy:{copy}"),
            format!("replicaof_offset:{}", self.upstream.offset()),
        ]);
        *lines = own;
    }

    fn link_lines(&self, host: &str, port: u16) -> Vec<String> {
        let is_up = self.state == LinkState::Up;
        let offset = self.upstream.offset();
        let mut lines = vec![
            "role:slave".to_owned(),
            format!("master_host:{host}"),
            format!("master_port:{port}"),
            format!("master_link_status:{}", if is_up { "up" } else { "down" }),
            format!("master_last_io_seconds_ago:{}", if is_up { self.silent_seconds as i64 } else { -1 }),
            format!("master_sync_in_progress:{}", u8::from(self.state == LinkState::Sync)),
            format!("slave_read_repl_offset:{}", offset + self.lag_bytes),
            format!("slave_repl_offset:{offset}"),
        ];
        if self.state == LinkState::Sync {
            lines.extend([
                format!("master_sync_total_bytes:{}", self.snapshot_bytes.map_or(-1, |bytes| bytes as i64)),
                format!("master_sync_read_bytes:{}", self.snapshot_read_bytes),
                format!("master_sync_last_io_seconds_ago:{}", self.silent_seconds),
            ]);
        }
        lines.extend((!is_up).then(|| format!("master_link_down_since_seconds:{}", self.lag_ms / 1000)));
        lines.extend([
            // Sentinel must never promote this node, because the other replicas could not follow it.
            "slave_priority:0".to_owned(),
            "slave_read_only:1".to_owned(),
            "replica_announced:1".to_owned(),
            format!("master_replid:{:0>40}", self.upstream.position().map_or("", |position| &position.id)),
            format!("master_repl_offset:{offset}"),
            format!("replicaof_lag_bytes:{}", self.lag_bytes),
            format!("replicaof_lag_ms:{}", self.lag_ms),
            format!("replicaof_full_syncs:{}", self.counters.full_syncs),
            format!("replicaof_partial_syncs:{}", self.counters.partial_syncs),
            format!("replicaof_stopped:{}", u8::from(self.state == LinkState::Stopped)),
        ]);
        lines.extend(self.error.iter().map(|error| format!("replicaof_error:{error}")));
        lines
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        let is_active = self.connects_to().is_some();
        let mut gauge = |name, help, value: u64| {
            into.gauge(
                format!("ringwise_dht_replicaof_{name}"),
                help,
                if is_active { value as i64 } else { 0 },
            )
        };
        gauge("is_active", "1 while this node follows a Redis primary", 1);
        gauge("is_link_up", "1 while the link to the primary is up", (self.state == LinkState::Up).into());
        let is_stopped = self.state == LinkState::Stopped;
        gauge("is_stopped", "1 if replication stopped on data it could not apply", is_stopped.into());
        gauge("offset", "replication offset applied so far, in bytes", self.upstream.offset());
        gauge("lag_bytes", "bytes of commands that have been received but not applied", self.lag_bytes);
        gauge("lag_seconds", "seconds since this replica was last caught up", self.lag_ms / 1000);
        let mut counter =
            |name, help, value| into.counter(format!("ringwise_dht_replicaof_{name}_total"), help, value);
        counter("full_syncs", "full resyncs started with the primary", self.counters.full_syncs);
        counter("partial_syncs", "partial resyncs, which need no snapshot", self.counters.partial_syncs);
        counter("received_bytes", "bytes received from the primary", self.counters.received_bytes);
    }
}
