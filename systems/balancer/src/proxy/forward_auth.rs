//! Forward authentication: a service such as Authelia approves each request, with the protocol of Traefik and Caddy.
//!
//! The service gets a GET request with the client's headers and a description of the request. A status from 200 to 299 approves it. Any other
//! response, such as a redirect to a login page, goes to the client.

use super::Proxy;
use super::error_responses::OwnResponse;
use super::forwarded::ClientAddress;
use super::plan::RequestKey;
use crate::config::Network;
use crate::message::Context;
use crate::routes::ForwardAuth;
use crate::rules::{HeadEditor, is_same_name};
use machine::ConnId;
use std::sync::Arc;
use web::client::{ClientConfig, ClientRequest, ClientResponse, HttpClient};
use wire::http::RequestHead;
use wire::http::path::encode;
use wire::http::trailers::is_of_proxy;

/// A longer login page is an error.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The headers that describe one message or connection, and are therefore passed in neither direction.
const OWN_HEADERS: [&str; 9] = [
    "host",
    "connection",
    "keep-alive",
    "content-length",
    "transfer-encoding",
    "trailer",
    "expect",
    "date",
    "content-type",
];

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
    trusted: &[Network],
) -> ClientRequest {
    let mut target = String::new();
    encode(path, &mut target);
    target.extend(head.query().into_iter().flat_map(|query| ["?", query]));
    let scheme = if client.is_https(&head.fields) { "https" } else { "http" };
    let host = head.host.unwrap_or_default();
    let url = format!("{scheme}://{host}{target}");
    let description = [
        ("X-Forwarded-Method", head.method.as_str()),
        ("X-Forwarded-Proto", scheme),
        ("X-Forwarded-Host", host),
        ("X-Forwarded-Uri", &target),
        ("X-Forwarded-For", client.origin(&head.fields, trusted)),
        ("X-Original-Method", head.method.as_str()),
        ("X-Original-URI", &target),
        ("X-Original-URL", &url),
    ];
    let names = description
        .iter()
        .map(|(name, _)| *name)
        .chain(OWN_HEADERS)
        .chain(service.headers.iter().map(|name| &**name));
    let is_passed = |name: &[u8]| !is_of_proxy(name) && !names.clone().any(|own| is_same_name(name, own));
    let passed = head.fields.end_to_end().filter(|field| is_passed(field.name()));
    let request = passed.fold(ClientRequest::get(&service.url), |request, field| {
        request.header(String::from_utf8_lossy(field.name()), field.value())
    });
    description.into_iter().fold(request, |request, (name, value)| request.header(name, value))
}

impl Proxy {
    pub(super) fn request_approval(
        &mut self,
        key: RequestKey,
        service: Arc<ForwardAuth>,
        request: ClientRequest,
        cx: &mut impl Context,
    ) {
        self.begin_preparing(key.conn, cx);
        self.approvals.send(request, (key, service), cx);
    }

    /// Continues the requests for which a service has responded or failed. A failure never admits a request.
    pub(crate) fn handle_approvals(&mut self, cx: &mut impl Context) {
        while let Some(((key, service), result)) = self.approvals.finished() {
            match result {
                _ if self.client_of(key).is_none() => {}
                Ok(response) if (200..300).contains(&response.status) => {
                    self.on_approved(key.conn, &service, &response, cx)
                }
                Ok(response) => self.pass_refusal(key.conn, &response, cx),
                Err(error) => self.send_private_error(key.conn, 502, &format!("forward-auth: {error}"), cx),
            }
        }
    }

    fn on_approved(
        &mut self,
        conn: ConnId,
        service: &ForwardAuth,
        response: &ClientResponse,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(plan) = &mut client.plan else { return };
        let mut head = HeadEditor::new(&mut client.buffer);
        // A request may need two services, which must not both name the user.
        service
            .headers
            .iter()
            .filter(|name| response.header(name).is_some())
            .for_each(|name| head.remove(name));
        for (name, value) in response.headers() {
            if name.eq_ignore_ascii_case("set-cookie") {
                plan.cookies.push(value.into());
            } else if let Some(name) = service.headers.iter().find(|wanted| wanted.eq_ignore_ascii_case(name))
            {
                head.add(name, value);
            }
        }
        self.proceed(conn, cx);
    }

    fn pass_refusal(&mut self, conn: ConnId, response: &ClientResponse, cx: &mut impl Context) {
        let media = response.header("content-type").unwrap_or("text/plain");
        let passed = response
            .headers()
            .filter(|(name, _)| !OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own)));
        let own = OwnResponse::new(response.status, media, &response.body[..]);
        self.send_own(conn, passed.fold(own, |own, (name, value)| own.with_header(name, value)), cx);
    }
}
