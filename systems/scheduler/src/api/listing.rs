//! The list of jobs, with its filters and pages.
//!
//! A page ends with a cursor, which is the sort key of the next item. Unlike an offset, a cursor stays valid while jobs are added and
//! removed, and a page far down the list costs no more to fetch than the first page.

use super::routes::{Answer, Call, TopicRoute};
use super::views;
use crate::job::{Job, JobId, JobResult, JobState, SKIPPED};
use crate::node::Node;
use crate::state_machine::Reply;
use serde_json::{Value, json};
use std::borrow::Cow;

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/jobs", list)
        .query(&[
            "state", "limit", "whole", "results", "name", "worker", "since_ms", "run", "array", "cursor",
        ])
        .local(),
    TopicRoute::get("/jobs", rows).query(&["state", "name", "run", "array", "cursor"]).local(),
];

/// The default and maximum number of items on a page.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// If the request has the parameter `results`, a page ends early once its jobs have this many bytes of output in total.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// A number by which a list is sorted, and an ID that breaks ties.
type SortKey = (u64, JobId);

/// The page that a request asks for.
pub(super) struct Page {
    pub(super) from: Option<SortKey>,
    limit: usize,
}

impl Page {
    pub(super) fn of(call: &Call) -> Result<Self, Reply> {
        let parse = |cursor: Cow<'_, str>| {
            let key =
                cursor.split_once('-').and_then(|(number, id)| number.parse().ok().zip(JobId::parse(id)));
            key.ok_or_else(|| {
                Reply::error(400, format!("cursor={cursor} is not the \"next\" of an earlier page"))
            })
        };
        let from = call.query().get("cursor").map(parse).transpose()?;
        Ok(Self { from, limit: call.number("limit")?.unwrap_or(LIMIT).min(LIMIT_MAX) })
    }

    /// Returns the items of this page, and the cursor of the next page if there is one.
    /// `output_bytes` returns the amount of output that an item adds to the page.
    pub(super) fn take<T>(
        &self,
        mut items: impl Iterator<Item = (SortKey, T)>,
        output_bytes: impl Fn(&T) -> usize,
    ) -> (Vec<T>, Option<String>) {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < self.limit
            && bytes < OUTPUT_BYTES_MAX
            && let Some((_, item)) = items.next()
        {
            bytes += output_bytes(&item);
            page.push(item);
        }
        (page, items.next().map(|((number, id), _)| format!("{number}-{id}")))
    }
}

/// Returns the parameter `state`, which must be one of `known`.
pub(super) fn state(call: &Call, known: &[&'static str]) -> Result<Option<&'static str>, Reply> {
    let Some(name) = call.query().get("state") else { return Ok(None) };
    let unknown = || Reply::error(400, format!("state={name} is not one of {}", known.join(", ")));
    known.iter().copied().find(|state| *state == name).map(Some).ok_or_else(unknown)
}

/// Whether `name` matches a pattern in which `*` stands for any text.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some_and(|rest| rest.ends_with(last))
}

struct Filter<'a> {
    state: Option<&'static str>,
    name: Option<Cow<'a, str>>,
    worker: Option<Cow<'a, str>>,
    since_ms: u64,
}

impl<'a> Filter<'a> {
    fn of(call: &'a Call) -> Result<Self, Reply> {
        let states = [&JobState::ALL.map(JobState::name)[..], &[SKIPPED]].concat();
        Ok(Self {
            state: state(call, &states)?,
            name: name_pattern(call)?,
            worker: call.query().get("worker"),
            since_ms: call.number("since_ms")?.unwrap_or(0),
        })
    }

    fn allows(&self, job: &Job, node: &Node) -> bool {
        let has_name = |pattern: &str| job.spec.option("name").is_some_and(|name| matches(pattern, name));
        let has_worker = |name: &str| job.worker.is_some_and(|worker| node.members.name(worker) == name);
        job.accepted_ms >= self.since_ms
            && self.state.is_none_or(|state| job.state_name() == state)
            && self.name.as_deref().is_none_or(has_name)
            && self.worker.as_deref().is_none_or(has_worker)
    }
}

/// Returns the parameter `name`. Its length is limited, because it is matched against every item.
pub(super) fn name_pattern(call: &Call) -> Result<Option<Cow<'_, str>>, Reply> {
    const BYTES_MAX: usize = 256;
    match call.query().get("name") {
        Some(name) if name.len() > BYTES_MAX => {
            Err(Reply::error(400, format!("name has over {BYTES_MAX} bytes")))
        }
        name => Ok(name),
    }
}

/// Returns the rows of the front page's table of jobs.
fn rows(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    match list(&call.with_query(&format!("whole=1&limit={}", views::PAGE_JOBS)), node)? {
        Answer::Reply(reply) => Ok(Answer::ok(crate::page::filtered_jobs(&reply.body))),
        other => Ok(other),
    }
}

fn list(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let (node, store) = (&*node, node.store());
    let page = Page::of(call)?;
    let filter = Filter::of(call)?;
    if let Some(why) = node.incomplete_reason(call.now.at) {
        return Err(Reply::error(503, why));
    }
    let allows = |job: &Job| filter.allows(job, node);
    let has_results = call.query().get("results").is_some();
    let bytes = |id: &JobId| {
        let result = store.job(*id).and_then(|job| job.result.as_ref());
        result.filter(|_| has_results).map_or(0, JobResult::text_bytes)
    };
    let first = page.from.map_or(0, |(number, _)| number);
    let ((ids, next), count) = match (call.query().get("run"), call.query().get("array")) {
        (None, None) => {
            let jobs = store.newest_from(page.from).filter(|job| allows(job));
            (page.take(jobs.map(|job| ((job.accepted_index, job.id), job.id)), bytes), store.listed_count())
        }
        (Some(id), None) => {
            let run = JobId::parse(&id).and_then(|id| store.run(id)).ok_or_else(Reply::no_such_run)?;
            let jobs =
                (0..).zip(store.jobs_of(run)).filter(|(position, job)| *position >= first && allows(job));
            (page.take(jobs.map(|(position, job)| ((position, job.id), job.id)), bytes), run.jobs.len())
        }
        (None, Some(id)) => {
            let found = JobId::parse(&id).and_then(|id| store.job(id).zip(store.array(id)));
            let (job, array) = found.ok_or_else(|| Reply::error(404, "there is no such array"))?;
            // An array is a job that runs once for each index. Some elements may not exist as jobs yet. These planned elements are
            // identical except for their index, so the filter is evaluated once for all of them.
            let mut allows_planned = None;
            let keys = array.indexes.iter_from(first).map(|index| (u64::from(index), job.id.element(index)));
            let keys = keys.filter(|(_, id)| match store.job(*id) {
                Some(element) => allows(element),
                None => *allows_planned
                    .get_or_insert_with(|| store.job_or_planned(*id).is_some_and(|it| allows(&it))),
            });
            (page.take(keys.map(|key| (key, key.1)), bytes), array.indexes.count())
        }
        (Some(_), Some(_)) => return Err(Reply::error(400, "run and array cannot be combined")),
    };
    let view = match call.query().get("whole") {
        Some(_) => views::job_details,
        None if has_results => views::job_with_result,
        None => views::job_summary,
    };
    let reasons = node.waiting_reasons(call.now.at);
    let jobs = ids.into_iter().filter_map(|id| store.job_or_planned(id));
    let mut list = json!({"count": count, "next": next});
    list["jobs"] = jobs.map(|job| view(&job, node, &reasons)).collect::<Value>();
    Ok(Answer::ok(list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text() {
        for pattern in ["load.py", "*", "load*", "*.py", "l*d*y", "**load.py"] {
            assert!(matches(pattern, "load.py"), "{pattern}");
        }
        for pattern in ["", "load", "*load", "load.py*y", "l*x*y"] {
            assert!(!matches(pattern, "load.py"), "{pattern}");
        }
    }
}
