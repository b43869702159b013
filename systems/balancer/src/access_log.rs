//! The access log: one line per request, with its replica and the duration of each phase.
//!
//! When a request ends, its line is appended to a per-core buffer, which is flushed to a [`LogSink`] 32 KiB at a time.
//! The sink never blocks, so no request waits for a disk. Text from clients is escaped, so a client cannot forge a
//! line.

mod fields;
mod line;
mod sample;

pub use fields::LogField;
use line::{DateText, RequestText};
use machine::{Instant, Now, Rng};
pub use sample::Sample;
use std::fmt;
use std::sync::Arc;
use wire::http::RequestHead;

/// The buffer is flushed when it reaches this size. A timer also flushes it, so that lines are not held back when there are few
/// requests.
const FLUSH_BYTES: usize = 32 * 1024;

/// The format of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessLogFormat {
    /// The combined log format, followed by `name=value` fields.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// A function that receives complete log lines. The function must never block, so it must drop any lines that it cannot accept.
#[derive(Clone)]
pub struct LogSink(pub Arc<dyn Fn(&[u8]) + Send + Sync>);

impl fmt::Debug for LogSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogSink")
    }
}

/// The configuration of the access log.
#[derive(Clone, Debug)]
pub struct AccessLogConfig {
    /// The format of each line.
    pub format: AccessLogFormat,
    /// The fraction of requests that are logged.
    pub sample: Sample,
    /// The fields of each line, in order, if they are not the usual ones.
    pub fields: Option<Arc<[LogField]>>,
    /// If set, only requests with a status in one of these inclusive ranges are logged, and those that got no response.
    pub statuses: Option<Vec<(u16, u16)>>,
    /// The destination of the lines.
    pub sink: LogSink,
}

/// The data for one log line. The proxy fills it in while it handles the request.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The response status, or 0 if there is no response yet.
    pub(crate) status: u16,
    /// Bytes of the response body sent so far.
    pub(crate) bytes: u64,
    /// The replica that responded or was tried last.
    pub(crate) replica: Option<Box<str>>,
    pub(crate) retries: u32,
    /// When the request was sent to `replica`.
    pub(crate) sent_at: Option<Instant>,
    /// When the first byte of the response arrived.
    pub(crate) responded_at: Option<Instant>,
    /// Whether the client or the replica disconnected before the end of the response.
    pub(crate) is_cut: bool,
    /// Why the balancer refused the request or could not complete it.
    pub(crate) error: Option<Box<str>>,
    /// The name from basic authentication.
    pub(crate) user: Option<Box<str>>,
    pub(crate) request_id: Option<Box<str>>,
    received_at: Instant,
    pub(crate) request: RequestText,
}

/// The access log of one core.
#[derive(Debug)]
pub(crate) struct AccessLog {
    config: Option<AccessLogConfig>,
    rng: Rng,
    lines: Vec<u8>,
    date: DateText,
}

impl AccessLog {
    pub(crate) fn new(config: Option<&AccessLogConfig>, rng: Rng) -> Self {
        Self { config: config.cloned(), rng, lines: Vec::new(), date: DateText::default() }
    }

    pub(crate) fn reload(&mut self, config: Option<&AccessLogConfig>) {
        self.flush();
        self.config = config.cloned();
    }

    /// Starts an entry for a request. Returns `None` if the request is not logged.
    pub(crate) fn begin(
        &mut self,
        head: &RequestHead<'_>,
        client: &str,
        received_at: Instant,
    ) -> Option<Box<Entry>> {
        let request = self.should_log().then(|| RequestText::new(Some(head), client))?;
        Some(Entry::new(request.with_headers(head, self.config.as_ref()?.fields.as_deref()), received_at))
    }

    /// Starts an entry for a request that could not be parsed (status 400, 408, 431 and so on).
    pub(crate) fn begin_unparsed(&mut self, client: &str, now: Instant) -> Option<Box<Entry>> {
        self.should_log().then(|| Entry::new(RequestText::new(None, client), now))
    }

    /// Decides whether the next request is logged.
    fn should_log(&mut self) -> bool {
        self.config.as_ref().is_some_and(|config| config.sample.selects(&mut self.rng))
    }

    /// Writes the line of a request that has ended.
    pub(crate) fn write(&mut self, entry: Box<Entry>, now: Now) {
        // The log may have been turned off since the request began.
        let has_status =
            |(first, last): &(u16, u16)| entry.status == 0 || (*first..=*last).contains(&entry.status);
        if let Some(config) = &self.config
            && config.statuses.as_ref().is_none_or(|ranges| ranges.iter().any(has_status))
        {
            match &config.fields {
                Some(fields) => line::write_fields(&entry, fields, config.format, now, &mut self.lines),
                None => line::write(&entry, config.format, now, &mut self.date, &mut self.lines),
            }
            if self.lines.len() >= FLUSH_BYTES {
                self.flush();
            }
        }
    }

    /// Passes the buffered lines to the sink.
    pub(crate) fn flush(&mut self) {
        if let Some(config) = self.config.as_ref().filter(|_| !self.lines.is_empty()) {
            (config.sink.0)(&self.lines);
            self.lines.clear();
        }
    }

    /// Whether there are buffered lines to flush.
    pub(crate) fn has_buffered_lines(&self) -> bool {
        !self.lines.is_empty()
    }
}

/// Flushes buffered lines even if the core is stopped at the shutdown deadline.
impl Drop for AccessLog {
    fn drop(&mut self) {
        self.flush();
    }
}

impl Entry {
    fn new(request: RequestText, received_at: Instant) -> Box<Self> {
        Box::new(Self {
            status: 0,
            bytes: 0,
            replica: None,
            retries: 0,
            sent_at: None,
            responded_at: None,
            is_cut: false,
            error: None,
            user: None,
            request_id: None,
            received_at,
            request,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Seed, WallTime};
    use std::sync::Mutex;
    use std::time::Duration;
    use wire::Outcome;
    use wire::http::{Limits, RequestReader};

    const RECEIVED: Instant = Instant::from_nanos(5_000_000_000);

    fn now(after: Duration) -> Now {
        Now { at: RECEIVED + after, wall: WallTime::from_millis(1_797_877_462_097) }
    }

    /// Returns a log and the buffer that its sink writes to.
    fn log(format: AccessLogFormat) -> (AccessLog, Arc<Mutex<Vec<u8>>>) {
        let taken = Arc::new(Mutex::new(Vec::new()));
        let sink = taken.clone();
        let sink = LogSink(Arc::new(move |lines: &[u8]| sink.lock().unwrap().extend_from_slice(lines)));
        let config =
            AccessLogConfig { format, sample: Sample::default(), fields: None, statuses: None, sink };
        (AccessLog::new(Some(&config), Seed::new(1).stream("access log")), taken)
    }

    /// Creates the log entry for `request`, lets `fill` set its remaining fields, and checks the line that is logged.
    #[track_caller]
    fn check(format: AccessLogFormat, request: &[u8], fill: impl FnOnce(&mut Entry), expected: &str) {
        let (mut log, taken) = log(format);
        let entry = match RequestReader::new(Limits::default()).next(request) {
            Outcome::Done { value: head, .. } => log.begin(&head, "127.0.0.1", RECEIVED),
            _ => log.begin_unparsed("127.0.0.1", RECEIVED),
        };
        let mut entry = entry.expect("the request should have a log entry");
        fill(&mut entry);
        log.write(entry, now(Duration::from_micros(3_449)));
        assert!(log.has_buffered_lines() && taken.lock().unwrap().is_empty());
        log.flush();
        assert!(!log.has_buffered_lines());
        assert_eq!(String::from_utf8_lossy(&taken.lock().unwrap()), expected);
    }

    const WHOLE: &[u8] =
        b"GET /a?b HTTP/1.1\r\nHost: a\r\nReferer: http://a/\r\nUser-Agent: curl/8 (x)\r\n\r\n";
    /// A request that tries to break out of a quoted value and forge the rest of the line.
    const MALICIOUS: &[u8] = b"GET /\"\\ HTTP/1.1\r\nHost: a\r\nUser-Agent: a\" 200 \\\t\xc3\xa9\r\n\r\n";

    fn whole(entry: &mut Entry) {
        (entry.status, entry.bytes, entry.replica) = (200, 1234, Some("Server-1".into()));
        entry.sent_at = Some(RECEIVED + Duration::from_micros(120));
        entry.responded_at = Some(RECEIVED + Duration::from_micros(3_320));
    }

    #[test]
    fn text_line_extends_the_combined_format() {
        check(
            AccessLogFormat::Text,
            WHOLE,
            whole,
            "127.0.0.1 - - [21/Dec/2026:18:24:22 +0000] \"GET /a?b HTTP/1.1\" 200 1234 \"http://a/\" \"curl/8 (x)\" \
             replica=Server-1 retries=0 wait_ms=0.1 response_ms=3.2 total_ms=3.4\n",
        );
        check(
            AccessLogFormat::Text,
            b"no HTTP\r\n\r\n",
            |entry| (entry.status, entry.is_cut) = (400, true),
            "127.0.0.1 - - [21/Dec/2026:18:24:22 +0000] \"-\" 400 0 \"-\" \"-\" \
             replica=- retries=0 wait_ms=- response_ms=- total_ms=3.4 cut\n",
        );
    }

    #[test]
    fn json_line_has_all_fields() {
        check(
            AccessLogFormat::Json,
            WHOLE,
            whole,
            "{\"time\":\"2026-12-21T18:24:22.097Z\",\"client\":\"127.0.0.1\",\"method\":\"GET\",\"target\":\"/a?b\",\
             \"protocol\":\"HTTP/1.1\",\"status\":200,\"bytes\":1234,\"referer\":\"http://a/\",\
             \"user_agent\":\"curl/8 (x)\",\"host\":\"a\",\"error\":null,\"replica\":\"Server-1\",\"retries\":0,\"wait_ms\":0.1,\
             \"response_ms\":3.2,\"total_ms\":3.4,\"cut\":false}\n",
        );
        check(
            AccessLogFormat::Json,
            b"no HTTP\r\n\r\n",
            |entry| (entry.retries, entry.is_cut) = (2, true),
            "{\"time\":\"2026-12-21T18:24:22.097Z\",\"client\":\"127.0.0.1\",\"method\":null,\"target\":null,\
             \"protocol\":null,\"status\":null,\"bytes\":0,\"referer\":null,\"user_agent\":null,\"host\":null,\
             \"error\":null,\"replica\":null,\"retries\":2,\"wait_ms\":null,\"response_ms\":null,\"total_ms\":3.4,\"cut\":true}\n",
        );
    }

    #[test]
    fn client_text_is_escaped() {
        check(
            AccessLogFormat::Text,
            MALICIOUS,
            |_| {},
            "127.0.0.1 - - [21/Dec/2026:18:24:22 +0000] \"GET /\\x22\\x5c HTTP/1.1\" - 0 \"-\" \
             \"a\\x22 200 \\x5c\\x09\\xc3\\xa9\" replica=- retries=0 wait_ms=- response_ms=- total_ms=3.4\n",
        );
        let (mut log, taken) = log(AccessLogFormat::Json);
        let Outcome::Done { value: head, .. } = RequestReader::new(Limits::default()).next(MALICIOUS) else {
            panic!("the request did not parse")
        };
        let entry = log.begin(&head, "127.0.0.1", RECEIVED).unwrap();
        log.write(entry, now(Duration::ZERO));
        log.flush();
        let line: serde_json::Value =
            serde_json::from_slice(&taken.lock().unwrap()).expect("the text is valid JSON");
        assert_eq!((&line["target"], &line["status"]), (&"/\"\\".into(), &serde_json::Value::Null));
        assert_eq!(line["user_agent"], "a\" 200 \\\t\u{e9}");
    }

    #[test]
    fn json_preserves_client_text() {
        // The format changes from text to JSON while the request is in flight.
        #[track_caller]
        fn check(user_agent: &[u8], expected: &str) {
            let (mut log, taken) = log(AccessLogFormat::Text);
            let mut request = b"GET / HTTP/1.1\r\nHost: a\r\nUser-Agent: ".to_vec();
            request.extend_from_slice(user_agent);
            request.extend_from_slice(b"\r\n\r\n");
            let Outcome::Done { value: head, .. } = RequestReader::new(Limits::default()).next(&request)
            else {
                panic!("the request did not parse")
            };
            let entry = log.begin(&head, "127.0.0.1", RECEIVED).unwrap();
            let mut config = log.config.clone().unwrap();
            config.format = AccessLogFormat::Json;
            log.reload(Some(&config));
            log.write(entry, now(Duration::ZERO));
            log.flush();
            let line: serde_json::Value =
                serde_json::from_slice(&taken.lock().unwrap()).expect("the text is valid JSON");
            assert_eq!(line["user_agent"], expected);
        }
        check("caf\u{e9} \u{1f600}".as_bytes(), "caf\u{e9} \u{1f600}");
        check(b"a\xffb\xc3", "a\u{fffd}b\u{fffd}");
        check(b"\"\\\t.", "\"\\\t.");
        check(&[b'"'; 3000], &"\"".repeat(2048));
    }

    #[test]
    fn buffer_is_flushed_when_full_on_reload_and_on_drop() {
        let (mut log, taken) = log(AccessLogFormat::Text);
        let write = |log: &mut AccessLog| {
            let entry = log.begin_unparsed("127.0.0.1", RECEIVED).unwrap();
            log.write(entry, now(Duration::ZERO));
        };
        let mut written = 0;
        while taken.lock().unwrap().is_empty() {
            write(&mut log);
            written += 1;
        }
        let lines = || taken.lock().unwrap().iter().filter(|byte| **byte == b'\n').count();
        assert_eq!(lines(), written);
        assert!(taken.lock().unwrap().len() >= FLUSH_BYTES && !log.has_buffered_lines());
        let config = log.config.clone();
        write(&mut log);
        log.reload(None);
        assert_eq!(lines(), written + 1);
        assert!(log.begin_unparsed("127.0.0.1", RECEIVED).is_none());
        log.reload(config.as_ref());
        write(&mut log);
        drop(log);
        assert_eq!(lines(), written + 2);
    }
}
