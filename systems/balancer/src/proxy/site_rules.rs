//! Applies an application's [`Rules`] to its requests and responses.
//!
//! Redirects come first, then the maintenance mode, and then the rate limit.

use super::applications::App;
use super::client::Client;
use super::private_upstreams::has_connection_login;
use super::replica_redirects;
use super::request_values::RequestValues;
use super::visitor::Visitor;
use crate::balancing::CoreView;
use crate::replica_id::ReplicaIndex;
use crate::rules::{Bucket, HeadEditor, HeaderRule, Rules};
use std::time::Duration;
use wire::http::RequestHead;

/// The result of an application's rules for a request.
pub(super) enum Ruling {
    Redirect {
        status: u16,
        location: String,
    },
    Maintenance {
        retry_after: Duration,
    },
    /// The request needs a token from this bucket.
    Limited(Bucket),
    Admitted,
}

impl Ruling {
    /// Applies the rules to a request. The head for the replica must already be in the client's buffer.
    #[inline]
    pub(super) fn apply(client: &mut Client, head: &RequestHead<'_>, app: &App) -> Self {
        let config = app.config_for(client.plan.as_deref());
        let rules: &Rules = &config.rules;
        if client.affinity.is_some() || !rules.all_redirects().is_empty() {
            client.is_https = client.address.is_https(&head.fields);
        }
        // After an internal redirect, a `Location` would show the path, and the plan has the rate limits that have not yet applied.
        let is_from_client = || client.plan.as_ref().is_none_or(|plan| plan.redirect.is_none());
        let redirect = rules
            .all_redirects()
            .iter()
            .find_map(|rule| Some((rule.status, rule.location(head, client.is_https)?)))
            .or_else(|| {
                client.plan.as_ref().and_then(|plan| plan.routes.slash_redirect(&plan.selection, head))
            });
        if let Some((status, location)) = redirect
            && is_from_client()
        {
            return Self::Redirect { status, location };
        }
        let traffic = &app.config.traffic;
        let visitor = || Visitor::of(&client.address, &head.fields, traffic);
        if let Some(mode) = &rules.maintenance
            && !visitor().is_in(&mode.allowed)
        {
            return Self::Maintenance { retry_after: mode.retry_after };
        }
        if !rules.all_request_headers().is_empty() {
            let identity_headers = client.plan.as_ref().map_or(&[][..], |plan| &plan.routes.identity_headers);
            let values = RequestValues { head, client: &client.address, traffic, identity_headers };
            HeadEditor::new(&mut client.buffer).apply(rules.all_request_headers().iter(), &values);
            if rules.all_request_headers().iter().any(HeaderRule::is_for_authorization) {
                client.is_connection_login = has_connection_login(&client.buffer);
            }
        }
        if let Some(limit) = rules.rate_limit
            && is_from_client()
            && let visitor = visitor()
            && let Some(ip) = visitor.nearest_ip
            && !visitor.is_in(&rules.rate_limit_exempt)
        {
            let bucket = limit.bucket(config.handling.rate_limit_scope.as_ref().unwrap_or(&app.name), ip);
            return Self::Limited(bucket);
        }
        Self::Admitted
    }
}

/// Edits the head of a response from the replica at `index`. The affinity cookie is added after the header rules have been
/// applied, so that no rule can remove the cookie or allow shared caches to store a response that sets it.
pub(super) fn edit_response(
    head: &mut Vec<u8>,
    status: u16,
    client: &Client,
    app: &App,
    view: &CoreView,
    index: ReplicaIndex,
) {
    let mut head = HeadEditor::new(head);
    let plan = client.plan.as_deref();
    plan.iter().for_each(|plan| plan.edit_response(&mut head));
    if matches!(status, 201 | 202 | 300..=303 | 307 | 308)
        && let Some(replica) = view.replica(index)
    {
        replica_redirects::rewrite(&mut head, client, app, replica);
    }
    let rules = app.config_for(plan).rules.all_response_headers();
    if !rules.is_empty() {
        let is_private = plan.is_some_and(|plan| plan.replaces_file);
        let is_substitute =
            is_private || plan.is_some_and(|plan| plan.routes.forwards_missing_file(&plan.selection));
        let rules = rules.iter().filter(|rule| !(is_private && rule.promotes_caching()));
        head.apply_to_response(rules, client.saved_values(), is_substitute);
    }
    if let Some(affinity) = client.affinity
        && let Some(cookie) = &app.config.rules.cookie
        && let Some(replica) = view.replica(index)
        && !affinity.is_for(replica)
    {
        let moved = affinity.moved_to(replica, &app.config.replicas.driver);
        cookie.write(&app.name, moved, client.is_https, &mut head);
    }
}
