//! Checks that the other tests can fail. Each check, called a canary, deliberately breaks one guarantee, such as the order of messages, and
//! runs a test that relies on that guarantee. The test must then fail within the given number of seeds.

use crate::{conform, echo_log, forward, trial};
use libtest_mimic::Trial;
use sim::{BrokenGuarantees, Faults, Setup};
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) fn trials() -> Vec<Trial> {
    let none = BrokenGuarantees::none();
    let canary = |name: &str, seeds: u64, run: fn(u64, BrokenGuarantees), lies: BrokenGuarantees| {
        trial(format!("canary::{name}"), move || assert_detected(seeds, |seed| run(seed, lies)))
    };
    vec![
        canary("detects_unsynced_commit", 20, run_echo_log, BrokenGuarantees { unsynced: 300, ..none }),
        canary("detects_ignored_checksum", 20, run_echo_log, BrokenGuarantees { unchecked: 1000, ..none }),
        canary("detects_reply_before_commit", 20, run_echo_log_without_waiting, none),
        canary(
            "detects_reordered_core_messages",
            10,
            run_core_messages,
            BrokenGuarantees { swap_lane: 500, ..none },
        ),
        canary(
            "detects_lost_core_message",
            10,
            run_core_messages,
            BrokenGuarantees { lose_tell: 500, ..none },
        ),
        canary("detects_corrupted_byte", 10, run_forwarder, BrokenGuarantees { wrong_byte: 50, ..none }),
        canary("detects_early_timer", 10, run_timers, BrokenGuarantees { early_timer: 500, ..none }),
    ]
}

/// Panics unless `run` fails for at least one of the first `seeds` seeds.
fn assert_detected(seeds: u64, run: impl Fn(u64)) {
    let hook = std::panic::take_hook();
    // The expected panics should not be printed.
    std::panic::set_hook(Box::new(|_| {}));
    let caught = (0..seeds).any(|seed| catch_unwind(AssertUnwindSafe(|| run(seed))).is_err());
    std::panic::set_hook(hook);
    assert!(caught, "the broken guarantee was not detected in {seeds} seeds");
}

fn run_echo_log(seed: u64, lies: BrokenGuarantees) {
    echo_log::power_cuts(seed, Setup { lies, ..echo_log::setup(true) });
}

fn run_echo_log_without_waiting(seed: u64, lies: BrokenGuarantees) {
    echo_log::power_cuts(seed, Setup { lies, ..echo_log::setup(false) });
}

fn run_core_messages(seed: u64, lies: BrokenGuarantees) {
    conform::promise("tells", seed, Faults::none(), lies);
}

fn run_timers(seed: u64, lies: BrokenGuarantees) {
    conform::promise("timers", seed, Faults::none(), lies);
}

fn run_forwarder(seed: u64, lies: BrokenGuarantees) {
    forward::transfer(seed, Setup { lies, ..forward::setup(Faults::none()) });
}
