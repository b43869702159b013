//! The events that cause notifications, the text of each, and who receives it.

use super::JobStore;
use super::secrets::DEFAULT_WEBHOOK;
use crate::job::cron_mail::{IMPLIED, MAILED, NO_MAILER};
use crate::job::reasons::Reason;
use crate::job::secrets::{MAILTO, Webhook};
use crate::job::{Job, JobId, JobResult, JobSpec, JobState};
use crate::schedule::{Occurrences, ScheduleSpec};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A notification has this many bytes from the end of each output stream.
const TAIL_BYTES: usize = 1024;

/// Values of `notify`. `None` stands for the default webhook.
pub(super) type Receivers = BTreeSet<Option<String>>;

impl JobStore {
    /// Queues a notification for each receiver. `body` must be an object.
    pub(super) fn notify(&mut self, receivers: Receivers, event: &str, text: &str, mut body: Value) {
        body["event"] = event.into();
        // Slack requires these escapes. Without them, the name of a job could become a mention or a link.
        body["text"] = html_escape::encode_text(text).into();
        let default = self.topics.secrets.contains(DEFAULT_WEBHOOK).then_some(DEFAULT_WEBHOOK);
        for receiver in receivers.iter().filter_map(|receiver| receiver.as_deref().or(default)) {
            if Webhook::of(receiver) != Webhook::None {
                let at_ms = self.now_ms();
                self.topics.outbox.add(receiver, at_ms, body.clone());
            }
        }
    }

    fn mailbox(&self, job: &JobSpec) -> Option<String> {
        let addresses = job.recipients()?;
        match job.variable("MAILTO") {
            Some(_) => self.is_upgraded().then(|| format!("{MAILTO}{addresses}")),
            None => self.has_level(2).then(|| format!("{MAILTO}{addresses}{IMPLIED}")),
        }
    }

    /// Returns who is notified that an imported job has failed or works again. Many lines of crontabs fail at every run by design, so
    /// only a change is reported, and not to those who get the run's output anyway.
    fn receivers_of_change(&self, job: &Job) -> Receivers {
        let earlier = self.defined_name(job).and_then(|name| self.topics.records.failure(&name));
        let is_repeated = earlier.is_some_and(|earlier| {
            earlier.state == job.state_name()
                && earlier.why.as_deref().is_some_and(is_exit) == has_exited(job)
        });
        let own = job.spec.options().notify;
        // This is the form of a line with `-n`, which mails the output of every failure.
        let wants_output = has_output(job) && own.as_ref().is_some_and(|own| own.starts_with(MAILTO));
        let is_mailed = match has_output(job) {
            true if has_exited(job) => false,
            true => !is_repeated || !is_output_settled(job),
            false => !is_repeated,
        };
        let mailbox = self.mailbox(&job.spec).filter(|_| is_mailed);
        (!is_repeated || wants_output).then_some(own).into_iter().chain(mailbox.map(Some)).collect()
    }

    /// Returns the receivers for a group of jobs. The `notify` of their schedule replaces that of the jobs.
    pub(super) fn receivers<'a>(
        &self,
        schedule: Option<&ScheduleSpec>,
        jobs: impl IntoIterator<Item = &'a JobSpec>,
    ) -> Receivers {
        let own = schedule.and_then(|schedule| schedule.notify.clone());
        let mut receivers = Receivers::new();
        for job in jobs {
            receivers.insert(own.clone().or_else(|| job.options().notify));
            receivers.extend(self.mailbox(job).map(Some));
        }
        receivers
    }

    /// Sends a notification about a job. `predicate` completes the sentence that begins with the job's name.
    pub(super) fn notify_of_job(&mut self, id: JobId, event: &str, predicate: &str) {
        let Some(job) = self.job(id) else { return };
        let spec = &self.array_or_self(job).spec;
        let name = spec.option("name");
        let subject = name.map_or_else(|| id.to_string(), |name| format!("{name} ({id})"));
        let run = job.run().and_then(|run| self.run(run));
        let place = run.map(|run| format!(" of {}", run.name)).unwrap_or_default();
        let mut body = json!({
            "job": id.to_string(),
            "name": name,
            "state": job.state.name(),
            "attempt": job.attempt,
            "exit": job.result.as_ref().map(|result| result.exit),
            "run": job.run().map(|run| run.to_string()),
            "why": job.history.last().map_or("", |event| &event.why),
            "output": job.result.as_ref().map(output_tail),
        });
        if let Some(sender) = spec.variable("MAILFROM") {
            body["from"] = sender.into();
        }
        let receivers = match event {
            "output" => self.mailbox(spec).into_iter().map(Some).collect(),
            "failed" | "recovered" if self.has_level(2) && spec.is_imported() => {
                self.receivers_of_change(job)
            }
            _ => self.receivers(None, [spec]),
        };
        self.notify(receivers, event, &format!("Job {subject}{place} {predicate}"), body);
    }

    /// Reports a job that has just failed. As under cron, a job that succeeds causes a mail if it has printed anything. An array gets one
    /// notification as a whole, and its elements get none.
    pub(super) fn notify_of_end(&mut self, id: JobId) {
        let Some(job) = self.job(id).filter(|job| job.element().is_none()) else { return };
        let has_failed = matches!(job.state, JobState::Failed | JobState::Dead | JobState::Lost);
        let is_output_due = has_output(job)
            && self.mailbox(&job.spec).is_some()
            && match self.has_level(2) && job.spec.is_imported() {
                true => has_exited(job) && !is_output_settled(job),
                false => job.state == JobState::Finished,
            };
        let failure =
            has_failed.then(|| format!("failed: {}", job.history.last().map_or("", |event| &event.why)));
        if is_output_due {
            self.notify_of_job(id, "output", failure.as_deref().unwrap_or("succeeded"));
        }
        if let Some(failure) = failure {
            self.notify_of_job(id, "failed", &failure);
        }
    }

    pub(super) fn notify_missed(
        &mut self,
        receivers: Receivers,
        schedule: &str,
        &Occurrences { count, first_ms, last_ms }: &Occurrences,
        why: &str,
    ) {
        let runs = if count == 1 { "run" } else { "runs" };
        let body = json!({"schedule": schedule, "count": count, "first_ms": first_ms, "last_ms": last_ms, "why": why});
        self.notify(receivers, "missed", &format!("Schedule {schedule} missed {count} {runs}: {why}"), body);
    }

    /// Sends a notification about a node to the default webhook.
    pub(super) fn notify_of_node(&mut self, node: &str, event: &str, predicate: &str) {
        self.notify([None].into(), event, &format!("Node {node} {predicate}"), json!({"node": node}));
    }
}

fn has_output(job: &Job) -> bool {
    job.result.as_ref().is_some_and(|result| !(result.stdout.is_empty() && result.stderr.is_empty()))
}

fn is_output_settled(job: &Job) -> bool {
    job.result.as_ref().is_some_and(|result| matches!(result.note.as_deref(), Some(MAILED | NO_MAILER)))
}

/// Whether the job's program has ended by itself, instead of being killed or lost.
fn has_exited(job: &Job) -> bool {
    job.history.last().is_some_and(|event| is_exit(&event.why))
}

fn is_exit(why: &str) -> bool {
    Reason::of(why) == Reason::Exited
}

/// Returns the end of standard output, followed by the end of standard error. The worker has already masked the job's secrets.
fn output_tail(result: &JobResult) -> String {
    let tail = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        let start = text.ceil_char_boundary(text.len().saturating_sub(TAIL_BYTES));
        format!("{}{}", if start > 0 { "… " } else { "" }, &text[start..])
    };
    tail(&result.stdout_bytes()) + &tail(&result.stderr_bytes())
}
