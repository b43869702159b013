//! One call of the Docker Engine API: its request, and the response as it arrives.
//!
//! Calls are rare, so each uses its own connection. Responses have size and time limits. The exception is a streamed response,
//! such as the event stream. A streamed response has no time limit, and its complete lines are removed from the buffer as they arrive.

use machine::Instant;
use serde_json::Value;
use web::Method;
use web::client::{ClientRequest, ResponseDecoder};

/// The maximum size in bytes of a response or an event line. The longest response is the list of containers.
const RESPONSE_MAX: usize = 4 << 20;

/// A version of the engine's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ApiVersion(u32, u32);

impl ApiVersion {
    /// The oldest supported version. It is also used if the engine reports none.
    const OLDEST: Self = Self(1, 41);

    /// Chooses the API version from the response to `/version`. The oldest version that both the balancer and the
    /// engine support is chosen, so that responses keep the meaning that this code expects.
    pub(super) fn to_use(response: &Value) -> Self {
        let least = response["MinAPIVersion"].as_str().and_then(Self::parse);
        least.map_or(Self::OLDEST, |least| least.max(Self::OLDEST))
    }

    fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }
}

/// Formats a request. `version` is `None` only for the `/version` call itself.
pub(super) fn request(
    method: &str,
    version: Option<ApiVersion>,
    path: &str,
    body: Option<&Value>,
) -> Vec<u8> {
    let version = version.map(|ApiVersion(major, minor)| format!("/v{major}.{minor}")).unwrap_or_default();
    let mut request = ClientRequest::new(Method::of(method), format!("http://docker{version}{path}"));
    if let Some(body) = body {
        request = request.json(body);
    }
    request.header("Connection", "close").to_bytes().expect("only the path varies, and it is percent-encoded")
}

/// A call and its response. `S` identifies the purpose of the call.
#[derive(Debug)]
pub(super) struct Call<S> {
    pub(super) step: S,
    /// When the call times out, or `None` for a stream.
    pub(super) deadline: Option<Instant>,
    pub(super) decoder: ResponseDecoder,
}

impl<S> Call<S> {
    pub(super) fn new(step: S, deadline: Option<Instant>) -> Self {
        Self { step, deadline, decoder: ResponseDecoder::new(RESPONSE_MAX) }
    }

    pub(super) fn is_success(&self) -> bool {
        matches!(self.decoder.response.status, 200..=299 | 304)
    }

    /// Parses the body as JSON. Returns null if the body is not valid JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.decoder.response.body).unwrap_or(Value::Null)
    }

    pub(super) fn error(&self) -> String {
        let response = self.json();
        let message = response["message"].as_str().unwrap_or("no reason");
        format!("the engine answered {}: {message}", self.decoder.response.status)
    }

    /// Removes the complete lines from the body and parses each as JSON.
    pub(super) fn take_lines(&mut self) -> Vec<Value> {
        let Some(last) = self.decoder.response.body.iter().rposition(|byte| *byte == b'\n') else {
            return Vec::new();
        };
        let whole: Vec<u8> = self.decoder.response.body.drain(..=last).collect();
        whole
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .map(|line| serde_json::from_slice(line).unwrap_or(Value::Null))
            .collect()
    }
}

/// The maximum number of characters shown from a container's log line.
const LINE_SHOWN_MAX: usize = 300;

/// The size of a log frame's header: the stream id, three zero bytes, and the length in big-endian order.
pub(super) const FRAME_HEADER_LEN: usize = 8;

/// Returns the last non-empty line of a log in the engine's framed format.
pub(super) fn last_log_line(log: &[u8]) -> Option<String> {
    let mut text = Vec::new();
    let mut rest = log;
    while let Some((head, after)) = rest.split_first_chunk::<FRAME_HEADER_LEN>() {
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        let (piece, after) = after.split_at(length.min(after.len()));
        text.extend_from_slice(piece);
        rest = after;
    }
    let text = String::from_utf8_lossy(&text);
    let line = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
    let shown = line.chars().filter(|each| !each.is_control()).take(LINE_SHOWN_MAX);
    Some(shown.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{DisconnectReason, Input};
    use serde_json::json;

    #[test]
    fn oldest_common_api_version_is_used() {
        let check =
            |response: Value, expected| assert_eq!(ApiVersion::to_use(&response), expected, "{response}");
        check(json!({ "ApiVersion": "1.41", "MinAPIVersion": "1.12" }), ApiVersion(1, 41));
        check(json!({ "ApiVersion": "1.52", "MinAPIVersion": "1.44" }), ApiVersion(1, 44));
        check(json!({ "MinAPIVersion": "2.0" }), ApiVersion(2, 0));
        check(Value::Null, ApiVersion(1, 41));
        check(json!({ "MinAPIVersion": "new" }), ApiVersion(1, 41));
        let sent = request("GET", Some(ApiVersion(1, 44)), "/containers/json", None);
        let sent = String::from_utf8(sent).unwrap();
        assert!(sent.starts_with("GET /v1.44/containers/json HTTP/1.1\r\nHost: docker\r\n"), "{sent}");
    }

    const RESPONSE: &[u8] =
        b"HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n\
        9\r\n{\"Id\":\"0f\r\n8\r\n1\",\"Warn\r\n9\r\nings\":[]}\r\n0\r\n\r\n";

    #[test]
    fn response_is_parsed_when_split_at_any_offset() {
        for cut in 0..RESPONSE.len() {
            let mut call = Call::new((), None);
            let mut left = RESPONSE[..cut].to_vec();
            let mut input = Input::lent(&left, Instant::ZERO, None);
            assert_eq!(call.decoder.read(&mut input), Ok(false), "cut at {cut}");
            let used = left.len() - input.bytes().len();
            left.drain(..used);
            left.extend_from_slice(&RESPONSE[cut..]);
            let mut input = Input::lent(&left, Instant::ZERO, None);
            assert_eq!(call.decoder.read(&mut input), Ok(true), "cut at {cut}");
            assert_eq!(
                (call.decoder.response.status, call.json()["Id"].as_str()),
                (201, Some("0f1")),
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn truncated_response_is_incomplete() {
        for cut in 0..RESPONSE.len() {
            let mut call = Call::new((), None);
            let mut input = Input::lent(&RESPONSE[..cut], Instant::ZERO, None);
            assert_eq!(call.decoder.read(&mut input), Ok(false));
            assert!(call.decoder.end(DisconnectReason::Closed).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn events_are_parsed_per_line_and_malformed_lines_become_null() {
        let mut call = Call::new((), None);
        call.decoder.response.body.extend_from_slice(b"{\"id\":\"a\"}\nnonsense\n\n{\"id\":");
        assert_eq!(call.take_lines(), [json!({ "id": "a" }), Value::Null]);
        assert!(call.take_lines().is_empty());
        call.decoder.response.body.extend_from_slice(b"\"b\"}\n");
        assert_eq!(call.take_lines(), [json!({ "id": "b" })]);
        assert!(call.decoder.response.body.is_empty());
    }

    #[test]
    fn last_non_empty_log_line_is_shown() {
        let piece = |stream: u8, text: &str| {
            [&[stream, 0, 0, 0], &(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat()
        };
        let log = [piece(1, "hello\n"), piece(2, "no ring\x07: forbidden\n"), piece(2, " \n")].concat();
        assert_eq!(last_log_line(&log).as_deref(), Some("no ring: forbidden"));
        for cut in 0..log.len() {
            let _ = last_log_line(&log[..cut]);
        }
        assert_eq!(last_log_line(b""), None);
        assert_eq!(last_log_line(&piece(2, &"x".repeat(1000))).map(|line| line.len()), Some(LINE_SHOWN_MAX));
        assert_eq!(last_log_line(b"\x02\0\0\0\xff\xff\xff\xffcut").as_deref(), Some("cut"));
    }
}
