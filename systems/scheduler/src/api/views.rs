//! Jobs and nodes as JSON.

use crate::job::secrets::SEALED;
use crate::job::{Job, JobEvent, JobResult, Restriction};
use crate::members::member::{Members, NodeKind};
use crate::node::{MemberStatus, Node, WaitingReasons};
use data_encoding::BASE64;
use machine::Instant;
use serde_json::{Value, json};

/// The number of jobs on a node's page.
pub(super) const PAGE_JOBS: usize = 50;

pub(super) fn job_summary(job: &Job, node: &Node, reasons: &WaitingReasons<'_>) -> Value {
    let array = node.store().array(job.id).map(|array| {
        json!({"indexes": array.indexes, "count": array.indexes.count(), "states": array.states(job)})
    });
    json!({
        "id": job.id.to_string(),
        "name": job.spec.option("name"),
        "state": job.state_name(),
        "why": job.skip_cause(),
        "run": node.store().array_or_self(job).run().map(|run| run.to_string()),
        "array": array,
        "index": job.element().map(|(_, index)| index),
        "attempt": job.attempt,
        "worker": worker(job.worker, &node.members),
        "waits": reasons.of(job),
        "key": job.key,
        "accepted_at": job.accepted_ms,
        "started_at": job.started_ms(),
        "ended_at": (job.ended_ms > 0).then_some(job.ended_ms),
        "exit": job.result.as_ref().map(|result| result.exit),
        "took_ms": job.result.as_ref().map(|result| result.took_ms),
    })
}

pub(super) fn job_with_result(job: &Job, node: &Node, reasons: &WaitingReasons<'_>) -> Value {
    let mut summary = job_summary(job, node, reasons);
    summary["result"] = job.result.as_ref().map(job_result).into();
    summary
}

/// Returns a job's summary together with the IDs of its prerequisites.
pub(super) fn job_with_prerequisites(job: &Job, node: &Node, reasons: &WaitingReasons<'_>) -> Value {
    let mut summary = job_summary(job, node, reasons);
    for (field, is_any) in [("after", false), ("after_any", true)] {
        let listed = job.prerequisites().filter(|each| each.is_any == is_any);
        summary[field] = listed.map(|each| each.id.to_string()).collect();
    }
    summary
}

/// Returns a job's summary together with its program, history and result.
pub(super) fn job_details(job: &Job, node: &Node, reasons: &WaitingReasons<'_>) -> Value {
    let history: Vec<Value> = job.history.iter().map(|each| event(each, &node.members)).collect();
    let late = job.late_results().map(|late| {
        let worker = worker(Some(late.worker), &node.members);
        json!({"attempt": late.attempt, "worker": worker, "result": job_result(&late.result)})
    });
    let spec = &node.store().array_or_self(job).spec;
    let number = |name: &str| spec.option(name).and_then(|text| text.parse::<u64>().ok());
    let options = spec.options();
    let more = json!({
        "grace_s": options.grace().as_secs_f64(),
        "labels": options.labels,
        "directory": options.directory,
        "user": options.user,
        "keep_output": options.keep_output,
        "soft_limits": options.soft_limits,
        "like_cron": spec.is_imported(),
        "secrets": options.secrets,
        "notify": options.notify.as_deref().map(|notify| if notify.starts_with(SEALED) { "***" } else { notify }),
        "history": history,
        "result": job.result.as_ref().map(job_result),
        "late": late.collect::<Vec<Value>>(),
        "files": super::files::summary(job, node.store()),
        "program": spec.program,
        "interpreter": spec.interpreter.join(" "),
        "args": spec.args,
        "timeout_s": spec.time_limit().map(|limit| limit.as_secs_f64()),
        "cpu": spec.has(Restriction::Cpu).then_some(spec.cpu_milli as f64 / 1000.0),
        "memory_mb": spec.has(Restriction::Memory).then_some(spec.memory_mb),
        "private_directory": spec.has(Restriction::PrivateDirectory),
        "at_most_once": spec.at_most_once,
        "retries": number("retries").unwrap_or(0),
        "retry_delay_s": number("retry_delay_ms").map(|delay_ms| delay_ms as f64 / 1000.0),
    });
    let mut details = job_with_prerequisites(job, node, reasons);
    if let (Value::Object(details), Value::Object(more)) = (&mut details, more) {
        details.extend(more);
    }
    details
}

/// Formats a result. Invalid UTF-8 in the output is replaced with U+FFFD, and the exact bytes are then added as base64.
pub(super) fn job_result(result: &JobResult) -> Value {
    let (stdout, stderr) = (result.stdout_bytes(), result.stderr_bytes());
    json!({
        "exit": result.exit,
        "stdout": String::from_utf8_lossy(&stdout),
        "stderr": String::from_utf8_lossy(&stderr),
        "stdout_base64": base64_unless_text(&stdout),
        "stderr_base64": base64_unless_text(&stderr),
        "signal": result.signal,
        "why": result.why,
        "note": result.note,
        "stdout_left_out": result.stdout_left_out,
        "stderr_left_out": result.stderr_left_out,
        "took_ms": result.took_ms,
    })
}

pub(super) fn base64_unless_text(bytes: &[u8]) -> Option<String> {
    core::str::from_utf8(bytes).is_err().then(|| BASE64.encode(bytes))
}

fn event(event: &JobEvent, members: &Members) -> Value {
    json!({
        "index": event.index,
        "what": event.what,
        "at": event.at_ms,
        "why": event.why,
        "attempt": event.attempt,
        "worker": worker(event.worker, members),
    })
}

fn worker(number: Option<u16>, members: &Members) -> Value {
    number.map_or(Value::Null, |number| members.name(number).into())
}

/// Returns this node's view of all nodes.
pub(super) fn nodes(node: &Node, now: Instant) -> Value {
    let nodes: Vec<Value> = node.members(now).map(|status| member(&status, node, now)).collect();
    json!({"nodes": nodes, "asked": node.me.name, "term": node.raft.term(), "version": node.member_list().version})
}

fn member(status: &MemberStatus<'_>, node: &Node, now: Instant) -> Value {
    let role = match status.member.kind {
        _ if node.raft.leader() == Some(status.member.node) => "leader",
        NodeKind::Server => "worker",
        NodeKind::Log => "log",
    };
    let percent = |thousandths: u64| thousandths as f64 / 10.0;
    let heartbeat = status.heartbeat.as_deref();
    let resources = heartbeat.map(|it| it.resources);
    json!({
        "id": status.member.name,
        "address": status.member.http.to_string(),
        "role": role,
        "state": status.state,
        "joined": node.member_list().joined().any(|id| id == status.member.node),
        "waits": node.member_progress(status.member.node, now),
        "pid": heartbeat.map(|it| it.pid),
        "cpu": resources.map(|it| percent(it.cpu_used)),
        "memory": resources.map(|it| percent(it.memory_used)),
        "pressure": resources.map(|it| percent(it.pressure)),
        "memory_limit": resources.map(|it| it.memory_limit()),
        "room": resources.map(|it| json!({"cpu": it.cpu_milli as f64 / 1000.0, "memory_mb": it.memory_mb})),
        "labels": labels(status.member.node, node),
        "holds": heartbeat.map_or(0, |it| it.attempts.len()),
        "applied": heartbeat.map(|it| it.applied),
    })
}

/// Returns the labels of a member. Just after a restart, the stored profile of this node may still have its former host name.
fn labels(member: machine::NodeId, node: &Node) -> Option<crate::job::labels::Labels> {
    let mut labels = node.store().topics.workers.profile(member.0)?.labels.clone();
    if member == node.me.node {
        labels.extend(node.config.worker.labels.clone());
    }
    Some(labels)
}

/// Returns all the data that a node's page shows.
pub(super) fn overview(node: &Node, now: Instant) -> Value {
    let store = node.store();
    let reasons = node.waiting_reasons(now);
    let jobs = store.newest().take(PAGE_JOBS).map(|job| job_details(job, node, &reasons));
    let counts = store.counts();
    let mut all = nodes(node, now);
    all["jobs"] = jobs.collect::<Vec<Value>>().into();
    all["next"] =
        store.newest().nth(PAGE_JOBS).map(|job| format!("{}-{}", job.accepted_index, job.id)).into();
    all["counts"] = json!({
        "waiting": counts.waiting + store.blocked_count(),
        "held": counts.with_workers,
        "ended": counts.ended,
        "late": store.late(),
    });
    all["leader"] = worker(node.raft.leader().map(|leader| leader.0), &node.members);
    all["minority"] = node.minority_reason(now).into();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::output::to_text;

    #[test]
    fn invalid_utf8_is_also_returned_as_base64() {
        for (printed, expected) in [(&b"text"[..], Value::Null), (b"\xff\xfe\xfd\xfc", "//79/A==".into())] {
            let result = JobResult { stdout: to_text(printed), ..JobResult::default() };
            assert_eq!(job_result(&result)["stdout_base64"], expected);
        }
    }
}
