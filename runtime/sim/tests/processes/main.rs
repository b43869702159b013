//! Checks that the simulator and the reactor give a service the same guarantees. Each guarantee has a transcript (a file of requests and
//! expected replies) in `promises/`, which runs against the service in `probe.rs`. Three small services stress the hardest cases: `forward`
//! for backpressure in both directions, `pipe` for a child that prints endlessly, and `echo_log` for a full disk.
//!
//! The services run in the simulator for many seeds, and also in a real process. That process is this test binary,
//! started with the arguments `serve NAME`. The binary has its own `main` because the process supervisor must be forked
//! before any thread starts.
#![allow(
    clippy::disallowed_methods,
    reason = "the tests start real processes and wait in real time; the services do neither"
)]

mod canaries;
mod conform;
mod core_messages;
mod echo_log;
mod forward;
mod pipe;
mod probe;
mod readers;
mod real;

use libtest_mimic::{Arguments, Trial};

fn main() {
    let words: Vec<String> = std::env::args().collect();
    if words.get(1).is_some_and(|word| word == "serve") {
        serve(&words[2], words.get(3));
    }
    let mut trials: Vec<Trial> = Vec::new();
    trials.extend(conform::trials());
    trials.extend(readers::trials());
    trials.extend(forward::trials());
    trials.extend(pipe::trials());
    trials.extend(echo_log::trials());
    trials.extend(core_messages::trials());
    trials.extend(canaries::trials());
    // The real processes share two CPUs, so run one test at a time to keep them from delaying each other.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, trials).exit();
}

fn serve(name: &str, word: Option<&String>) -> ! {
    match (name, word) {
        ("probe", data) => conform::serve(data.map(Into::into)),
        ("forward", Some(to)) => forward::serve(to),
        ("courier", None) => core_messages::serve(),
        ("pipe", None) => pipe::serve(),
        ("echolog", Some(data)) => echo_log::serve(data.into()),
        other => panic!("no such server: {other:?}"),
    }
}

/// Creates a trial that fails if `test` panics.
fn trial(name: String, test: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name, move || {
        test();
        Ok(())
    })
}
