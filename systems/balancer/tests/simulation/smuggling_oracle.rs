//! Checks that HTTP/2 frames cannot smuggle an HTTP/1.1 request. The fuzz target `balancer_http2` shares this file.
//!
//! The input bytes determine which frames a client sends. Everything that the replica receives is then read by a lenient
//! parser, which shares no code with the balancer. Each request that the parser finds must match exactly one HTTP/2 stream
//! in its method, path, fields and body. A request may be complete only if the client has ended that stream.

use balancer::{Balancer, Config, Driver, Http2};
use machine::{Address, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const STEPS_MAX: usize = 64;
const SMUGGLED: &str = "GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n";
const METHODS: &[&str] = &["GET", "HEAD", "CONNECT", "OPTIONS", "GET /smuggled", ""];
const PATHS: &[&str] =
    &["/a?b", "*", "?", "/#a", "http://b/", "/ HTTP/1.1\r\nHost: a\r\n\r\nGET /smuggled", ""];
const NAMES: &[&str] = &[
    "content-length",
    "transfer-encoding",
    "Transfer-Encoding",
    "content-length ",
    "a: b",
    "a\r\nb",
    "host",
    "cookie",
    "connection",
    "upgrade",
    "te",
    "trailer",
    "expect",
    "content-type",
    ":path",
];
const VALUES: &[&str] = &[
    "0",
    "5",
    "05",
    "+5",
    "5, 5",
    " 5",
    "",
    "chunked",
    "trailers",
    "application/grpc",
    "100-continue",
    "a@b",
    "a\r\nb: c",
    "a\nb: c",
    "a\0",
    "0\r\n\r\n",
    SMUGGLED,
];
/// The fields that the balancer writes itself, apart from `Host`.
const ADDED: &[&str] = &[
    "content-length",
    "transfer-encoding",
    "connection",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
];

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const END_HEADERS: u8 = 4;

type Field = (Vec<u8>, Vec<u8>);

/// A request as the client sent it, or as the replica received it.
#[derive(Debug, Default)]
struct Request {
    fields: Vec<Field>,
    trailers: Vec<Field>,
    body: Vec<u8>,
    is_complete: bool,
}

impl Request {
    fn values(&self, name: &str) -> Vec<&[u8]> {
        self.fields.iter().filter(|field| field.0 == name.as_bytes()).map(|field| &field.1[..]).collect()
    }
}

/// The input that has not been used yet. Once it is exhausted, every choice is zero.
struct Choices<'a>(&'a [u8]);

impl Choices<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.0.split_off_first().map_or(0, |byte| usize::from(*byte) % bound)
    }

    /// Returns `usual` most of the time, and otherwise one of `others` or arbitrary bytes.
    fn text(&mut self, usual: &str, others: &[&str]) -> Vec<u8> {
        match self.below(64) {
            63 => (0..self.below(32)).map(|_| self.below(256) as u8).collect(),
            57.. => others[self.below(others.len())].into(),
            _ => usual.into(),
        }
    }

    fn fields(&mut self) -> Vec<Field> {
        let usual = [("x-a", "b"), ("cookie", "a=b"), ("content-length", "5"), ("content-length", "0")];
        let mut fields = Vec::new();
        for _ in 0..self.below(3) {
            let (name, value) = usual[self.below(usual.len())];
            fields.push((self.text(name, NAMES), self.text(value, VALUES)));
        }
        fields
    }
}

pub(crate) fn frame(kind: u8, flags: u8, stream: usize, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &(stream as u32).to_be_bytes(), payload]
        .concat()
}

/// Encodes fields of fewer than 127 bytes as HPACK literals.
pub(crate) fn encode(fields: &[Field]) -> Vec<u8> {
    fields
        .iter()
        .flat_map(|(name, value)| [&[0, name.len() as u8][..], name, &[value.len() as u8], value].concat())
        .collect()
}

/// Chooses the client's next frame, and records it in `sent`.
fn next_frame(choices: &mut Choices<'_>, sent: &mut Vec<Request>) -> Vec<u8> {
    let is_complete = choices.below(2) == 0;
    let index = sent.len().saturating_sub(choices.below(4));
    let Some(request) = sent.get_mut(index).filter(|request| !request.is_complete) else {
        let mut fields = vec![
            (":method".into(), choices.text("POST", METHODS)),
            (":scheme".into(), "http".into()),
            (":path".into(), choices.text("/", PATHS)),
            (":authority".into(), choices.text("a", VALUES)),
            ("x-index".into(), sent.len().to_string().into()),
        ];
        fields.extend(choices.fields());
        let head = frame(HEADERS, END_HEADERS | u8::from(is_complete), 2 * sent.len() + 1, &encode(&fields));
        sent.push(Request { fields, is_complete, ..Request::default() });
        return head;
    };
    let stream = 2 * index + 1;
    match choices.below(8) {
        7 => frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]),
        6 => {
            request.trailers = choices.fields();
            request.is_complete = true;
            frame(HEADERS, END_HEADERS | 1, stream, &encode(&request.trailers))
        }
        kind => {
            let data = choices.text(if kind == 5 { SMUGGLED } else { "hello" }, VALUES);
            request.body.extend(&data);
            request.is_complete = is_complete;
            frame(DATA, u8::from(is_complete), stream, &data)
        }
    }
}

fn read_line<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let line = input.split_off(..=input.iter().position(|byte| *byte == b'\n')?)?;
    let line = line.strip_suffix(b"\r\n").expect("a line ends with a bare LF");
    assert!(!line.contains(&b'\r') && !line.contains(&0), "a line contains CR or NUL");
    Some(line)
}

fn read_fields(input: &mut &[u8]) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    while let line @ [_, ..] = read_line(input)? {
        let colon = line.iter().position(|byte| *byte == b':').expect("a field has no colon");
        assert!(line[..colon].iter().all(u8::is_ascii_graphic), "a field name contains white space");
        fields.push((line[..colon].to_ascii_lowercase(), line[colon + 1..].trim_ascii().to_vec()));
    }
    Some(fields)
}

fn number(digits: &[u8], radix: u32) -> usize {
    usize::from_str_radix(&String::from_utf8_lossy(digits), radix).expect("invalid number")
}

/// Reads the available part of a body into `request`. Returns `None` if the body is incomplete.
fn read_body(input: &mut &[u8], request: &mut Request) -> Option<()> {
    let length = match (&request.values("content-length")[..], &request.values("transfer-encoding")[..]) {
        ([], []) => Some(0),
        ([length], []) => Some(number(length, 10)),
        ([], [b"chunked"]) => None,
        _ => panic!("ambiguous framing: {request:?}"),
    };
    let mut take = |input: &mut &[u8], length: usize| {
        request.body.extend(input.iter().take(length));
        input.split_off(..length).map(drop)
    };
    if let Some(length) = length {
        return take(input, length);
    }
    while let size @ 1.. = number(read_line(input)?, 16) {
        take(input, size)?;
        assert!(read_line(input)?.is_empty(), "a chunk exceeds its size");
    }
    request.trailers = read_fields(input)?;
    Some(())
}

fn read_requests(mut input: &[u8]) -> Vec<Request> {
    let mut requests: Vec<Request> = Vec::new();
    while requests.last().is_none_or(|request| request.is_complete)
        && let Some(line) = read_line(&mut input)
        && let Some(mut fields) = read_fields(&mut input)
    {
        let words: Vec<&[u8]> = line.split(u8::is_ascii_whitespace).collect();
        let [method, path, b"HTTP/1.1"] = words[..] else {
            panic!("invalid request line: {}", line.escape_ascii())
        };
        fields.extend([(":method".into(), method.into()), (":path".into(), path.into())]);
        let mut request = Request { fields, ..Request::default() };
        request.is_complete = read_body(&mut input, &mut request).is_some();
        requests.push(request);
    }
    requests
}

/// Removes the fragment, and percent-encodes bytes that are not ASCII.
fn normalize_path(path: &[u8]) -> Vec<u8> {
    let escape = |byte: &u8| if byte.is_ascii() { vec![*byte] } else { format!("%{byte:02X}").into() };
    let path: Vec<u8> = path.iter().take_while(|byte| **byte != b'#').flat_map(escape).collect();
    if path.starts_with(b"/") || path == b"*" { path } else { [b"/", &path[..]].concat() }
}

fn assert_matches(received: &Request, sent: &Request) {
    let contains = |fields: &[Field], field: &Field| {
        fields.iter().any(|(name, value)| *name == field.0 && value.trim_ascii() == field.1)
    };
    assert_eq!(received.values("host"), sent.values(":authority"));
    for field in &received.fields {
        match &*String::from_utf8_lossy(&field.0) {
            "host" => {}
            ":path" => assert_eq!(field.1, normalize_path(sent.values(":path")[0])),
            "cookie" => assert_eq!(field.1, sent.values("cookie").join(&b"; "[..]).trim_ascii()),
            name => assert!(ADDED.contains(&name) || contains(&sent.fields, field), "{name} was injected"),
        }
    }
    assert!(received.trailers.iter().all(|field| contains(&sent.trailers, field)), "a trailer was injected");
    assert!(sent.body.starts_with(&received.body), "the body was changed");
    if received.is_complete {
        assert!(sent.is_complete && sent.body == received.body, "a request ended before its stream");
    }
}

/// Generates frames from `input`, sends them through a balancer, and returns how many complete requests the replica received.
///
/// # Panics
/// If the replica receives anything that the client did not send as a request.
pub(crate) fn check(input: &[u8]) -> usize {
    let replica = Address::Ip(([10, 1, 0, 1], 80).into());
    let [traffic, admin] = [5000, 5001].map(|port| Address::Ip(([127, 0, 0, 1], port).into()));
    let config = Config::new(traffic, admin, Driver::Static(vec![replica.clone()]));
    let setup = Setup::new(config).faults(Faults::none());
    let mut sim = Simulation::<Http2<Balancer>>::new(1, setup);
    let received = Rc::new(RefCell::new(BTreeMap::<Client, Vec<u8>>::new()));
    let connections = received.clone();
    sim.serve_at(replica, move |client: Client, input: &mut Vec<u8>, output: &mut Say| {
        let count = |bytes: &[u8]| read_requests(bytes).iter().filter(|request| request.is_complete).count();
        let mut connections = connections.borrow_mut();
        let bytes = connections.entry(client).or_default();
        let answered = count(bytes);
        bytes.append(input);
        for _ in answered..count(bytes) {
            output.bytes(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    sim.run_for(Duration::from_millis(200));

    let client = sim.connect(NodeId(0), 0);
    sim.send(client, [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat());
    let mut choices = Choices(input);
    let mut sent = Vec::new();
    for _ in 0..STEPS_MAX {
        if choices.0.is_empty() || sim.is_closed(client) {
            break;
        }
        sim.send(client, next_frame(&mut choices, &mut sent));
        sim.run_for(Duration::from_millis(choices.below(3) as u64));
    }
    sim.run_for(Duration::from_millis(50));

    let requests: Vec<Request> = received.borrow().values().flat_map(|bytes| read_requests(bytes)).collect();
    let mut seen = BTreeSet::new();
    for request in &requests {
        let index = number(request.values("x-index").first().expect("a request was smuggled"), 10);
        assert!(seen.insert(index), "one stream became two requests");
        assert_matches(request, &sent[index]);
    }
    requests.iter().filter(|request| request.is_complete).count()
}
