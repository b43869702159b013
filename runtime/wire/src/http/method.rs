//! Request methods, and the properties of a request that affect how its response is parsed.

/// A request's method: RFC 9110 section 9.3 and PATCH (RFC 5789). Method names are case-sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method<'a> {
    /// GET
    Get,
    /// HEAD, whose response has no body.
    Head,
    /// POST
    Post,
    /// PUT
    Put,
    /// DELETE
    Delete,
    /// CONNECT: after a 2xx the connection is a tunnel.
    Connect,
    /// OPTIONS
    Options,
    /// TRACE
    Trace,
    /// PATCH
    Patch,
    /// Any other token of at most [`METHOD_MAX`](super::METHOD_MAX) bytes.
    Other(&'a str),
}

impl<'a> Method<'a> {
    /// Returns the method with this name, which must be a token.
    #[inline]
    #[must_use]
    pub fn of(name: &'a str) -> Self {
        match name {
            "GET" => Method::Get,
            "HEAD" => Method::Head,
            "POST" => Method::Post,
            "PUT" => Method::Put,
            "DELETE" => Method::Delete,
            "CONNECT" => Method::Connect,
            "OPTIONS" => Method::Options,
            "TRACE" => Method::Trace,
            "PATCH" => Method::Patch,
            other => Method::Other(other),
        }
    }

    /// Returns the name of the method.
    #[inline]
    #[must_use]
    pub fn as_str(&self) -> &'a str {
        match self {
            Method::Get => "GET",
            Method::Head => "HEAD",
            Method::Post => "POST",
            Method::Put => "PUT",
            Method::Delete => "DELETE",
            Method::Connect => "CONNECT",
            Method::Options => "OPTIONS",
            Method::Trace => "TRACE",
            Method::Patch => "PATCH",
            Method::Other(name) => name,
        }
    }

    /// Returns whether the method is read-only (RFC 9110 section 9.2.1).
    #[must_use]
    pub fn is_safe(&self) -> bool {
        matches!(self, Method::Get | Method::Head | Method::Options | Method::Trace)
    }

    /// Returns whether repeating the request has the same effect as sending it once, so that it may be retried after a
    /// lost response (RFC 9110 section 9.2.2).
    #[must_use]
    pub fn is_idempotent(&self) -> bool {
        self.is_safe() || matches!(self, Method::Put | Method::Delete)
    }
}

/// Classifies a request by how it affects the framing of the response. A client keeps one value for each request in
/// flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Asked {
    /// A HEAD request. The response has no body, regardless of its headers.
    Head,
    /// A CONNECT request. A 2xx response starts a tunnel.
    Connect,
    /// Any other method with an Upgrade header. A 101 response is valid.
    Upgrade,
    /// Any other method.
    #[default]
    Plain,
}

impl Asked {
    /// Classifies a request. `upgrade` is whether it had an Upgrade header.
    #[must_use]
    pub fn of(method: Method<'_>, upgrade: bool) -> Self {
        match (method, upgrade) {
            (Method::Head, _) => Asked::Head,
            (Method::Connect, _) => Asked::Connect,
            (_, true) => Asked::Upgrade,
            (_, false) => Asked::Plain,
        }
    }
}
