//! Leader leases, which let a leader serve linearizable reads without contacting the other nodes for each of them.
//!
//! For a fixed time after startup and after each message from a leader, a node neither grants a vote nor starts an election. When a read
//! index is confirmed, a majority has received a heartbeat since the read began, so each node of that majority withholds its vote. No other
//! leader can therefore be elected within that fixed time, counted from the start of the read.

use crate::config::TICKS_PER_HEARTBEAT;
use crate::group::Group;
use crate::message::{Body, Message};
use core::time::Duration;

impl Group {
    /// Enables leases. All nodes of a group must do so right after they have started, and must use the same election timeout.
    ///
    /// The group is also tuned for a high rate of proposals: followers learn of a commit from the next append or heartbeat, instead of from
    /// a separate message.
    pub fn enable_leases(&mut self) {
        self.votes_withheld_until = Some(self.time.now);
        self.withhold_votes();
        self.raft().skip_bcast_commit(true);
        // Disable batching. The library would merge appends without a size limit, so a follower that answers many heartbeats at once would
        // get one huge message.
        self.raft().set_batch_append(false);
    }

    /// Returns the length of a lease. If a leader calls [`read_index`](Self::read_index) and gets `ReadReady` in the same term, no other
    /// node becomes the leader within this time after the call. The clocks of the nodes may differ in speed by up to a quarter.
    ///
    /// A [transfer](Self::transfer_leadership) ignores leases. Stop using the lease before a transfer, and [step down](Self::step_down) if
    /// the transfer fails, because the message that tells the successor to start an election may still be in flight.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.withholding_time() * 3 / 4
    }

    /// Returns how long a node withholds its vote. This is shorter than the election timeout, so the node never starts an election itself
    /// during that time.
    fn withholding_time(&self) -> Duration {
        self.config.election * 4 / 5
    }

    pub(crate) fn withhold_votes(&mut self) {
        self.votes_withheld_until =
            self.votes_withheld_until.map(|_| self.time.now + self.withholding_time());
    }

    pub(crate) fn ticks_of_withheld_votes(&self) -> usize {
        let left = self.votes_withheld_until.map_or(Duration::ZERO, |until| until.since(self.time.ticked));
        left.as_nanos().div_ceil(self.tick().as_nanos().max(1)) as usize
    }

    /// Extends the leader's lease if the message is from the leader. Returns false if the message requests a vote that must be withheld.
    pub(crate) fn admits_under_lease(&mut self, message: &Message) -> bool {
        match message.body {
            Body::Heartbeat { .. } | Body::Append { .. } if message.term >= self.term() => {
                self.withhold_votes()
            }
            Body::RequestVote { is_transfer: false, .. } => {
                return self.votes_withheld_until.is_none_or(|until| until <= self.time.now);
            }
            _ => {}
        }
        true
    }

    /// Returns how many of the `due` ticks to run. A node that has missed its timer by more than a heartbeat was paused, and the leader's
    /// messages may be waiting in its sockets. To avoid a needless election, a group with leases then runs only the ticks of one heartbeat
    /// interval.
    pub(crate) fn ticks_to_run(&self, due: u64) -> u64 {
        let heartbeat = u64::from(TICKS_PER_HEARTBEAT);
        match (self.votes_withheld_until, self.ticks_until_due()) {
            (Some(_), Some(planned)) if due > u64::from(planned) + heartbeat => heartbeat,
            (Some(_), Some(_)) => due,
            (None, _) | (_, None) => due.min(u64::from(self.config.election_ticks())),
        }
    }
}
