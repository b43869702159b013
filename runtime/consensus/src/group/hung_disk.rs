//! Treats a node whose disk hangs as failed.
//!
//! A detached volume or a frozen file system reports no error: its writes simply never complete. The node's heartbeats do not depend on
//! the disk, so Raft alone would keep such a leader for ever, although that leader can apply no entry. The group therefore measures how long
//! its log has made no progress. A slow disk completes a write now and then, and each completion restarts the measurement.

use crate::group::slow_disk::DiskSpeed;
use crate::group::{Group, Role};
use crate::message::{Body, Message};
use crate::record::Record;
use core::time::Duration;
use machine::LogPosition;

/// A disk hangs if it has completed no write for this long, or for `ELECTION_TIMEOUTS` election timeouts if that is longer. A sync on a
/// busy cloud volume can take a second or two.
const HUNG_AFTER: Duration = Duration::from_secs(5);
const ELECTION_TIMEOUTS: u32 = 4;

/// The progress of the node's log.
#[derive(Debug, Default)]
pub(crate) struct DiskProgress {
    logged: LogPosition,
    durable: LogPosition,
    /// How long records have been waiting since the disk last completed a write.
    waited: Duration,
    /// The term and the index of the empty entry that this node has proposed as the leader, after it found that its disk hangs.
    test_entry: Option<(u64, u64)>,
    pub(super) speed: DiskSpeed,
}

impl DiskProgress {
    /// `entry` is the index of the record's last entry, if this node has appended it as the leader.
    pub(crate) fn on_appended(&mut self, position: LogPosition, entry: Option<u64>) {
        self.speed.on_appended(position, entry);
        self.logged = position;
    }

    pub(crate) fn on_durable(&mut self, position: LogPosition) {
        self.speed.on_durable(position);
        self.durable = position;
        self.waited = Duration::ZERO;
        self.test_entry = None;
    }

    /// `elapsed` must exclude the time for which the process was paused, because a completion may then be waiting unread.
    pub(crate) fn advance(&mut self, elapsed: Duration) {
        self.speed.advance(elapsed);
        if self.is_waiting() {
            self.waited += elapsed;
        }
    }

    fn is_waiting(&self) -> bool {
        self.logged > self.durable
    }
}

impl Group {
    /// Returns whether the disk has completed none of the group's pending records for five seconds, or for four election timeouts if that
    /// is longer. Such a node accepts no entries and takes no part in elections until its disk completes a write. If it is the leader, it
    /// steps down, provided that a majority can still store entries.
    #[must_use]
    pub fn is_disk_hung(&self) -> bool {
        self.disk.waited >= HUNG_AFTER.max(self.config.election * ELECTION_TIMEOUTS)
    }

    /// Logs a small record unless one is pending, so that [`is_disk_hung`](Self::is_disk_hung) is accurate in an idle group too. `log` is
    /// the same callback as for [`effects`](Self::effects), and the same rules apply while the disk is full.
    pub fn probe_disk(&mut self, log: &mut dyn FnMut(&[u8]) -> LogPosition) {
        if self.disk.is_waiting() {
            return;
        }
        // Only an entry shows whether the followers are faster. The next call of `effects` logs it.
        let wants_entry = self.role() == Role::Leader && self.slow_disk_latency().is_some();
        if !wants_entry || self.raft().propose(Vec::new(), Vec::new()).is_err() {
            let record = Record::Step { hard: Some(self.raft().store().hard), entries: Vec::new() };
            self.disk.on_appended(log(&record.write()), None);
        }
    }

    /// Returns false if the disk hangs and the message would add to the records that wait for it. The sender repeats such a message.
    pub(crate) fn admits_with_disk(&self, message: &Message) -> bool {
        let needs_disk = matches!(
            message.body,
            Body::Append { .. } | Body::Part { .. } | Body::RequestVote { .. } | Body::TimeoutNow
        );
        !(needs_disk && self.is_disk_hung())
    }

    /// A leader whose disk hangs proposes an empty entry, and makes way for another node once a majority has stored that entry. If no
    /// majority can, for example because all nodes share the hung storage, no successor could be elected either, and this leader can at
    /// least still serve reads.
    pub(crate) fn step_down_if_disk_hangs(&mut self) {
        if self.role() != Role::Leader || !self.is_disk_hung() {
            return;
        }
        let Some((_, index)) = self.disk.test_entry.filter(|(term, _)| *term == self.term()) else {
            if self.raft().propose(Vec::new(), Vec::new()).is_ok() {
                self.disk.test_entry = Some((self.term(), self.last_index()));
            }
            return;
        };
        let progress = self.raft().raft.prs();
        let voters = progress.conf().voters().ids();
        let has_stored = |member: &u64| progress.get(*member).is_some_and(|it| it.matched >= index);
        if 2 * voters.iter().filter(has_stored).count() > voters.iter().count() {
            self.step_down();
        }
    }
}
