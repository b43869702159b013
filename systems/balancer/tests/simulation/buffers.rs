//! Tests the buffer budget, which the HTTP/2 layer sets.

use super::{TRAFFIC, at, send_request, take_head};
use balancer::{Balancer, Config, Driver, Http2, Message};
use machine::{ConnId, Context, Input, NodeId, Opened, Service};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const SECOND: Duration = Duration::from_secs(1);
const BUDGET: usize = 8 << 20;
const BODY: usize = 1 << 20;

fn config() -> Config {
    let mut config = super::config(Driver::Static(vec![at(80)]), 1);
    config.buffers.memory = BUDGET;
    config.traffic.accepts_http2 = true;
    config
}

fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    while let Some(head) = take_head(input) {
        let length = if head.starts_with("GET /large") { BODY } else { 0 };
        output.bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n").as_bytes());
        output.bytes(&vec![b'x'; length]);
    }
}

/// Without throttling, the clients would hold 256 KiB each, which is more than the budget.
#[test]
fn stalled_downloads_are_throttled_and_complete_later() {
    for_seeds(3, |seed| {
        let mut sim = Simulation::<Http2<Balancer>>::new(seed, Setup::new(config()).faults(Faults::rough()));
        sim.serve_at(at(80), replica);
        sim.run_for(3 * SECOND);
        let clients = [(); 40].map(|()| {
            let client = send_request(&mut sim, TRAFFIC, "GET", "/large", "");
            sim.stall(client);
            client
        });
        assert!(!sim.run_within(5 * SECOND, |sim| sim.buffered_bytes(NODE) > BUDGET));
        assert!(sim.buffered_bytes(NODE) > BUDGET / 8);
        clients.iter().for_each(|client| sim.unstall(*client));
        sim.run_until(|sim| clients.iter().all(|client| sim.is_closed(*client)));
        assert!(clients.iter().all(|client| sim.received(*client).len() > BODY));
        sim.run_until(|sim| sim.buffered_bytes(NODE) == 0);
    });
}

/// Charges `BODY` bytes for each request, and never responds.
struct Charger;

impl Service for Charger {
    type Config = Config;
    type Message = Message;

    fn start(_: &Config, cx: &mut impl Context) -> Self {
        cx.listen(at(5000));
        Self
    }

    fn on_open(&mut self, _: ConnId, _: Opened, _: &mut impl Context) {}

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        input.consume(input.bytes().len());
        cx.charge_buffers(conn, 0, BODY);
    }
}

#[test]
fn the_charges_of_the_wrapped_service_reach_the_runtime() {
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const GET_ON_STREAM_1: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";
    const CANCEL_STREAM_1: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";
    let mut sim = Simulation::<Http2<Charger>>::new(1, Setup::new(config()));
    send_request(&mut sim, TRAFFIC, "GET", "/", "");
    sim.run_until(|sim| sim.buffered_bytes(NODE) == BODY);
    let client = sim.client();
    sim.send(client, [PREFACE_AND_SETTINGS, GET_ON_STREAM_1].concat());
    sim.run_until(|sim| sim.buffered_bytes(NODE) >= 2 * BODY);
    sim.send(client, CANCEL_STREAM_1);
    sim.run_for(SECOND);
    assert_eq!(sim.buffered_bytes(NODE), BODY);
    assert!(!sim.is_closed(client));
}
