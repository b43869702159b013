//! Runs an app whose main task is a test on three real cores. The test's own binary is the program, once for each driver.

use ringwise::Runtime;
use ringwise::app::App;
use std::process::{self, Command};
use std::{env, thread};

const AS_PROGRAM: &str = "RINGWISE_TEST_AS_PROGRAM";

pub(super) fn is_running() -> bool {
    env::var_os(AS_PROGRAM).is_some()
}

pub(super) fn run<S: 'static>(runtime: impl FnOnce() -> Runtime<App<S>>) {
    run_and_expect("listening at", runtime);
}

/// Also asserts that the program logs `message`.
pub(crate) fn run_and_expect<S: 'static>(message: &str, runtime: impl FnOnce() -> Runtime<App<S>>) {
    if is_running() {
        runtime().serve().unwrap();
        process::exit(0);
    }
    for driver in [None, Some(("RINGWISE_IO", "epoll"))] {
        let mut command = Command::new("timeout");
        command.arg("120").arg(env::current_exe().unwrap()).args([
            thread::current().name().unwrap(),
            "--exact",
            "--nocapture",
        ]);
        let output = command
            .envs([(AS_PROGRAM, "1"), ("RINGWISE_TEST_CPUS", "3")])
            .envs(driver)
            .env_remove("RUST_LOG")
            .output()
            .unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && log.contains(message), "{driver:?}: {}\n{log}", output.status);
    }
}

/// Returns an address on a loopback host that no other process uses.
pub(super) fn address(port: u16) -> String {
    let [_, high, middle, low] = process::id().to_be_bytes();
    format!("127.{}.{middle}.{low}:{port}", high | 0x80)
}
