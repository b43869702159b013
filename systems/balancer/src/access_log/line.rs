//! Formats one log line: the fields of the request head, followed by the outcome of the request.

use super::fields::{LogField, Source};
use super::{AccessLogFormat, Entry};
use core::fmt::NumBuffer;
use machine::{Instant, Now};
use std::ops::Range;
use wire::http::{RequestHead, date, timestamp};

/// Values from the client are truncated to this many bytes.
const VALUE_MAX: usize = 2048;

/// A field name in each of the two log formats. Each string includes the separators around the name, so that the name and its
/// separators are written in one operation.
#[derive(Clone, Copy)]
struct Name {
    text: &'static str,
    json: &'static str,
}

macro_rules! name {
    ($name:literal) => {
        Name { text: concat!(" ", $name, "="), json: concat!(",\"", $name, "\":") }
    };
}

/// Raw values from the request head. They are not escaped until the line is written, because escaping depends on the
/// log format, and a reload may change the format while the request is in progress.
#[derive(Debug)]
pub(crate) struct RequestText {
    text: Vec<u8>,
    /// The ranges in `text` of the client, method, target, referer, user agent and host.
    values: [Option<Range<usize>>; 6],
    pub(crate) protocol: Option<&'static str>,
    /// The names and the ranges of the headers that the operator has chosen.
    headers: Vec<(Box<str>, Range<usize>)>,
}

impl RequestText {
    pub(super) fn new(head: Option<&RequestHead<'_>>, client: &str) -> Self {
        let field = |name: &str| head.and_then(|head| head.fields.get(name));
        let values = [
            Some(client.as_bytes()),
            head.map(|head| head.method.as_str().as_bytes()),
            head.map(|head| head.target.as_bytes()),
            field("referer"),
            field("user-agent"),
            head.and_then(|head| head.host).map(str::as_bytes),
        ]
        .map(|value| value.map(|value| &value[..value.len().min(VALUE_MAX)]));
        let mut text = Vec::with_capacity(values.iter().flatten().map(|value| value.len()).sum());
        let values = values.map(|value| {
            let from = text.len();
            text.extend_from_slice(value?);
            Some(from..text.len())
        });
        Self { text, values, protocol: head.map(|head| head.version.as_str()), headers: Vec::new() }
    }

    pub(super) fn with_headers(mut self, head: &RequestHead<'_>, fields: Option<&[LogField]>) -> Self {
        for field in fields.unwrap_or_default() {
            if let Source::Header(name) = &field.source
                && let Some(value) = head.fields.get(name)
            {
                let from = self.text.len();
                self.text.extend_from_slice(&value[..value.len().min(VALUE_MAX)]);
                self.headers.push((name.clone(), from..self.text.len()));
            }
        }
        self
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(found, _)| **found == *name).map(|(_, range)| &self.text[range.clone()])
    }

    fn values(&self) -> [Option<&[u8]>; 6] {
        self.values.each_ref().map(|range| Some(&self.text[range.clone()?]))
    }
}

/// Appends the whole line.
pub(super) fn write(
    entry: &Entry,
    format: AccessLogFormat,
    now: Now,
    date: &mut DateText,
    into: &mut Vec<u8>,
) {
    let [client, method, target, referer, user_agent, host] = entry.request.values();
    let protocol = entry.request.protocol;
    let mut line = Line { into, format };
    match format {
        AccessLogFormat::Text => {
            line.escaped(client.unwrap_or_default());
            match &entry.user {
                Some(user) => {
                    line.raw(" - ");
                    line.escape(user.as_bytes(), "\\x", |byte| !byte.is_ascii_graphic());
                    line.raw(" [");
                }
                None => line.raw(" - - ["),
            }
            date.write(now.wall.millis(), &mut line);
            line.raw("] \"");
            match (method, target, protocol) {
                (Some(method), Some(target), Some(protocol)) => {
                    line.escaped(method);
                    line.raw(" ");
                    line.escaped(target);
                    line.raw(" ");
                    line.raw(protocol);
                }
                _ => line.raw("-"),
            }
            line.raw("\" ");
            line.status(entry.status);
            line.raw(" ");
            line.number(entry.bytes);
            for value in [referer, user_agent] {
                line.raw(" \"");
                line.escaped(value.unwrap_or(b"-"));
                line.raw("\"");
            }
        }
        AccessLogFormat::Json => {
            line.raw("{\"time\":\"");
            date.write(now.wall.millis(), &mut line);
            line.raw("\"");
            line.text(name!("client"), client);
            line.text(name!("method"), method);
            line.text(name!("target"), target);
            line.text(name!("protocol"), protocol.map(str::as_bytes));
            line.name(name!("status"));
            line.status(entry.status);
            line.name(name!("bytes"));
            line.number(entry.bytes);
            line.text(name!("referer"), referer);
            line.text(name!("user_agent"), user_agent);
            line.text(name!("host"), host);
            line.text(name!("error"), entry.error.as_deref().map(str::as_bytes));
            entry.user.iter().for_each(|user| line.text(name!("user"), Some(user.as_bytes())));
        }
    }
    entry.request_id.iter().for_each(|id| line.text(name!("request_id"), Some(id.as_bytes())));
    line.text(name!("replica"), entry.replica.as_deref().map(str::as_bytes));
    line.name(name!("retries"));
    line.number(entry.retries.into());
    line.millis(name!("wait_ms"), since(entry.sent_at, Some(entry.received_at)));
    line.millis(name!("response_ms"), since(entry.responded_at, entry.sent_at));
    line.millis(name!("total_ms"), since(Some(now.at), Some(entry.received_at)));
    line.raw(match (format, entry.is_cut) {
        (AccessLogFormat::Text, false) => "\n",
        (AccessLogFormat::Text, true) => " cut\n",
        (AccessLogFormat::Json, false) => ",\"cut\":false}\n",
        (AccessLogFormat::Json, true) => ",\"cut\":true}\n",
    });
}

fn since(at: Option<Instant>, earlier: Option<Instant>) -> Option<u64> {
    Some(at?.nanos_since(earlier?))
}

/// Appends a line with the operator's fields. In the text format, each is written as `name=value`, and text is quoted.
pub(super) fn write_fields(
    entry: &Entry,
    fields: &[LogField],
    format: AccessLogFormat,
    now: Now,
    into: &mut Vec<u8>,
) {
    const NO_NAME: Name = Name { text: "", json: "" };
    let [client, method, target, _, _, host] = entry.request.values();
    let [start, separator, assignment, end] = match format {
        AccessLogFormat::Text => ["", " ", "=", "\n"],
        AccessLogFormat::Json => ["{\"", ",\"", "\":", "}\n"],
    };
    let mut line = Line { into, format };
    for (index, LogField { name, source }) in fields.iter().enumerate() {
        [if index == 0 { start } else { separator }, name, assignment]
            .into_iter()
            .for_each(|part| line.raw(part));
        match source {
            Source::Time => line.quoted(Some(timestamp(now.wall.millis()).as_bytes())),
            Source::Client => line.quoted(client),
            Source::User => line.quoted(entry.user.as_deref().map(str::as_bytes)),
            Source::Method => line.quoted(method),
            Source::Host => line.quoted(host),
            Source::Target => line.quoted(target),
            Source::Path => line.quoted(target.and_then(|target| target.split(|byte| *byte == b'?').next())),
            Source::Protocol => line.quoted(entry.request.protocol.map(str::as_bytes)),
            Source::Status => line.status(entry.status),
            Source::Bytes => line.number(entry.bytes),
            Source::RequestId => line.quoted(entry.request_id.as_deref().map(str::as_bytes)),
            Source::Error => line.quoted(entry.error.as_deref().map(str::as_bytes)),
            Source::Replica => line.quoted(entry.replica.as_deref().map(str::as_bytes)),
            Source::Retries => line.number(entry.retries.into()),
            Source::Wait => line.millis(NO_NAME, since(entry.sent_at, Some(entry.received_at))),
            Source::Response => line.millis(NO_NAME, since(entry.responded_at, entry.sent_at)),
            Source::Total => line.millis(NO_NAME, since(Some(now.at), Some(entry.received_at))),
            Source::Cut => line.raw(if entry.is_cut { "true" } else { "false" }),
            Source::Header(name) => line.quoted(entry.request.header(name)),
        }
    }
    line.raw(end);
}

/// Caches the formatted timestamp of the current second.
#[derive(Debug, Default)]
pub(super) struct DateText {
    cached_for: Option<(u64, AccessLogFormat)>,
    text: String,
}

impl DateText {
    fn write(&mut self, unix_millis: u64, line: &mut Line<'_>) {
        let (second, millis) = (unix_millis / 1000, unix_millis % 1000);
        if self.cached_for != Some((second, line.format)) {
            self.cached_for = Some((second, line.format));
            self.text = match line.format {
                // The fields are sliced from an HTTP date such as `Mon, 21 Dec 2026 18:24:22 GMT`.
                AccessLogFormat::Text => {
                    let date = date(second);
                    let date = String::from_utf8_lossy(&date);
                    format!("{}/{}/{}:{} +0000", &date[5..7], &date[8..11], &date[12..16], &date[17..25])
                }
                AccessLogFormat::Json => timestamp(second * 1000).trim_end_matches("000Z").to_owned(),
            };
        }
        line.raw(&self.text);
        if line.format == AccessLogFormat::Json {
            let digits = [millis / 100, millis / 10 % 10, millis % 10].map(|digit| b'0' + digit as u8);
            line.into.extend_from_slice(&digits);
            line.raw("Z");
        }
    }
}

struct Line<'a> {
    into: &'a mut Vec<u8>,
    format: AccessLogFormat,
}

impl Line<'_> {
    fn raw(&mut self, text: &str) {
        self.into.extend_from_slice(text.as_bytes());
    }

    fn number(&mut self, number: u64) {
        self.raw(number.format_into(&mut NumBuffer::new()));
    }

    fn status(&mut self, status: u16) {
        match status {
            0 => self.none(),
            status => self.number(status.into()),
        }
    }

    /// Writes the placeholder for a missing value.
    fn none(&mut self) {
        self.raw(match self.format {
            AccessLogFormat::Text => "-",
            AccessLogFormat::Json => "null",
        });
    }

    fn name(&mut self, name: Name) {
        self.raw(match self.format {
            AccessLogFormat::Text => name.text,
            AccessLogFormat::Json => name.json,
        });
    }

    fn text(&mut self, name: Name, value: Option<&[u8]>) {
        self.name(name);
        match (value, self.format) {
            (Some(value), AccessLogFormat::Text) => self.escaped(value),
            _ => self.quoted(value),
        }
    }

    #[inline]
    fn quoted(&mut self, value: Option<&[u8]>) {
        let Some(value) = value else { return self.none() };
        self.into.push(b'"');
        self.escaped(value);
        self.into.push(b'"');
    }

    /// Writes a duration in milliseconds with one decimal place.
    fn millis(&mut self, name: Name, nanos: Option<u64>) {
        self.name(name);
        let Some(nanos) = nanos else { return self.none() };
        let tenths = nanos.saturating_add(50_000) / 100_000;
        self.number(tenths / 10);
        self.into.extend_from_slice(&[b'.', b'0' + (tenths % 10) as u8]);
    }

    /// Writes untrusted text. The text format escapes everything except printable ASCII. The JSON format escapes
    /// control characters and replaces invalid UTF-8 with U+FFFD.
    fn escaped(&mut self, value: &[u8]) {
        match self.format {
            AccessLogFormat::Text => self.escape(value, "\\x", |byte| !matches!(byte, b' '..=b'~')),
            AccessLogFormat::Json if value.is_ascii() => {
                self.escape(value, "\\u00", |byte| byte.is_ascii_control());
            }
            AccessLogFormat::Json => {
                for chunk in value.utf8_chunks() {
                    self.escape(chunk.valid().as_bytes(), "\\u00", |byte| byte.is_ascii_control());
                    if !chunk.invalid().is_empty() {
                        self.raw("\u{fffd}");
                    }
                }
            }
        }
    }

    /// Writes `text`. Quotes, backslashes and the bytes that match `is_special` are written as `mark` followed by two hex
    /// digits. A literal quote in the log therefore always marks the start or the end of a value.
    fn escape(&mut self, mut text: &[u8], mark: &str, is_special: impl Fn(u8) -> bool) {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        let needs_escape = |byte: &u8| is_special(*byte) | (*byte == b'"') | (*byte == b'\\');
        // Without an early exit, the compiler checks many bytes at a time.
        let has_escapes = text.iter().fold(false, |found, byte| found | needs_escape(byte));
        while has_escapes && let Some(at) = text.iter().position(needs_escape) {
            let byte = usize::from(text[at]);
            self.into.extend_from_slice(&text[..at]);
            self.raw(mark);
            self.into.extend_from_slice(&[HEX[byte >> 4], HEX[byte & 15]]);
            text = &text[at + 1..];
        }
        self.into.extend_from_slice(text);
    }
}
