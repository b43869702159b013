//! The responses about named groups of tasks, and about the tasks of each function name.

use super::{id_list, refusal};
use crate::config::ApiCompatibility;
use crate::message::Response;
use crate::tasks::StateName;
use crate::uuid::Uuid;
use serde_json::{Value, json};

/// `GET /names` leaves out the names that sort after this many others, and names with more than this many bytes.
pub(crate) const NAMES_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 255;

/// A group, and the number of its tasks in each state.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupSummary {
    pub name: String,
    /// The largest `group_size` and `group_chunksize` of the group's calls.
    pub size: Option<u64>,
    pub chunksize: Option<u64>,
    pub queued: u64,
    pub running: u64,
    pub completed: u64,
    pub failed: u64,
    pub cancelled: u64,
}

impl GroupSummary {
    /// Adds `count` tasks that are in `state`.
    pub(crate) fn add(&mut self, state: StateName, count: u64) {
        match state {
            StateName::Queued | StateName::Delayed | StateName::Waiting => self.queued += count,
            StateName::Running => self.running += count,
            StateName::Completed => self.completed += count,
            StateName::Failed | StateName::Dead => self.failed += count,
            StateName::Cancelled => self.cancelled += count,
        }
    }

    fn json(&self) -> Value {
        let Self { name, size, chunksize, queued, running, completed, failed, cancelled } = self;
        json!({
            "name": name,
            "size": size,
            "chunksize": chunksize,
            "count": queued + running + completed + failed + cancelled,
            "counts": {
                "queued": queued, "running": running, "completed": completed, "failed": failed, "cancelled": cancelled,
            },
        })
    }
}

/// `GET /groups`.
pub(crate) fn groups<'a>(groups: impl Iterator<Item = &'a GroupSummary>) -> Response {
    let groups: Value = groups.map(GroupSummary::json).collect();
    Response { status: 200, body: format!("{{\"groups\":{groups}}}").into_bytes() }
}

pub(crate) fn is_listed_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
}

/// `GET /names`. The summaries must be sorted by name.
pub(crate) fn names<'a>(names: impl Iterator<Item = &'a GroupSummary>) -> Response {
    let rows = names
        .filter(|each| is_listed_name(&each.name))
        .map(GroupSummary::json)
        .filter(|row| row["count"] != 0);
    let row = |row: Value| json!({"name": row["name"], "count": row["count"], "counts": row["counts"]});
    let names: Value = rows.take(NAMES_MAX).map(row).collect();
    Response { status: 200, body: format!("{{\"names\":{names}}}").into_bytes() }
}

/// `GET /groups/{name}`.
pub(crate) fn group(group: &GroupSummary, page: impl Iterator<Item = Uuid>) -> Response {
    let mut text = group.json().to_string();
    text.pop();
    Response { status: 200, body: format!("{text},\"task_ids\":{}}}", id_list(page)).into_bytes() }
}

/// `DELETE /groups/{name}`, for a group that had `count` tasks.
pub(crate) fn group_forgotten(name: &str, count: u64) -> String {
    json!({"name": name, "count": count}).to_string()
}

pub(crate) fn unknown_group(compatibility: &ApiCompatibility, name: &str) -> Response {
    refusal(compatibility.unknown_status, &format!("there is no group {name}"))
}
