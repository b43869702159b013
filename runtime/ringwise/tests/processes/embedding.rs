//! The library leaves the panics, signals and CPUs of a process to its program. Each test is a program that runs on both drivers.

mod background;
mod groups;
mod inheritance;
mod main_task;
mod panics;
mod shutdown;
mod signals;

use crate::support::{Process, wait_for};
use libtest_mimic::Trial;
use ringwise::Runtime;
use ringwise::app::{App, Core, Result};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io, thread};

/// The environment variable that names the program to run.
const AS_CHILD: &str = "EMBEDDING_CHILD";

/// The name of a program, its main function, its end, and its standard output.
type Case = (&'static str, fn(), End, &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Status(i32),
    Killed(i32),
}

macro_rules! cases {
    ($($program:ident => $end:expr, $output:expr;)*) => {
        pub(super) const CASES: &[super::Case] = &[$((stringify!($program), $program, $end, $output)),*];
    };
}
use cases;

fn all_cases() -> impl Iterator<Item = Case> {
    [
        background::CASES,
        groups::CASES,
        inheritance::CASES,
        main_task::CASES,
        panics::CASES,
        shutdown::CASES,
        signals::CASES,
    ]
    .concat()
    .into_iter()
}

pub(crate) fn trials() -> impl Iterator<Item = Trial> {
    all_cases().map(|case| {
        Trial::test(format!("embedding::{}", case.0), move || {
            check(case, None);
            check(case, Some(("RINGWISE_IO", "epoll")));
            Ok(())
        })
    })
}

pub(crate) fn run_if_child() -> bool {
    let Ok(name) = env::var(AS_CHILD) else { return false };
    all_cases().find(|case| case.0 == name).unwrap().1();
    true
}

fn check((name, _, expected_end, expected_output): Case, driver: Option<(&str, &str)>) {
    let mut command = Command::new("env");
    command.arg("--default-signal").arg(env::current_exe().unwrap()).env(AS_CHILD, name).envs(driver);
    let mut child = Process(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    // The backtraces of a few panics would fill the pipe, and block the child.
    let stderr = child.0.stderr.take().unwrap();
    let log = thread::spawn(|| io::read_to_string(stderr).unwrap());
    let status = wait_for(|| child.0.try_wait().unwrap());
    let end = status.code().map_or_else(|| End::Killed(status.signal().unwrap()), End::Status);
    let output = io::read_to_string(child.0.stdout.take().unwrap()).unwrap();
    let log = log.join().unwrap();
    assert_eq!((end, &*output), (expected_end, expected_output), "{driver:?}\n{log}");
}

/// Returns a runtime with two cores. Its shutdown timeout is so long that a test fails if it waits for it.
fn runtime<C: Clone + Send>(config: C) -> Runtime<C> {
    let cpus = reactor::allowed_cores().into_iter().cycle().take(2);
    Runtime::new(config).cores(cpus).shutdown_timeout(Duration::from_hours(1))
}

fn serve(main: impl AsyncFn(Core) -> Result<()> + Send + Sync + 'static) {
    runtime(App::new().main(main)).serve().unwrap();
}

fn block_on(main: impl Future<Output = ()>) {
    runtime(App::new()).block_on(main).unwrap();
}

/// Sends a signal to this thread, so that it has been handled when the call returns.
fn raise(signal: i32) {
    signal_hook::low_level::raise(signal).unwrap();
}
