//! Times a sequence of operations with one request in flight. Every reply is checked, and the report counts unexpected
//! replies separately, so that fast failures cannot pass for good throughput.

use super::command::{KeyRequest, Verb};
use super::servers::Servers;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The result of a benchmark.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Report {
    verb: Verb,
    elapsed: Duration,
    replies: Replies,
    /// The benchmark ended early because a server was unreachable.
    was_aborted: bool,
}

/// Counts of replies by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Replies {
    count: u64,
    none: u64,
    /// Replies to `get` with a value other than the one that `benchmark put` stores.
    other: u64,
    failures: u64,
    first_failure: Option<String>,
}

/// Sends one request for each key. Keys are numbers that are formatted with six digits. If a server is unreachable, the benchmark
/// stops and the error is returned with the report.
pub(super) fn run(
    verb: Verb,
    keys: Range<u32>,
    value_size: usize,
    servers: &mut Servers,
) -> (Report, Option<String>) {
    let (mut replies, mut lost) = (Replies::default(), None);
    let started = Instant::now();
    for number in keys {
        let key = format!("{number:06}");
        let expected = value_of(&key, value_size);
        let value = if verb == Verb::Put { &expected[..] } else { b"" };
        match servers.send(KeyRequest { verb, key: key.as_bytes(), value }) {
            Ok(reply) => replies.add(verb, &reply, &expected),
            Err(why) => {
                lost = Some(why);
                break;
            }
        }
    }
    (Report { verb, elapsed: started.elapsed(), replies, was_aborted: lost.is_some() }, lost)
}

/// Builds a value by repeating the key, so that a reply with another key's value is detected.
fn value_of(key: &str, size: usize) -> Vec<u8> {
    key.bytes().cycle().take(size).collect()
}

impl Replies {
    fn add(&mut self, verb: Verb, reply: &[u8], expected: &[u8]) {
        self.count += 1;
        let is_expected = match verb {
            Verb::Get => reply == expected,
            Verb::Put | Verb::Del => reply == b"SUCCESS",
        };
        if is_expected {
        } else if reply == b"NONE" {
            self.none += 1;
        } else if verb == Verb::Get && !reply.starts_with(b"FAILURE ") {
            self.other += 1;
        } else {
            self.failures += 1;
            self.first_failure.get_or_insert_with(|| String::from_utf8_lossy(reply).into_owned());
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Replies { count, none, other, failures, first_failure } = &self.replies;
        let seconds = self.elapsed.as_secs_f64();
        let per = |sum: f64, parts: f64| if parts > 0.0 { sum / parts } else { 0.0 };
        write!(
            f,
            "{}: {count} operations in {seconds:.3} s, {:.4} ms on average, {:.0} operations/s",
            self.verb.name(),
            per(seconds * 1e3, *count as f64),
            per(*count as f64, seconds)
        )?;
        for (number, what) in
            [(none, "answered NONE"), (other, "returned an unexpected value"), (failures, "failed")]
        {
            if *number > 0 {
                write!(f, ", {number} {what}")?;
            }
        }
        if let Some(words) = first_failure {
            write!(f, ", the first with {words:?}")?;
        }
        f.write_str(if self.was_aborted { ", then a server was lost" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_counts_unexpected_replies() {
        let mut replies = Replies::default();
        replies.add(Verb::Get, b"100000100000", b"100000100000");
        replies.add(Verb::Get, b"100001100001", b"100000100000");
        replies.add(Verb::Get, b"NONE", b"100000100000");
        replies.add(Verb::Get, b"FAILURE node 3 cannot be reached", b"100000100000");
        let report =
            Report { verb: Verb::Get, elapsed: Duration::from_millis(2), replies, was_aborted: false };
        assert_eq!(
            report.to_string(),
            "get: 4 operations in 0.002 s, 0.5000 ms on average, 2000 operations/s, 1 answered NONE, 1 returned \
             an unexpected value, 1 failed, the first with \"FAILURE node 3 cannot be reached\""
        );
        let nothing = Report {
            verb: Verb::Put,
            elapsed: Duration::ZERO,
            replies: Replies::default(),
            was_aborted: true,
        };
        assert_eq!(
            nothing.to_string(),
            "put: 0 operations in 0.000 s, 0.0000 ms on average, 0 operations/s, then a server was lost"
        );
    }

    #[test]
    fn put_succeeds_only_with_a_success_reply() {
        let mut replies = Replies::default();
        for reply in [&b"SUCCESS"[..], b"100000", b"NONE"] {
            replies.add(Verb::Put, reply, b"100000");
        }
        assert_eq!((replies.count, replies.none, replies.failures), (3, 1, 1));
    }

    #[test]
    fn value_repeats_its_key() {
        assert_eq!(value_of("100000", 20), b"10000010000010000010");
        assert_eq!(value_of("123456", 3), b"123");
        assert_eq!(value_of("123456", 0), b"");
    }
}
