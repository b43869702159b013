//! Checks which requests a capture becomes, and when they are due.

use super::capture_builder::STAND_IN;
use super::scripts::{Scripts, digest};
use super::{Capture, RedisLoad, Schedule, Source};
use machine::Instant;
use std::sync::Arc;

fn parse(text: &str) -> Result<Capture, String> {
    Capture::parse(text.into(), &mut Scripts::default(), None)
}

/// Builds a capture with one line per millisecond from lines such as `0 a GET k`: the database, the client and the command.
fn capture_of(lines: &str) -> String {
    let line = |(index, line): (usize, &str)| {
        let words: Vec<&str> = line.split_whitespace().collect();
        format!("1700000000.{index:03}000 [{} {}] \"{}\"\n", words[0], words[1], words[2..].join("\" \""))
    };
    lines.lines().enumerate().map(line).collect()
}

/// Describes each request by its millisecond, client, database and words.
fn describe(capture: &Capture) -> Vec<String> {
    let requests = capture.requests.iter().map(|request| {
        let text = String::from_utf8_lossy(&capture.bytes[request.bytes.clone()]);
        assert_eq!(text.matches('*').count(), request.shape.commands as usize);
        let words: Vec<&str> = text.lines().filter(|line| !line.starts_with(['*', '$'])).collect();
        let (millisecond, database) = (request.offset.as_millis(), request.database.unwrap());
        format!("{millisecond} c{} d{database} {}", request.client, words.join(" "))
    });
    requests.collect()
}

#[track_caller]
fn check(lines: &str, expected: &[&str]) {
    assert_eq!(describe(&parse(&capture_of(lines)).unwrap()), expected);
}

#[test]
fn captures_are_read_as_people_save_them() {
    let plain =
        "1.000000 [0 [::1]:5] \"SET\" \"a] \\\"b\" \"\\x41\"\n1.002000 [3 unix:/a b.sock] \"get\" \"k\"\n";
    for text in [
        plain.to_owned(),
        plain.trim_end().to_owned(),
        format!("\u{feff}OK\r\n{}\r\n", plain.replace('\n', "\r\n")),
        format!("+OK\n+{}", plain.replacen('\n', "\n+", 1)),
        format!("Warning: Using a password is unsafe.\nOK\n{plain}Error: Server closed the connection\n"),
    ] {
        assert_eq!(describe(&parse(&text).unwrap()), ["0 c0 d0 SET a] \"b A", "2 c1 d3 get k"], "{text}");
    }
    let last = "1.003000 [0 a:1] \"DEL\" \"k\\\"\"";
    for cut in (0..last.len()).filter(|cut| !last[..*cut].ends_with("\"DEL\"")) {
        assert_eq!(parse(&format!("{plain}{}", &last[..cut])).unwrap().requests.len(), 2, "{cut}");
    }
}

#[test]
fn damaged_captures_are_refused() {
    let error = parse("OK\n1.0 [0 a] \"GET\" \"k\n1.1 [0 a] \"PING\"\n").unwrap_err();
    assert_eq!(error, "line 2 is not a line of MONITOR: a quote is not closed");
    assert!(parse("OK\nGET k\n").unwrap_err().contains("no command to replay"));
    let two = capture_of("0 a GET k\n1 a GET k");
    assert!(
        Capture::parse(two.into(), &mut Scripts::default(), Some(5)).unwrap_err().contains("2 databases")
    );
}

#[test]
fn administrative_commands_are_skipped() {
    let capture =
        parse(&capture_of("0 a auth x\n2 a select 2\n0 b FlushAll\n0 b subscribe c\n2 a get k")).unwrap();
    assert_eq!(describe(&capture), ["0 c0 d2 get k"]);
    assert_eq!(Vec::from_iter(capture.skipped.keys()), ["AUTH", "FLUSHALL", "SELECT", "SUBSCRIBE"]);
}

#[test]
fn a_transaction_is_one_request() {
    check(
        "0 c EXEC\n0 a MULTI\n0 b GET k\n0 a INCR k\n1 a SELECT 1\n1 a INCR k\n1 a EXEC\n0 b MULTI",
        &["0 c0 d0 GET k", "4 c1 d0 MULTI INCR k SELECT 1 INCR k SELECT 0 EXEC"],
    );
}

/// Checks the order in which the requests are sent, given by their names.
#[track_caller]
fn check_order(lines: &str, expected: &str) {
    let capture = parse(&capture_of(lines)).unwrap();
    let names: Vec<_> =
        capture.requests.iter().map(|request| &capture.names[request.shape.name][..]).collect();
    assert_eq!(names.join(" "), expected);
}

#[test]
fn a_blocking_command_follows_the_write_that_woke_it_and_does_not_wait() {
    check(
        "0 a BRPOP q 0\n0 b LPUSH q 1\n0 a XREADGROUP GROUP block c BLOCK 0 STREAMS s >\n0 b XADD s 1 f v",
        &[
            "0 c1 d0 LPUSH q 1",
            "0 c0 d0 MULTI BRPOP q 0 EXEC",
            "2 c1 d0 XADD s 1 f v",
            "2 c0 d0 XREADGROUP GROUP block c STREAMS s >",
        ],
    );
    check_order("0 a BLPOP q 0\n0 b BRPOP q 0\n0 c LPUSH q 1\n0 c RPUSH q 2", "LPUSH BLPOP RPUSH BRPOP");
    check_order("0 a BLPOP r 0\n0 b BRPOPLPUSH q r 0\n0 c LPUSH q 1", "LPUSH BRPOPLPUSH BLPOP");
}

#[test]
fn a_blocking_command_that_nothing_woke_keeps_its_place() {
    check_order("0 b LPUSH q 1\n0 a BLPOP q 0\n0 b LPUSH q 2\n0 a PING", "LPUSH BLPOP LPUSH PING");
    check_order("0 a BLPOP q 0.0005\n0 b LPUSH q 1", "BLPOP LPUSH");
    check_order("0 a BLPOP q 0\n0 a PING\n0 b LPUSH q 1", "BLPOP PING LPUSH");
    check_order("0 a BLPOP q 0\n1 b LPUSH q 1", "BLPOP LPUSH");
}

#[test]
fn a_blocking_command_precedes_the_acknowledgement_of_a_job_from_before_the_capture() {
    check_order(
        "0 a BRPOPLPUSH wait active 5\n0 b LREM active 1 old\n0 c LPUSH wait new",
        "BRPOPLPUSH LREM LPUSH",
    );
    check_order(
        "0 a XREADGROUP GROUP streams c BLOCK 0 STREAMS s t > >\n0 b XACK t streams 1\n0 c XADD t 2 f v",
        "XREADGROUP XACK XADD",
    );
}

#[test]
fn commands_with_wrong_arguments_do_not_panic() {
    let names = "BLPOP BLMOVE BRPOPLPUSH BLMPOP ZMPOP LPOP LPUSH LREM LTRIM ZADD ZREM RENAME SORT XREAD XREADGROUP XACK \
                 XADD XGROUP ZINCRBY EVAL EVALSHA FCALL MSET";
    for name in names.split(' ') {
        for word in
            ["q", "1", "-9223372036854775808", "18446744073709551615", "nan", "GROUP", "BLOCK", "STREAMS"]
        {
            for count in 0..6 {
                let arguments = format!(" {word}").repeat(count);
                parse(&capture_of(&format!("0 a LPUSH q 1\n0 a {name} q{arguments}\n0 a {name}{arguments}")))
                    .unwrap();
            }
        }
    }
}

#[test]
fn each_script_runs_once() {
    let (sha, stand_in) = (digest(b"source"), digest(STAND_IN.as_bytes()));
    check(
        &format!("0 lua GET x\n0 a EVALSHA {sha} 1 k v\n0 lua SET k v\n0 lua GET j"),
        &[&format!("0 c0 d0 EVALSHA {stand_in} 1 k 3 SET k v 2 GET j")],
    );
    check(
        &format!("0 a EVALSHA {sha} 0\n0 a EVAL source 0\n0 lua GET k\n0 b EVALSHA {sha} 0\n0 lua GET k"),
        &["0 c0 d0 EVAL source 0", &format!("2 c1 d0 EVALSHA {sha} 0")],
    );
}

#[test]
fn the_schedule_repeats_the_capture_at_its_speed() {
    let mut capture = parse(&capture_of("0 a PING\n0 a PING\n0 a AUTH x\n0 a AUTH x\n0 a PING")).unwrap();
    capture.speed = Some(2.0);
    let load = Arc::new(RedisLoad { source: Source::Capture(capture), scripts: Scripts::default() });
    let mut schedule = Schedule::new(&load, Instant::ZERO).unwrap();
    let micros: Vec<u64> = (0..5).map(|_| schedule.take().nanos() / 1000).collect();
    assert_eq!(micros, [0, 500, 2_000, 3_000, 3_500]);
    assert_eq!(schedule.untaken(Instant::ZERO, Instant::from_nanos(6_500_000)), 2);
}
