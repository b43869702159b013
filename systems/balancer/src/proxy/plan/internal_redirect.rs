//! `X-Accel-Redirect`, with which a replica has another path of its application answer a request. The rules are those of nginx.
//!
//! The request starts again with a new head and a new plan. The client must never learn the new path.

use crate::config::Handling;
use crate::routes::Guard;
use crate::rules::HeadEditor;
use wire::http::path::{encode, resolve_dots};
use wire::http::{Fields, Method, RequestHead};

pub(crate) const ACCEL_REDIRECT: &str = "x-accel-redirect";
/// A request that is redirected more often gets status 500.
const REDIRECTS_MAX: u8 = 10;
/// The headers of the redirecting response that the client gets.
const KEPT: [&str; 6] =
    ["Accept-Ranges", "Cache-Control", "Content-Disposition", "Content-Type", "Expires", "Set-Cookie"];
/// The new request has no body, and cannot become a tunnel.
const DROPPED: [&str; 6] =
    ["content-length", "content-type", "expect", "trailer", "transfer-encoding", "upgrade"];

/// The status for the client, and the cause for the operator.
type Refusal = (u16, &'static str);

/// The state that a request keeps across its redirects.
#[derive(Debug, Default)]
pub(crate) struct InternalRedirect {
    count: u8,
    headers: Vec<(&'static str, Box<[u8]>)>,
    /// The guards that the request has passed so far.
    pub(crate) passed: Vec<Guard>,
    /// The path and the query that the client has sent.
    pub(crate) first_target: String,
    /// The scope of the rate limit of the route that has handled that target.
    pub(crate) first_scope: Option<Box<str>>,
}

impl InternalRedirect {
    pub(crate) fn new(first: &Handling) -> Box<Self> {
        Box::new(Self { first_scope: first.rate_limit_scope.clone(), ..Self::default() })
    }

    /// Records a redirecting response to `request`, and returns the head of the next request. `stripped` is the prefix that the
    /// application's replicas do not see.
    pub(crate) fn follow(
        &mut self,
        request: &RequestHead<'_>,
        response: &Fields<'_>,
        stripped: &str,
    ) -> Result<Vec<u8>, Refusal> {
        match self.count {
            0 => {
                self.first_target = [request.path()]
                    .into_iter()
                    .chain(request.query().into_iter().flat_map(|query| ["?", query]))
                    .collect()
            }
            REDIRECTS_MAX => {
                return Err((500, "the redirects form a loop; a route with `files` must match the path"));
            }
            _ => {}
        }
        self.count += 1;
        let target = parse_target(response.get(ACCEL_REDIRECT).unwrap_or_default())?;
        self.headers.retain(|(name, _)| {
            *name == "Set-Cookie"
                || !response.iter().any(|field| field.name().eq_ignore_ascii_case(name.as_bytes()))
        });
        for field in response.iter().filter(|field| !field.value().is_empty()) {
            let name = KEPT.into_iter().find(|name| field.name().eq_ignore_ascii_case(name.as_bytes()));
            self.headers.extend(name.map(|name| (name, field.value().into())));
        }
        let method = if matches!(request.method, Method::Head) { "HEAD" } else { "GET" };
        let has_prefix = target.strip_prefix(stripped).is_some_and(|rest| rest.starts_with('/'));
        let prefix = if has_prefix { "" } else { stripped };
        let mut head = format!("{method} {prefix}{target} {}\r\n", request.version.as_str()).into_bytes();
        for field in request.fields.iter().filter(|field| !DROPPED.iter().any(|name| field.is(name))) {
            // The host of an absolute target overrides the header.
            let value = request.host.filter(|_| field.is("host")).map_or(field.value(), str::as_bytes);
            head.extend([field.name(), b": ", value, b"\r\n"].concat());
        }
        head.extend(b"\r\n");
        Ok(head)
    }

    pub(crate) fn content_type(&self) -> Option<&[u8]> {
        self.headers.iter().find(|(name, _)| *name == "Content-Type").map(|(_, value)| &**value)
    }

    pub(crate) fn add_cookies(&self, head: &mut HeadEditor<'_>) {
        self.headers
            .iter()
            .filter(|(name, _)| *name == "Set-Cookie")
            .for_each(|(name, value)| head.add(name, value));
    }

    /// Adds the headers that describe the content, apart from its type. An error must not get them, or it would be cached or saved as a file.
    pub(crate) fn describe_content(&self, head: &mut HeadEditor<'_>) {
        let kept = self.headers.iter().filter(|(name, _)| !matches!(*name, "Set-Cookie" | "Content-Type"));
        kept.clone().for_each(|(name, _)| head.remove(name));
        kept.for_each(|(name, value)| head.add(name, value));
    }
}

/// Returns the header's value as a request target. Applications send the names of files both with and without percent-encoding.
fn parse_target(value: &[u8]) -> Result<String, Refusal> {
    let (path, query) = value.split_at(value.iter().position(|byte| *byte == b'?').unwrap_or(value.len()));
    let path: Vec<u8> = percent_encoding::percent_decode(path).collect();
    if path.starts_with(b"@") {
        return Err((500, "named locations are not supported; send a path"));
    }
    if !path.starts_with(b"/")
        || path.contains(&0)
        || path.split(|byte| *byte == b'/').any(|name| name == b"..")
    {
        return Err((404, "the path must begin with a slash, and have no `..` and no NUL"));
    }
    let mut target = String::new();
    encode(&resolve_dots(&path).unwrap_or(path), &mut target);
    for byte in query {
        if byte.is_ascii_graphic() && *byte != b'#' {
            target.push(char::from(*byte))
        } else {
            encode(&[*byte], &mut target)
        }
    }
    Ok(target)
}
