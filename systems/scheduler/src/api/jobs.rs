//! Handles requests about jobs, and responds once the node knows their outcome.

use super::{Api, Endpoint, submission, views};
use crate::job::{JobId, JobState};
use crate::node::{Node, ReadKind, RequestOutcome};
use crate::state_machine::{ApplyResult, Change, Rejection, UNFINISHED_BYTES_MAX};
use machine::Context;
use serde_json::json;
use web::{RequestId, Response};

/// The default and maximum number of jobs in a listing.
const LIST: usize = 100;
const LIST_MAX: usize = 1000;

/// The maximum length of an Idempotency-Key, in bytes.
const KEY_MAX: usize = 256;

/// The maximum size of `Api::results_sent`.
const RESULTS_SENT_MAX: usize = 1000;

type Request<'a> = web::Request<'a, Endpoint>;

impl Api {
    pub(super) fn submit(&mut self, request: &Request<'_>, node: &mut Node, cx: &mut impl Context) {
        let key = match request.head.fields.get("idempotency-key").map(core::str::from_utf8) {
            None => node.new_key(),
            Some(Ok(key)) if !key.is_empty() && key.len() <= KEY_MAX => key.to_owned(),
            Some(_) => {
                let why = format!("an Idempotency-Key must have 1 to {KEY_MAX} bytes");
                return self.server.refuse(request.id, 400, &why, cx);
            }
        };
        let is_known = node.store().job(JobId::from_key(&key)).is_some();
        if !is_known && node.store().unfinished_bytes() >= UNFINISHED_BYTES_MAX {
            let mib = UNFINISHED_BYTES_MAX >> 20;
            let why = format!("queued and running jobs take {mib} MiB; submit this job again later");
            return self.server.refuse(request.id, 429, &why, cx);
        }
        match submission::parse(&request.body) {
            Ok(spec) => node.request_change(cx.now(), request.id, Change::Submitted { key, spec }),
            Err(why) => self.server.refuse(request.id, 400, &why, cx),
        }
    }

    pub(super) fn on_job_request(&mut self, request: &Request<'_>, node: &mut Node, cx: &mut impl Context) {
        let Some(id) = JobId::parse(&request.parameters.get("id")) else {
            return self.server.refuse(request.id, 404, "there is no such job", cx);
        };
        let kind = match request.to {
            Endpoint::Cancel => return node.request_change(cx.now(), request.id, Change::Cancelled { id }),
            // The log entry for a retry must include the number of the job's last attempt, so the job is read first.
            Endpoint::Retry => ReadKind::Retry,
            Endpoint::Result => ReadKind::Result,
            _ => ReadKind::Job,
        };
        node.request_read(cx.now(), request.id, id, kind);
    }

    pub(super) fn list(&mut self, request: &Request<'_>, node: &Node, cx: &mut impl Context) {
        let query = request.query();
        let limit = match query.parse::<usize>("limit") {
            Ok(limit) => limit.unwrap_or(LIST).min(LIST_MAX),
            Err(wrong) => {
                return self.server.refuse(request.id, 400, &format!("limit={wrong} is not a number"), cx);
            }
        };
        let name = query.get("state");
        let state =
            name.as_ref().and_then(|name| JobState::ALL.into_iter().find(|state| state.name() == *name));
        if let (Some(name), None) = (&name, state) {
            let known = JobState::ALL.map(JobState::name).join(", ");
            return self.server.refuse(request.id, 400, &format!("state={name} is not one of {known}"), cx);
        }
        if let Some(why) = node.incomplete_reason(cx.now()) {
            return self.server.refuse(request.id, 503, &why, cx);
        }
        let wanted = node.store().newest().filter(|job| state.is_none_or(|state| job.state == state));
        let with_details = query.get("whole").is_some();
        let reasons = node.waiting_reasons(cx.now());
        let show = |job| match with_details {
            true => views::job_details(job, node, &reasons),
            false => views::job_summary(job, node, &reasons),
        };
        let jobs: Vec<serde_json::Value> = wanted.take(limit).map(show).collect();
        let list = json!({ "jobs": jobs, "count": node.store().count() });
        self.server.respond_json(request.id, 200, &list, cx);
    }

    /// Responds to requests whose outcome is known, and sends new lines to log followers. Returns whether it responded
    /// to any request.
    pub(crate) fn respond(&mut self, node: &mut Node, cx: &mut impl Context) -> bool {
        let outcomes = core::mem::take(&mut node.outcomes);
        let had_any = !outcomes.is_empty();
        for (request, outcome) in outcomes {
            match outcome {
                RequestOutcome::Submitted(result) => self.respond_applied(request, 201, result, node, cx),
                RequestOutcome::Changed(result) => self.respond_applied(request, 200, result, node, cx),
                RequestOutcome::Readable(job, kind) => self.respond_read(request, (job, kind), node, cx),
                RequestOutcome::Unavailable(why) => self.server.refuse(request, 503, &why, cx),
            }
        }
        self.log_page.send_new_lines(node.shown_log(), &mut self.server, cx);
        had_any
    }

    /// Responds to a request whose change has been applied. `status` is the status code on success.
    fn respond_applied(
        &mut self,
        request: RequestId,
        status: u16,
        result: ApplyResult,
        node: &Node,
        cx: &mut impl Context,
    ) {
        match result {
            ApplyResult::Changed(id) | ApplyResult::AlreadyDone(id) | ApplyResult::LateResult(id) => {
                let state = node.store().job(id).map_or("forgotten", |job| job.state.name());
                let body = json!({"id": id.to_string(), "state": state}).to_string();
                let location = format!("/api/v1/jobs/{id}");
                let fields = [("Location", location.as_str())];
                let fields = if status == 201 { &fields[..] } else { &[] };
                self.server.respond(request, Response::json(status, body.as_bytes()).with(fields), cx);
            }
            ApplyResult::Rejected(why) => self.reject(request, why, cx),
            ApplyResult::Stale | ApplyResult::Purged => {
                self.server.refuse(request, 409, "the job has changed in the meantime: fetch it again", cx);
            }
        }
    }

    fn reject(&mut self, request: RequestId, why: Rejection, cx: &mut impl Context) {
        let status = match why {
            Rejection::KeyInUse => 422,
            Rejection::NotFound => 404,
            Rejection::AlreadyEnded(_) | Rejection::NotRetryable(_) | Rejection::StartedOnce => 409,
            Rejection::Full => 429,
        };
        self.server.refuse(request, status, &why.to_string(), cx);
    }

    fn respond_read(
        &mut self,
        request: RequestId,
        (id, kind): (JobId, ReadKind),
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        let Some(job) = node.store().job(id) else {
            return self.reject(request, Rejection::NotFound, cx);
        };
        match (kind, &job.result) {
            (ReadKind::Job, _) => {
                let details = views::job_details(job, node, &node.waiting_reasons(cx.now()));
                self.server.respond_json(request, 200, &details, cx);
            }
            (ReadKind::Result, Some(result)) => {
                self.server.respond_json(request, 200, &views::job_result(result), cx);
            }
            (ReadKind::Result, None) if job.state.is_final() => {
                let why = job.history.last().map_or("", |event| &event.why);
                let why = format!("the job is {} and has no result: {why}", job.state.name());
                self.server.refuse(request, 409, &why, cx);
            }
            (ReadKind::Result, None) => {
                let state = json!({"id": id.to_string(), "state": job.state.name()});
                self.server.respond_json(request, 202, &state, cx);
            }
            (ReadKind::Retry, _) => {
                let attempt = job.attempt;
                return node.request_change(cx.now(), request, Change::Retried { id, attempt });
            }
        }
        let has_result = job.result.is_some();
        if has_result && self.results_sent.insert(id) {
            if self.results_sent.len() > RESULTS_SENT_MAX {
                self.results_sent.pop_first();
            }
            node.log_result_sent(id, self.ports.get(&request.conn()).copied().unwrap_or_default());
        }
    }
}
