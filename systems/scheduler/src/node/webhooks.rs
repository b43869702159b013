//! The leader sends the pending notifications (the *outbox*) to their webhooks. Each webhook has at most one request in flight and its own
//! backoff, so each receives its notifications in order, and a dead webhook does not delay the other webhooks.

use super::Node;
use super::disk_notices::{self, DiskNotices};
use super::mail::{Failure, Mailer};
use crate::job::secrets::Webhook;
use crate::state_machine::Operation;
use crate::state_machine::outbox::{Notification, Totals};
use core::time::Duration;
use machine::{Context, DisconnectReason, Instant, Now};
use std::collections::BTreeMap;
use std::sync::Arc;
use web::client::{ClientConfig, ClientError, ClientErrorKind, ClientRequest, ClientResponse, HttpClient};

/// The time limit of one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of requests in flight. A retry after a failure starts only while fewer than `SENDING_MAX / 2` requests are in flight,
/// which leaves room for healthy webhooks.
const SENDING_MAX: usize = 256;

/// The maximum size of a response's body in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The delay after a webhook's first failure. It doubles with each further failure, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Once a notification is this old, it is dropped after the next failed delivery.
const AGE_MAX_MS: u64 = 24 * 3600 * 1000;

/// `scheduler status` shows up to this many failed deliveries, each for this long.
const FAILURES_MAX: usize = 16;
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// While the outbox does not change, the leader checks this often for deliveries that are due, such as retries.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The statuses with which a receiver refuses a notification's content. Such a notification is dropped, because retrying it would only
/// block the later notifications.
const REFUSALS: [u16; 3] = [400, 413, 422];

#[derive(Clone, Copy)]
enum Delivery {
    Sending {
        failures: u32,
    },
    BackingOff {
        failures: u32,
        until: Instant,
    },
    /// The outcome is known, but the outbox may not show it yet.
    Settled {
        number: u64,
        is_delivered: bool,
    },
}

/// A webhook has two independent queues, because the outbox makes no progress on a full disk.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Queue {
    Outbox(String),
    Disk(String),
}

impl Queue {
    fn of(notification: &Notification) -> Self {
        let webhook = notification.webhook.clone();
        if notification.number == disk_notices::NUMBER { Self::Disk(webhook) } else { Self::Outbox(webhook) }
    }
}

pub(crate) struct Webhooks {
    pub(crate) client: HttpClient<Arc<Notification>>,
    pub(super) mailer: Mailer,
    pub(super) disk_notices: DiskNotices,
    deliveries: BTreeMap<Queue, Delivery>,
    /// Why the last delivery failed, for some of the webhooks for which it did.
    pub(super) failures: BTreeMap<String, (Instant, String)>,
    /// The time of the last check, and the outbox's totals at that time.
    checked: (Instant, Totals),
}

impl Default for Webhooks {
    fn default() -> Self {
        let mut config = ClientConfig::default();
        config.timeout = TIMEOUT;
        config.idle_timeout = Duration::ZERO;
        config.body_max = RESPONSE_BYTES_MAX;
        config.origin_connections_max = SENDING_MAX;
        Self {
            client: HttpClient::new(config),
            mailer: Mailer::default(),
            failures: BTreeMap::new(),
            disk_notices: DiskNotices::default(),
            deliveries: BTreeMap::new(),
            checked: Default::default(),
        }
    }
}

impl Node {
    /// Handles the responses of webhooks, and starts the requests that are due.
    pub(super) fn deliver_notifications(&mut self, cx: &mut impl Context) {
        while let Some((notification, result)) = self.webhooks.client.finished() {
            self.on_delivery(cx.clocks(), &notification, outcome_of(result));
        }
        for (notification, outcome) in core::mem::take(&mut self.webhooks.mailer.finished) {
            self.on_delivery(cx.clocks(), &notification, outcome);
        }
        self.webhooks.mailer.kill_overdue(cx);
        self.webhooks.failures.retain(|_, (at, _)| cx.now().since(*at) < FAILURE_SHOWN_FOR);
        let outbox = &self.store.topics.outbox;
        let (checked_at, totals) = self.webhooks.checked;
        if totals == outbox.totals && cx.now().since(checked_at) < CHECK_EVERY {
            return;
        }
        self.webhooks.checked = (cx.now(), outbox.totals);
        let is_sending = |delivery: &Delivery| matches!(delivery, Delivery::Sending { .. });
        self.webhooks.deliveries.retain(|queue, delivery| match queue {
            Queue::Outbox(webhook) => is_sending(delivery) || outbox.has_queue(webhook),
            Queue::Disk(_) => true,
        });
        let replicated = self.is_leader().then(|| outbox.heads()).into_iter().flatten();
        for head in self.webhooks.disk_notices.heads().chain(replicated).cloned().collect::<Vec<_>>() {
            match self.webhooks.deliveries.get(&Queue::of(&head)).copied() {
                Some(Delivery::Settled { number, is_delivered }) if number == head.number => {
                    self.settle(cx.now(), &head, is_delivered);
                }
                None | Some(Delivery::Settled { .. }) => self.send_notification(head, 0, cx),
                Some(Delivery::BackingOff { failures, until }) if until <= cx.now() => {
                    self.send_notification(head, failures, cx);
                }
                Some(Delivery::BackingOff { .. } | Delivery::Sending { .. }) => {}
            }
        }
    }

    fn send_notification(&mut self, notification: Arc<Notification>, failures: u32, cx: &mut impl Context) {
        if self.webhooks.client.len() >= if failures == 0 { SENDING_MAX } else { SENDING_MAX / 2 } {
            return;
        }
        let url =
            self.store.topics.secrets.reveal_webhook(self.config.cluster.key.as_ref(), &notification.webhook);
        let queue = Queue::of(&notification);
        match url.as_deref().map(|url| (url, Webhook::of(url))) {
            Ok((_, Webhook::Mail(_))) if !self.webhooks.mailer.has_room() => return,
            Ok((_, Webhook::Mail(to))) => {
                let host = self.config.worker.labels.get("host").map_or(&*self.me.name, String::as_str);
                self.webhooks.mailer.send((&self.config.sendmail, host), to, notification, &self.store, cx);
            }
            Ok((url, _)) => {
                let request = ClientRequest::post(url).header("Content-Type", "application/json");
                self.webhooks.client.send(request.body(notification.body.clone()), notification, cx);
            }
            Err(why) => {
                self.webhooks.deliveries.insert(queue, Delivery::Sending { failures });
                return self.on_delivery(cx.clocks(), &notification, Err(Failure::Temporary(why.clone())));
            }
        }
        self.webhooks.deliveries.insert(queue, Delivery::Sending { failures });
    }

    fn on_delivery(&mut self, now: Now, notification: &Notification, outcome: Result<(), Failure>) {
        let Notification { number, webhook, at_ms, .. } = notification;
        let Some(&Delivery::Sending { failures }) = self.webhooks.deliveries.get(&Queue::of(notification))
        else {
            return;
        };
        let target = match Webhook::of(webhook) {
            Webhook::Secret(name) => name,
            Webhook::Mail(_) => "mail",
            Webhook::None | Webhook::Url(_) | Webhook::Sealed(_) => "URL of a job or schedule",
        };
        self.webhooks.failures.remove(webhook);
        let (is_refused, why) = match outcome {
            Ok(()) => {
                self.log(&format!("Notification {number} ({target}) was delivered"));
                return self.settle(now.at, notification, true);
            }
            Err(Failure::NoMailer) => return self.settle(now.at, notification, false),
            Err(Failure::Permanent(why)) => (true, why),
            Err(Failure::Temporary(why)) => (false, why),
        };
        if self.webhooks.failures.len() < FAILURES_MAX {
            let body: serde_json::Value = serde_json::from_str(&notification.body).unwrap_or_default();
            let subject =
                body["schedule"].as_str().or(body["name"].as_str()).map(|name| format!(", about {name}"));
            self.webhooks
                .failures
                .insert(webhook.clone(), (now.at, format!("{target}{}: {why}", subject.unwrap_or_default())));
        }
        let is_old = self.observe_cluster_time(now).wall.millis().saturating_sub(*at_ms) >= AGE_MAX_MS;
        if is_refused || (is_old && self.clock_steps.is_steady_for(Duration::from_millis(AGE_MAX_MS))) {
            self.warn(&format!("Notification {number} ({target}) is dropped: {why}"));
            return self.settle(now.at, notification, false);
        }
        let delay = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
        self.warn(&format!("Notification {number} ({target}) is retried in {} s: {why}", delay.as_secs()));
        let delivery = Delivery::BackingOff { failures: failures + 1, until: now.at + delay };
        self.webhooks.deliveries.insert(Queue::of(notification), delivery);
    }

    fn settle(&mut self, now: Instant, notification: &Notification, is_delivered: bool) {
        let Notification { number, ref webhook, .. } = *notification;
        let queue = Queue::of(notification);
        if let Queue::Disk(_) = queue {
            self.webhooks.deliveries.remove(&queue);
            return self.webhooks.disk_notices.settle(webhook);
        }
        self.webhooks.deliveries.insert(queue, Delivery::Settled { number, is_delivered });
        self.propose_operation(now, &Operation::Notified { webhook: webhook.clone(), number, is_delivered });
    }
}

/// Returns the outcome of a request. The reason for a failure contains no part of the URL.
fn outcome_of(result: Result<ClientResponse, ClientError>) -> Result<(), Failure> {
    let status = result.map(|response| response.status).map_err(|error| {
        Failure::Temporary(match error.kind() {
            ClientErrorKind::Connect(DisconnectReason::Untrusted) => {
                "TLS failed; if the receiver's certificate is from a private authority, set --webhook-ca"
                    .into()
            }
            other => other.to_string(),
        })
    })?;
    let why = format!("the webhook responded with status {status}");
    match status {
        200..=299 => Ok(()),
        _ if REFUSALS.contains(&status) => Err(Failure::Permanent(why)),
        _ => Err(Failure::Temporary(why)),
    }
}
