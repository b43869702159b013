//! Tracks whether this node leads its shard, follows a leader or has none, and for how many ticks (of 100 ms).

use crate::replication::Raft;
use core::time::Duration;

/// A follower normally learns about the other shards from its leader. After this many ticks (of 100 ms) without a leader, the follower
/// contacts the other shards itself.
const LEADERLESS_TICKS: u64 = 10;
/// A shard without keys counts as abandoned if it has had no leader for this many ticks (of 100 ms), plus [`ABANDONED_ELECTIONS`] election
/// timeouts.
const ABANDONED_TICKS: u64 = 30;
const ABANDONED_ELECTIONS: u32 = 8;

#[derive(Debug, Default)]
pub(in crate::replication) struct Role {
    ticks: u64,
    leads_in: Option<u64>,
    /// The tick at which `leads_in` last changed.
    since: u64,
    leaderless_ticks: u64,
    /// The number of ticks without a leader after which a shard without keys counts as abandoned.
    pub(super) abandoned_ticks: u64,
}

impl Role {
    pub(super) fn new(election_timeout: Duration) -> Self {
        let elections = (election_timeout * ABANDONED_ELECTIONS).div_duration_f64(peers::TICK) as u64;
        Self { abandoned_ticks: ABANDONED_TICKS + elections, ..Self::default() }
    }

    pub(super) fn tick(&mut self, is_leaderless: bool) {
        self.leaderless_ticks = if is_leaderless { self.leaderless_ticks + 1 } else { 0 };
        self.ticks += 1;
    }

    /// Returns the current tick.
    pub(crate) fn now(&self) -> u64 {
        self.ticks
    }

    /// Returns whether this node has gained or lost the leadership.
    #[inline]
    pub(super) fn update(&mut self, raft: &Raft) -> bool {
        let leads_in = raft.active_leadership().and_then(|leadership| {
            let has_begun = self.leads_in == Some(leadership.term) || leadership.is_settled();
            has_begun.then_some(leadership.term)
        });
        let has_changed = core::mem::replace(&mut self.leads_in, leads_in) != leads_in;
        if has_changed {
            self.since = self.ticks;
        }
        has_changed
    }

    /// Returns the term in which this node acts as its shard's leader towards other shards.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        self.leads_in
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leads_in.is_some()
    }

    pub(super) fn has_led_for(&self, ticks: u64) -> bool {
        self.is_leader() && self.ticks >= self.since + ticks
    }

    /// Whether this node gets the states of other shards directly from those shards, instead of from its own leader.
    pub(super) fn contacts_shards(&self, raft: &Raft) -> bool {
        self.leads_in.is_some() || raft.member_list().is_empty() || self.is_leaderless()
    }

    pub(super) fn is_leaderless(&self) -> bool {
        self.leaderless_ticks >= LEADERLESS_TICKS
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.leaderless_ticks >= self.abandoned_ticks
    }
}
