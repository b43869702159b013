//! Tests the credentials with which a draining balancer forwards control requests to its successor after a hot upgrade.

use super::{ADMIN, at, config, take_head};
use balancer::{ArchivedMessage, Balancer, Config, Context, Driver, Message};
use machine::{
    ConnId, CoreId, DisconnectReason, Input, Instant, ListenerId, Listening, NodeId, Opened, Parcel, Peer,
    Service, TimerId,
};
use sim::{Client, Faults, Say, Setup, Simulation};
use std::time::Duration;
use web::Tokens;

/// A balancer whose shutdown follows a hot upgrade, which the simulator cannot start by itself.
struct Upgraded(Balancer);

macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $name(&mut self, $($argument: $type,)* cx: &mut impl Context) {
            self.0.$name($($argument,)* cx);
        }
    )*};
}

impl Service for Upgraded {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Context) -> Self {
        Self(Balancer::start(config, cx))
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
        fn on_parcel(from: CoreId, parcel: Parcel);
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
fn check(tokens: &[&str], expected: &str) {
    let mut config = config(Driver::Static(vec![at(80)]), 1);
    // A simulated listener keeps its address while it drains. With port 0, it gets another address than the one that the balancer dials.
    config.admin.address = at(0);
    config.admin.operator_tokens = tokens.iter().map(|token| Box::from(*token)).collect();
    config.admin.tokens = Tokens::new(config.admin.operator_tokens.clone());
    let mut sim = Simulation::<Upgraded>::new(1, Setup::new(config).cores(1).faults(Faults::none()));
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
fn forwarded_request_has_the_first_token_or_else_that_of_the_client() {
    check(&["first", "client"], "first");
    check(&[], "client");
}
