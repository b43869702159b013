//! The metrics of one core.
//!
//! With a shared store, such as Redis, each core counts the changes that it has made, and core 0 reports the sizes of the
//! whole store.

use crate::api::Api;
use crate::dispatch::Dispatcher;
use crate::persistence::Store;
use crate::shared_store::Totals;
use crate::tasks::Counts;
use machine::{CoreId, Metrics};

/// The contents of a store.
#[derive(Debug, Default)]
struct Sizes {
    ready: usize,
    delayed: usize,
    held: usize,
    running: usize,
    tasks: usize,
    task_bytes: usize,
    result_bytes: usize,
    functions: usize,
    data_bytes: usize,
}

impl From<&Store> for Sizes {
    fn from(store: &Store) -> Self {
        let queued = store.tasks.queued_by_state();
        Self {
            ready: queued.ready,
            delayed: queued.delayed,
            held: store.tasks.held(),
            running: queued.leased,
            tasks: store.tasks.len(),
            task_bytes: store.tasks.bytes().open,
            result_bytes: store.tasks.bytes().ended,
            functions: store.functions.len(),
            data_bytes: store.data.bytes(),
        }
    }
}

impl From<Totals> for Sizes {
    fn from(totals: Totals) -> Self {
        let states = totals.states.map(|count| count as usize);
        let [ready, delayed, held, running, ..] = states;
        Self {
            ready,
            delayed,
            held,
            running,
            tasks: states.iter().sum(),
            task_bytes: totals.task_bytes as usize,
            result_bytes: totals.result_bytes as usize,
            functions: totals.functions as usize,
            data_bytes: totals.data_bytes as usize,
        }
    }
}

pub(crate) fn write(core: CoreId, api: &Api, dispatcher: &Dispatcher, into: &mut Metrics) {
    let store = &dispatcher.store;
    let (counts, sizes) = match &api.shared {
        None => (store.tasks.counts(), Sizes::from(store)),
        Some(shared) if core == CoreId(0) => (shared.store.counts(), shared.store.totals().into()),
        Some(shared) => (shared.store.counts(), Sizes::default()),
    };
    write_counts(counts, into);
    api.shared.as_ref().map_or(&store.by_name, |shared| shared.store.counts_by_name()).write(into);
    into.counter("faas_logged_bytes_total", "bytes appended to the log", store.log.appended_bytes);
    into.gauge("faas_tasks_ready", "tasks waiting for a slot", sizes.ready as i64);
    into.gauge("faas_tasks_delayed", "tasks waiting for their start time or a retry", sizes.delayed as i64);
    into.gauge(
        "faas_tasks_held",
        "tasks waiting for an input, a concurrency limit or a rate limit",
        sizes.held as i64,
    );
    into.gauge("faas_tasks_running", "tasks running in a slot", sizes.running as i64);
    into.gauge(
        "faas_tasks_slow",
        "tasks running for longer than --slow-task-time",
        dispatcher.slow_tasks() as i64,
    );
    into.gauge("faas_tasks", "stored tasks, including ended ones", sizes.tasks as i64);
    into.gauge("faas_bytes", "bytes of payloads and results", (sizes.task_bytes + sizes.result_bytes) as i64);
    into.gauge("faas_task_bytes", "bytes used by queued and running tasks", sizes.task_bytes as i64);
    into.gauge("faas_result_bytes", "bytes used by ended tasks and their results", sizes.result_bytes as i64);
    into.gauge("faas_waiting", "clients waiting for a result", api.waiting() as i64);
    into.gauge(
        "faas_promises",
        "responses waiting for the log to be flushed to disk",
        store.log.waiting() as i64,
    );
    let is_disconnected = api.shared.as_ref().is_some_and(|shared| !shared.store.redis().is_connected());
    into.gauge(
        "faas_store_disconnected",
        "1 while the shared store is unreachable",
        i64::from(is_disconnected),
    );
    into.gauge("faas_workers", "workers connected", dispatcher.workers().count() as i64);
    let slots = dispatcher.workers().map(|(_, info)| i64::from(info.slots)).sum();
    into.gauge("faas_slots", "total slots of connected workers", slots);
    if core == CoreId(0) {
        into.gauge("faas_functions", "functions registered", sizes.functions as i64);
        into.gauge("faas_data_bytes", "bytes of large arguments and results", sizes.data_bytes as i64);
        into.gauge(
            "faas_data_memory_bytes",
            "bytes of large arguments and results held in memory",
            store.data.memory_bytes() as i64,
        );
    }
}

fn write_counts(counts: Counts, into: &mut Metrics) {
    into.counter("faas_tasks_accepted_total", "tasks accepted", counts.accepted);
    into.counter("faas_tasks_ended_total{how=\"completed\"}", "ended tasks, by outcome", counts.completed);
    into.counter("faas_tasks_ended_total{how=\"failed\"}", "ended tasks, by outcome", counts.failed);
    into.counter("faas_tasks_ended_total{how=\"cancelled\"}", "ended tasks, by outcome", counts.cancelled);
    into.counter("faas_tasks_ended_total{how=\"dead\"}", "ended tasks, by outcome", counts.dead);
    into.counter("faas_attempts_lost_total", "attempts whose worker or slot was lost", counts.lost);
    into.counter("faas_retries_total", "attempts that raised an exception and were retried", counts.retried);
    into.counter(
        "faas_results_late_total",
        "results that arrived after their attempt had ended",
        counts.late,
    );
    into.counter(
        "faas_tasks_forgotten_total",
        "results evicted because they expired or a limit was reached",
        counts.expired,
    );
}
