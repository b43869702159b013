//! Handles requests about jobs, and responds once the node knows the outcome of a request.

use super::parameters::idempotency_key;
use super::permissions::Permissions;
use super::{Api, Endpoint, submission, views};
use crate::job::secrets::seal_webhook;
use crate::job::{Job, JobId, JobState};
use crate::node::{Node, ReadKind, RequestOutcome};
use crate::state_machine::{ApplyResult, Change, Operation, Rejection, Reply, UNFINISHED_BYTES_MAX};
use machine::Context;
use serde_json::json;
use web::{RequestId, Response};

/// The maximum size of `Api::results_sent`.
const RESULTS_SENT_MAX: usize = 1000;

pub(super) const NO_SUCH_JOB: &str = "there is no such job: use a complete ID from `scheduler list`";

type Request<'a> = web::Request<'a, Endpoint>;

impl Api {
    pub(super) fn submit(&mut self, request: &Request<'_>, node: &mut Node, cx: &mut impl Context) {
        let key = match idempotency_key(request) {
            Ok(key) => key.unwrap_or_else(|| node.new_key()),
            Err(why) => return self.server.refuse(request.id, 400, &why, cx),
        };
        let is_known = node.store().job(JobId::from_key(&key)).is_some();
        if !is_known && node.store().unfinished_bytes() >= UNFINISHED_BYTES_MAX {
            let mib = UNFINISHED_BYTES_MAX >> 20;
            let why = format!("queued and running jobs take {mib} MiB; submit this job again later");
            return self.server.refuse(request.id, 429, &why, cx);
        }
        let mut spec = match submission::parse(&request.body) {
            Ok(spec) => spec,
            Err(why) => return self.server.refuse(request.id, 400, &why, cx),
        };
        let mut options = spec.options();
        if let Err(reply) = Permissions::of(&request.head, node).check_job(&options) {
            return self.send_reply(request.id, &reply, cx);
        }
        if let Some(notify) = &mut options.notify {
            if let Err(why) = seal_webhook(node.config.cluster.key.as_ref(), notify) {
                return self.server.refuse(request.id, 409, &why, cx);
            }
            spec.set_options(&options);
        }
        // Do not check here whether the job's secrets exist, because this node's copy of the secrets may be out of date. The state machine
        // checks that when it applies the operation.
        let may_name_secret = !options.secrets.is_empty() || options.notify.is_some();
        if may_name_secret
            || options.inputs.is_some()
            || options.array.is_some()
            || options.prerequisites().next().is_some()
        {
            node.request_operation(cx.now(), request.id, &Operation::Submit { key, spec: Box::new(spec) });
        } else {
            node.request_change(cx.now(), request.id, Change::Submitted { key, spec });
        }
    }

    pub(super) fn on_job_request(&mut self, request: &Request<'_>, node: &mut Node, cx: &mut impl Context) {
        let Some(id) = JobId::parse_reference(&request.parameters.get("id")) else {
            return self.server.refuse(request.id, 404, NO_SUCH_JOB, cx);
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

    /// Responds to requests whose outcome is known, and sends new log lines to the clients that stream the node's log. Returns whether the
    /// node may have new work.
    pub(crate) fn respond(&mut self, node: &mut Node, cx: &mut impl Context) -> bool {
        let outcomes = core::mem::take(&mut node.outcomes);
        let had_any = !outcomes.is_empty();
        for (request, outcome) in outcomes {
            match outcome {
                RequestOutcome::Submitted(result) => self.respond_applied(request, 201, result, node, cx),
                RequestOutcome::Changed(result) => self.respond_applied(request, 200, result, node, cx),
                RequestOutcome::Readable(job, kind) => self.respond_read(request, (job, kind), node, cx),
                RequestOutcome::CaughtUp => self.run_handler(request, node, cx),
                RequestOutcome::Replied(reply) => self.on_reply(request, &reply, node, cx),
                RequestOutcome::Unavailable(why) => self.send_reply(request, &Reply::error(503, why), cx),
            }
        }
        self.log_page.send_new_lines(node.shown_log(), &mut self.server, cx);
        self.continue_transfers(node, cx) || had_any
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
                let is_new = status == 201 && result == ApplyResult::Changed(id);
                let state = match node.store().job(id) {
                    // A node that lags behind applies the submission together with the entries that start the job.
                    Some(job) if is_new && job.attempt > 0 => JobState::Accepted.name(),
                    job => job.map_or("forgotten", Job::state_name),
                };
                let body = json!({"id": id.to_string(), "state": state}).to_string();
                let location = format!("/api/v1/jobs/{id}");
                let fields = [("Location", location.as_str())];
                let fields = if status == 201 { &fields[..] } else { &[] };
                self.server.respond(request, Response::json(status, body.as_bytes()).with(fields), cx);
            }
            ApplyResult::Rejected(why) => self.send_reply(request, &why.into(), cx),
            ApplyResult::Stale | ApplyResult::Purged => {
                self.server.refuse(request, 409, "the job has changed in the meantime: fetch it again", cx);
            }
        }
    }

    fn respond_read(
        &mut self,
        request: RequestId,
        (id, kind): (JobId, ReadKind),
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        let Some(job) = node.store().job_or_planned(id) else {
            return self.send_reply(request, &Rejection::NotFound.into(), cx);
        };
        match (kind, &job.result) {
            (ReadKind::Files, _) => return self.begin_download(request, id, node, cx),
            (ReadKind::Job, _) => {
                let details = views::job_details(&job, node, &node.waiting_reasons(cx.now()));
                self.server.respond_json(request, 200, &details, cx);
            }
            (ReadKind::Result, Some(result)) => {
                self.server.respond_json(request, 200, &views::job_result(result), cx);
            }
            (ReadKind::Result, None) if job.state.is_final() => {
                let why = job.history.last().map_or("", |event| &event.why);
                let why = format!("the job is {} and has no result: {why}", job.state_name());
                self.server.refuse(request, 409, &why, cx);
            }
            (ReadKind::Result, None) => {
                let state = json!({"id": id.to_string(), "state": job.state_name()});
                self.server.respond_json(request, 202, &state, cx);
            }
            (ReadKind::Retry, _) => {
                if let Some(cause) = node.store().failed_prerequisite(&job) {
                    let why = format!("the job cannot run, because {cause}; retry that job instead");
                    return self.server.refuse(request, 409, &why, cx);
                }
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
