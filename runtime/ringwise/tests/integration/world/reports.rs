//! Tests what a failing test prints. Each test runs itself again in a child process, where it fails.
#![allow(clippy::disallowed_methods, reason = "the tests start real processes")]

use super::SECOND;
use ringwise::fs::{self, File};
use ringwise::sim::Faults;
use ringwise::time::{Duration, sleep};
use ringwise::world::{self, World};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, io, process, thread};

const CHILD: &str = "RINGWISE_FAILING_CHILD";

/// Returns the output of a process in which the calling test runs `failing`.
fn report_of(failing: fn(), variables: &[(&str, &str)]) -> String {
    if env::var_os(CHILD).is_some() {
        failing();
        process::exit(0);
    }
    let mut command = process::Command::new(env::current_exe().unwrap());
    command
        .args(["--exact", thread::current().name().unwrap()])
        .env_remove("RINGWISE_SEED")
        .env_remove("RINGWISE_SEEDS");
    let output = command
        .env(CHILD, "1")
        .env_remove("RUST_LOG")
        .env("RUST_BACKTRACE", "0")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success(), "the test has passed: {report}");
    report
}

#[track_caller]
fn assert_contains(report: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(report.contains(part), "`{part}` is missing from:\n{report}"));
}

/// Returns the word that follows the last occurrence of `label`.
fn word_after<'a>(report: &'a str, label: &str) -> &'a str {
    report.rsplit_once(label).expect(report).1.split_whitespace().next().unwrap()
}

fn in_seed_3(code: fn()) {
    world::run_in_parallel(world::seeds(10), async move |world: World| {
        let is_due = world.seed() == 3;
        world.node("server", async move || _ = is_due.then(code)).exited().await;
    });
}

#[test]
fn an_exit_fails_the_test_with_its_seed() {
    let report = report_of(|| in_seed_3(|| process::exit(0)), &[]);
    assert_contains(
        &report,
        &["code on server has called `exit(0)`", "world::reports::", "RINGWISE_SEED=3 "],
    );
}

#[test]
fn an_abort_is_reported_with_its_seed() {
    assert_contains(
        &report_of(|| in_seed_3(|| process::abort()), &[]),
        &["code on server has aborted", "RINGWISE_SEED=3 "],
    );
}

#[test]
fn code_that_never_returns_is_reported_with_its_seed() {
    let test = || {
        world::run(world::seeds(10).stall_timeout(3 * SECOND), async |world| {
            while world.seed() == 3 {
                thread::park();
            }
        });
    };
    assert_contains(&report_of(test, &[]), &["has not returned for 3s", "RINGWISE_SEED=3 "]);
}

#[test]
fn a_failure_that_does_not_repeat_is_reported_as_such() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let report = report_of(|| in_seed_3(|| assert!(HAS_FAILED.swap(true, Ordering::Relaxed))), &[]);
    assert_contains(&report, &["A second run of the seed was different"]);
}

/// Appends a byte ten times a second, and takes it for durable without a sync.
async fn append_carelessly(promised: &Cell<u64>) -> io::Result<()> {
    let file = File::options().write(true).create(true).open("<log>").await?;
    fs::sync_dir(".").await?;
    let length = file.metadata().await?.len();
    ringwise::log::info!("recovered {length} bytes");
    println!("the server is ready");
    assert!(length >= promised.get(), "a promised byte is lost");
    for offset in length.. {
        file.write_all_at(b"x", offset).await?;
        promised.set(offset + 1);
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn lose_a_byte() {
    let faults = Faults { varies: false, ..Faults::disastrous() };
    world::run_in_parallel(world::seeds(100).faults(faults), async |world| {
        let promised = Rc::new(Cell::new(0));
        world.node("store", async move || append_carelessly(&promised).await).allow_errors();
        sleep(10 * SECOND).await;
    });
}

#[test]
fn a_report_has_the_fewest_faults_the_lost_data_the_log_and_a_timeline() {
    let report = report_of(lose_a_byte, &[]);
    let story = [
        "store FAULT: power cut",
        "store LOST: \"<log>\" has ",
        "store LOG: info: recovered",
        "The failure: code on store",
    ];
    assert_contains(&report, &story);
    assert_contains(
        &report,
        &["has failed in the same way", "also fails with 1.", "store LOG: the server is ready"],
    );
    assert!(
        report.matches("panicked at").count() <= thread::available_parallelism().unwrap().get(),
        "{report}"
    );

    let page = std::fs::read_to_string(word_after(&report, "The timeline of the run is in ")).unwrap();
    assert_contains(&page, &["<th>test</th><th>store</th>", "power cut", "&lt;log>"]);

    let variables =
        ["RINGWISE_SEED", "RINGWISE_FAULTS"].map(|name| (name, word_after(&report, &format!("{name}="))));
    let repeated = report_of(lose_a_byte, &variables);
    assert_contains(&repeated, &story);
    assert_eq!(word_after(&repeated, "steps, trace "), word_after(&report, "steps, trace "));
}
