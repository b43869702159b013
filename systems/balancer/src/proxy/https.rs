//! Answers ACME challenges, and redirects plain HTTP requests to HTTPS.

use super::forwarded::{self, ClientAddress};
use crate::https::Https;
use crate::routing::host_name;
use wire::http::RequestHead;

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
const DEFAULT_PORT: u16 = 443;

/// Returns the response body if the request is for one of the balancer's pending challenges.
pub(super) fn challenge_response(https: &Https, head: &RequestHead<'_>) -> Option<String> {
    let source = https.source.as_ref()?;
    let token = head.path().strip_prefix(CHALLENGE_PATH)?;
    source.challenge_response(&host_of(head)?, token)
}

/// Returns the request's HTTPS URL, if the original client uses plain HTTP and the host has a certificate.
pub(super) fn secure_url(https: &Https, head: &RequestHead<'_>, client: &ClientAddress) -> Option<String> {
    // If a trusted proxy reports no scheme, it may have terminated TLS for a client that already uses HTTPS. Redirecting
    // that client would cause a loop, so the proxy must explicitly report `http`.
    let is_plain = match client.is_trusted {
        true => forwarded::reported_scheme(&head.fields)
            .is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"http")),
        false => !client.is_tls,
    };
    if !is_plain || !head.path().starts_with('/') {
        return None;
    }
    let host = host_of(head).filter(|host| https.covers(host))?;
    let mut url = match client.is_trusted || https.port == DEFAULT_PORT {
        true => format!("https://{host}{}", head.path()),
        false => format!("https://{host}:{}{}", https.port, head.path()),
    };
    url.extend(head.query().into_iter().flat_map(|query| ["?", query]));
    Some(url)
}

fn host_of(head: &RequestHead<'_>) -> Option<String> {
    Some(host_name(head.host?).to_ascii_lowercase())
}
