//! Each core's dispatcher publishes a list of its workers in the shared store, so that any service can list all workers and explain why a
//! task waits.

use super::script::Reply;
use crate::dispatch::protocol::VERSION;
use crate::summary::Summary;
use crate::worker_kinds::{Needs, WorkerKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct WorkerList {
    /// Maps each worker's ID to its number of slots and its entry in the response to `GET /workers`.
    pub workers: BTreeMap<String, (u32, String)>,
    /// The reasons why local workers are not running.
    pub missing: Vec<String>,
}

impl From<Reply> for WorkerList {
    /// Merges the lists of all dispatchers. A worker that has failed over may appear in both its old and its new dispatcher's list, but the
    /// merged list contains it only once.
    fn from(reply: Reply) -> Self {
        let mut all = Self::default();
        for worker_list in
            reply.each(Reply::bytes).filter_map(|json| serde_json::from_slice::<Self>(&json).ok())
        {
            all.workers.extend(worker_list.workers);
            all.missing.extend(worker_list.missing);
        }
        all
    }
}

/// A `WorkerKind` as the store's Lua script reads it.
#[derive(Serialize, Deserialize)]
struct Kind {
    /// The protocol version. A service of release 0.1.6 gives a task only to a kind whose level is at least that of the task's route.
    level: u16,
    python: String,
    labels: Vec<String>,
}

pub(super) fn encode_kinds<'a>(kinds: impl Iterator<Item = &'a WorkerKind>) -> String {
    let kinds = kinds.cloned().map(|WorkerKind { python, labels }| Kind { level: VERSION, python, labels });
    serde_json::to_string(&kinds.collect::<Vec<_>>()).unwrap_or_default()
}

/// Reads a *route* (the protocol version, Python version and label that a task needs) and the kinds of all workers. If
/// no worker meets those needs, returns the route and the reason.
pub(super) fn explain_route(mut reply: Reply) -> Option<(String, String)> {
    let route = reply.text();
    explain(&route, &read_kinds(reply.list())).map(|why| (route, why))
}

/// Reads the result of `take_summary` in `lua/summary.lua`. The summary is empty if none was due.
pub(super) fn read_summary(mut reply: Reply) -> Summary {
    let mut summary = Summary { evicted: reply.number(), ..Summary::default() };
    let kinds = read_kinds(reply.list());
    for mut row in reply.list().each(Reply::list) {
        if let Some(why) = explain(&row.text(), &kinds) {
            summary.add_unserved(why, row.number());
        }
    }
    summary
}

fn read_kinds(reply: Reply) -> Vec<WorkerKind> {
    let lists = reply.each(Reply::bytes).filter_map(|json| serde_json::from_slice::<Vec<Kind>>(&json).ok());
    lists.flatten().map(|Kind { python, labels, .. }| WorkerKind { python, labels }).collect()
}

fn explain(route: &str, kinds: &[WorkerKind]) -> Option<String> {
    let (_level, python, label): (u16, String, String) = serde_json::from_str(route).ok()?;
    let [python, queue] = [&python, &label].map(|text| (!text.is_empty()).then_some(text.as_str()));
    Needs { python, queue }.explain(kinds)
}
