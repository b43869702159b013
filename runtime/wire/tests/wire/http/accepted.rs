//! Unusual requests that must be accepted, and the values parsed from them.

use super::session::{request_session, shown_request};
use crate::pieces::{ReadOutcome, check_cuts, drive};
use wire::Outcome;
use wire::http::{Limits, RequestReader, Target};

/// Parses the requests in `input`, formats each with `shown_request`, and compares the results with `expected`. The
/// requests must have no bodies.
fn check(input: &[u8], expected: &[&str]) {
    let name = input.escape_ascii().to_string();
    let read = check_cuts(&name, input.len(), |ends, patient| {
        drive(&mut request_session(Limits::default()), input, ends, patient)
    });
    let messages = expected.iter().map(|description| format!("{description} body= trailers=")).collect();
    assert_eq!(read, ReadOutcome { messages, fault: None, rest: 0 }, "{name}");
}

/// Parses a POST with this version and these extra fields, and returns whether its description contains `text`.
fn description_contains(version: &str, fields: &str, text: &str) -> bool {
    let input = format!("POST / HTTP/{version}\r\nHost: x\r\n{fields}\r\n\r\n");
    match RequestReader::new(Limits::default()).next(input.as_bytes()) {
        Outcome::Done { value, .. } => shown_request(&value).contains(text),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_ordinary_request_is_parsed() {
    check(
        b"GET /a/b?c=d HTTP/1.1\r\nHost: x:80\r\nAccept: */*\r\n\r\n",
        &[
            "GET /a/b?c=d HTTP/1.1 host=x:80 None path=/a/b query=Some(\"c=d\") persists [Host=x:80;Accept=*/*;]",
        ],
    );
}

#[test]
fn empty_lines_before_a_request_are_skipped() {
    let description = "GET / HTTP/1.1 host=x None path=/ query=None persists [Host=x;]";
    check(b"\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n", &[description]);
    check(
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n",
        &[description, description],
    );
}

#[test]
fn white_space_around_a_value_is_trimmed() {
    check(
        b"GET / HTTP/1.1\r\nhOST:x\r\nA: \t b \t \r\nB:\r\nC:  \r\nD: a  b\r\n\r\n",
        &["GET / HTTP/1.1 host=x None path=/ query=None persists [hOST=x;A=b;B=;C=;D=a  b;]"],
    );
}

#[test]
fn target_may_contain_non_ascii_characters() {
    check(
        "GET /caf\u{e9}?\u{fc} HTTP/1.1\r\nHost: x\r\n\r\n".as_bytes(),
        &[
            "GET /caf\u{e9}?\u{fc} HTTP/1.1 host=x None path=/caf\u{e9} query=Some(\"\u{fc}\") persists [Host=x;]",
        ],
    );
}

#[test]
fn values_may_contain_non_ascii_bytes_and_tabs() {
    check(
        b"GET / HTTP/1.1\r\nHost: x\r\nA: \xff\xc3\xa4\tb\r\n\r\n",
        &["GET / HTTP/1.1 host=x None path=/ query=None persists [Host=x;A=\\xff\\xc3\\xa4\\tb;]"],
    );
}

#[test]
fn empty_and_unusual_hosts_are_accepted() {
    for host in ["", "x", "a_b", "a.b.", "1.2.3.4:5", "[::1]", "[fe80::1]:80", "x:", "a%41", "a;b=c", ":80"] {
        let input = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let description =
            format!("GET / HTTP/1.1 host={host} None path=/ query=None persists [Host={host};]");
        check(input.as_bytes(), &[&description]);
    }
}

#[test]
fn targets_have_four_forms() {
    check(
        b"OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n",
        &["OPTIONS * HTTP/1.1 host=x None path=* query=None persists [Host=x;]"],
    );
    check(
        b"CONNECT y:443 HTTP/1.1\r\nHost: x\r\n\r\n",
        &["CONNECT y:443 HTTP/1.1 host=y:443 None path= query=None persists [Host=x;]"],
    );
    check(
        b"GET HTTP://y:1/a?b?c HTTP/1.1\r\nHost: x\r\n\r\n",
        &["GET HTTP://y:1/a?b?c HTTP/1.1 host=y:1 None path=/a query=Some(\"b?c\") persists [Host=x;]"],
    );
    check(
        b"GET https://y?a HTTP/1.1\r\nHost: x\r\n\r\n",
        &["GET https://y?a HTTP/1.1 host=y None path=/ query=Some(\"a\") persists [Host=x;]"],
    );
    check(
        b"GET //a//b?? HTTP/1.1\r\nHost: x\r\n\r\n",
        &["GET //a//b?? HTTP/1.1 host=x None path=//a//b query=Some(\"?\") persists [Host=x;]"],
    );
}

#[test]
fn form_classifies_targets() {
    let mut reader = RequestReader::new(Limits::default());
    let mut form = |target: &'static str, method: &str| {
        let input = format!("{method} {target} HTTP/1.1\r\nHost: x\r\n\r\n");
        match reader.next(input.as_bytes()) {
            Outcome::Done { value, .. } => format!("{:?}", value.form()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(form("*", "OPTIONS"), format!("{:?}", Target::Asterisk));
    assert_eq!(form("/*", "OPTIONS"), format!("{:?}", Target::Origin { path: "/*", query: None }));
    assert_eq!(form("a:1", "CONNECT"), format!("{:?}", Target::Authority("a:1")));
    let absolute = Target::Absolute { scheme: "http", authority: "a", path: "/", query: Some("") };
    assert_eq!(form("http://a/?", "GET"), format!("{absolute:?}"));
}

#[test]
fn persistence_depends_on_version_and_connection_header() {
    let check_words = |version: &str, connection: &str, description: &str| {
        let input = format!("GET / HTTP/{version}\r\nHost: x\r\nConnection: {connection}\r\n\r\n");
        let connection = connection.as_bytes().escape_ascii();
        let description = format!(
            "GET / HTTP/{version} host=x None path=/ query=None {description} [Host=x;Connection={connection};]"
        );
        check(input.as_bytes(), &[&description]);
    };
    check_words("1.1", "keep-alive", "persists");
    check_words("1.1", "CLOSE", "ends");
    check_words("1.1", "keep-alive, close", "ends");
    check_words("1.1", ",, , other", "persists");
    check_words("1.1", "closed", "persists");
    check_words("1.0", "keep-alive", "persists");
    check_words("1.0", "x ,\tKeep-Alive", "persists");
    check_words("1.0", "keep-alive, close", "ends");
    check_words("1.0", "close", "ends");
    check_words("1.0", "other", "ends");
    check(b"GET / HTTP/1.0\r\n\r\n", &["GET / HTTP/1.0 host=- None path=/ query=None ends []"]);
}

#[test]
fn upgrade_counts_only_if_the_connection_header_lists_it() {
    let is_offered = |version, connection: &str| {
        description_contains(
            version,
            &format!("Upgrade: a/1, b\r\nConnection: {connection}"),
            " upgrade=a/1, b [",
        )
    };
    assert!(is_offered("1.1", "Upgrade") && is_offered("1.1", "keep-alive, upgrade"));
    assert!(!is_offered("1.1", "keep-alive") && !is_offered("1.0", "upgrade"));
    // `curl --http2` sends these headers.
    assert!(!description_contains(
        "1.1",
        "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AA",
        " upgrade="
    ));
}

#[test]
fn valid_lengths_and_codings_are_accepted() {
    for (fields, framing) in [
        ("A: b", "None"),
        ("Content-Length: 0", "None"),
        ("content-length:\t12 ", "Length(12)"),
        ("Content-Length: 00000000000000000000000012", "Length(12)"),
        ("Content-Length: 9223372036854775807", "Length(9223372036854775807)"),
        ("Transfer-Encoding: chunked", "Chunked"),
        ("TRANSFER-ENCODING: \t CHUNKED \t", "Chunked"),
        ("Content_Length: 5\r\nTransfer_Encoding: chunked", "None"),
    ] {
        assert!(
            description_contains("1.1", fields, &format!(" host=x {framing} path=")),
            "{fields}: {framing}"
        );
    }
}

#[test]
fn expect_100_continue_applies_only_to_http_1_1() {
    let expects =
        |version, expect: &str| description_contains(version, &format!("Expect: {expect}"), " expects [");
    assert!(expects("1.1", "100-continue") && expects("1.1", "100-CONTINUE") && !expects("1.1", ""));
    assert!(!expects("1.0", "100-continue") && !expects("1.0", "anything"));
}
