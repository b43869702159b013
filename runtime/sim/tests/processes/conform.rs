//! Conformance tests. Each guarantee of the runtime is checked by a transcript (a file of requests and expected replies) in `promises/`.
//! Every transcript runs against the service in `probe.rs`, both in the simulator (with and without faults, for many seeds) and on the
//! reactor.

use crate::probe::{Addresses, Probe};
use crate::real::{DEADLINE, Scratch, Server};
use crate::trial;
use libtest_mimic::Trial;
use machine::NodeId;
use sim::transcript::{Transcript, run_real, run_world};
use sim::{BrokenGuarantees, ChildScript, Counts, Faults, Setup, Simulation, for_seeds};
use std::path::PathBuf;

/// The number of seeds for each transcript and fault setting.
const SEEDS: u64 = 4;
/// The number of cores that the probe runs on, both simulated and real.
const CORES: usize = 2;

/// The directory of the transcripts.
const PROMISES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/promises");

/// Each of these events and faults must occur in at least one of the simulated runs.
const EXERCISED: &str = "\
    on_bytes, on_bytes held, on_child exited, on_child killed, on_child started, on_child unstarted, \
    on_end closed, on_end half, on_end overfull, on_end refused, on_end reset, on_gathered, on_listen, \
    on_open accepted, on_open dialled, on_open pipe, on_peer, on_room, on_stored logged, on_timer, \
    fault: cut packet, fault: held input, fault: short read, fault: slack after a pause, \
    fault: slow event, fault: slow lane, fault: slow turn, fault: stall";

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = vec![trial("simulated::promises".to_owned(), simulated)];
    for name in promises() {
        trials.push(trial(format!("real::promise::{name}"), move || real(&name)));
    }
    trials
}

/// Returns the names of all transcripts.
fn promises() -> Vec<String> {
    let files = std::fs::read_dir(PROMISES).expect("cannot read the transcript directory").flatten();
    let names = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".txt")?.to_owned()));
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

fn transcript(name: &str) -> Transcript {
    let text = std::fs::read_to_string(format!("{PROMISES}/{name}.txt")).expect("cannot read the transcript");
    Transcript::parse(name, &text).unwrap_or_else(|mismatch| panic!("{mismatch}"))
}

fn simulated() {
    let mut counts = Counts::new();
    for name in promises() {
        for_seeds(SEEDS, |seed| {
            for faults in [Faults::none(), Faults::rough()] {
                counts.add(&promise(&name, seed, faults, BrokenGuarantees::none()));
            }
        });
    }
    counts.assert_all(&EXERCISED.split(", ").collect::<Vec<_>>());
}

/// Runs one transcript in the simulator.
pub(crate) fn promise(name: &str, seed: u64, faults: Faults, lies: BrokenGuarantees) -> Counts {
    let mut simulation = Simulation::<Probe>::new(seed, setup(faults).lies(lies));
    simulation.children(|command, _| match &*command.program {
        "cat" => ChildScript::Echoes,
        "sleep" => ChildScript::Hangs,
        _ => ChildScript::Unstarted("no such file or directory".into()),
    });
    run_world(&transcript(name), &mut simulation, NodeId(0)).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    simulation.counts().clone()
}

fn setup(faults: Faults) -> Setup<Addresses> {
    let at = |port| std::net::SocketAddr::from(([127, 0, 0, 1], port));
    Setup::new(Addresses { control: at(1), data: at(2), nobody: at(3) }).cores(CORES as u16).faults(faults)
}

fn real(name: &str) {
    let scratch = Scratch::new(name);
    let mut server = Server::start("probe", &[&scratch.0.display().to_string()]);
    run_real(&transcript(name), &server.addresses, DEADLINE).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    assert!(server.stop(), "the server did not exit successfully");
}

pub(crate) fn serve(data: Option<PathBuf>) -> ! {
    // The probe needs an address that refuses connections. Reserve a port on 127.0.0.1, and give the probe the same port on 127.0.0.9,
    // where nothing listens. While `held` is open, no other test can bind that port on the wildcard address and accept the probe's
    // connections.
    let held = std::net::TcpListener::bind("127.0.0.1:0").expect("bind failed");
    let nobody = ([127, 0, 0, 9], held.local_addr().expect("local_addr failed").port()).into();
    let config = |at: &[_]| Addresses { control: at[0], data: at[1], nobody };
    crate::real::serve::<Probe>("probe", CORES, 2, data, config)
}
