//! Lets core 0 answer monitoring commands without waking the idle cores.
//!
//! The answers of a core without stores and clients change only when it handles an event. Core 0 keeps such answers, and the idle core
//! withdraws them before its next event. With causal delivery, the withdrawal reaches core 0 before any request that depends on the event.
//!
//! Nothing waits for a broadcast such as the end of a snapshot, so a client may learn of it before an idle core does. The next query
//! therefore asks all cores, and arrives after the broadcast.

use crate::message::{DhtContext, Message, QueryResult, Stamp};
use crate::stats::runtime_stats::RuntimeStats;
use dht_data::commands::server_command::Query;
use machine::{CoreId, Metrics, RuntimeRequests, Ticket};
use std::collections::{BTreeMap, VecDeque};

/// Core 0 keeps a core's answers to this many different queries, and then forgets the oldest.
const ANSWERS_MAX: usize = 16;

/// Tracks the events of a core, except for monitoring queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// This turn has had an event, so its end may still change the answers.
    Busy,
    Quiet,
    /// Core 0 keeps answers of this core.
    Cached,
}

impl Activity {
    #[inline]
    pub(super) fn begin_event(&mut self, cx: &mut impl DhtContext) {
        if core::mem::replace(self, Self::Busy) == Self::Cached {
            withdraw_answers(cx);
        }
    }

    #[inline]
    pub(super) fn end_turn(&mut self) {
        if *self == Self::Busy {
            *self = Self::Quiet;
        }
    }
}

#[cold]
fn withdraw_answers(cx: &mut impl DhtContext) {
    cx.send_to_core(CoreId(0), Message::AnswersOutdated);
}

/// The answers that core 0 keeps.
#[derive(Debug, Default)]
pub(super) struct IdleAnswers {
    by_core: BTreeMap<CoreId, VecDeque<(Query, QueryResult, Stamp)>>,
    /// The runtime's counters of the other cores at the last complete collection.
    runtime: RuntimeStats,
    /// All other cores have been idle since that collection began.
    is_runtime_current: bool,
    /// A broadcast that changes the answers may still be on its way to the idle cores.
    pub(super) may_be_outdated: bool,
}

impl IdleAnswers {
    pub(super) fn get(&self, core: CoreId, query: &Query) -> Option<(QueryResult, Stamp)> {
        let (_, result, stamp) = self.by_core.get(&core)?.iter().find(|(known, ..)| known == query)?;
        Some((result.clone(), *stamp))
    }

    pub(super) fn insert(&mut self, core: CoreId, query: &Query, mut result: QueryResult, stamp: Stamp) {
        if let QueryResult::Stats(stats) = &mut result {
            stats.drop_unused_counters();
        }
        let answers = self.by_core.entry(core).or_default();
        answers.retain(|(known, ..)| known != query);
        answers.truncate(ANSWERS_MAX - 1);
        answers.push_front((query.clone(), result, stamp));
    }

    pub(super) fn forget(&mut self, core: CoreId) {
        self.by_core.remove(&core);
        self.is_runtime_current = false;
    }

    /// Begins to collect the runtime's counters. The previous collection must have ended.
    pub(super) fn collect_runtime(&mut self, ticket: Ticket, cx: &mut impl DhtContext) {
        if self.is_runtime_current {
            cx.runtime_requests().collect_first_core_metrics(ticket);
        } else {
            self.is_runtime_current = self.by_core.len() + 1 == usize::from(cx.shard().cores);
            cx.collect_metrics(ticket);
        }
    }

    /// Returns the counters of all cores, given the result of a collection.
    pub(super) fn complete_runtime(&mut self, collected: &[Metrics]) -> RuntimeStats {
        let (first, others) = collected.split_at(1);
        if !others.is_empty() {
            self.runtime = RuntimeStats::read(others);
            // A core that has not answered in time has no metrics.
            self.is_runtime_current &= others.iter().all(|core| !core.entries().is_empty());
        }
        RuntimeStats::read(first).with_other_cores(&self.runtime)
    }
}
