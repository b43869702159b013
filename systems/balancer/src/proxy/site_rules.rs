//! Applies an application's [`Rules`] to its requests and responses.
//!
//! Redirects come first, then the maintenance mode, and then the rate limit. The rate limit keeps a token bucket for each
//! client, and each bucket belongs to one core. If another core owns the client's bucket, the request waits for that core's
//! decision. Like any queued request, it leaves its body unread while it waits.

use super::Proxy;
use super::applications::App;
use super::client::{Client, Phase};
use super::forwarded::is_one_of;
use crate::balancing::CoreView;
use crate::message::{Context, Message};
use crate::replica_id::ReplicaIndex;
use crate::rules::{Bucket, HeadEditor, Rules};
use machine::{ConnId, CoreId};
use std::time::Duration;
use wire::http::RequestHead;

/// A request gets status 503 if the core that owns its bucket does not respond within this time.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

impl Proxy {
    /// Applies the rules to a request. Either the balancer answers the request itself, or the request goes on to a replica.
    /// The head for the replica must already be in the client's buffer.
    pub(super) fn apply_request_rules(
        &mut self,
        conn: ConnId,
        head: &RequestHead<'_>,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let app = &self.apps[client.app];
        let settings = app.settings_for(client.plan.as_deref());
        let rules: &Rules = &settings.rules;
        let trusted = &self.config.trusted_proxies;
        if client.affinity.is_some() || !rules.redirects.is_empty() {
            client.is_https = client.address.is_https(&head.fields);
        }
        let redirect = rules
            .redirects
            .iter()
            .find_map(|rule| Some((rule.status, rule.location(head, client.is_https)?)));
        if let Some((status, location)) = redirect {
            return self.send_redirect(conn, status, &location, cx);
        }
        let origin_ip = || client.address.origin_ip(&head.fields, trusted);
        if let Some(mode) = &rules.maintenance
            && !origin_ip().is_some_and(|ip| is_one_of(&mode.allowed, ip))
        {
            let wait = mode.retry_after;
            return self.send_retry_later(conn, 503, "The site is down for maintenance", wait, cx);
        }
        if !rules.request_headers.is_empty() {
            let origin = client.address.origin(&head.fields, trusted);
            HeadEditor::new(&mut client.buffer).apply(&rules.request_headers, Some(origin));
        }
        if let Some(limit) = rules.rate_limit
            && let Some(ip) = origin_ip()
            && !is_one_of(&rules.rate_limit_exempt, ip)
        {
            let bucket = limit.bucket(settings.handling.rate_limit_scope.as_ref().unwrap_or(&app.name), ip);
            return self.request_token(conn, bucket, cx);
        }
        self.proceed(conn, cx);
    }

    pub(super) fn request_token(&mut self, conn: ConnId, bucket: Bucket, cx: &mut impl Context) {
        let owner = bucket.owner(cx.shard().cores);
        // During a shutdown, this core uses a bucket of its own, because the owning core may have stopped already.
        if owner == cx.shard().core || self.is_shutting_down {
            let wait_ns = self.buckets.take(bucket, cx.now());
            return self.admit_or_refuse(conn, wait_ns, cx);
        }
        let ticket = self.begin_wait(conn, None, cx);
        self.set_deadline(conn, cx.now() + TOKEN_TIMEOUT, cx);
        self.awaiting_tokens.insert(ticket, conn);
        let Bucket { id, interval_ns, burst } = bucket;
        cx.send_to_core(owner, Message::TokenRequest { ticket, bucket: id, interval_ns, burst });
    }

    pub(crate) fn on_token_request(
        &mut self,
        from: CoreId,
        ticket: u64,
        bucket: Bucket,
        cx: &mut impl Context,
    ) {
        let wait_ns = self.buckets.take(bucket, cx.now());
        cx.send_to_core(from, Message::TokenResponse { ticket, wait_ns });
    }

    pub(crate) fn on_token_response(&mut self, ticket: u64, wait_ns: u64, cx: &mut impl Context) {
        if let Some(conn) = self.awaiting_tokens.remove(&ticket)
            && let Some(client) = self.clients.get_mut(conn)
            && client.is_waiting(ticket)
        {
            // Leave the `Queued` phase. If the request must now wait for a replica, it then gets the full queue timeout
            // instead of keeping the deadline for the token.
            client.phase = Phase::Idle;
            self.admit_or_refuse(conn, wait_ns, cx);
        }
    }

    /// Admits all requests that are waiting for a token from another core. This is called at shutdown, when the other cores
    /// may have stopped and would never respond.
    pub(super) fn stop_awaiting_tokens(&mut self, cx: &mut impl Context) {
        while let Some((&ticket, _)) = self.awaiting_tokens.first_key_value() {
            self.on_token_response(ticket, 0, cx);
        }
    }

    fn admit_or_refuse(&mut self, conn: ConnId, wait_ns: u64, cx: &mut impl Context) {
        if wait_ns == 0 {
            self.proceed(conn, cx);
        } else {
            self.send_retry_later(conn, 429, "Rate limit exceeded", Duration::from_nanos(wait_ns), cx);
        }
    }
}

/// Edits the head of a response from the replica at `index`. The affinity cookie is added after the header rules have been
/// applied, so that no rule can remove the cookie or allow shared caches to store a response that sets it.
pub(super) fn edit_response(
    head: &mut Vec<u8>,
    client: &Client,
    app: &App,
    view: &CoreView,
    index: ReplicaIndex,
) {
    let mut head = HeadEditor::new(head);
    client.plan.iter().for_each(|plan| plan.edit_response(&mut head));
    for rule in &app.settings_for(client.plan.as_deref()).rules.response_headers {
        if !client.plan.as_ref().is_some_and(|plan| plan.replaces_file && rule.promotes_caching()) {
            head.apply(core::slice::from_ref(rule), None);
        }
    }
    if let Some(affinity) = client.affinity
        && let Some(cookie) = &app.settings.rules.cookie
        && let Some(replica) = view.replica(index)
        && !affinity.is_for(replica)
    {
        let moved = affinity.moved_to(replica, &app.settings.config.driver);
        cookie.write(&app.name, moved, client.is_https, &mut head);
    }
}
