//! Turns the shared store's rows into the responses for a task's status, the listings and the summary.

use crate::api::arguments;
use crate::api::groups::GROUPS_MAX;
use crate::api::responses::{self, GroupSummary, TaskView, ok};
use crate::config::{Config, Mode};
use crate::dispatch::Dispatcher;
use crate::message::Response;
use crate::shared_store::{Description, Listing, Pages, Reply, Status, Totals, WorkerList};
use crate::tasks::StateName;
use crate::uuid::Uuid;
use machine::CoreId;
use std::collections::BTreeMap;

fn view<'a>(description: &'a Description, inputs: &'a [Uuid]) -> Option<TaskView<'a>> {
    let Description { ref task, function_id, ref function, attempts, ref group, now, delayed_until, .. } =
        *description;
    let group = group.as_deref();
    Some(TaskView {
        id: task.id,
        function_id,
        function,
        state: task.state()?,
        attempts,
        retried: description.retried,
        last_error: Some(&description.last_error),
        times: task.times,
        now,
        delayed_until,
        group,
        inputs,
    })
}

pub(super) fn status(id: Uuid, reply: Reply, local_problem: Option<String>, config: &Config) -> Response {
    let Status { description, inputs, waiting_for, missing } = Status::read(reply, local_problem);
    match view(&description, &inputs) {
        Some(task) => responses::status(&config.compatibility, &task, &waiting_for, missing),
        None => responses::unknown_task(&config.compatibility, id),
    }
}

pub(super) fn arguments(id: Uuid, mut reply: Reply, config: &Config) -> Response {
    let word = reply.text();
    match StateName::ALL.into_iter().find(|state| state.word() == word) {
        Some(state) => arguments::response(state, &reply.bytes()),
        None => responses::unknown_task(&config.compatibility, id),
    }
}

pub(super) fn listing(pages: Pages, config: &Config) -> Response {
    let rows = pages.rows.into_iter();
    match pages.listing {
        Listing::Tasks(_) => {
            let tasks = rows.filter_map(|row| {
                let mut text = String::new();
                responses::write_task(&config.compatibility, &view(&row.into(), &[])?, &mut text);
                Some(text)
            });
            ok(responses::tasks(pages.count, &tasks.collect::<Vec<_>>().join(",")))
        }
        Listing::Groups(_) => responses::groups(by_name(rows).values().take(GROUPS_MAX)),
        Listing::Names => responses::names(by_name(rows).values()),
        Listing::Functions => {
            let functions: BTreeMap<_, _> = rows.map(|mut row| (row.id(), row)).collect();
            ok(responses::function_list(
                functions.into_iter().map(|(id, mut row)| (id, row.text(), row.optional_number())),
            ))
        }
    }
}

fn by_name(rows: impl Iterator<Item = Reply>) -> BTreeMap<String, GroupSummary> {
    rows.map(group_summary).map(|group| (group.name.clone(), group)).collect()
}

fn group_summary(mut row: Reply) -> GroupSummary {
    let mut group = GroupSummary {
        name: row.text(),
        size: row.optional_number(),
        chunksize: row.optional_number(),
        ..GroupSummary::default()
    };
    for (state, count) in StateName::ALL.into_iter().zip(row.list().each(Reply::number)) {
        group.add(state, count);
    }
    group
}

pub(super) fn group(name: &str, mut reply: Reply, config: &Config) -> Response {
    match &*reply.text() {
        "ok" => responses::group(&group_summary(reply.list()), reply.ids().into_iter()),
        _ => responses::unknown_group(&config.compatibility, name),
    }
}

/// Describes this core's workers for the other cores and services.
pub(super) fn worker_list(dispatcher: &Dispatcher, mode: Mode, core: CoreId) -> WorkerList {
    let workers = dispatcher.workers().map(|(worker, info)| {
        let mut entry = String::new();
        responses::write_worker(mode, core, worker, info, &mut entry);
        (info.id.to_string(), (info.slots, entry))
    });
    let missing = dispatcher.missing_worker().map(|why| serde_json::Value::from(why).to_string());
    WorkerList { workers: workers.collect(), missing: missing.into_iter().collect() }
}

pub(super) fn workers(worker_list: &WorkerList) -> Response {
    let entries: Vec<&str> = worker_list.workers.values().map(|(_, entry)| entry.as_str()).collect();
    ok(responses::workers(&entries.join(","), &worker_list.missing.join(",")))
}

pub(super) fn summary(worker_list: &WorkerList, totals: Totals, config: &Config, cores: u16) -> Response {
    let [accepted, completed, failed, cancelled, dead, ..] = totals.counters;
    let [ready, delayed, waiting, running, ..] = totals.states;
    let sums = [
        accepted,
        ready + delayed + waiting,
        running,
        completed,
        failed + cancelled + dead,
        worker_list.workers.len() as u64,
        worker_list.workers.values().map(|(slots, _)| u64::from(*slots)).sum(),
        totals.task_bytes,
        totals.result_bytes,
        cancelled,
    ];
    ok(responses::summary(config.mode, cores, totals.functions as usize, sums))
}
