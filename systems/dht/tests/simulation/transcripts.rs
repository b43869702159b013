//! Runs the files in `systems/dht/transcripts`, which list requests and their expected replies, against a simulation. The program's tests run
//! the same files against a real process.

use crate::{Dht, NODE, config_with_frames, node_setup};
use dht::Limits;
use sim::transcript::{Transcript, run_world};
use sim::{Faults, Simulation, for_seeds};

fn check(name: &str, text: &str) {
    let transcript = Transcript::parse(name, text).unwrap_or_else(|wrong| panic!("{wrong}"));
    for_seeds(20, |seed| {
        let metrics = Some(([127, 0, 0, 1], 9121).into());
        let mut config = config_with_frames(Limits::default());
        config.network.metrics = metrics;
        let faults = if seed % 2 == 0 { Faults::none() } else { Faults::rough() };
        let setup = node_setup(config).cores(1 + (seed % 4) as u16).faults(faults);
        let mut simulation: Simulation<Dht> = Simulation::new(seed, setup);
        run_world(&transcript, &mut simulation, NODE).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    });
}

/// A test for each file.
macro_rules! transcripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            let name = concat!(stringify!($name), ".txt");
            check(name, include_str!(concat!("../../transcripts/", stringify!($name), ".txt")));
        }
    )*};
}
transcripts!(blocking scripts functions pause);
transcripts!(sets sorted_sets streams bitmaps hyperloglog geo sort pubsub);
transcripts!(strings hashes field_expiry lists keys parts expiry connection cluster server databases transactions frames watch);
transcripts!(notifications tracking acl idempotence);
