//! Tests the HTTP server with readable transcripts of client sessions. Each transcript runs in simulation over many
//! seeds, with and without faults, and also against a real process. That process is this test binary, started with the
//! argument `serve`.
#![allow(
    clippy::disallowed_methods,
    reason = "the tests start a process and wait in real time; the services do not"
)]

mod bounds;
#[path = "../../../../fuzz/src/corpus_files.rs"]
mod corpus_files;
mod other_cores;
mod real;
mod refusals;
mod relay;
#[path = "../../../wire/tests/wire/http/rows.rs"]
mod rows;
mod server_oracle;
mod slow;
mod stand;

use libtest_mimic::{Arguments, Trial};
use machine::NodeId;
use sim::transcript::{Transcript, run_real, run_world};
use sim::{Faults, Setup, Simulation, for_seeds};
use stand::{Config, Stand};
use std::net::SocketAddr;

/// The number of seeds per transcript.
const SEEDS: u64 = 20;

macro_rules! transcripts {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("transcripts/", $name, ".txt")))),*]
    };
}

const TRANSCRIPTS: &[(&str, &str)] =
    transcripts!["requests", "pipelines", "bodies", "slow", "streams", "sockets", "other_sites"];

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|arg| arg == "serve") {
        real::serve(stand::limits_of(args.get(1).map(String::as_str)));
    }
    let mut trials = Vec::new();
    for &(name, text) in TRANSCRIPTS {
        trials.push(trial(format!("simulated::{name}"), move || simulated(name, text)));
        trials.push(trial(format!("real::{name}"), move || real(name, text)));
    }
    for &(name, test) in
        [bounds::TRIALS, other_cores::TRIALS, refusals::TRIALS, slow::TRIALS].into_iter().flatten()
    {
        trials.push(trial(name.to_owned(), test));
    }
    trials.push(trial("fuzz_corpus_passes".to_owned(), || {
        corpus_files::replay("http_server", server_oracle::check)
    }));
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}

fn parsed(name: &str, text: &str) -> Transcript {
    Transcript::parse(name, text).unwrap_or_else(|error| panic!("{error}"))
}

fn simulated(name: &str, text: &str) {
    let transcript = parsed(name, text);
    for_seeds(SEEDS, |seed| {
        let mut world = world(seed, 1 + (seed % 3) as u16, stand::limits());
        run_world(&transcript, &mut world, NodeId(0)).unwrap_or_else(|mismatch| panic!("{mismatch}"));
        world.drain(NodeId(0));
        world.run_until(|world| world.drained(NodeId(0)));
    });
}

fn real(name: &str, text: &str) {
    let server = real::Server::start();
    run_real(&parsed(name, text), &[server.address], real::DEADLINE)
        .unwrap_or_else(|mismatch| panic!("{mismatch}"));
    assert!(server.stop(), "the server should exit successfully");
}

/// Creates a simulation of the test service. Odd seeds inject network faults.
fn world(seed: u64, cores: u16, limits: web::Limits) -> Simulation<Stand> {
    let faults = if seed.is_multiple_of(2) { Faults::none() } else { Faults::rough() };
    let config = Config { listen: listen(), limits };
    Simulation::new(seed, Setup::new(config).cores(cores).faults(faults))
}

/// The listen address of the simulated service.
fn listen() -> SocketAddr {
    ([127, 0, 0, 1], 80).into()
}

/// Wraps a test function that fails by panicking.
fn trial(name: String, test: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name, move || {
        test();
        Ok(())
    })
}
