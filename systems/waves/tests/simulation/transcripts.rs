//! Replays transcripts of HTTP and WebSocket sessions against a simulation. The tests in `systems/waves/program` replay the same files
//! against a real process.

use machine::NodeId;
use sim::transcript::{Transcript, run_world};
use sim::{Faults, Setup, Simulation, for_seeds};
use std::sync::Arc;
use waves::{Config, Network, Waves, plain_units};

#[test]
fn balancer() {
    check("balancer.txt", include_str!("../../transcripts/balancer.txt"));
}

#[test]
fn websocket_messages() {
    check("classic.txt", include_str!("../../transcripts/classic.txt"));
}

fn check(name: &str, text: &str) {
    let transcript = Transcript::parse(name, text);
    let transcript = transcript.unwrap_or_else(|wrong| panic!("{wrong}"));
    for_seeds(20, |seed| {
        let network = Network::new(plain_units(3, 4), &[(0, 1), (1, 2)]).expect("invalid network");
        let config = Config {
            network: Arc::new(network),
            http: vec![([127, 0, 0, 1], 7999).into()],
            units: vec![([127, 0, 0, 1], 8000).into()],
            ..Config::default()
        };
        let faults = if seed % 2 == 0 { Faults::none() } else { Faults::rough() };
        // Use one core, because the transcript refers to listeners by number, and the numbers follow the order in which the
        // cores open the listeners.
        let mut simulation: Simulation<Waves> = Simulation::new(seed, Setup::new(config).faults(faults));
        run_world(&transcript, &mut simulation, NodeId(0)).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    });
}
