//! Sends one transaction and classifies its replies.
//!
//! Each list element has the form `KEY:VALUE`. Including the key lets the client detect a reply that contains elements of another key's
//! list.

use crate::plan::{BlockingConnection, Step};
use std::io::{self, ErrorKind};
use wire::resp::{Reply, write_request};

/// The error codes that guarantee that the command was not executed. After any other error, the client cannot know whether the command took
/// effect.
const REFUSALS: [&str; 15] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "EXECABORT",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "TRYAGAIN",
];
/// A report quotes at most this many bytes of a reply.
const QUOTED_BYTES_MAX: usize = 60;

/// The reason why a transaction was not acknowledged.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The server did not execute the transaction, and returned this error code.
    Refused(String),
    /// The transaction may or may not have taken effect. The string is the error code, or the way in which the connection failed.
    Unknown(String),
    /// The reply does not fit the request. The string describes the mismatch.
    Garbled(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData => Self::Garbled(error.to_string()),
            ErrorKind::WouldBlock | ErrorKind::TimedOut => Self::Unknown("timeout".to_owned()),
            _ => Self::Unknown("closed".to_owned()),
        }
    }
}

/// Executes `steps` and stores their results. If there are several steps, they are wrapped in MULTI and EXEC and sent in one write, as most
/// client libraries do. The connection can be used again only after success or [`Failure::Refused`].
pub(super) fn execute(
    connection: &mut BlockingConnection,
    key_prefix: &str,
    steps: &mut [Step],
) -> Result<(), Failure> {
    connection.send(&encode(key_prefix, steps))?;
    if let [step] = steps {
        return connection.receive(|reply| read_result(reply, step))?;
    }
    let mut refusal = None;
    for expected in std::iter::once("OK").chain(steps.iter().map(|_| "QUEUED")) {
        match connection.receive(|reply| read_status(reply, expected))? {
            Ok(()) => {}
            Err(Failure::Refused(code)) => refusal = refusal.or(Some(code)),
            Err(failure) => return Err(failure),
        }
    }
    match (connection.receive(|reply| read_results(reply, steps))?, refusal) {
        (Ok(()), Some(code)) => Err(Failure::Garbled(format!("EXEC succeeded after the error {code}"))),
        // The first error is more informative than EXECABORT.
        (Err(Failure::Refused(_)), Some(code)) => Err(Failure::Refused(code)),
        (result, _) => result,
    }
}

fn encode(key_prefix: &str, steps: &[Step]) -> Vec<u8> {
    let mut request = Vec::new();
    if steps.len() > 1 {
        write_request(&mut request, &[b"MULTI"]);
    }
    for step in steps {
        let name = format!("{key_prefix}{}", step.key());
        match step {
            Step::Append { key, value, .. } => {
                write_request(
                    &mut request,
                    &[b"RPUSH", name.as_bytes(), format!("{key}:{value}").as_bytes()],
                );
            }
            Step::Read { .. } => write_request(&mut request, &[b"LRANGE", name.as_bytes(), b"0", b"-1"]),
        }
    }
    if steps.len() > 1 {
        write_request(&mut request, &[b"EXEC"]);
    }
    request
}

fn read_status(reply: Reply<'_>, expected: &str) -> Result<(), Failure> {
    match reply {
        Reply::Simple(status) if status == expected.as_bytes() => Ok(()),
        other => Err(failure(other, expected)),
    }
}

/// Reads the reply to EXEC. If an element of the reply is an error, the result is `Failure::Unknown` rather than `Failure::Refused`,
/// because the other commands of the transaction may have run.
fn read_results(reply: Reply<'_>, steps: &mut [Step]) -> Result<(), Failure> {
    match reply {
        Reply::Array(results) if results.len() == steps.len() => {
            results.iter().zip(steps).try_for_each(|(result, step)| match read_result(result, step) {
                Err(Failure::Refused(code)) => Err(Failure::Unknown(code)),
                other => other,
            })
        }
        Reply::Null => Err(Failure::Refused("aborted".to_owned())),
        other => Err(failure(other, &format!("{} results", steps.len()))),
    }
}

fn read_result(reply: Reply<'_>, step: &mut Step) -> Result<(), Failure> {
    match (step, reply) {
        (Step::Append { length, .. }, Reply::Integer(number @ 1..=0xFFFF_FFFF)) => *length = number as u32,
        (Step::Append { .. }, other) => return Err(failure(other, "a length")),
        (Step::Read { key, values }, Reply::Array(elements)) => {
            let read = |element| {
                parse_element(element, *key).ok_or_else(|| garbled(element, &format!("a value of key {key}")))
            };
            *values = elements.iter().map(read).collect::<Result<_, _>>()?;
        }
        (Step::Read { .. }, other) => return Err(failure(other, "a list")),
    }
    Ok(())
}

fn parse_element(element: Reply<'_>, key: u32) -> Option<u32> {
    let Reply::Bulk(bytes) = element else { return None };
    let (owner, value) = str::from_utf8(bytes).ok()?.split_once(':')?;
    if owner.parse() == Ok(key) { value.parse().ok() } else { None }
}

/// Classifies a reply that is not the expected one.
fn failure(reply: Reply<'_>, expected: &str) -> Failure {
    let Reply::Error(message) = reply else { return garbled(reply, expected) };
    let code = quote(message.split(|byte| *byte == b' ').next().unwrap_or_default());
    if REFUSALS.contains(&&*code) { Failure::Refused(code) } else { Failure::Unknown(code) }
}

fn garbled(reply: Reply<'_>, expected: &str) -> Failure {
    let received = match reply {
        Reply::Simple(text) | Reply::Bulk(text) | Reply::Error(text) => format!("\"{}\"", quote(text)),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(elements) => format!("an array of {} elements", elements.len()),
        _ => "a reply of another type".to_owned(),
    };
    Failure::Garbled(format!("expected {expected}, but received {received}"))
}

fn quote(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(QUOTED_BYTES_MAX)].escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Login;
    use std::assert_matches;
    use std::io::Write as _;
    use std::net::{Shutdown, TcpListener};
    use std::time::Duration;

    /// Executes a transaction that appends to key 3 and then reads that key. The test server sends `replies`, with each `|` replaced by
    /// CRLF, and then closes the connection.
    fn execute_with(replies: &str) -> Result<[Step; 2], Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut connection =
            BlockingConnection::open(address, &Login::default(), Duration::from_secs(60)).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(replies.replace('|', "\r\n").as_bytes()).unwrap();
        server.shutdown(Shutdown::Write).unwrap();
        let mut steps = [Step::Append { key: 3, value: 7, length: 0 }, Step::read(3)];
        execute(&mut connection, "", &mut steps).map(|()| steps)
    }

    #[test]
    fn results_are_stored() {
        let expected =
            [Step::Append { key: 3, value: 7, length: 1 }, Step::Read { key: 3, values: [7].into() }];
        assert_eq!(execute_with("+OK|+QUEUED|+QUEUED|*2|:1|*1|$3|3:7|"), Ok(expected));
    }

    #[test]
    fn only_definite_errors_count_as_refusals() {
        for (replies, expected) in [
            ("+OK|-READONLY no|+QUEUED|-EXECABORT no|", Failure::Refused("READONLY".into())),
            ("+OK|+QUEUED|+QUEUED|-CLUSTERDOWN no|", Failure::Refused("CLUSTERDOWN".into())),
            ("+OK|+QUEUED|+QUEUED|-ERR no|", Failure::Unknown("ERR".into())),
            ("+OK|+QUEUED|+QUEUED|*2|:1|-OOM no|", Failure::Unknown("OOM".into())),
            ("+OK|+QUEUED|+QUEUED|*2|:1|", Failure::Unknown("closed".into())),
        ] {
            assert_eq!(execute_with(replies), Err(expected), "{replies}");
        }
    }

    #[test]
    fn replies_that_do_not_fit_are_garbled() {
        for replies in [
            "+OK|+QUEUED|+QUEUED|*2|:1|*1|$3|4:7|",
            "+OK|+QUEUED|+QUEUED|*2|*0|:1|",
            "+OK|+QUEUED|+QUEUED|*1|:1|",
            "+OK|-TRYAGAIN no|+QUEUED|*2|:1|*0|",
            "-LOADING no|:1|*0|-ERR EXEC without MULTI|",
            "?|",
        ] {
            assert_matches!(execute_with(replies), Err(Failure::Garbled(_)), "{replies}");
        }
    }
}
