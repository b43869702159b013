//! The leader sends the pending notifications (the *outbox*) to their webhooks. Each webhook has at most one request in flight and its own
//! backoff, so each receives its notifications in order, and a dead webhook does not delay the other webhooks.

use super::Node;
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

pub(crate) struct Webhooks {
    pub(crate) client: HttpClient<Arc<Notification>>,
    deliveries: BTreeMap<String, Delivery>,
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
        Self { client: HttpClient::new(config), deliveries: BTreeMap::new(), checked: Default::default() }
    }
}

impl Node {
    /// Handles the responses of webhooks, and starts the requests that are due.
    pub(super) fn deliver_notifications(&mut self, cx: &mut impl Context) {
        while let Some((notification, result)) = self.webhooks.client.finished() {
            self.on_delivery(cx.clocks(), &notification, status_of(result));
        }
        let outbox = &self.store.topics.outbox;
        let (checked_at, totals) = self.webhooks.checked;
        if self.leader.is_none() || (totals == outbox.totals && cx.now().since(checked_at) < CHECK_EVERY) {
            return;
        }
        self.webhooks.checked = (cx.now(), outbox.totals);
        let is_sending = |delivery: &Delivery| matches!(delivery, Delivery::Sending { .. });
        self.webhooks
            .deliveries
            .retain(|webhook, delivery| is_sending(delivery) || outbox.has_queue(webhook));
        for head in outbox.heads().cloned().collect::<Vec<_>>() {
            match self.webhooks.deliveries.get(&head.webhook).copied() {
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
        self.webhooks.deliveries.insert(notification.webhook.clone(), Delivery::Sending { failures });
        match self
            .store
            .topics
            .secrets
            .reveal_webhook(self.settings.cluster_key.as_ref(), &notification.webhook)
        {
            Ok(url) => {
                let request = ClientRequest::post(url).header("Content-Type", "application/json");
                self.webhooks.client.send(request.body(notification.body.clone()), notification, cx);
            }
            Err(why) => self.on_delivery(cx.clocks(), &notification, Err(why)),
        }
    }

    fn on_delivery(&mut self, now: Now, notification: &Notification, status: Result<u16, String>) {
        let Notification { number, webhook, at_ms, .. } = notification;
        let Some(&Delivery::Sending { failures }) = self.webhooks.deliveries.get(webhook) else { return };
        let target =
            if let Webhook::Secret(name) = Webhook::of(webhook) { name } else { "URL of a job or schedule" };
        let (is_refused, why) = match status {
            Ok(200..=299) => {
                self.log(&format!("Notification {number} ({target}) was delivered"));
                return self.settle(now.at, notification, true);
            }
            Ok(status) => (REFUSALS.contains(&status), format!("the webhook responded with status {status}")),
            Err(why) => (false, why),
        };
        if is_refused || now.wall.millis().saturating_sub(*at_ms) >= AGE_MAX_MS {
            self.log(&format!("Notification {number} ({target}) is dropped: {why}"));
            return self.settle(now.at, notification, false);
        }
        let delay = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
        self.log(&format!("Notification {number} ({target}) is retried in {} s: {why}", delay.as_secs()));
        let delivery = Delivery::BackingOff { failures: failures + 1, until: now.at + delay };
        self.webhooks.deliveries.insert(webhook.clone(), delivery);
    }

    fn settle(&mut self, now: Instant, notification: &Notification, is_delivered: bool) {
        let Notification { number, ref webhook, .. } = *notification;
        self.webhooks.deliveries.insert(webhook.clone(), Delivery::Settled { number, is_delivered });
        self.propose_operation(now, &Operation::Notified { webhook: webhook.clone(), number, is_delivered });
    }
}

/// Returns a response's status, or a reason that contains no part of the URL.
fn status_of(result: Result<ClientResponse, ClientError>) -> Result<u16, String> {
    result.map(|response| response.status).map_err(|error| {
        if *error.kind() == ClientErrorKind::Connect(DisconnectReason::Untrusted) {
            return "TLS failed; if the receiver's certificate is from a private authority, set --webhook-ca"
                .into();
        }
        error.kind().to_string()
    })
}
