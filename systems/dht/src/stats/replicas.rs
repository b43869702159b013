//! The state of the replicas that follow this node with PSYNC, for ROLE and INFO.

use rkyv::{Archive, Deserialize, Serialize};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicasStatus {
    pub(crate) stream: Option<StreamStatus>,
    pub(crate) backlog_size: u64,
    pub(crate) replicas: Vec<ReplicaStatus>,
    pub(crate) counters: SyncCounters,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    pub(crate) id: String,
    /// The offsets at which the backlog begins and ends.
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Whether writes have been executed that the stream does not have yet.
    pub(crate) has_uncommitted: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) state: ReplicaState,
    pub(crate) offset: u64,
    pub(crate) silent_seconds: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    Waiting,
    /// The replica receives or loads a snapshot.
    Snapshot,
    Online,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncCounters {
    pub(crate) full: u64,
    pub(crate) partial: u64,
    pub(crate) declined_partial: u64,
}

impl StreamStatus {
    /// Returns `master_repl_offset`. No replica can reach it while a write may still be acknowledged that the replica lacks.
    pub(super) fn offset(&self) -> u64 {
        self.end + u64::from(self.has_uncommitted)
    }
}

impl ReplicasStatus {
    /// Returns the lines of INFO about the offsets from which a replica can continue. No stream continues an earlier one.
    pub(super) fn backlog_lines(&self) -> [String; 6] {
        let stream = self.stream.as_ref();
        [
            format!("master_replid2:{:040}", 0),
            "second_repl_offset:-1".to_owned(),
            format!("repl_backlog_active:{}", u8::from(stream.is_some())),
            format!("repl_backlog_size:{}", self.backlog_size),
            format!("repl_backlog_first_byte_offset:{}", stream.map_or(0, |stream| stream.start + 1)),
            format!("repl_backlog_histlen:{}", stream.map_or(0, |stream| stream.end - stream.start)),
        ]
    }
}

impl ReplicaStatus {
    /// Returns the value of the replica's line in INFO.
    pub(super) fn describe(&self) -> String {
        let Self { host, port, offset, silent_seconds, .. } = self;
        let state = match self.state {
            ReplicaState::Waiting => "wait_bgsave",
            ReplicaState::Snapshot => "send_bulk",
            ReplicaState::Online => "online",
        };
        format!("ip={host},port={port},state={state},offset={offset},lag={silent_seconds}")
    }
}
