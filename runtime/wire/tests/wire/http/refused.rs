//! Parses the tables of invalid messages in `corpus/http`. Each row must fail with the status and the RFC section that
//! the row specifies, no matter how the input is split.

use super::rows::{Row, rows};
use super::session::{request_session, response_session, shown_fault};
use crate::pieces::{ReadOutcome, check_cuts, drive};
use std::collections::BTreeSet;
use wire::Outcome;
use wire::http::{Asked, Limits, ParseError, RequestReader};

const REQUESTS: &str = include_str!("../../../corpus/http/refused-requests.txt");
const RESPONSES: &str = include_str!("../../../corpus/http/refused-responses.txt");

fn read_requests(bytes: &[u8], ends: &[usize], patient: bool) -> ReadOutcome {
    drive(&mut request_session(Limits::default()), bytes, ends, patient)
}

/// Parses the responses in `bytes`. `asked` is the first column of a row. Its first word is the kind of request that
/// the responses answer. If the second word is `end`, the connection closes after the input.
fn read_responses(asked: &str, bytes: &[u8], ends: &[usize], patient: bool) -> ReadOutcome {
    let (asked, end) = asked.split_once(' ').unwrap_or((asked, ""));
    let asked = match asked {
        "plain" => Asked::Plain,
        "head" => Asked::Head,
        "connect" => Asked::Connect,
        "upgrade" => Asked::Upgrade,
        other => panic!("unknown request kind {other}"),
    };
    let mut session = response_session(Limits::default(), asked);
    let mut read = drive(&mut session, bytes, ends, patient);
    if end == "end"
        && read.fault.is_none()
        && let Outcome::Fault(fault) = session(&[])
    {
        read.fault = Some(fault);
    }
    read
}

#[test]
fn requests_are_refused_with_their_status_and_section() {
    let rows = rows(REQUESTS);
    assert!(rows.len() >= 60, "{} rows", rows.len());
    for Row { columns, bytes } in rows {
        let [status, section, what] = &columns[..] else { panic!("{columns:?}") };
        let read = check_cuts(what, bytes.len(), |ends, patient| read_requests(&bytes, ends, patient));
        let fault =
            read.fault.unwrap_or_else(|| panic!("{what} should have been refused: {:?}", read.messages));
        assert!(fault.starts_with(&format!("{status} {section} ")), "{what}: {fault}");
    }
}

#[test]
fn responses_are_refused_with_their_section() {
    for Row { columns, bytes } in rows(RESPONSES) {
        let [asked, section, what] = &columns[..] else { panic!("{columns:?}") };
        let read =
            check_cuts(what, bytes.len(), |ends, patient| read_responses(asked, &bytes, ends, patient));
        let fault =
            read.fault.unwrap_or_else(|| panic!("{what} should have been refused: {:?}", read.messages));
        assert!(fault[3..].starts_with(&format!(" {section} ")), "{what}: {fault}");
    }
}

#[test]
fn refusal_tables_cover_every_parse_error() {
    let requests = rows(REQUESTS).into_iter().map(|row| read_requests(&row.bytes, &[], false));
    let responses =
        rows(RESPONSES).into_iter().map(|row| read_responses(&row.columns[0], &row.bytes, &[], false));
    let seen: BTreeSet<String> = requests.chain(responses).filter_map(|read| read.fault).collect();
    // The body limit is off by default and has its own test.
    let unseen = ParseError::ALL.into_iter().filter(|fault| !seen.contains(&shown_fault(*fault)));
    assert_eq!(unseen.collect::<Vec<_>>(), [ParseError::BodyTooLong]);
}

#[test]
fn removing_or_duplicating_a_byte_never_panics() {
    for Row { bytes, .. } in rows(REQUESTS).into_iter().chain(rows(RESPONSES)) {
        for at in 0..bytes.len().min(400) {
            let mut less = bytes.clone();
            less.remove(at);
            let mut more = bytes.clone();
            more.insert(at, bytes[at]);
            for bytes in [less, more] {
                let cut = [bytes.len() / 2];
                assert_eq!(read_requests(&bytes, &[], false), read_requests(&bytes, &cut, false));
                let responses = |ends| read_responses("upgrade end", &bytes, ends, false);
                assert_eq!(responses(&[]), responses(&cut));
            }
        }
    }
}

#[test]
fn limits_are_enforced_at_their_exact_values() {
    let head = b"GET /abc HTTP/1.1\r\nHost: x\r\nA: b\r\n\r\n";
    let check = |limits: Limits, expected: Result<(), ParseError>| {
        for cut in [0, 1, 20, head.len() - 1] {
            let read = drive(&mut request_session(limits), head, &[cut], false);
            let expected = expected.err().map(shown_fault);
            assert_eq!((read.fault, read.rest), (expected, 0), "{limits:?} cut at {cut}");
        }
    };
    let limits = Limits::default();
    check(Limits { head_max: head.len(), fields_max: 2, target_max: 4, ..limits }, Ok(()));
    check(Limits { head_max: head.len() - 1, ..limits }, Err(ParseError::HeadTooLong));
    check(Limits { head_max: 6, ..limits }, Err(ParseError::TargetTooLong));
    check(Limits { fields_max: 1, ..limits }, Err(ParseError::TooManyFields));
    check(Limits { fields_max: 0, ..limits }, Err(ParseError::TooManyFields));
    check(Limits { target_max: 3, ..limits }, Err(ParseError::TargetTooLong));
}

#[test]
fn field_lookup_matches_the_whole_name() {
    let mut reader = RequestReader::new(Limits::default());
    let bytes = b"GET / HTTP/1.1\r\nHost: x\r\nHosts: y\r\nXHost: z\r\nContent-Lengths: a\r\n\r\n";
    let Outcome::Done { value: head, .. } = reader.next(bytes) else { panic!("expected a complete request") };
    let found = ["HOST", "host", "hos"].map(|name| head.fields.get(name));
    assert_eq!(found, [Some(&b"x"[..]), Some(&b"x"[..]), None]);
}
