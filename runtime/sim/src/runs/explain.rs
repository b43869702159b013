//! Reports a failed seed: confirms it by a second run, [shrinks](super::shrink) its faults, and prints the story of the smallest failure.

use super::attempt::{Attempt, Outcome, Runner, install_panic_hook};
use super::shrink::shrink;
use crate::sandbox::{Output, install_logger};
use crate::seeds;
use crate::trace::timeline;
use core::any::Any;

pub(super) const CAUSES_OF_NONDETERMINISM: &str = "The usual causes are a `static` or `thread_local!` value that outlives a run, an \
    address that is hashed or compared, a real file that changes, and a `HashMap`, a clock or a random number that was created outside the \
    nodes. The generator of `rand::rng()` is such a `thread_local!` value in `world::run`, but not in `world::run_in_parallel` or under \
    the attributes.";

/// Returns the payload of the original panic. A seed that the user has selected is not repeated, so that its output appears once.
pub(super) fn explain(
    seed: u64,
    first: Outcome,
    is_selected: bool,
    shrinks: bool,
    run: &mut Runner<'_>,
) -> Box<dyn Any + Send> {
    let report = if is_selected { story(seed, &first) } else { investigate(seed, &first, shrinks, run) };
    eprintln!("\n{report}{}", seeds::advice(seed));
    first.failure.expect("the run has failed").payload
}

fn investigate(seed: u64, first: &Outcome, shrinks: bool, run: &mut Runner<'_>) -> String {
    install_panic_hook();
    install_logger();
    let attempt = Attempt { seed, selection: None, output: Output::Recorded, keeps_steps: true };
    let second = run(attempt.clone());
    if second.failure.is_none() || second.trace.hash != first.trace.hash {
        let story = story(seed, first);
        return format!(
            "{story}A second run of the seed was different, so the test is not deterministic. {CAUSES_OF_NONDETERMINISM}\n"
        );
    }
    let confirmed = "A second run of the seed has failed in the same way.";
    let shrunk = shrinks
        .then(|| shrink(seed, &second, run))
        .flatten()
        .map(|selection| (run(Attempt { selection: Some(selection.clone()), ..attempt }), selection));
    match shrunk.filter(|(outcome, _)| outcome.failure.is_some()) {
        Some((smallest, selection)) => format!(
            "{confirmed} It has {} random faults, but the same check also fails with {}. This is that smaller run.\n{}Repeat the smaller run with:\n  RINGWISE_FAULTS={selection} {}\n",
            second.faults.len(),
            smallest.faults.len(),
            story(seed, &smallest),
            seeds::command(seed),
        ),
        None => format!("{confirmed}\n{}", story(seed, &second)),
    }
}

fn story(seed: u64, outcome: &Outcome) -> String {
    let message = &outcome.failure.as_ref().expect("the run has failed").message;
    let (trace, names) = (&outcome.trace, outcome.names());
    let page = match timeline::write(&seeds::test_name(), seed, message, &trace.lines(&names), &names) {
        Ok(path) => format!("The timeline of the run is in {}", path.display()),
        Err(error) => format!("The timeline of the run cannot be written: {error}"),
    };
    let unfinished = match outcome.unfinished.trim_end() {
        tasks if message.contains(tasks) => String::new(),
        tasks => format!("These tasks had not ended:\n{tasks}\n"),
    };
    let (steps, hash) = (trace.steps, trace.hash);
    format!(
        "seed {seed}, {steps} steps, trace {hash:016x}; the faults, the log, and the last messages and steps:\n{}{unfinished}The failure: {message}\n{page}\n",
        trace.story(&names)
    )
}
