//! A simple client that visits its connections in turn, reading the replies on each connection and sending the next
//! requests.
//!
//! While the client blocks on one connection, the server still has work from the other connections, so the server's CPU time per request is
//! accurate. However, a reply can sit unread until the client returns to that connection, which would inflate the measured latency. Latency
//! is therefore reported only for runs with a single connection. To keep the client cheap, requests and expected replies are prepared in
//! advance and compared as bytes.

use super::cell::{Cell, Operation};
use crate::balancer::load::connected;
use crate::peers::rng::Rng;
use crate::peers::zipf::Zipf;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// The number of keys, which is the same for all clients.
pub(super) const KEYS: usize = 100_000;
/// The number of prepared requests: enough to cover many keys, and few enough to keep in memory with their replies.
const PREPARED: usize = 16_384;
/// The number of SETs per batch while filling the server.
const FILL_BATCH: usize = 100;
/// The zipfian skew of the mix, as in YCSB.
const THETA: f64 = 0.99;
/// In the mixed workload, one in this many requests is a write.
const MIX_ONE_WRITE_IN: usize = 10;

/// The result of a run.
#[derive(Clone, Debug)]
pub(super) struct Totals {
    pub(super) requests: u64,
    pub(super) seconds: f64,
    /// Sorted latencies in microseconds. Empty if there is more than one connection.
    pub(super) latencies_us: Vec<f64>,
}

/// Requests that are sent together, and their expected replies.
#[derive(Default)]
struct Batch {
    requests: Vec<u8>,
    replies: Vec<u8>,
}

impl Batch {
    fn set(&mut self, key: usize, value: &str) {
        let length = value.len();
        let head = "*3\r\n$3\r\nSET\r\n$16\r\n";
        let _ = write!(self.requests, "{head}key:{key:012}\r\n${length}\r\n{value}\r\n");
        self.replies.extend_from_slice(b"+OK\r\n");
    }

    fn get(&mut self, key: usize, value: &str) {
        let length = value.len();
        let _ = write!(self.requests, "*2\r\n$3\r\nGET\r\n$16\r\nkey:{key:012}\r\n");
        let _ = write!(self.replies, "${length}\r\n{value}\r\n");
    }
}

/// Writes every key.
pub(super) fn fill(at: SocketAddr, cell: &Cell) -> Result<(), String> {
    let mut stream = connected(at)?;
    let value = "x".repeat(cell.size.bytes());
    let mut buffer = Vec::new();
    for first in (0..KEYS).step_by(FILL_BATCH) {
        let mut batch = Batch::default();
        (first..KEYS.min(first + FILL_BATCH)).for_each(|key| batch.set(key, &value));
        send(&mut stream, &batch)?;
        expect_replies(&mut stream, &batch, &mut buffer)?;
    }
    Ok(())
}

/// Runs the cell's workload for `warm_up`, then measures it for `duration`. Calls `counting` at the start and at the
/// end of the measurement.
pub(super) fn run(
    at: SocketAddr,

    cell: &Cell,
    warm_up: Duration,
    duration: Duration,
    mut counting: impl FnMut() -> Result<(), String>,
) -> Result<Totals, String> {
    let batches = prepare(cell);
    let mut streams = Vec::new();
    for number in 0..cell.connections {
        let mut stream = connected(at)?;
        send(&mut stream, &batches[number % batches.len()])?;
        streams.push((stream, number % batches.len(), Instant::now()));
    }
    let (mut buffer, mut latencies_us, mut done) = (Vec::new(), Vec::new(), 0);
    let mut began: Option<Instant> = None;
    let start = Instant::now();
    for turn in 0.. {
        let now = Instant::now();
        let (stream, number, sent_at) = &mut streams[turn % cell.connections];
        expect_replies(stream, &batches[*number], &mut buffer)?;
        match began {
            None if now - start > warm_up => {
                began = Some(now);
                counting()?;
            }
            None => {}
            Some(began) if now - began > duration => break,
            Some(_) => {
                done += cell.pipeline;
                if cell.connections == 1 {
                    latencies_us.push(sent_at.elapsed().as_secs_f64() * 1e6);
                }
            }
        }
        *number = (*number + 7919) % batches.len();
        *sent_at = Instant::now();
        send(stream, &batches[*number])?;
    }
    let seconds = began.unwrap_or(start).elapsed().as_secs_f64();
    counting()?;
    latencies_us.sort_by(f64::total_cmp);
    Ok(Totals { requests: done as u64, seconds, latencies_us })
}

fn prepare(cell: &Cell) -> Vec<Batch> {
    let mut rng = Rng::new(1);
    let value = "x".repeat(cell.size.bytes());
    let zipf = Zipf::new(KEYS as u64, THETA);
    let batch = |_| {
        let mut batch = Batch::default();
        for _ in 0..cell.pipeline {
            match cell.operation {
                Operation::Get => batch.get(rng.below(KEYS), &value),
                Operation::Set => batch.set(rng.below(KEYS), &value),
                Operation::Mix => {
                    let key = zipf.draw(&mut rng) as usize;
                    match rng.below(MIX_ONE_WRITE_IN) {
                        0 => batch.set(key, &value),
                        _other => batch.get(key, &value),
                    }
                }
            }
        }
        batch
    };
    (0..(PREPARED / cell.pipeline).max(1)).map(batch).collect()
}

fn send(stream: &mut TcpStream, batch: &Batch) -> Result<(), String> {
    stream.write_all(&batch.requests).map_err(|error| format!("cannot send to the server: {error}"))
}

fn expect_replies(stream: &mut TcpStream, batch: &Batch, buffer: &mut Vec<u8>) -> Result<(), String> {
    buffer.resize(batch.replies.len(), 0);
    stream.read_exact(buffer).map_err(|error| format!("cannot read from the server: {error}"))?;
    if *buffer == batch.replies {
        return Ok(());
    }
    Err(format!(
        "unexpected reply from the server: {:?}",
        String::from_utf8_lossy(&buffer[..buffer.len().min(80)])
    ))
}

#[cfg(test)]
mod tests {
    use super::super::cell::Size;
    use super::*;
    use std::net::TcpListener;

    #[track_caller]
    fn check(operation: Operation, requests: &str, replies: &str) {
        let cell = Cell { operation, size: Size::Small, connections: 1, pipeline: 1 };
        let batch = &prepare(&cell)[0];
        let key = format!("{:012}", Rng::new(1).below(KEYS));
        assert_eq!(String::from_utf8_lossy(&batch.requests), requests.replace("KEY", &key));
        assert_eq!(String::from_utf8_lossy(&batch.replies), replies.replace("KEY", &key));
    }

    #[test]
    fn requests_are_encoded_as_resp() {
        check(Operation::Get, "*2\r\n$3\r\nGET\r\n$16\r\nkey:KEY\r\n", "$3\r\nxxx\r\n");
        check(Operation::Set, "*3\r\n$3\r\nSET\r\n$16\r\nkey:KEY\r\n$3\r\nxxx\r\n", "+OK\r\n");
    }

    #[test]
    fn a_wrong_reply_ends_the_run() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind failed");
        let at = listener.local_addr().expect("the listener has no local address");
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("accept failed");
            stream.write_all(b"$3\r\nyyy\r\n").expect("failed to write the reply");
            let _ = stream.read(&mut [0; 100]);
        });
        let cell = Cell { operation: Operation::Get, size: Size::Small, connections: 1, pipeline: 1 };
        let short = Duration::from_millis(1);
        let error =
            run(at, &cell, short, short, || Ok(())).expect_err("the wrong reply should have failed the run");
        assert!(error.contains("yyy"), "{error}");
        server.join().expect("the server thread panicked");
    }
}
