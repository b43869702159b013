//! Tests the credentials with which a draining balancer forwards control requests to its successor after a hot upgrade.

use super::{ADMIN, at, config, take_head};
use balancer::config::Driver;
use balancer::message::{ArchivedMessage, Context, Message};
use balancer::{Balancer, Settings};
use machine::{
    ConnId, DisconnectReason, Input, Instant, ListenerId, Listening, NodeId, Opened, Peer, Service, TimerId,
};
use sim::{Client, Faults, Say, Setup, Simulation};
use std::time::Duration;
use web::Tokens;

/// A balancer whose shutdown follows a hot upgrade, which the simulator cannot start by itself.
struct Upgraded(Balancer<Settings>);

macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $name(&mut self, $($argument: $type,)* cx: &mut impl Context) {
            self.0.$name($($argument,)* cx);
        }
    )*};
}

impl Service for Upgraded {
    type Config = Settings;
    type Message = Message;

    fn start(settings: &Settings, cx: &mut impl Context) -> Self {
        Self(Balancer::start(settings, cx))
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        self.0.on_upgrade(cx);
        self.0.on_shutdown(by, cx);
    }

    delegate! {
        fn on_ready();
        fn on_listen(listener: ListenerId, event: Listening);
        fn on_open(conn: ConnId, opened: Opened);
        fn on_bytes(conn: ConnId, input: &mut Input<'_>);
        fn on_writable(conn: ConnId);
        fn on_read_closed(conn: ConnId);
        fn on_close(conn: ConnId, reason: DisconnectReason);
        fn on_message(from: Peer, message: &ArchivedMessage);
        fn on_timer(timer: TimerId);
    }
}

/// Responds with the request's `Authorization` header.
fn successor(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    if let Some(head) = take_head(input) {
        let value = head.lines().find_map(|line| line.strip_prefix("Authorization: ")).unwrap_or("none");
        output.bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{value}", value.len()).as_bytes());
    }
}

/// Sends a request with the token `client` across an upgrade, and checks the token that the successor receives.
#[track_caller]
fn check(config_tokens: &[&str], settings_tokens: Option<&[&str]>, expected: &str) {
    let boxed = |tokens: &[&str]| tokens.iter().map(|token| Box::from(*token)).collect();
    let mut settings = Settings::from(config(Driver::Static(vec![at(80)]), 1));
    // A simulated listener keeps its address while it drains. With port 0, it gets another address than the one that the balancer dials.
    settings.config.admin = at(0);
    settings.config.tokens = boxed(config_tokens);
    settings.tokens = settings_tokens.map(|tokens| Tokens::new(boxed(tokens)));
    let mut sim = Simulation::<Upgraded>::new(1, Setup::new(settings).cores(1).faults(Faults::none()));
    let client = sim.connect(NodeId(0), ADMIN);
    sim.send(client, "POST /add HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer client\r\n");
    sim.send(client, "Connection: close\r\nContent-Length: 2\r\n\r\n");
    sim.run_for(Duration::from_millis(100));
    sim.drain(NodeId(0));
    sim.run_for(Duration::from_millis(100));
    sim.serve_at(at(0), successor);
    sim.send(client, "{}");
    sim.run_until(|sim| sim.is_closed(client));
    let response = String::from_utf8_lossy(sim.received(client));
    assert!(response.ends_with(&format!("\r\n\r\nBearer {expected}")), "{response}");
}

#[test]
fn forwarded_request_has_a_token_that_the_settings_accept() {
    check(&[], Some(&["client"]), "client");
    check(&["replaced"], Some(&["client"]), "client");
    check(&["first", "client"], None, "first");
    check(&["first"], Some(&["client", "first"]), "first");
}

#[test]
fn a_wrapper_that_forwards_no_parcels_or_transfers_serves_on_several_cores() {
    let mut settings = Settings::from(config(Driver::Static(vec![at(80)]), 1));
    settings.config.replica_max = 4;
    let mut sim = Simulation::<Upgraded>::new(1, Setup::new(settings).cores(4).faults(Faults::none()));
    sim.serve_at(at(80), successor);
    sim.run_for(Duration::from_secs(1));
    for _ in 0..20 {
        assert_eq!(super::fetch(&mut sim, super::TRAFFIC, "GET", "/", "").0, 200);
    }
}
