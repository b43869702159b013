//! The operator's choice of the fields and the requests in the access log.

use std::str::FromStr;
use wire::http::check_field;

/// A field of a log line, such as `status` or `header:Referer`.
#[derive(Clone, Debug)]
pub struct LogField {
    pub(super) name: Box<str>,
    pub(super) source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Time,
    Client,
    User,
    Method,
    Host,
    Target,
    Path,
    Protocol,
    Status,
    Bytes,
    RequestId,
    Error,
    Replica,
    Retries,
    Wait,
    Response,
    Total,
    Cut,
    /// A request header, by its name in lower case.
    Header(Box<str>),
}

const NAMES: [(&str, Source); 18] = [
    ("time", Source::Time),
    ("client", Source::Client),
    ("user", Source::User),
    ("method", Source::Method),
    ("host", Source::Host),
    ("target", Source::Target),
    ("path", Source::Path),
    ("protocol", Source::Protocol),
    ("status", Source::Status),
    ("bytes", Source::Bytes),
    ("request_id", Source::RequestId),
    ("error", Source::Error),
    ("replica", Source::Replica),
    ("retries", Source::Retries),
    ("wait_ms", Source::Wait),
    ("response_ms", Source::Response),
    ("total_ms", Source::Total),
    ("cut", Source::Cut),
];

impl FromStr for LogField {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let header = match text.trim() {
            "referer" => "referer",
            "user_agent" => "user-agent",
            other => match NAMES.into_iter().find(|(name, _)| *name == other) {
                Some((name, source)) => return Ok(Self { name: name.into(), source }),
                None => other.strip_prefix("header:").unwrap_or_default(),
            },
        };
        if check_field(header.as_bytes(), b"").is_err() {
            let names = NAMES.map(|(name, _)| name).join(", ");
            return Err(format!("the fields are {names}, referer, user_agent and header:NAME"));
        }
        let header = header.to_ascii_lowercase();
        Ok(Self { name: header.replace('-', "_").into(), source: Source::Header(header.into()) })
    }
}
