//! The summary in the operator's log, once a minute, of tasks that no worker can run and of results that were evicted early.
//!
//! With the embedded store, each core sends its part to core 0 at the same times, and core 0 logs the sum. A core that has neither queued
//! tasks nor evictions sets no timer. With a shared store, `shared_store/lua/summary.lua` gives the whole summary to one service.

use crate::failure_log::{FailureLog, one_line};
use crate::message::{Cx, Message};
use crate::persistence::Store;
use crate::tasks::TaskState;
use crate::worker_kinds::Needs;
use core::cmp::Reverse;
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::BTreeMap;

const INTERVAL: Duration = Duration::from_secs(60);

/// Core 0 waits this long for the other parts after the first one has arrived.
const GATHERING: Duration = Duration::from_secs(1);

/// A summary has a line for each of this many reasons, and one more line for all other reasons.
const REASONS_MAX: usize = 10;

/// A core's part has at most this many reasons, which bounds the size of its message.
const PART_REASONS_MAX: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The numbers of ready tasks that no connected worker can run, by the reason. The empty reason stands for omitted ones.
    pub unserved: BTreeMap<String, u64>,
    /// The number of results that were evicted before the end of their TTL.
    pub evicted: u64,
}

impl Summary {
    pub(crate) fn add_unserved(&mut self, reason: String, count: u64) {
        if count > 0 {
            *self.unserved.entry(reason).or_default() += count;
        }
    }

    /// Returns the `reasons_max` reasons with the most tasks, followed by the empty reason with all other tasks, if there are any.
    fn largest(mut self, reasons_max: usize) -> Vec<(String, u64)> {
        let mut others = self.unserved.remove("").unwrap_or(0);
        let mut reasons = Vec::from_iter(self.unserved);
        reasons.sort_by_key(|(_, count)| Reverse(*count));
        others += reasons.drain(reasons_max.min(reasons.len())..).map(|(_, count)| count).sum::<u64>();
        reasons.extend((others > 0).then(|| (String::new(), others)));
        reasons
    }

    pub(crate) fn log(self, FailureLog(log): FailureLog) {
        if self.evicted > 0 {
            log(&format!(
                "{} evicted in the last minute, before the end of --result-ttl: to keep results longer, raise --results-max, \
                 --bytes-max or --data-bytes-max, or the memory of a shared store",
                counted(self.evicted, "result was", "results were")
            ));
        }
        for (reason, count) in self.largest(REASONS_MAX) {
            let tasks = counted(count, "task is", "tasks are");
            if reason.is_empty() {
                log(&format!("{tasks} waiting for other kinds of workers"));
            } else {
                log(&format!("{tasks} waiting, because {}", one_line(&reason)));
            }
        }
    }
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// One core's share in the summaries of the embedded store.
#[derive(Debug, Default)]
pub(crate) struct Summaries {
    send_at: Option<Instant>,
    /// On core 0, the sum of the parts that have arrived, and when to log it.
    gathered: Option<(Summary, Instant)>,
}

impl Summaries {
    /// Sends this core's part and logs the sum, if they are due. Returns when to call this again.
    pub(crate) fn poll(&mut self, store: &mut Store, cx: &mut impl Cx) -> Option<Instant> {
        let now = cx.now();
        if self.send_at.take_if(|at| *at <= now).is_some() {
            let evicted = core::mem::take(&mut store.tasks.evicted);
            let unserved = unserved_tasks(store).largest(PART_REASONS_MAX);
            if evicted > 0 || !unserved.is_empty() {
                cx.send_to_core(CoreId(0), Message::SummaryPart { unserved, evicted });
            }
        }
        if self.send_at.is_none() && (store.tasks.evicted > 0 || store.tasks.queued().ready > 0) {
            let interval = machine::time::nanos(INTERVAL);
            self.send_at = Some(Instant::from_nanos((now.nanos() / interval + 1) * interval));
        }
        if let Some((summary, _)) = self.gathered.take_if(|(_, at)| *at <= now) {
            summary.log(store.failure_log);
        }
        self.send_at.into_iter().chain(self.gathered.as_ref().map(|(_, at)| *at)).min()
    }

    pub(crate) fn on_part<'a>(
        &mut self,
        unserved: impl Iterator<Item = (&'a str, u64)>,
        evicted: u64,
        now: Instant,
    ) {
        let (summary, _) = self.gathered.get_or_insert_with(|| (Summary::default(), now + GATHERING));
        summary.evicted += evicted;
        unserved.for_each(|(reason, count)| summary.add_unserved(reason.to_owned(), count));
    }
}

/// Counts this core's queued tasks that no connected worker can run.
fn unserved_tasks(store: &mut Store) -> Summary {
    let Store { tasks, functions, worker_kinds, .. } = store;
    let mut summary = Summary::default();
    // This visits only one task of each function, and usually saves the scan of all tasks.
    let found =
        tasks.skip_to(|call| worker_kinds.explain(Needs::new(functions.get(call.function))).is_some());
    tasks.end_passes();
    if found.is_none() {
        return summary;
    }
    let mut counts = BTreeMap::new();
    for (task, _) in tasks.iter().filter(|(_, state)| *state == TaskState::Queued) {
        let needs = Needs::new(functions.get(task.call.function));
        counts.entry(task.call.function).or_insert((needs, 0)).1 += 1;
    }
    for (needs, count) in counts.into_values() {
        if let Some(reason) = worker_kinds.explain(needs) {
            summary.add_unserved(one_line(&reason), count);
        }
    }
    summary
}
