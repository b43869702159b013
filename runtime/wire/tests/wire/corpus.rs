//! The readers under test and their corpora of valid input.

use crate::pieces::{Reader, text};
use machine::{Rng, Seed};
use wire::http::{Asked, Limits};
use wire::{frame, link, resp};

/// A kind of reader and the directory of its corpus.
pub(crate) struct Kind {
    pub(crate) folder: &'static str,
    pub(crate) open: fn() -> Reader,
}

pub(crate) const KINDS: [Kind; 8] = [
    Kind { folder: "request", open: request },
    Kind { folder: "reply", open: reply },
    Kind { folder: "frame", open: || Box::new(|bytes| text(frame::read_request(bytes, 4096))) },
    Kind { folder: "hello", open: || Box::new(|bytes| text(link::read_hello(bytes, &OURS))) },
    Kind { folder: "keyed_hello", open: || Box::new(|bytes| text(link::read_hello(bytes, &KEYED))) },
    Kind { folder: "http_request", open: || crate::http::request_session(Limits::default()) },
    Kind {
        folder: "http_response",
        open: || crate::http::response_session(Limits::default(), Asked::Upgrade),
    },
    Kind { folder: "link", open: || Box::new(|bytes| text(link::read(bytes, &link::Limits::default()))) },
];

pub(crate) const OURS: link::Hello<'static> =
    link::Hello { system: "dht", version: 3, node: 1, core: 0, challenge: None };
pub(crate) const KEYED: link::Hello<'static> = link::Hello { challenge: Some([7; 32]), ..OURS };

fn request() -> Reader {
    let limits = resp::Limits { inline_max: 1024, ..resp::Limits::default() };
    let mut reader = resp::Reader::new(limits);
    Box::new(move |bytes| text(reader.next(bytes).map(|request| shown(&request))))
}

pub(crate) fn reply() -> Reader {
    let mut reader = resp::Replies::new(resp::ReplyLimits::default());
    Box::new(move |bytes| text(reader.next(bytes).map(|reply| tree(&reply))))
}

/// Formats a request's arguments, escaped and separated by `|`.
pub(crate) fn shown(request: &resp::Request<'_>) -> String {
    let arguments: Vec<String> = request.arguments(0).map(|bytes| bytes.escape_ascii().to_string()).collect();
    arguments.join("|")
}

/// Formats a reply, including all nested elements.
pub(crate) fn tree(reply: &resp::Reply<'_>) -> String {
    let list = |name: &str, many: &resp::Many<'_>| {
        let elements: Vec<String> = many.iter().map(|element| tree(&element)).collect();
        assert_eq!(elements.len(), many.len(), "iteration should yield every element");
        format!("{name}[{}]", elements.join(" "))
    };
    match reply {
        resp::Reply::Simple(bytes) => format!("+{}", bytes.escape_ascii()),
        resp::Reply::Error(bytes) => format!("-{}", bytes.escape_ascii()),
        resp::Reply::Integer(value) => format!(":{value}"),
        resp::Reply::Bulk(bytes) => format!("${}", bytes.escape_ascii()),
        resp::Reply::Null => "null".to_owned(),
        resp::Reply::Boolean(value) => format!("#{value}"),
        resp::Reply::Double(value) => format!(",{value}"),
        resp::Reply::BigNumber(digits) => format!("({}", digits.escape_ascii()),
        resp::Reply::Verbatim { format, text } => {
            format!("={}:{}", format.escape_ascii(), text.escape_ascii())
        }
        resp::Reply::Array(many) => list("array", many),
        resp::Reply::Set(many) => list("set", many),
        resp::Reply::Map(many) => list("map", many),
        resp::Reply::Push(many) => list("push", many),
    }
}

/// A seeded random number generator.
pub(crate) struct Random(Rng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Seed::new(seed).stream("bytes"))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    pub(crate) fn bytes(&mut self, below: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.below(below)];
        self.0.fill(&mut bytes);
        bytes
    }
}
