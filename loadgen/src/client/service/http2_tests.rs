//! Tests against a simulated HTTP/2 server.

use super::Client;
use crate::measurement::{ErrorKind, Statistics};
use crate::plan::RunPlan;
use machine::{CoreId, NodeId};
use sim::{Say, Setup, Simulation};
use std::time::Duration;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
/// The flags END_STREAM and END_HEADERS.
const COMPLETE: u8 = 5;
/// `:status: 200` in HPACK.
const OK: &[u8] = b"\x88";
/// `:status: 301` and `location: /new` in HPACK.
const MOVED: &[u8] = b"\x08\x03301\x0f\x1f\x04/new";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Runs against a server that calls `respond` with the connection and the stream ID of each request.
fn run(options: &str, mut respond: impl FnMut(sim::Client, u32, &mut Say) + 'static) -> Statistics {
    let load = RunPlan::from_command_line(&format!("http://10.9.0.1:80/x --http2 {options}")).unwrap().load;
    let target = load.targets[0];
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    simulation.serve_at(target, move |client: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        if received.starts_with(PREFACE) {
            received.drain(..PREFACE.len());
            say.bytes(&frame(SETTINGS, 0, 0, &[]));
        }
        while let Some(&[0, high, low, kind, _, stream @ ..]) = received.first_chunk::<FRAME_HEADER_BYTES>()
            && let length = FRAME_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))
            && length <= received.len()
        {
            received.drain(..length);
            if kind == HEADERS {
                respond(client, u32::from_be_bytes(stream), say);
            }
        }
    });
    assert!(simulation.run_within(Duration::from_secs(60), |simulation| simulation.drained(NodeId(0))));
    simulation.shard(NodeId(0), CoreId(0)).result.clone()
}

#[test]
fn after_a_goaway_no_request_waits_for_the_remaining_stream() {
    // The server sends GOAWAY when this stream arrives, and processes only stream 1.
    for trigger in [1, 3] {
        let mut closing = None;
        let result = run("-c 2 -P 8 -r 100 -n 50", move |client, stream, say| {
            if *closing.get_or_insert(client) != client {
                say.bytes(&frame(HEADERS, COMPLETE, stream, OK));
            } else if stream == trigger {
                say.bytes(&frame(GOAWAY, 0, 0, &[0, 0, 0, 1, 0, 0, 0, 0]));
                say.wait(Duration::from_secs(1));
                say.bytes(&frame(HEADERS, COMPLETE, 1, OK));
            }
        });
        assert_eq!((result.answered, result.written, result.errors.sum()), (50, 50, 0), "{trigger}");
        assert_eq!(result.latencies.response.count_between(100_000, 10_000_000), 1, "{trigger}");
    }
}

#[test]
fn the_think_time_begins_after_the_last_response_of_a_redirect() {
    let result = run("-c 1 -d 3s -L --think-time 1s", |_, stream, say| {
        let is_redirected = stream % 4 == 3;
        say.wait(Duration::from_millis(if is_redirected { 600 } else { 0 }));
        say.bytes(&frame(HEADERS, COMPLETE, stream, if is_redirected { OK } else { MOVED }));
    });
    assert_eq!((result.answered, result.latencies.redirect.len(), result.errors.sum()), (2, 2, 0));
    assert!(result.latencies.response.max() < 700_000, "{}", result.latencies.response.max());
}

#[test]
fn a_timeout_fails_only_its_own_stream() {
    // Each response follows the next request, so a healthy stream is in flight whenever stream 5, 25 or 45 times out.
    let result = run("-c 1 -P 8 -r 10 -n 50 --timeout 1s", |_, stream, say| {
        if stream > 1 && ![5, 25, 45].contains(&(stream - 2)) {
            say.bytes(&frame(HEADERS, COMPLETE, stream - 2, OK));
        }
        if stream == 99 {
            say.bytes(&[5, 99].map(|last| frame(HEADERS, COMPLETE, last, OK)).concat());
        }
    });
    assert_eq!((result.answered, result.errors.of(ErrorKind::Timeout), result.errors.sum()), (47, 3, 3));
    assert_eq!(result.latencies.connect.len(), 1);
}

#[test]
fn a_connection_that_ignores_a_ping_is_replaced() {
    let mut dead = None;
    let result = run("-c 1 -n 10 --timeout 1s", move |client, stream, say| {
        if *dead.get_or_insert(client) != client || stream == 1 {
            say.bytes(&frame(HEADERS, COMPLETE, stream, OK));
        }
    });
    assert_eq!((result.answered, result.errors.sum(), result.latencies.connect.len()), (8, 2, 2));
}

#[test]
fn a_grpc_response_without_a_status_is_an_error() {
    let result = run("-c 1 -n 3", |_, stream, say| {
        say.bytes(&frame(HEADERS, COMPLETE, stream, b"\x88\x0f\x10\x10application/grpc"));
    });
    assert_eq!((result.answered, result.errors.of(ErrorKind::Refused)), (0, 3));
}

#[test]
fn the_rate_counts_only_the_streams_that_end_within_the_measurement() {
    for warm_up in ["0s", "1s"] {
        let result = run(&format!("-c 5 -d 3s -w {warm_up}"), |_, stream, say| {
            say.wait(Duration::from_millis(410));
            say.bytes(&frame(HEADERS, COMPLETE, stream, OK));
        });
        assert_eq!(result.arrived.replies, 5 * 7, "{warm_up}");
    }
}
