//! Compares the data of the nodes in the background, in order to detect a bug or faulty memory that has made them differ.
//!
//! The leader begins a checksum on all its cores at one moment, and marks that moment with an entry in the Raft log. A follower begins its
//! checksum when it applies the entry. Each node includes its result in the status that it sends to the other nodes, and logs a warning if
//! another node reports a different result.
//!
//! A check is identified by its *cutoff*, which is its start time plus `DURATION_MAX`.

use super::{Directive, Directives, Links, Raft, Reporter};
use crate::log::SEQUENCER;
use crate::membership::member_list::MemberList;
use crate::message::{DhtContext, FromSequencer, Message};
use core::time::Duration;
use machine::{Instant, WallTime};
use std::collections::BTreeSet;

/// A check is abandoned if it takes longer than this. It ignores the keys that expire within this time, because the nodes may remove those
/// keys at different moments during the check.
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Default)]
pub(super) struct Checks {
    interval: Duration,
    cores: u16,
    /// The time of the last check, or of this node's start.
    last_at: Option<Instant>,
    /// The check in progress: its cutoff, the total of the checksums reported so far, and the number of stores that they cover.
    partial: (u64, u64, u16),
    /// The cutoff that identifies the last complete check, and this node's checksum in that check.
    pub(super) result: Option<(u64, u64)>,
    /// The members whose checksum differed from this node's in the last check that both have completed.
    pub(super) different: BTreeSet<u16>,
}

impl Checks {
    pub(super) fn new(interval: Duration, cores: u16) -> Self {
        Self { interval, cores, ..Self::default() }
    }

    pub(super) fn tick(&mut self, raft: &Raft, links: &Links, reporter: &Reporter, cx: &mut impl DhtContext) {
        let last_at = *self.last_at.get_or_insert(cx.now());
        if raft.leadership().is_some_and(|leadership| leadership.are_cores_leading())
            && !self.interval.is_zero()
            && cx.now().since(last_at) >= self.interval
            && raft.member_list().members.len() > 1
        {
            self.last_at = Some(cx.now());
            let cutoff = (cx.wall_time() + DURATION_MAX).micros();
            cx.send_to_core(SEQUENCER, Message::FromSequencer(FromSequencer::BeginCheck(cutoff)));
        }
        self.compare_checksums(raft.member_list(), links, reporter);
    }

    /// Handles a committed entry that marks a check.
    pub(super) fn on_entry(&mut self, cutoff: WallTime, raft: &Raft, queue: &mut Directives, now: Instant) {
        self.last_at = Some(now);
        if raft.leadership().is_none() {
            queue.push(Directive::BeginCheck { cutoff });
        }
    }

    pub(super) fn on_checksum(&mut self, check: u64, sum: u64, reporter: &Reporter) {
        let (current, total, cores) = &mut self.partial;
        if *current != check {
            (*current, *total, *cores) = (check, 0, 0);
        }
        (*total, *cores) = (total.wrapping_add(sum), *cores + 1);
        if *cores == self.cores {
            self.result = Some((check, *total));
            reporter.inform(&format!("the checksum of this node's data is {total:016x}"));
        }
    }

    fn compare_checksums(&mut self, member_list: &MemberList, links: &Links, reporter: &Reporter) {
        let Some((check, ours)) = self.result else { return };
        for member in &member_list.members {
            let checksum = links.status_of(member.node).and_then(|status| status.checksum);
            match checksum.filter(|(theirs, _)| *theirs == check) {
                Some((_, theirs)) if theirs == ours => _ = self.different.remove(&member.node),
                Some(_) if self.different.insert(member.node) => {
                    let sentence = format!(
                        "the data of node {} differ from those of this node: find the node that differs from all others with `dht cluster \
                         status`, keep a copy of its data directory, and let it join again with an empty one",
                        member.node
                    );
                    reporter.warn(&sentence);
                }
                Some(_) | None => {}
            }
        }
    }
}
