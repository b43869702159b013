//! The server's configuration, which is the same on every core.

use crate::asset::Asset;
use crate::limits::Limits;
use crate::response::TEXT;
use crate::route::Slash;
use core::fmt::Write as _;
use machine::metrics::Value;
use machine::{Metrics, Now};

/// Formats the body of an error response from a status and a message, and returns the media type of that body.
pub type Refusal = fn(status: u16, sentence: &str, into: &mut Vec<u8>) -> &'static str;

/// Formats the JSON of a `/live` event. `cores` holds the metrics of all cores, indexed by core number.
pub type View = fn(now: Now, cores: &[Metrics], into: &mut String);

/// The configuration of an HTTP server. By default, it serves only `/healthz`, `/metrics`, `/live` and the page kit
/// (the shared style sheet, script and icon).
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// The static files to serve in addition to the page kit.
    pub assets: &'static [Asset],
    /// Whether a trailing slash in a path is significant.
    pub slash: Slash,
    /// The size limits and timeouts.
    pub limits: Limits,
    /// Formats the bodies of error responses.
    pub refusal: Refusal,
    /// Whether the server provides `/metrics`, `/healthz` and `/live`.
    pub watched: Watched,
    /// Formats the events of `/live`.
    pub view: View,
    /// The trusted origins, such as `http://localhost:3000`. Pages from these origins may open WebSockets, read
    /// responses, and send requests that change state. The server's own pages may always do these things.
    pub origins: Vec<Box<str>>,
    /// The server's host names, in addition to `localhost` and IP addresses. Requests for other hosts are refused.
    pub host_names: Vec<Box<str>>,
}

/// Whether a server provides the built-in monitoring routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Watched {
    /// The server provides `/metrics`, `/healthz` and `/live`.
    #[default]
    Here,
    /// The server does not provide `/metrics`, `/healthz` and `/live`. The service may define its own routes for them.
    Elsewhere,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            assets: &[],
            slash: Slash::default(),
            limits: Limits::default(),
            refusal: plain,
            watched: Watched::default(),
            view: everything,
            origins: Vec::new(),
            host_names: Vec::new(),
        }
    }
}

/// Formats the body of an error response as plain text: the message and a newline.
pub fn plain(_: u16, sentence: &str, into: &mut Vec<u8>) -> &'static str {
    into.extend_from_slice(sentence.as_bytes());
    into.push(b'\n');
    TEXT
}

/// Formats all metrics of all cores as `{"at_ms":…,"cores":[{"name":value,…},…]}`. A histogram is formatted as
/// `{"count":…,"p50":…,"p99":…,"p999":…,"max":…}`.
pub fn everything(now: Now, cores: &[Metrics], into: &mut String) {
    let _ = write!(into, "{{\"at_ms\":{},\"cores\":[", now.at.nanos() / 1_000_000);
    for (core, metrics) in cores.iter().enumerate() {
        into.push_str(if core == 0 { "{" } else { ",{" });
        for (index, entry) in metrics.entries().iter().enumerate() {
            if index > 0 {
                into.push(',');
            }
            let name = serde_json::to_string(&*entry.name).expect("a string serializes to JSON");
            let _ = write!(into, "{name}:");
            value(&entry.value, into);
        }
        into.push('}');
    }
    into.push_str("]}");
}

/// Formats one metric value as JSON.
pub fn value(value: &Value, into: &mut String) {
    let _ = match value {
        Value::Counter(count) => write!(into, "{count}"),
        Value::Level(level) => write!(into, "{level}"),
        Value::Spread(histogram) => write!(
            into,
            "{{\"count\":{},\"p50\":{},\"p99\":{},\"p999\":{},\"max\":{}}}",
            histogram.len(),
            histogram.value_at_quantile(0.5),
            histogram.value_at_quantile(0.99),
            histogram.value_at_quantile(0.999),
            histogram.max()
        ),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_view_is_valid_json() {
        let mut metrics = Metrics::new();
        metrics.counter("x_total{kind=\"a\"}", "things", 7);
        metrics.gauge("y", "a level", -2);
        let mut text = String::new();
        everything(Now::default(), &[metrics, Metrics::new()], &mut text);
        let value: serde_json::Value = serde_json::from_str(&text).expect("valid JSON");
        assert_eq!(value["cores"][0]["x_total{kind=\"a\"}"], 7);
        assert_eq!(value["cores"][0]["y"], -2);
        assert_eq!(value["cores"][1], serde_json::json!({}));
    }
}
