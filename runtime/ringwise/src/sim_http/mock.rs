//! A mock HTTP server that records its requests.

use core::cell::RefCell;
use core::time::Duration;
use sim::{Client, Say, Server};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use wire::Outcome;
use wire::http::{Body, Framing, HeadWriter, Limits, RequestReader, Version};

/// The handle of a mock server, which [`SimHttp::mock_http`](crate::SimHttp::mock_http) returns.
#[derive(Clone, Debug)]
pub struct MockHttp(Rc<RefCell<Vec<MockRequest>>>);

impl MockHttp {
    /// Returns a copy of all complete requests that the server has received, oldest first.
    #[must_use]
    pub fn requests(&self) -> Vec<MockRequest> {
        self.0.borrow().clone()
    }
}

/// A request that a mock server has received.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MockRequest {
    /// The method, such as `POST`.
    pub method: String,
    /// The percent-encoded path, without the query.
    pub path: String,
    /// The percent-encoded query, without the `?`. [`Query`](web::Query) decodes it.
    pub query: String,
    /// The names and values of the headers, in their original order.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl MockRequest {
    /// Returns the value of the first header with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find_map(|(found, value)| found.eq_ignore_ascii_case(name).then_some(&**value))
    }

    /// Returns the body as text. Invalid UTF-8 is replaced by U+FFFD.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

/// A mock server's reaction to a request.
#[derive(Clone, Debug)]
#[must_use]
pub struct MockResponse {
    /// The status, or `None` to reset the connection.
    status: Option<u16>,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    delay: Duration,
}

impl MockResponse {
    /// Creates a response with this status and body.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status: Some(status), headers: Vec::new(), body: body.into(), delay: Duration::ZERO }
    }

    /// Resets the connection instead of responding.
    pub fn reset() -> Self {
        Self { status: None, ..Self::new(0, "") }
    }

    /// Adds a header. The mock server panics if the header is invalid or if it is a header that delimits the body, such as
    /// `Content-Length`.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Delays the response or the reset by this much virtual time.
    pub fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    fn send(&self, request: &MockRequest, reply: &mut Say) {
        reply.wait(self.delay);
        let Some(status) = self.status else { return reply.reset() };
        let mut bytes = Vec::new();
        let mut head = HeadWriter::response(&mut bytes, Version::Http11, status, "");
        for (name, value) in &self.headers {
            head.field(name, value)
                .unwrap_or_else(|why| panic!("the mock's header {name:?} is invalid: {why}"));
        }
        let has_body = !matches!(status, 204 | 304);
        head.framing(if has_body { Framing::Length(self.body.len() as u64) } else { Framing::None });
        head.end();
        if has_body && request.method != "HEAD" {
            bytes.extend_from_slice(&self.body);
        }
        reply.bytes(&bytes);
    }
}

impl From<u16> for MockResponse {
    fn from(status: u16) -> Self {
        Self::new(status, "")
    }
}

impl<B: Into<Vec<u8>>> From<(u16, B)> for MockResponse {
    fn from((status, body): (u16, B)) -> Self {
        Self::new(status, body)
    }
}

pub(super) fn server(
    mut respond: impl FnMut(&MockRequest) -> MockResponse + 'static,
) -> (MockHttp, impl Server) {
    let mock = MockHttp(Rc::default());
    let received = Rc::clone(&mock.0);
    let mut incomplete = BTreeMap::new();
    let server = move |client: Client, input: &mut Vec<u8>, reply: &mut Say| {
        while let Some((mut request, mut body)) = incomplete.remove(&client).or_else(|| take_head(input)) {
            while !body.is_done() {
                if input.is_empty() {
                    incomplete.insert(client, (request, body));
                    return;
                }
                let piece = body.next(input).expect("the service should send a well-formed body");
                request.body.extend_from_slice(&input[piece.payload]);
                input.drain(..piece.used);
            }
            respond(&request).send(&request, reply);
            received.borrow_mut().push(request);
        }
    };
    (mock, server)
}

/// Removes the request line and the headers from the input, if they are complete. Returns the request without its body, and the parser for
/// that body.
fn take_head(input: &mut Vec<u8>) -> Option<(MockRequest, Body)> {
    let (head, used) = match RequestReader::new(Limits::default()).next(input) {
        Outcome::Done { value, used } => (value, used),
        Outcome::Partial { .. } => return None,
        Outcome::Fault(why) => panic!("the service sent malformed HTTP to a mock server: {why}"),
    };
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let request = MockRequest {
        method: head.method.as_str().into(),
        path: head.path().into(),
        query: head.query().unwrap_or_default().into(),
        headers: head.fields.iter().map(|field| (text(field.name()), text(field.value()))).collect(),
        body: Vec::new(),
    };
    let body = Body::new(head.framing, Limits::default());
    drop(head);
    input.drain(..used);
    Some((request, body))
}
