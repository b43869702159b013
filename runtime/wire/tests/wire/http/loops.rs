//! Round-trip tests: random messages are written, split into pieces and parsed again.

use super::session::{request_session, response_session};
use crate::corpus::Random;
use crate::pieces::{ReadOutcome, Reader, drive};
use wire::http::{Asked, Framing, HeadWriter, Limits, Method, Version, chunk};

const SEEDS: u64 = 3_000;

/// Writes random fields to `head` and returns their expected description.
fn fields(random: &mut Random, head: &mut HeadWriter<'_>) -> String {
    let mut description = String::new();
    for _ in 0..random.below(40) {
        let name =
            random.pick(&["A", "x-long-name-of-a-field", "!#$%&'*+-.^_`|~", "Accept", "Hosts", "Cookie"]);
        let value = match random.below(3) {
            0 => random.pick(&["", "a", "a b\tc", "\u{e9}", "close, chunked"]).as_bytes().to_vec(),
            _ => random.bytes(30),
        };
        if head.field(name, &value).is_ok() {
            description += &format!("{}={};", name.as_bytes().escape_ascii(), value.escape_ascii());
        }
    }
    description
}

/// Appends a body with this framing and returns its expected description.
fn body(random: &mut Random, framing: Framing, out: &mut Vec<u8>, payload: &[u8]) -> String {
    match framing {
        Framing::Chunked => {
            for piece in payload.chunks(1 + random.below(40)) {
                match random.below(2) {
                    0 => chunk::write(out, piece),
                    _ => {
                        out.extend_from_slice(chunk::head(piece.len()).as_bytes());
                        out.extend_from_slice(piece);
                        out.extend_from_slice(chunk::TAIL);
                    }
                }
            }
            match random.below(2) {
                0 => out.extend_from_slice(chunk::LAST),
                _ => {
                    chunk::write_last(out, &[("T", b"u")]).expect("the input is valid");
                    return format!(" body={} trailers=T: u\\r\\n", payload.escape_ascii());
                }
            }
        }
        _ => out.extend_from_slice(payload),
    }
    format!(" body={} trailers=", payload.escape_ascii())
}

fn framing(random: &mut Random, payload: &[u8]) -> Framing {
    match random.below(2) {
        0 => Framing::Length(payload.len() as u64),
        _ => Framing::Chunked,
    }
}

/// Checks that `bytes`, split at `cut`, parse as exactly the expected message.
fn check(seed: u64, mut session: Reader, bytes: &[u8], cut: usize, expected: String) {
    let expected = ReadOutcome { messages: vec![expected], fault: None, rest: 0 };
    assert_eq!(drive(&mut session, bytes, &[cut], false), expected, "seed {seed}");
}

#[test]
fn random_requests_round_trip() {
    let mut chunked = 0;
    for seed in 0..SEEDS {
        let (mut random, mut out) = (Random::new(seed), Vec::new());
        let method = random.pick(&["GET", "POST", "PUT", "M-SEARCH", "a"]);
        let target = random.pick(&["/", "/a/b", "/%41", "/a{b}|c"]);
        let payload = random.bytes(300);
        let framing = framing(&mut random, &payload);
        chunked += usize::from(framing == Framing::Chunked);
        let mut head = HeadWriter::request(&mut out, Method::of(method), target).expect("the input is valid");
        head.known("Host", "x:1");
        let description = fields(&mut random, &mut head);
        head.framing(framing);
        head.end();
        let framing_field = match framing {
            Framing::Chunked => "Transfer-Encoding=chunked;".to_owned(),
            _ => format!("Content-Length={};", payload.len()),
        };
        let found = if framing == Framing::Length(0) { Framing::None } else { framing };
        let expected = format!(
            "{method} {target} HTTP/1.1 host=x:1 {found:?} path={target} query=None persists [Host=x:1;{description}{framing_field}]"
        );
        let expected = expected + &body(&mut random, framing, &mut out, &payload);
        let cut = random.below(out.len() + 1);
        check(seed, request_session(Limits::default()), &out, cut, expected);
    }
    assert!(chunked > 1_000 && chunked < 2_000, "{chunked} chunked");
}

#[test]
fn random_responses_round_trip() {
    for seed in 0..SEEDS {
        let (mut random, mut out) = (Random::new(seed), Vec::new());
        let status = random.pick(&[200_u16, 201, 404, 503, 999]);
        let reason = random.pick(&["Fine", "a b", "\u{e9}"]);
        let version = random.pick(&[Version::Http10, Version::Http11]);
        let payload = random.bytes(300);
        let framing = match version {
            Version::Http10 => Framing::Length(payload.len() as u64),
            Version::Http11 => framing(&mut random, &payload),
        };
        let persists = random.below(2) == 0;
        let mut head = HeadWriter::response(&mut out, version, status, reason);
        let description = fields(&mut random, &mut head);
        head.framing(framing);
        head.persistence(version, persists);
        head.end();
        let (length, framing_field) = match framing {
            Framing::Chunked => (String::new(), "Transfer-Encoding=chunked;".to_owned()),
            _ => (format!(" length={}", payload.len()), format!("Content-Length={};", payload.len())),
        };
        let connection = match (version, persists) {
            (Version::Http10, true) => "Connection=keep-alive;",
            (Version::Http11, false) => "Connection=close;",
            _ => "",
        };
        let (version, reason) = (version.as_str(), reason.as_bytes().escape_ascii());
        let ends = if persists { "persists" } else { "ends" };
        let found = if framing == Framing::Length(0) { Framing::None } else { framing };
        let expected = format!(
            "{version} {status} {reason} {found:?} {ends}{length} [{description}{framing_field}{connection}]"
        );
        let expected = expected + &body(&mut random, framing, &mut out, &payload);
        let cut = random.below(out.len() + 1);
        check(seed, response_session(Limits::default(), Asked::Upgrade), &out, cut, expected);
    }
}
