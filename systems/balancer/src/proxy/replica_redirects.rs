//! Turns the URL in a replica's redirect into one that the client can reach.
//!
//! A URL with the replica's own address is useless to clients, so it is rewritten by default. A URL on the client's host may be meant for
//! another application there, so it gets the stripped prefix only with `rewrite-redirects = true`.

use super::applications::App;
use super::client::Client;
use super::forwarded::host_port;
use crate::balancing::ReplicaView;
use crate::config::Driver;
use crate::routing::host_name;
use crate::rules::{HeadEditor, HeaderRule, Variable, values_in};

/// The server to which a URL points.
enum Server {
    Replica,
    Balancer,
    Other,
}

/// Rewrites `Location` in a response from `replica`.
#[cold]
pub(super) fn rewrite(head: &mut HeadEditor<'_>, client: &Client, app: &App, replica: &ReplicaView) {
    let url = head.values("location").next().and_then(|url| str::from_utf8(url).ok());
    if let Some(url) = url.and_then(|url| public_url(url, client, app, replica)) {
        head.set("Location", url);
    }
}

fn public_url(url: &str, client: &Client, app: &App, replica: &ReplicaView) -> Option<String> {
    let plan = client.plan.as_deref();
    let (origin, target) = split_origin(url)?;
    let (origin, may_have_prefix) =
        match (server_of(origin, client, app, replica), app.config_for(plan).handling.rewrites_redirects) {
            (Server::Replica, None | Some(true)) => ("", false),
            (Server::Balancer, Some(true)) => (origin, true),
            _ => return None,
        };
    let prefix = plan.map_or(&*app.stripped, |plan| plan.routes.removed_prefix(&plan.selection));
    let has_prefix = may_have_prefix
        && target
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
    // Browsers would read a path that begins with these characters as another host.
    let rest = target.trim_start_matches(['/', '\\', '\t']);
    Some([origin, if has_prefix { "" } else { prefix }, "/", rest].concat())
}

/// Splits a URL before its path. Returns `None` for a relative path, and for other schemes than HTTP.
fn split_origin(url: &str) -> Option<(&str, &str)> {
    let is_http =
        |scheme: &str| ["http:", "https:", ""].iter().any(|known| scheme.eq_ignore_ascii_case(known));
    match url.split_once("//").filter(|(scheme, _)| is_http(scheme)) {
        Some((_, rest)) => {
            Some(url.split_at(url.len() - rest.len() + rest.find(['/', '?', '#']).unwrap_or(rest.len())))
        }
        None => url.starts_with('/').then_some(("", url)),
    }
}

/// Whether the authority of a URL, which may omit the default port, names `HOST:PORT`.
fn is_named(address: &str, authority: &str, is_https: bool) -> bool {
    let short = address.strip_suffix(if is_https { ":443" } else { ":80" });
    short.into_iter().chain([address]).any(|form| form.eq_ignore_ascii_case(authority))
}

fn server_of(origin: &str, client: &Client, app: &App, replica: &ReplicaView) -> Server {
    let Some((scheme, authority)) = origin.split_once("//") else { return Server::Balancer };
    let is_https = scheme.eq_ignore_ascii_case("https:");
    let config = app.config_for(client.plan.as_deref());
    let names = |address: &str| is_named(address, authority, is_https);
    // A header rule may have given the replica this host.
    let was_sent = !client.is_fastcgi()
        && values_in(&client.buffer, "host")
            .next()
            .is_some_and(|sent| sent.eq_ignore_ascii_case(authority.as_bytes()));
    // A redirect to another replica, such as the leader, would become a loop if it were rewritten.
    let is_own_name = matches!(&app.config.replicas.driver, Driver::Static(all)
        if (all.len() == 1 || was_sent) && all.iter().any(|each| names(&each.to_string())));
    // The replica may have the site's public name, and redirect from HTTP to HTTPS.
    let is_fixed_host = |rule: &HeaderRule| rule.is_for_host() && rule.variables().next().is_none();
    let is_public = was_sent && !config.rules.all_request_headers().iter().any(is_fixed_host);
    if is_https == replica.tls.is_some() && !is_public && (is_own_name || names(&replica.address_text)) {
        return Server::Replica;
    }
    if config.handling.rewrites_redirects != Some(true) {
        return Server::Other;
    }
    let request = client.saved_values();
    let (host, port) = (host_name(authority), host_port(authority, is_https));
    if !host.as_bytes().eq_ignore_ascii_case(request.get(&Variable::Host)) {
        if was_sent { Server::Replica } else { Server::Other }
    } else if host == authority || port.as_bytes() == request.get(&Variable::Port) {
        Server::Balancer
    } else if port == host_port(&replica.address_text, is_https) {
        // As a replica, nginx combines the request's host with its own port.
        Server::Replica
    } else {
        Server::Other
    }
}
