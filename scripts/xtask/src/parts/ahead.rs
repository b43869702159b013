//! Builds of late parts, made while tests of real processes wait: those leave a fifth of the processors' time unused.
//!
//! They run only when nothing else wants to (SCHED_IDLE). What fails here fails again in its part, and is told there.

use super::{deny, fuzz, released};
use crate::peers::process::output;
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;

/// By the part that needs them. None uses target/debug, which one cargo at a time can.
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
            thread.join().expect("it does not panic");
        }
    }
}

/// This thread, and all that it starts.
fn become_idle() -> Result<(), String> {
    let thread = std::fs::read_link("/proc/thread-self").map_err(|error| error.to_string())?;
    output(Command::new("chrt").args(["--idle", "--pid", "0"]).args(thread.file_name())).map(drop)
}
