//! Tests of connections that a service has closed. A slow reader receives everything, a stalled reader is reset, and a
//! graceful shutdown waits until all output is delivered.

use machine::{Address, ConnId, Context, DisconnectReason, Input, NodeId, Opened, Service};
use sim::{Client, Faults, Setup, Simulation, for_seeds};
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const BYTES: usize = 3 << 20;
const PACE: usize = 20_000;
/// A timeout that is long enough to read `BYTES` bytes at `PACE` bytes per second.
const LONG: Duration = Duration::from_secs(300);

/// Sends three megabytes on each new connection and closes it.
struct Sender;

impl Service for Sender {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip("0.0.0.0:7".parse().unwrap()));
        Self
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        cx.write(conn, &[b'x'; BYTES]);
        cx.close(conn);
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

/// Creates a simulation with a client that has started reading at `pace` bytes per second.
fn reading(seed: u64, pace: usize) -> (Simulation<Sender>, Client) {
    let faults = if seed.is_multiple_of(2) { Faults::none() } else { Faults::rough() };
    let mut simulation = Simulation::new(seed, Setup::new(()).faults(faults));
    let client = simulation.connect(NODE, 0);
    simulation.slow_down(client, pace);
    simulation.run_until(|simulation| !simulation.received(client).is_empty());
    (simulation, client)
}

#[test]
fn a_slow_reader_receives_everything() {
    for_seeds(10, |seed| {
        let (mut simulation, client) = reading(seed, PACE);
        simulation.run_within(LONG, |simulation| simulation.is_closed(client));
        assert_eq!((simulation.received(client).len(), simulation.is_closed(client)), (BYTES, true));
        assert_eq!(simulation.disconnected(client), None);
    });
}

#[test]
fn a_short_stall_is_tolerated_and_a_long_one_resets() {
    for_seeds(10, |seed| {
        let (mut simulation, client) = reading(seed, PACE);
        simulation.stall(client);
        simulation.run_for(Duration::from_secs(50));
        simulation.unstall(client);
        assert!(
            simulation.run_within(LONG, |simulation| simulation.received(client).len() == BYTES),
            "a short stall closed the connection"
        );

        let (mut simulation, client) = reading(seed, PACE);
        simulation.stall(client);
        let is_gone = |simulation: &Simulation<Sender>| {
            simulation.disconnected(client) == Some(DisconnectReason::Reset)
        };
        assert!(simulation.run_within(LONG, is_gone), "a stalled reader was never disconnected");
    });
}

#[test]
fn shutdown_waits_for_delivery_until_its_deadline() {
    for_seeds(10, |seed| {
        let (mut simulation, client) = reading(seed, PACE);
        simulation.drain_within(NODE, LONG);
        assert!(
            simulation.run_within(LONG, |simulation| simulation.drained(NODE)),
            "the shutdown never completed"
        );
        simulation.kill(NODE);
        simulation.run_within(LONG, |simulation| simulation.is_closed(client));
        assert_eq!((simulation.received(client).len(), simulation.is_closed(client)), (BYTES, true));
        assert_eq!(simulation.disconnected(client), None);

        let (mut simulation, client) = reading(seed, PACE);
        simulation.drain(NODE);
        assert!(
            simulation.run_within(Duration::from_secs(11), |simulation| simulation.drained(NODE)),
            "the shutdown missed its deadline"
        );
        assert!(simulation.received(client).len() < BYTES);
    });
}
