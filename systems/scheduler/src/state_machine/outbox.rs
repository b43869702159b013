//! The notifications that no webhook has accepted yet. A notification is added by the same log entry that causes it, and is
//! removed by a later entry. After a change of leader, a notification may therefore be delivered twice, but it cannot be lost.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of notifications. Beyond it, the webhook with the longest queue loses its oldest notification, so that a
/// dead webhook cannot displace the notifications of other webhooks.
const PENDING_MAX: usize = 10_000;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notification {
    pub(crate) number: u64,
    /// The name of a secret, an encrypted URL, or `mailto:` with addresses.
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

    pub(super) fn add(&mut self, webhook: &str, at_ms: u64, mut body: Value) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
