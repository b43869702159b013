//! Checks that the resident memory of a real `dht` process grows and shrinks with the size of its data.

use cli_testing::{Program, TIMEOUT};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;
const LIMIT: usize = 96 * MIB;
/// The allowance for buffers and for partly used huge pages.
const SLACK: usize = 32 * MIB;

/// Reads the field `name` from `/proc/PID/status`, and returns its value in bytes.
fn status(server: &Program, name: &str) -> usize {
    let text =
        std::fs::read_to_string(format!("/proc/{}/status", server.child.id())).expect("the process runs");
    let kib = text.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix(" kB")?.trim().parse().ok());
    kib.map(|kib: usize| kib << 10).expect(name)
}

/// Sends `count` requests, and checks that the server replies `OK` to each.
fn send(stream: &mut TcpStream, requests: &[u8], count: usize) {
    stream.write_all(requests).expect("the server reads");
    let mut replies = vec![0; 5 * count];
    stream.read_exact(&mut replies).expect("the server replies");
    assert_eq!(String::from_utf8_lossy(&replies), "+OK\r\n".repeat(count));
}

/// Writes new keys with values of `size` bytes each, until the values total about [`LIMIT`] bytes.
fn fill(stream: &mut TcpStream, size: usize) {
    let value = vec![b'v'; size];
    let batch = MIB / 4 / size;
    for first in (0..LIMIT / size).step_by(batch) {
        let mut requests = Vec::new();
        for key in first..first + batch {
            wire::resp::write_request(&mut requests, &[b"SET", format!("{size}:{key}").as_bytes(), &value]);
        }
        send(stream, &requests, batch);
    }
}

/// Waits, without sending requests, until the process has no more than `bytes` resident.
#[track_caller]
fn wait_for_resident(server: &Program, bytes: usize) {
    let start = Instant::now();
    loop {
        let resident = status(server, "VmRSS:");
        if resident <= bytes {
            return;
        }
        assert!(start.elapsed() < TIMEOUT, "{} MiB are resident instead of {}", resident / MIB, bytes / MIB);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn memory_is_released_after_value_size_changes_a_lower_limit_and_flushall() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dht"));
    command.args(["serve", "--port", "0", "--log-level", "error", "--cores", "0"]);
    command.args(["--max-memory", &LIMIT.to_string(), "--max-memory-policy", "allkeys-random"]);
    let server = Program::start(&mut command);
    let mut stream = server.connect("resp");
    send(&mut stream, b"SET first 1\r\n", 1);
    let base = status(&server, "VmRSS:") + SLACK;

    for size in [1_000, 4_000, 20_000, 2_000] {
        fill(&mut stream, size);
    }
    wait_for_resident(&server, base + LIMIT * 115 / 100);

    send(&mut stream, format!("CONFIG SET maxmemory {}\r\n", LIMIT / 2).as_bytes(), 1);
    wait_for_resident(&server, base + LIMIT / 2);

    send(&mut stream, b"FLUSHALL\r\n", 1);
    wait_for_resident(&server, base);
}
