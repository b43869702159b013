//! Tests basic operation: the version, the log, host names in place of addresses, keep-alive and the drain timeout.

use crate::PROGRAM;
use cli_testing::{Program, TIMEOUT, run, timer_of};
use std::io::{BufRead as _, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

fn start(options: &[&str]) -> Program {
    Program::start(Command::new(PROGRAM).args(["serve", "--port", "0"]).args(options).stderr(Stdio::null()))
}

#[test]
fn merged_streams_show_ready_once_and_log_lines_have_timestamps() {
    let both = ["-c", "exec \"$0\" serve --port 0 2>&1", PROGRAM];
    let mut server = Program::start(Command::new("sh").args(both));
    // The notice of a fallback to epoll and the line about the storage precede the READY line.
    while !server.ready.starts_with("READY") {
        assert!(server.ready.contains("epoll") || server.ready.contains("durability"), "{}", server.ready);
        server.ready.clear();
        server.out.read_line(&mut server.ready).expect("the text is UTF-8");
    }
    server.terminate();
    let mut rest = String::new();
    server.out.read_to_string(&mut rest).expect("the text is UTF-8");
    assert_eq!(server.child.wait().expect("the process exits").code(), Some(0));
    assert!(!rest.contains("READY"), "{rest}");
    let last = rest.lines().last().expect("the server logs that it has drained");
    // 2026-12-18T05:50:55.097Z
    let (when, what) = last.split_once(' ').expect("the line has a timestamp");
    let form: String = when.chars().map(|each| if each.is_ascii_digit() { '0' } else { each }).collect();
    assert_eq!((form.as_str(), what), ("0000-00-00T00:00:00.000Z", "info  drained"));
}

#[test]
fn listen_accepts_a_host_name() {
    let server = start(&["--listen", "localhost"]);
    assert!(server.ready.starts_with("READY dht resp=127.0.0.1:"), "{}", server.ready);
    assert_eq!(server.end(), Some(0));
    // This host name is too long for a DNS label (RFC 1035), so no query is sent.
    let nowhere = "no-such-host-".repeat(6);
    let ended = run(PROGRAM, &["serve", "--listen", &nowhere]);
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("--listen") && stderr.contains("does not resolve"), "{stderr}");
}

#[test]
fn version_includes_the_commit_when_built_in_a_git_clone() {
    let git = |words: &[&str]| {
        let output = Command::new("git").args(words).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // Sources that were unpacked inside another repository are untracked, and have no commit.
    let commit = git(&["ls-files", "--error-unmatch", "Cargo.toml"])
        .and_then(|_| git(&["rev-parse", "--short=12", "HEAD"]))
        .map_or_else(String::new, |commit| format!(" ({commit})"));
    let expected = format!("dht {}{commit}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&run(PROGRAM, &["--version"]).stdout), expected);
}

#[test]
fn idle_clients_are_probed_unless_keepalive_is_off() {
    for (silence, expected) in [("300s", 2), ("0", 0)] {
        let server = start(&["--tcp-keepalive", silence]);
        let mut client = server.connect("resp");
        client.write_all(b"PING\r\n").expect("the write succeeds");
        client.read_exact(&mut [0; 7]).expect("the server replies");
        let until = Instant::now() + TIMEOUT;
        // Until the client has acknowledged the reply, the kernel shows the retransmission timer. Poll until the expected timer
        // appears.
        while timer_of(&client).map(|(kind, _)| kind) != Some(expected) {
            assert!(Instant::now() < until, "--tcp-keepalive {silence}: timer {:?}", timer_of(&client));
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// A busy machine can delay any single shutdown, but a bug delays all of them. The test therefore retries, and passes as soon
/// as one shutdown is fast.
#[test]
fn a_client_that_does_not_read_cannot_delay_shutdown() {
    const DRAIN: Duration = Duration::from_millis(200);
    const SLACK: Duration = Duration::from_millis(500);
    const TRIES: usize = 20;
    let value = "x".repeat(1 << 20);
    let ask = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len());
    let ask = ask + &"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(40);
    let mut took = Vec::new();
    while took.iter().all(|took| *took > DRAIN + SLACK) {
        assert!(took.len() < TRIES, "{took:?}");
        let server = start(&["--drain-timeout", "200ms"]);
        let mut client = server.connect("resp");
        client.write_all(ask.as_bytes()).expect("the write succeeds");
        client.read_exact(&mut [0]).expect("the server replies");
        let begun = Instant::now();
        assert_eq!(server.end(), Some(0));
        took.push(begun.elapsed());
    }
}
