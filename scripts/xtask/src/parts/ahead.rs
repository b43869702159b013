//! Starts builds in the background for parts of the test suite that run later. This saves time, because the tests that
//! run real processes leave about half of the CPU time unused.
//!
//! The builds run under SCHED_IDLE, so they get only spare CPU time. Each part repeats its build, which is then cached.
//! Errors are therefore ignored here: a failed build fails again in its own part, and is reported there.

use super::{clippy, deny, documents, fuzz, released};
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;
use xtask::process::output;

struct Build {
    /// The build starts when this part has ended. Only one cargo process can use target/debug at a time, so a build
    /// that uses this directory must not start before the tests are compiled.
    after: &'static str,
    /// The part that needs the build.
    part: &'static str,
    run: fn(&Path) -> Result<String, String>,
}

const BUILDS: &[Build] = &[
    Build { after: "format", part: "released", run: released::prepare },
    Build { after: "format", part: "released", run: |root| output(&mut released::library(root)) },
    Build { after: "format", part: "deny", run: deny::tool },
    Build { after: "format", part: "fuzz", run: fuzz::build },
    Build { after: "build", part: "clippy", run: |root| output(&mut clippy(root)) },
    Build { after: "build", part: "documents", run: |root| output(&mut documents(root)) },
];

/// The builds that have been started, each with the part that needs it.
#[derive(Default)]
pub(super) struct Builds(Vec<(&'static str, JoinHandle<()>)>);

impl Builds {
    /// Starts the builds that were waiting for the part `ended`, unless their own part is not chosen.
    pub(super) fn start_after(&mut self, ended: &str, root: &Path, is_chosen: impl Fn(&str) -> bool) {
        for build in BUILDS.iter().filter(|build| build.after == ended && is_chosen(build.part)) {
            let root = root.to_owned();
            let thread = std::thread::spawn(move || drop(become_idle().and_then(|()| (build.run)(&root))));
            self.0.push((build.part, thread));
        }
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
