//! The undelivered notifications about this node's own disk. They exist only in memory, and the node sends them itself, because a cluster
//! with full disks has no leader and cannot change its outbox.

use crate::job::secrets::Webhook;
use crate::state_machine::JobStore;
use crate::state_machine::outbox::Notification;
use crate::state_machine::secrets::DEFAULT_WEBHOOK;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The number of each of these notifications. The numbers of the outbox begin at 1.
pub(super) const NUMBER: u64 = 0;

/// Without a default webhook, at most this many of the jobs' receivers are notified.
const RECEIVERS_MAX: usize = 16;

/// The maximum number of notifications for one receiver. A further one replaces the newest.
const QUEUED_MAX: usize = 4;

/// The notifications of each receiver, oldest first. No queue is empty.
#[derive(Default)]
pub(super) struct DiskNotices(BTreeMap<String, VecDeque<Arc<Notification>>>);

impl DiskNotices {
    pub(super) fn add(&mut self, store: &JobStore, node: &str, is_full: bool, at_ms: u64) {
        let (event, predicate) = if is_full {
            ("disk_full", "has a full disk")
        } else {
            ("disk_recovered", "has disk space again")
        };
        for (index, webhook) in receivers(store).into_iter().enumerate() {
            let body = json!({
                "event": event,
                "node": node,
                "text": format!("Node {node} {predicate}"),
                "id": format!("{at_ms:x}-{node}-{event}-{index}"),
                "at_ms": at_ms,
            });
            let queue = self.0.entry(webhook.clone()).or_default();
            queue.truncate(QUEUED_MAX - 1);
            queue.push_back(Arc::new(Notification {
                number: NUMBER,
                webhook,
                at_ms,
                body: body.to_string(),
            }));
        }
    }

    pub(super) fn heads(&self) -> impl Iterator<Item = &Arc<Notification>> {
        self.0.values().filter_map(VecDeque::front)
    }

    /// Removes a receiver's oldest notification.
    pub(super) fn settle(&mut self, webhook: &str) {
        self.0.get_mut(webhook).and_then(VecDeque::pop_front);
        self.0.retain(|_, queue| !queue.is_empty());
    }
}

/// Returns the default webhook, or else the receivers of the defined jobs. An imported crontab usually has only `MAILTO`.
fn receivers(store: &JobStore) -> Vec<String> {
    if store.topics.secrets.contains(DEFAULT_WEBHOOK) {
        return vec![DEFAULT_WEBHOOK.into()];
    }
    let all = store.defined_receivers().into_iter().flatten();
    all.filter(|receiver| Webhook::of(receiver) != Webhook::None).take(RECEIVERS_MAX).collect()
}
