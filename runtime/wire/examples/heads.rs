//! Compares how long our parser and bare httparse take to parse a request head, for a short GET and a browser's
//! request. Other load on the machine can distort the times, so the parsers take turns and the median of all rounds is
//! printed. The ratio between the parsers is more reliable than the absolute times.
//!
//! To count the instructions per head, run one round with few heads under `valgrind --tool=callgrind
//! --toggle-collect='*heads::whole*'`.
//!
//! `cargo run --profile profiling -p ringwise-wire --example heads -- HEADS ROUNDS`
//!
//! The default is 20,000 heads per round and 101 rounds.

use std::hint::black_box;
use std::time::Instant;
use wire::Outcome;
use wire::http::{Limits, RequestReader};

const SHORT: &[u8] = b"GET /small?size=100 HTTP/1.1\r\nHost: 127.0.0.1:5000\r\nUser-Agent: loadgen/0.1\r\n\
    Accept: */*\r\nX-Request-Id: 100042\r\n\r\n";

const BROWSER: &[u8] = b"GET /search?q=ring HTTP/1.1\r\nHost: example.org\r\n\
    User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:130.0) Gecko/20100101 Firefox/130.0\r\n\
    Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\n\
    Accept-Language: en-US,en;q=0.5\r\nAccept-Encoding: gzip, deflate, br\r\n\
    Referer: http://example.org/\r\nConnection: keep-alive\r\nCookie: session=0123456789abcdef\r\n\
    Upgrade-Insecure-Requests: 1\r\n\r\n";

/// The size of the header array for bare httparse, which matches our parser's default limit on headers.
const FIELDS_MAX: usize = 100;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, otherwise: usize| {
        words.get(at).map_or(otherwise, |word| word.parse().expect("the argument must be a number"))
    };
    let (heads, rounds) = (number(0, 20_000), number(1, 101));
    for (name, bytes) in [("short", SHORT), ("browser", BROWSER)] {
        let mut times: [Vec<f64>; 3] = Default::default();
        for _ in 0..rounds {
            times[0].push(timed(heads, || alone(bytes)));
            let mut reader = RequestReader::new(Limits::default());
            times[1].push(timed(heads, || whole(&mut reader, bytes)));
            times[2].push(timed(heads, || in_pieces(&mut reader, bytes)));
        }
        let [alone, whole, pieces] = times.map(|mut times| {
            times.sort_by(f64::total_cmp);
            times[times.len() / 2]
        });
        println!(
            "{name}, {} bytes: httparse {alone:.0} ns, whole {whole:.0} ns ({:.2}), in two pieces {pieces:.0} ns",
            bytes.len(),
            whole / alone
        );
    }
}

fn timed(heads: usize, mut work: impl FnMut() -> usize) -> f64 {
    #[expect(clippy::disallowed_methods, reason = "this program measures")]
    let start = Instant::now();
    for _ in 0..heads {
        black_box(work());
    }
    #[expect(clippy::disallowed_methods, reason = "this program measures")]
    let took = start.elapsed();
    took.as_nanos() as f64 / heads as f64
}

/// Parses a head with bare httparse.
#[inline(never)]
fn alone(bytes: &[u8]) -> usize {
    let mut fields = [const { std::mem::MaybeUninit::uninit() }; FIELDS_MAX];
    let mut request = httparse::Request::new(&mut []);
    match request.parse_with_uninit_headers(black_box(bytes), &mut fields) {
        Ok(httparse::Status::Complete(used)) => used + request.headers.len(),
        other => panic!("{other:?}"),
    }
}

#[inline(never)]
fn whole(reader: &mut RequestReader, bytes: &[u8]) -> usize {
    match reader.next(black_box(bytes)) {
        Outcome::Done { value, used } => used + value.fields.len(),
        other => panic!("{other:?}"),
    }
}

#[inline(never)]
fn in_pieces(reader: &mut RequestReader, bytes: &[u8]) -> usize {
    let cut = bytes.len() / 2;
    match reader.next(black_box(&bytes[..cut])) {
        Outcome::Partial { .. } => {}
        other => panic!("{other:?}"),
    }
    match reader.next(black_box(bytes)) {
        Outcome::Done { value, used } => used + value.fields.len(),
        other => panic!("{other:?}"),
    }
}
