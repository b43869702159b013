//! Leader leases, which let a leader serve linearizable reads without contacting the other nodes for each read.
//!
//! A node *withholds its vote* for a fixed time after startup and after each message from a leader: it neither grants a vote nor starts an
//! election. The leader obtains a lease by starting a read (`Group::read_index`). Confirmation of that read proves that a majority of the
//! nodes received a heartbeat after the read began. Each of those nodes is withholding its vote. No other leader can therefore be elected
//! until the fixed time has passed, counted from the start of the read.

use crate::config::TICKS_PER_HEARTBEAT;
use crate::group::Group;
use crate::message::{Body, Message};
use core::time::Duration;

impl Group {
    /// Enables leases. Every node of the group must call this method right after its group has started, and all nodes
    /// must use the same election timeout.
    ///
    /// This method also [delays the notices of commits](Self::delay_commit_notices).
    pub fn enable_leases(&mut self) {
        self.votes_withheld_until = Some(self.time.now);
        self.withhold_votes();
        self.delay_commit_notices();
    }

    /// Tunes a started group for a high rate of proposals: followers learn of a commit from the next append or heartbeat, instead of
    /// from a separate message.
    pub fn delay_commit_notices(&mut self) {
        self.raft().skip_bcast_commit(true);
    }

    /// Returns the length of a lease. If a leader calls [`read_index`](Self::read_index) and gets `ReadReady` in the same term, no other
    /// node becomes the leader within this time after the call. This guarantee holds if the speeds of the nodes' clocks differ by at most
    /// 25 %. It does not hold if the leader's machine is suspended, because the monotonic clock stops meanwhile. Reads that each wait for
    /// their own `ReadReady` do not depend on clocks.
    ///
    /// A [transfer](Self::transfer_leadership) ignores leases. Stop using the lease before a transfer, and [step
    /// down](Self::step_down) if the transfer fails. Resuming the lease would be unsafe, because the message that makes
    /// the successor start an election may still be in flight.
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

    /// Returns false if the message requests a vote that this node must withhold. If the message is a heartbeat or an
    /// append from the leader, this node also restarts the period in which it withholds its vote.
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

    /// Returns how many of the `due` ticks to run. If the node has missed its timer by more than a heartbeat interval,
    /// the process was paused, and the leader's messages may be waiting unread in its sockets. Running all ticks could
    /// then start a needless election, so a group with leases runs only the ticks of one heartbeat interval. A group
    /// without leases runs at most the ticks of one election timeout.
    pub(crate) fn ticks_to_run(&self, due: u64) -> u64 {
        let heartbeat = u64::from(TICKS_PER_HEARTBEAT);
        match (self.votes_withheld_until, self.ticks_until_due()) {
            (Some(_), Some(planned)) if due > u64::from(planned) + heartbeat => heartbeat,
            (Some(_), Some(_)) => due,
            (None, _) | (_, None) => due.min(u64::from(self.config.election_ticks())),
        }
    }
}
