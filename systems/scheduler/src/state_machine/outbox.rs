//! The notifications that no webhook has accepted yet. A notification is added by the same log entry that causes it, and is
//! removed by a later entry. After a change of leader, a notification may therefore be delivered twice, but it cannot be lost.

use super::JobStore;
use super::secrets::DEFAULT_WEBHOOK;
use crate::job::secrets::Webhook;
use crate::job::{JobId, JobState};
use crate::schedule::Occurrences;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of notifications. Beyond it, the webhook with the longest queue loses its oldest notification, so that a
/// dead webhook cannot displace the notifications of other webhooks.
const PENDING_MAX: usize = 10_000;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notification {
    pub(crate) number: u64,
    /// The name of a secret, or an encrypted URL.
    pub(crate) webhook: String,
    pub(crate) at_ms: u64,
    /// The JSON to send.
    pub(crate) body: String,
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) added: u64,
    pub(crate) delivered: u64,
    pub(crate) dropped: u64,
}

impl Totals {
    pub(crate) fn pending(self) -> usize {
        (self.added - self.delivered - self.dropped) as usize
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    /// The notifications of each webhook, oldest first. No queue is empty.
    queues: BTreeMap<String, VecDeque<Arc<Notification>>>,
    pub(crate) totals: Totals,
}

impl Outbox {
    /// Returns the oldest notification of each webhook.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Arc<Notification>> {
        self.queues.values().filter_map(VecDeque::front)
    }

    pub(crate) fn has_queue(&self, webhook: &str) -> bool {
        self.queues.contains_key(webhook)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Notification>> {
        self.queues.values().flatten()
    }

    /// Queues a notification without updating `totals`. The caller must have counted it there.
    pub(super) fn insert(&mut self, notification: Arc<Notification>) {
        self.queues.entry(notification.webhook.clone()).or_default().push_back(notification);
    }

    fn add(&mut self, webhook: &str, at_ms: u64, mut body: Value) {
        if self.totals.pending() >= PENDING_MAX
            && let Some(longest) = self.queues.values().max_by_key(|queue| queue.len())
        {
            let oldest = longest[0].clone();
            self.settle(&oldest.webhook, oldest.number, false);
        }
        self.totals.added += 1;
        let number = self.totals.added;
        // The ID includes the time, because several clusters that send to the same receiver would produce the same numbers.
        body["id"] = format!("{at_ms:x}-{number}").into();
        body["at_ms"] = at_ms.into();
        self.insert(Arc::new(Notification {
            number,
            webhook: webhook.into(),
            at_ms,
            body: body.to_string(),
        }));
    }

    /// Removes a webhook's oldest notification, if it has this number.
    pub(super) fn settle(&mut self, webhook: &str, number: u64, is_delivered: bool) {
        let Some(queue) = self.queues.get_mut(webhook).filter(|queue| queue[0].number == number) else {
            return;
        };
        queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(webhook);
        }
        self.totals.delivered += u64::from(is_delivered);
        self.totals.dropped += u64::from(!is_delivered);
    }

    /// Drops the notifications of a webhook that has been removed.
    pub(super) fn discard(&mut self, webhook: &str) {
        self.totals.dropped += self.queues.remove(webhook).map_or(0, |queue| queue.len() as u64);
    }
}

impl JobStore {
    /// Queues a notification for the webhook `notify`. If `notify` is `None`, the default webhook is used. If there is no default
    /// webhook either, nothing is queued.
    fn notify(&mut self, notify: Option<&str>, body: Value) {
        let webhook =
            notify.or_else(|| self.topics.secrets.contains(DEFAULT_WEBHOOK).then_some(DEFAULT_WEBHOOK));
        if let Some(webhook) = webhook.filter(|webhook| Webhook::of(webhook) != Webhook::None) {
            let at_ms = self.now_ms();
            self.topics.outbox.add(webhook, at_ms, body);
        }
    }

    /// Queues a notification if a job has just ended in the state `Failed`, `Dead` or `Lost`. An array gets one notification as a whole,
    /// and its elements get none.
    pub(super) fn notify_if_failed(&mut self, id: JobId) {
        let has_failed = |state| matches!(state, JobState::Failed | JobState::Dead | JobState::Lost);
        let Some(job) = self.job(id).filter(|job| has_failed(job.state) && job.element().is_none()) else {
            return;
        };
        let name = job.spec.option("name");
        let why = job.history.last().map_or("", |event| &event.why);
        let run_name = job.run().and_then(|run| self.run(run)).map(|run| &run.name);
        let subject = name.map_or_else(|| id.to_string(), |name| format!("{name} ({id})"));
        let place = run_name.map(|run| format!(" of {run}")).unwrap_or_default();
        let body = json!({
            "event": "failed",
            "text": escape_markup(&format!("Job {subject}{place} failed: {why}")),
            "job": id.to_string(),
            "name": name,
            "state": job.state.name(),
            "attempt": job.attempt,
            "exit": job.result.as_ref().map(|result| result.exit),
            "run": job.run().map(|run| run.to_string()),
            "why": why,
        });
        self.notify(job.spec.options().notify.as_deref(), body);
    }

    /// Reports that a schedule has missed runs, once to each of the `webhooks`.
    pub(super) fn notify_missed(
        &mut self,
        webhooks: BTreeSet<Option<String>>,
        schedule: &str,
        &Occurrences { count, first_ms, last_ms }: &Occurrences,
        why: &str,
    ) {
        let runs = if count == 1 { "run" } else { "runs" };
        let body = json!({
            "event": "missed",
            "text": escape_markup(&format!("Schedule {schedule} missed {count} {runs}: {why}")),
            "schedule": schedule,
            "count": count,
            "first_ms": first_ms,
            "last_ms": last_ms,
            "why": why,
        });
        for webhook in webhooks {
            self.notify(webhook.as_deref(), body.clone());
        }
    }

    pub(super) fn notify_test(&mut self) {
        self.notify(None, json!({ "event": "test", "text": "This is a test of the scheduler's webhook." }));
    }
}

/// Escapes the field `text` as Slack requires, so that the name of a job or a file cannot become a mention or a link.
fn escape_markup(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_outbox_drops_from_its_longest_queue() {
        let mut outbox = Outbox::default();
        outbox.add("quiet", 0, json!({}));
        (0..PENDING_MAX + 4).for_each(|_| outbox.add("dead", 0, json!({})));
        assert_eq!((outbox.iter().count(), outbox.totals.dropped), (PENDING_MAX, 5));
        outbox.settle("dead", 2, true);
        assert_eq!(outbox.heads().map(|head| head.number).collect::<Vec<_>>(), [7, 1]);
    }
}
