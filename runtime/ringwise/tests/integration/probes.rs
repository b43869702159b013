//! Small programs that must behave alike on io_uring, on epoll, in the simulator and on tokio.
//!
//! The probes call their runtime `rt`. `scripts/ecosystem/probes` runs the same files on tokio, which shows that their
//! assertions describe tokio's behaviour.

use ringwise as rt;
use std::process::Command;

/// Runs probes on a real core and in the simulator.
macro_rules! probes {
    ($($probe:ident),* $(,)?) => {$(
        mod $probe {
            #[ringwise::test]
            async fn on_a_real_core() {
                super::$probe().await;
            }

            #[ringwise::test(seeds = 5, fail_on_panics = false)]
            async fn simulated() {
                super::$probe().await;
            }
        }
    )*};
}

/// Runs probes that need real threads or processes.
macro_rules! real_probes {
    ($($probe:ident),* $(,)?) => {$(
        mod $probe {
            #[ringwise::test]
            async fn on_a_real_core() {
                super::$probe().await;
            }
        }
    )*};
}

mod files;
mod listeners;
mod process;
mod streams;
mod sync;
mod tasks;
mod time;
mod udp;

#[test]
fn all_hold_on_epoll() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.arg("::on_a_real_core").env("RINGWISE_IO", "epoll").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "{report}");
}
