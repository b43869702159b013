//! Notices a slow disk, and moves the leadership away from it.
//!
//! A leader applies an entry only when the entry is on its own disk, so its slow disk delays every write, whereas a slow follower delays
//! none. The group times one record after another. If a leader's entry is committed while its record is still pending, the followers have
//! formed a majority without the leader, and the time until that commit shows how fast the group would be under another leader. The
//! comparison needs no messages, and finds no successor if every majority includes a slow disk.

use crate::group::{Group, Role};
use crate::members::node_id;
use core::time::Duration;
use machine::{LogPosition, NodeId};

/// A record is slow if it takes this long to become durable. That is far above the sync of a working hard disk.
const SLOW_FROM: Duration = Duration::from_millis(200);
/// A slow entry is *outpaced* if the followers have committed it this many times faster.
const OUTPACED_FACTOR: u32 = 4;
/// A leader hands over when this many timed entries in a row were outpaced, and they have taken `OUTPACED_TIME` in total. One stall
/// of its disk is therefore not enough.
const OUTPACED_ENTRIES: u32 = 3;
const OUTPACED_TIME: Duration = Duration::from_secs(2);
/// The minimum interval between the handovers of one node doubles within these bounds. This keeps the leadership from circling if the
/// work of leading is what makes a disk slow.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct DiskSpeed {
    timed: Option<TimedRecord>,
    /// How long the last timed records have taken.
    latencies: [Duration; 3],
    outpaced: Option<Outpaced>,
    pause: Duration,
    pause_left: Duration,
}

#[derive(Debug)]
struct TimedRecord {
    position: LogPosition,
    age: Duration,
    /// The index of the record's last entry, if this node has appended it as the leader.
    entry: Option<u64>,
    /// The record's age when the followers committed that entry, and one of those followers.
    committed: Option<(Duration, NodeId)>,
}

/// An unbroken series of outpaced entries.
#[derive(Clone, Copy, Debug)]
struct Outpaced {
    entries: u32,
    time: Duration,
    by: NodeId,
}

impl Outpaced {
    fn is_conclusive(self) -> bool {
        self.entries >= OUTPACED_ENTRIES && self.time >= OUTPACED_TIME
    }
}

impl DiskSpeed {
    pub(crate) fn on_appended(&mut self, position: LogPosition, entry: Option<u64>) {
        self.timed.get_or_insert(TimedRecord { position, age: Duration::ZERO, entry, committed: None });
    }

    pub(crate) fn advance(&mut self, elapsed: Duration) {
        self.pause_left = self.pause_left.saturating_sub(elapsed);
        if let Some(record) = &mut self.timed {
            record.age += elapsed;
        }
    }

    pub(crate) fn on_durable(&mut self, upto: LogPosition) {
        let Some(record) = self.timed.take_if(|record| record.position <= upto) else { return };
        self.latencies.rotate_right(1);
        self.latencies[0] = record.age;
        let (entries, time) = self.outpaced.map_or((0, Duration::ZERO), |it| (it.entries, it.time));
        self.outpaced = record
            .committed
            .filter(|(after, _)| record.age >= SLOW_FROM.max(*after * OUTPACED_FACTOR))
            .map(|(_, by)| Outpaced { entries: entries + 1, time: time + record.age, by });
    }
}

impl Group {
    /// If this node's disk is slow, returns how long a record takes to become durable. This is the median of the last three timed records.
    #[must_use]
    pub fn slow_disk_latency(&self) -> Option<Duration> {
        let mut latencies = self.disk.speed.latencies;
        latencies.sort_unstable();
        (latencies[1] >= SLOW_FROM).then_some(latencies[1])
    }

    /// Returns a follower to which this leader should hand over now, because its own disk is much slower. A group without leases does so by
    /// itself. With leases, the service must call this method regularly, because only the service can stop using its lease.
    pub fn take_faster_successor(&mut self) -> Option<NodeId> {
        let may_hand_over = self.role() == Role::Leader && !self.is_transferring();
        let speed = &mut self.disk.speed;
        if !may_hand_over || !speed.pause_left.is_zero() {
            return None;
        }
        let outpaced = speed.outpaced.take_if(|it| it.is_conclusive())?;
        speed.pause = (2 * speed.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        speed.pause_left = speed.pause;
        Some(outpaced.by)
    }

    pub(crate) fn compare_disk_with_followers(&mut self) {
        if self.role() != Role::Leader {
            self.disk.speed.outpaced = None;
            return;
        }
        if let Some(TimedRecord { entry: Some(index), committed: None, .. }) = self.disk.speed.timed
            && index <= self.committed()
            && let Some(follower) = self.best_successor().and_then(node_id)
            && let Some(record) = &mut self.disk.speed.timed
        {
            record.committed = Some((record.age, follower));
        }
        // An idle leader completes a series at once. Its regular probes are seconds apart, so a series of them would take most of a minute,
        // and a single slow sync of a follower would start it again.
        if self.disk.speed.outpaced.is_some_and(|it| !it.is_conclusive())
            && self.slow_disk_latency().is_some()
            && self.raft().raft.raft_log.persisted == self.last_index()
        {
            // The library refuses the entry only while the leadership moves anyway.
            let _ = self.raft().propose(Vec::new(), Vec::new());
        }
        if self.votes_withheld_until.is_none()
            && let Some(successor) = self.take_faster_successor()
        {
            self.transfer_leadership(self.time.now, Some(successor));
        }
    }
}
