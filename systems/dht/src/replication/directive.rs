//! The instructions that the replica gives to the cores. Every core carries them out in the same order.

use bytes::Bytes;
use core::time::Duration;
use dht_data::keyspace::export::ExportId;
use machine::{Instant, WallTime};
use std::collections::VecDeque;

/// A read on a follower sees every write that was acknowledged at least this long before the read arrived.
pub(crate) const STALENESS_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) enum Directive {
    /// Apply committed effects. The cluster's clock, which follows the leader's timestamps in the log entries, has reached `time`.
    Apply { effects: Bytes, time: WallTime },
    /// Remove all data, because a snapshot follows.
    Clear,
    /// On a follower, begin copying the data into a snapshot.
    BeginSnapshot { number: u64, is_urgent: bool },
    /// On a follower, begin computing a checksum of the data, leaving out the keys that expire before `cutoff`.
    BeginCheck { cutoff: WallTime },
    /// Begin an export that includes all earlier entries, and no later one.
    BeginExport(ExportId),
    /// Until this time, the data are recent enough for clients that have sent READONLY. Only the first `cores` cores need to know.
    Fresh { until: Instant, cores: u16 },
    /// Begin to execute the commands of clients as the leader of `term`, and reply at once with `ToReplica::Settled`.
    Lead { term: u64, round: u64 },
    /// Read no more commands, and reply with `ToReplica::Settled` once all earlier commands have been answered.
    Pause { round: u64 },
}

impl Directive {
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Apply { effects, .. } = self { effects.len() } else { 0 }
    }
}

/// The directives that have not been sent to the cores yet.
#[derive(Debug, Default)]
pub(crate) struct Directives {
    queue: VecDeque<Directive>,
    bytes: usize,
    /// The round number of the last `Lead` or `Pause`. A core repeats this number in its `Settled` reply.
    round: u64,
}

impl Directives {
    /// While this many bytes of effects are queued for the cores, a follower accepts no more data from the leader.
    const BYTES_MAX: usize = 64 * 1024 * 1024;

    pub(super) fn push(&mut self, directive: Directive) {
        self.bytes += directive.bytes();
        self.queue.push_back(directive);
    }

    pub(crate) fn begin_export(&mut self, id: ExportId) {
        self.push(Directive::BeginExport(id));
    }

    pub(super) fn next_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= Self::BYTES_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn pop(&mut self) -> Option<Directive> {
        self.queue.pop_front().inspect(|directive| self.bytes -= directive.bytes())
    }
}
