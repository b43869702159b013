//! The timeouts and size limits of a group.

use core::time::Duration;

/// Settings of a [`Group`](crate::Group). The defaults suit nodes on one machine or a local network. All nodes should
/// use the same settings, apart from `is_reluctant`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The interval between a leader's heartbeats. Must be well above the round-trip time.
    pub heartbeat: Duration,
    /// The election timeout. A follower starts an election if it receives nothing from a leader for a random time
    /// between one and two timeouts. A leader steps down if it has no contact with a majority for one timeout. Use at
    /// least five heartbeat intervals, or a late heartbeat can cause an election.
    pub election: Duration,
    /// Whether this node avoids leadership. The election timeout of such a node is three times as long, so another node
    /// usually starts an election first. If the reluctant node is elected anyway, for example because no other node has
    /// all committed entries, it transfers leadership as soon as another node has caught up.
    pub is_reluctant: bool,
    /// The maximum total size of the entries in one message, in bytes. An entry that is larger than this limit is still
    /// sent, in a message of its own.
    pub message_max: usize,
    /// The maximum size of an entry, in bytes. An entry is sent in one message, so this must be well below a link's
    /// message limit (`wire::link::Limits::archive_max`, 4 MiB).
    pub entry_max: usize,
    /// The maximum number of unacknowledged append messages per follower.
    pub pipeline_max: usize,
    /// The maximum size of a leader's uncommitted entries, in bytes. Further proposals are refused as
    /// [`Busy`](crate::Refused::Busy). This bounds the memory of a leader that has lost its majority.
    pub uncommitted_max: usize,
    /// The number of applied entries that are kept in memory for lagging followers. A follower that is further behind
    /// gets a snapshot of the whole state. Set this above the number of entries that a node misses while it restarts,
    /// or every restart will need a snapshot.
    pub tail: u64,
    /// The maximum number of snapshot bytes in one message. At most two such messages are in flight to each node.
    pub part_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election: Duration::from_millis(300),
            is_reluctant: false,
            message_max: 256 << 10,
            entry_max: 2 << 20,
            pipeline_max: 64,
            uncommitted_max: 64 << 20,
            tail: 10_000,
            part_max: 256 << 10,
        }
    }
}

/// The number of Raft library ticks per heartbeat. Finer ticks make split votes less likely. Finer ticks cause no extra wakeups, because
/// the timer is set only for those ticks at which something is due, such as a heartbeat or an election.
pub(crate) const TICKS_PER_HEARTBEAT: u32 = 10;

impl Config {
    pub(crate) fn tick(&self) -> Duration {
        self.heartbeat / TICKS_PER_HEARTBEAT
    }

    /// Returns the minimum election timeout in ticks.
    pub(crate) fn election_ticks(&self) -> u32 {
        let ticks = self.election.as_nanos() / self.tick().as_nanos().max(1);
        u32::try_from(ticks).unwrap_or(u32::MAX / 8).max(5 * TICKS_PER_HEARTBEAT / 2)
    }
}
