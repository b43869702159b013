//! The timers of the service.

use machine::TimerId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// Expires and evicts keys, and frees removed data.
    Maintenance,
    /// Aborts connections to nodes that do not reply.
    Nodes,
    /// Closes clients that are idle or do not read.
    IdleClients,
    /// Resumes clients that had used up their share of a turn.
    NextTurn,
    /// Appends the buffered effects to the log under `--durability batch`, and checks whether the disk has fallen behind.
    Log,
    /// Resumes commands that were paused because a turn had produced too many effects.
    Resume,
    /// Copies the next part of this core's snapshot.
    SnapshotStep,
    /// Checks whether a busy disk can accept more of a snapshot.
    SnapshotCredit,
    /// Fires when the time for a shutdown is nearly over.
    LastSnapshot,
    /// Continues the scan that collects key statistics for the status page.
    Survey,
    /// Produces the next requested parts of the running RDB exports.
    ExportStep,
    /// Ends the exports of clients that have left or do not read.
    ExportCheck,
    /// Wakes core 0, so that the feed advances at the end of the turn.
    Feed,
    /// Checks the timeouts of the replicas, and pings them.
    Replicas,
    /// Ends the blocking commands whose timeouts have passed.
    Waits,
    /// Wakes the core, so that it dials or checks the link to a Redis primary at the end of the turn.
    PrimaryLink,
    /// Wakes the core, so that it applies the next batch of changes from a Redis primary.
    PrimaryBatch,
    /// Ends CLIENT PAUSE.
    Pause,
    /// Fires when a script has run for so long that other requests get BUSY errors, and again when the script reaches its time limit.
    LongScript,
    /// Drives the Raft group and the links to the other members.
    Replica,
    /// Ends a wait for the acknowledgements of other shards, or retries a job that shares definitions (scripts, functions and users)
    /// between shards.
    Broadcast,
    /// Retries the requests that wait for a leader or a lease.
    Access,
    /// Closes the pipes to a former leader. A pipe is a connection that forwards a client's requests.
    OutdatedPipes,
    /// Hashes the next keys for the checksum that is compared with those of the other nodes.
    CheckStep,
    /// Reviews the copies of jobs that were popped from job queues. A copy is dropped after its grace period, or requeued if an earlier
    /// leader popped the job.
    JobReview,
    /// Wakes the core, so that it continues a migration of slots.
    Migration,
    /// Checks whether the transactions and runs have ended that precede a CLIENT PAUSE or the move of slots to another shard.
    Drain,
    /// Closes incoming pipes on which the other node has not sent its authentication token in time.
    OpeningPipes,
    /// Wakes core 0 of a node that is not gathered, so that it measures the load at the end of the turn.
    LoadWindow,
    /// Ends the transfers of MIGRATE whose timeouts have passed.
    KeyTransfers,
    /// Retries the blocked commands that time alone can satisfy.
    Polls,
    /// Reports the number of unsaved changes to core 0.
    UnsavedChanges,
    /// Begins a dump at the end of an interval of `save`.
    DumpDue,
    /// Checks whether a write of a dump holds up clients.
    DumpStall,
    /// Closes the clients that would delay the last dump until the time for the shutdown is over.
    LastDump,
    /// Wakes core 0, so that it appends to the append-only files at the end of the turn.
    Append,
}

impl Timer {
    const ALL: [Self; 36] = [
        Self::Maintenance,
        Self::Nodes,
        Self::IdleClients,
        Self::NextTurn,
        Self::Log,
        Self::Resume,
        Self::SnapshotStep,
        Self::SnapshotCredit,
        Self::LastSnapshot,
        Self::Survey,
        Self::ExportStep,
        Self::ExportCheck,
        Self::Feed,
        Self::Replicas,
        Self::Waits,
        Self::PrimaryLink,
        Self::PrimaryBatch,
        Self::Pause,
        Self::LongScript,
        Self::Replica,
        Self::Broadcast,
        Self::Access,
        Self::OutdatedPipes,
        Self::CheckStep,
        Self::JobReview,
        Self::Migration,
        Self::Drain,
        Self::OpeningPipes,
        Self::LoadWindow,
        Self::KeyTransfers,
        Self::Polls,
        Self::UnsavedChanges,
        Self::DumpDue,
        Self::DumpStall,
        Self::LastDump,
        Self::Append,
    ];

    pub(crate) const fn id(self) -> TimerId {
        TimerId(self as u64)
    }

    /// Returns `None` for the timer of the HTTP server.
    pub(crate) fn of(id: TimerId) -> Option<Self> {
        Self::ALL.into_iter().find(|timer| timer.id() == id)
    }
}
