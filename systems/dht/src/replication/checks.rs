//! Compares the data of the nodes in the background, in order to detect a bug or faulty memory that has made them differ.
//!
//! The leader begins a checksum on all its cores at one moment, and marks that moment with an entry in the Raft log. A follower begins its
//! checksum when it applies the entry. Each node includes its result in the status that it sends to the other nodes, and logs a warning if
//! another node reports a different result.
//!
//! A check is identified by its *cutoff*, which is its start time plus `DURATION_MAX`.

use super::Replica;
use crate::log::SEQUENCER;
use crate::log::replicated;
use crate::message::{DhtContext, FromSequencer, Message};
use crate::replication::directive::Directive;
use core::time::Duration;
use machine::{Instant, WallTime};
use std::collections::BTreeSet;

/// A check is abandoned if it takes longer than this. It ignores the keys that expire within this time, because the nodes may remove those
/// keys at different moments during the check.
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The time of the last check, or of this node's start.
    last_at: Option<Instant>,
    /// The check in progress: its cutoff, the total of the checksums reported so far, and the number of stores that they cover.
    partial: (u64, u64, u16),
    /// The cutoff that identifies the last complete check, and this node's checksum in that check.
    pub(super) result: Option<(u64, u64)>,
    /// The members whose checksum differed from this node's in the last check that both have completed.
    pub(super) different: BTreeSet<u16>,
}

impl Replica {
    pub(super) fn tick_checks(&mut self, cx: &mut impl DhtContext) {
        let last_at = *self.checks.last_at.get_or_insert(cx.now());
        let interval = self.config.check_interval;
        let is_leading = self
            .leadership
            .as_ref()
            .is_some_and(|leadership| leadership.is_settled(self.cores) && leadership.handover.is_none());
        if is_leading
            && !interval.is_zero()
            && cx.now().since(last_at) >= interval
            && self.member_list().members.len() > 1
        {
            self.checks.last_at = Some(cx.now());
            cx.send_to_core(
                SEQUENCER,
                Message::FromSequencer(FromSequencer::BeginCheck((cx.wall_time() + DURATION_MAX).micros())),
            );
        }
        self.compare_checksums();
    }

    /// Proposes the entry that marks the start of the leader's checksum. If that is not possible now, no other node computes a checksum for
    /// this check, so the leader's result is never compared.
    pub(crate) fn on_check_point(&mut self, cutoff: WallTime, term: u64, cx: &mut impl DhtContext) {
        self.has_work = true;
        if self.has_ended
            || self
                .leadership
                .as_ref()
                .is_none_or(|leadership| leadership.term != term || leadership.is_behind())
        {
            return;
        }
        self.propose_records(true, cx);
        if self.leadership.as_ref().is_some_and(|leadership| leadership.has_proposed_all())
            && self.group.term() == term
        {
            let _ = self.group.propose(cx.now(), replicated::check_entry(cx.wall_time(), cutoff));
        }
    }

    /// Handles a committed entry that marks a check.
    pub(super) fn on_check_entry(&mut self, cutoff: WallTime, now: Instant) {
        self.checks.last_at = Some(now);
        if self.leadership.is_none() {
            self.directives.push(Directive::BeginCheck { cutoff });
        }
    }

    pub(super) fn on_checksum(&mut self, check: u64, sum: u64) {
        let (current, total, cores) = &mut self.checks.partial;
        if *current != check {
            (*current, *total, *cores) = (check, 0, 0);
        }
        (*total, *cores) = (total.wrapping_add(sum), *cores + 1);
        if *cores == self.cores {
            let total = *total;
            self.checks.result = Some((check, total));
            self.inform(&format!("the checksum of this node's data is {total:016x}"));
        }
    }

    fn compare_checksums(&mut self) {
        let Some((check, ours)) = self.checks.result else { return };
        for member in &self.entries.membership.checkpoint.member_list.members {
            match self
                .links
                .status_of(member.node)
                .and_then(|status| status.checksum)
                .filter(|(theirs, _)| *theirs == check)
            {
                Some((_, theirs)) if theirs == ours => _ = self.checks.different.remove(&member.node),
                Some(_) if self.checks.different.insert(member.node) => {
                    let sentence = format!(
                        "the data of node {} differ from those of this node: find the node that differs from all others with `dht cluster \
                         status`, keep a copy of its data directory, and let it join again with an empty one",
                        member.node
                    );
                    self.warn.inspect(|warn| warn(&sentence));
                }
                Some(_) | None => {}
            }
        }
    }
}
