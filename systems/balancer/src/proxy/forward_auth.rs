//! Forward authentication: a service such as Authelia approves each request, with the protocol of Traefik and Caddy.
//!
//! The service gets a GET request with the client's headers and a description of the request. A status from 200 to 299 approves it. Any other
//! response, such as a redirect to a login page, goes to the client.

use super::client::Client;
use super::error_responses::OwnResponse;
use super::forwarded::{ClientAddress, host_port};
use super::lookalikes::is_lookalike;
use super::plan::RequestKey;
use super::private_upstreams::{has_connection_login, names_connection_login};
use super::visitor::Visitor;
use crate::config::TrafficConfig;
use crate::routes::ForwardAuth;
use crate::rules::{HeadEditor, is_same_name};
use std::sync::Arc;
use web::client::{ClientConfig, ClientRequest, ClientResponse, HttpClient};
use wire::http::RequestHead;
use wire::http::path::encode;
use wire::http::trailers::is_of_proxy;

/// A longer login page is an error.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The headers that describe one message or connection, and are therefore passed in neither direction.
const OWN_HEADERS: [&str; 7] =
    ["host", "connection", "keep-alive", "content-length", "transfer-encoding", "trailer", "expect"];

/// The service gets these headers even if it replaces them for the replica. A client's other `forward-auth-headers` only claim an identity,
/// and a service that copies them to its response would confirm the claim.
const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "x-api-key"];

/// The HTTP client for authentication services.
pub(crate) type Approvals = HttpClient<(RequestKey, Arc<ForwardAuth>)>;

pub(super) fn new_client() -> Approvals {
    let mut config = ClientConfig::default();
    config.body_max = BODY_BYTES_MAX;
    HttpClient::new(config)
}

/// Returns the request for the service. It has the normalized `path`, so that the service's own rules see only one spelling.
pub(super) fn request(
    service: &ForwardAuth,
    head: &RequestHead<'_>,
    path: &[u8],
    client: &ClientAddress,
    traffic: &TrafficConfig,
) -> ClientRequest {
    let mut target = String::new();
    encode(path, &mut target);
    target.extend(head.query().into_iter().flat_map(|query| ["?", query]));
    let origin = Visitor::of(client, &head.fields, traffic).for_service();
    let is_https = client.is_https(&head.fields);
    let scheme = if is_https { "https" } else { "http" };
    let host = head.host.unwrap_or_default();
    let url = format!("{scheme}://{host}{target}");
    let description = [
        ("X-Forwarded-Method", head.method.as_str()),
        ("X-Forwarded-Proto", scheme),
        ("X-Forwarded-Host", host),
        ("X-Forwarded-Uri", &target),
        ("X-Forwarded-Port", host_port(host, is_https)),
        ("X-Forwarded-For", origin),
        ("X-Real-IP", origin),
        ("X-Original-Method", head.method.as_str()),
        ("X-Original-URI", &target),
        ("X-Original-URL", &url),
    ];
    let is_identity = |name: &&str| !CREDENTIALS.iter().any(|known| name.eq_ignore_ascii_case(known));
    let names = description
        .iter()
        .map(|(name, _)| *name)
        .chain(OWN_HEADERS)
        .chain(traffic.client_ip_from.other_header().filter(|_| !client.is_trusted))
        .chain(service.headers.iter().map(|name| &**name).filter(is_identity));
    let is_passed = |name: &[u8]| {
        !is_of_proxy(name)
            && !is_lookalike(name, &head.fields, traffic)
            && !names.clone().any(|own| is_same_name(name, own))
    };
    // This header is meant for the proxy, for which the service decides. Authelia reads it.
    let for_proxy = head.fields.iter().filter(|field| field.is("proxy-authorization"));
    let passed = head.fields.end_to_end().filter(|field| is_passed(field.name())).chain(for_proxy);
    let request = passed.fold(ClientRequest::get(&service.url), |request, field| {
        request.header(String::from_utf8_lossy(field.name()), field.value())
    });
    // The service would approve every later request on a connection that NTLM or Negotiate has logged in.
    let is_login = head
        .fields
        .all("authorization")
        .chain(head.fields.all("proxy-authorization"))
        .any(names_connection_login);
    let own = description.into_iter().chain(is_login.then_some(("Connection", "close")));
    own.fold(request, |request, (name, value)| request.header(name, value))
}

/// Completes a request's current approval, and adds its headers and cookies.
pub(super) fn apply_approval(client: &mut Client, service: &ForwardAuth, response: &ClientResponse) {
    let Some(plan) = &mut client.plan else { return };
    plan.approvals.pop();
    let mut head = HeadEditor::new(&mut client.buffer);
    // A request may need two services, which must not both name the user.
    service.headers.iter().filter(|name| response.header(name).is_some()).for_each(|name| head.remove(name));
    for (name, value) in response.headers() {
        if name.eq_ignore_ascii_case("set-cookie") {
            plan.cookies.push(value.into());
        } else if let Some(name) = service.headers.iter().find(|wanted| wanted.eq_ignore_ascii_case(name)) {
            head.add(name, value);
        }
    }
    client.is_connection_login = has_connection_login(&client.buffer);
}

/// Returns the response for a client whom the service has not approved.
pub(super) fn refusal(response: &ClientResponse) -> OwnResponse<'_> {
    let media = response.header("content-type").unwrap_or("text/plain");
    let passed = response.headers().filter(|(name, _)| {
        !OWN_HEADERS.iter().chain(&["date", "content-type"]).any(|own| name.eq_ignore_ascii_case(own))
    });
    let own = OwnResponse::new(response.status, media, &response.body[..]);
    passed.fold(own, |own, (name, value)| own.with_header(name, value))
}
