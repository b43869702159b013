//! Tests the translation from HTTP/2 to HTTP/1.1. `tests/balancer/test_http2.py` tests HTTP/2 with real peers.

use super::smuggling_oracle::{DATA, END_HEADERS, HEADERS, SETTINGS, check, encode, frame};
use super::{TRAFFIC, config, take_head};
use balancer::{Balancer, Driver, Http2};
use machine::{Address, NodeId, Seed};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

const PART_BYTES: usize = 10_000;

/// Connects to a balancer whose replica runs `serve`.
fn connect(
    serve: impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static,
) -> (Simulation<Http2<Balancer>>, Client) {
    let replica = Address::Ip(([10, 1, 0, 1], 80).into());
    let config = config(Driver::Static(vec![replica.clone()]), 1);
    let mut sim = Simulation::new(1, Setup::new(config).faults(Faults::none()));
    sim.serve_at(replica, serve);
    sim.run_for(Duration::from_millis(200));
    let client = sim.connect(NodeId(0), TRAFFIC);
    sim.send(client, [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat());
    sim.run_for(Duration::from_millis(10));
    (sim, client)
}

fn post(fields: &[(&str, &str)]) -> Vec<u8> {
    let pseudo = [(":method", "POST"), (":scheme", "http"), (":path", "/"), (":authority", "a")];
    let fields: Vec<_> =
        pseudo.iter().chain(fields).map(|&(name, value)| (name.into(), value.into())).collect();
    frame(HEADERS, END_HEADERS, 1, &encode(&fields))
}

/// Uploads three parts of a body. Returns how many the replica has after the pause that follows each, or `None` if it lacks the head.
fn forwarded_parts(fields: &[(&str, &str)], pause_ms: u64) -> [Option<usize>; 3] {
    let received = Rc::new(RefCell::new(Vec::new()));
    let sink = received.clone();
    let (mut sim, client) = connect(move |_, input, _| sink.borrow_mut().append(input));
    let mut frames = post(fields);
    let mut body = vec![0; 3 * PART_BYTES];
    Seed::new(1).stream("body").fill(&mut body);
    let counts = [0, 1, 2].map(|part| {
        frames.extend(frame(DATA, u8::from(part == 2), 1, &body[part * PART_BYTES..][..PART_BYTES]));
        sim.send(client, std::mem::take(&mut frames));
        sim.run_for(Duration::from_millis(pause_ms));
        let mut forwarded = received.borrow().clone();
        take_head(&mut forwarded)?;
        assert!(body.starts_with(&forwarded), "the body was changed");
        Some(forwarded.len() / PART_BYTES)
    });
    assert_eq!(sim.metrics(NodeId(0)).number("balancer_timeouts_total"), 0);
    counts
}

#[test]
fn fast_upload_reaches_the_replica_in_one_piece() {
    assert_eq!(forwarded_parts(&[("content-length", "30000")], 3), [None, None, Some(3)]);
}

#[test]
fn slow_upload_is_streamed() {
    assert_eq!(forwarded_parts(&[("content-length", "30000")], 20), [1, 2, 3].map(Some));
}

#[test]
fn long_upload_and_one_that_expects_status_100_do_not_wait() {
    assert_eq!(forwarded_parts(&[("content-length", "300000")], 3)[0], Some(1));
    assert_eq!(forwarded_parts(&[("content-length", "30000"), ("expect", "100-continue")], 3)[0], Some(1));
}

#[test]
fn discarded_upload_reopens_its_window() {
    const WINDOW_UPDATE_ON_STREAM_1: &[u8] = b"\0\0\x04\x08\0\0\0\0\x01";
    let (mut sim, client) = connect(|_, input, output| {
        if take_head(input).is_some() {
            output.bytes(b"HTTP/1.1 204 No Content\r\n\r\n");
        }
    });
    for frames in [post(&[]), frame(DATA, 0, 1, &[0; PART_BYTES]).repeat(6)] {
        sim.send(client, frames);
        sim.run_for(Duration::from_millis(100));
    }
    assert!(sim.received(client).windows(9).any(|header| header == WINDOW_UPDATE_ON_STREAM_1));
}

#[test]
fn http2_frames_cannot_smuggle_a_request() {
    // Every seven zero bytes make `check` send one valid request, so 70 bytes send ten. This assertion shows that `check`
    // really sees the requests that reach the replica.
    assert_eq!(check(&[0; 70]), 10);
    for_seeds(300, |seed| {
        let mut input = [0; 400];
        Seed::new(seed).stream("frames").fill(&mut input);
        check(&input);
    });
}

#[test]
fn fuzz_corpus_passes() {
    crate::corpus_files::replay("balancer_http2", check);
}
