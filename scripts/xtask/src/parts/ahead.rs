//! Starts builds in the background for parts of the test suite that run later. This saves time, because the tests that
//! run real processes leave about a fifth of the CPU time unused.
//!
//! The builds run under SCHED_IDLE, so they get only spare CPU time. Errors are ignored here, because a failed build
//! fails again in its own part and is reported there.

use super::{deny, fuzz, released};
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;
use xtask::process::output;

/// Each build, with the part that needs it. These builds avoid target/debug, because only one cargo process can use
/// that directory at a time.
const BUILDS: [(&str, fn(&Path) -> Result<String, String>); 3] =
    [("released", released::prepare), ("deny", deny::tool), ("fuzz", fuzz::build)];

pub(super) struct Builds(Vec<(&'static str, JoinHandle<()>)>);

impl Builds {
    pub(super) fn start(root: &Path, follows: impl Fn(&str) -> bool) -> Self {
        let started = BUILDS.into_iter().filter(|(part, _)| follows(part)).map(|(part, build)| {
            let root = root.to_owned();
            (part, std::thread::spawn(move || drop(become_idle().and_then(|()| build(&root)))))
        });
        Self(started.collect())
    }

    pub(super) fn wait_for(&mut self, part: &str) {
        for (_, thread) in self.0.extract_if(.., |(of, _)| *of == part) {
            thread.join().expect("the build thread panicked");
        }
    }
}

/// Moves this thread, and every process that it starts, to SCHED_IDLE.
fn become_idle() -> Result<(), String> {
    let thread = std::fs::read_link("/proc/thread-self").map_err(|error| error.to_string())?;
    output(Command::new("chrt").args(["--idle", "--pid", "0"]).args(thread.file_name())).map(drop)
}
