//! Runs the parts of the test suite in three lanes at once. Within a lane, the parts run in sequence.
//!
//! A single sequence would leave CPUs idle during downloads, large crates and tests that wait. The background lane runs
//! under SCHED_IDLE, and gets the CPU time that the other lanes leave. With autogroup scheduling, SCHED_IDLE gives way
//! only to processes of the same session. A test process that has called `setsid` shares the CPUs equally with the
//! background.

use super::minutes::Minutes;
use super::selection::Selection;
use super::{console, summary};
use std::panic::UnwindSafe;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;
use xtask::log::Log;
use xtask::process::output;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Parts that install tools, or start real servers.
    Foreground,
    /// All builds in target/debug, because cargo locks that directory.
    Compiler,
    /// Parts that only compute.
    Background,
}

type Action = fn(&Path, &Selection) -> Result<(), String>;

/// One part of the test suite.
pub(super) struct Part {
    pub(super) name: &'static str,
    lane: Lane,
    /// Another lane, all of whose parts must end before this part starts.
    after: Option<Lane>,
    run: Action,
}

impl Part {
    pub(super) const fn new(name: &'static str, lane: Lane, run: Action) -> Self {
        Self { name, lane, after: None, run }
    }

    pub(super) const fn after(self, lane: Lane) -> Self {
        Self { after: Some(lane), ..self }
    }
}

pub(super) struct Outcome {
    pub(super) name: &'static str,
    pub(super) minutes: Minutes,
    pub(super) result: Result<(), String>,
}

/// Runs all `parts`, and returns their outcomes in the same order.
pub(super) fn run(root: &Path, selection: &Selection, parts: &[&Part]) -> Vec<Outcome> {
    let origin = Instant::now();
    let slots: Vec<(&Part, OnceLock<Outcome>)> = parts.iter().map(|part| (*part, OnceLock::new())).collect();
    let has_parts = |lane| parts.iter().any(|part| part.lane == lane);
    let run_lane = |lane| {
        for (part, outcome) in slots.iter().filter(|(part, _)| part.lane == lane) {
            for (_, earlier) in slots.iter().filter(|(other, _)| Some(other.lane) == part.after) {
                earlier.wait();
            }
            outcome.get_or_init(|| run_part(root, selection, part, origin));
        }
    };
    console::with_status(|| {
        std::thread::scope(|scope| {
            if has_parts(Lane::Background) {
                scope.spawn(move || {
                    if has_parts(Lane::Foreground)
                        && let Err(why) = become_idle()
                    {
                        console::print(&format!("Background parts may disturb other tests, because their priority is normal: {why}"));
                    }
                    run_lane(Lane::Background);
                });
            }
            scope.spawn(move || run_lane(Lane::Compiler));
            run_lane(Lane::Foreground);
        });
    });
    slots.into_iter().filter_map(|(_, outcome)| outcome.into_inner()).collect()
}

fn run_part(root: &Path, selection: &Selection, part: &Part, origin: Instant) -> Outcome {
    let start = origin.elapsed();
    // A part must have an outcome even if it panics, or the parts that wait for it would never start. Printing panics if the output has
    // been closed.
    let result = caught(|| {
        let result = caught(|| run_with_log(root, selection, part));
        let failure =
            result.as_ref().err().map(|why| summary::details(part.name, why, console::is_terminal()));
        console::part_ended(part.name, origin.elapsed() - start, failure);
        result
    });
    let minutes = start.as_secs_f64() / 60.0..origin.elapsed().as_secs_f64() / 60.0;
    Outcome { name: part.name, minutes, result }
}

fn run_with_log(root: &Path, selection: &Selection, part: &Part) -> Result<(), String> {
    let log = Log::create(&root.join(summary::log_path(part.name)))?;
    log.make_current();
    console::part_started(part.name, log.clone());
    // Some messages do not come from a program, and would otherwise be missing from the log.
    (part.run)(root, selection).inspect_err(|why| log.write(&format!("\nThe part failed:\n{why}")))
}

/// Turns a panic of `work` into an error.
fn caught(work: impl FnOnce() -> Result<(), String> + UnwindSafe) -> Result<(), String> {
    std::panic::catch_unwind(work).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(format!("the part panicked: {}", text.unwrap_or_default()))
    })
}

/// Moves this thread, and every thread and process that it starts, to SCHED_IDLE.
fn become_idle() -> Result<(), String> {
    let thread = std::fs::read_link("/proc/thread-self").map_err(|error| error.to_string())?;
    output(Command::new("chrt").args(["--idle", "--pid", "0"]).args(thread.file_name())).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::test_run::{TestRun, run_parallel};
    use xtask::command::{self, program, with};

    /// Runs the parts, and returns the result and the log of each.
    fn results_and_logs(parts: &[Part]) -> Vec<(Result<(), String>, String)> {
        let root = std::env::temp_dir().join(format!("xtask-{}-{}", std::process::id(), parts[0].name));
        let outcomes = run(&root, &Selection::parse(&root, "ci").unwrap(), &parts.iter().collect::<Vec<_>>());
        let log = |name| std::fs::read_to_string(root.join(summary::log_path(name))).unwrap();
        let results = outcomes.into_iter().map(|outcome| (outcome.result, log(outcome.name))).collect();
        std::fs::remove_dir_all(&root).unwrap();
        results
    }

    fn results(parts: &[Part]) -> Vec<Result<(), String>> {
        results_and_logs(parts).into_iter().map(|(result, _)| result).collect()
    }

    fn shell(script: &str) -> Command {
        with(program("sh"), |command| command.args(["-c", script]))
    }

    #[test]
    fn log_has_all_output_and_the_error_only_that_of_the_failed_program() {
        let loud = |_: &Path, _: &Selection| {
            // Each stream gets more than a pipe holds.
            command::run(shell("seq 100000; seq 100000 >&2"))?;
            command::run(shell("echo out; echo err >&2; exit 3"))
        };
        let parallel = |_: &Path, _: &Selection| {
            run_parallel(["seq 100000", "expr 6 + 1; exit 4"].map(shell).map(TestRun::new).into(), 2)
        };
        let parts =
            [Part::new("loud", Lane::Foreground, loud), Part::new("parallel", Lane::Compiler, parallel)];
        let results = results_and_logs(&parts);
        let endings = [("exit status: 3\n    out\n    err", 2), ("exit status: 4\n    7", 1)];
        for ((result, log), (ending, sequences)) in results.iter().zip(endings) {
            assert!(result.as_ref().is_err_and(|why| why.ends_with(ending)), "{result:?}");
            assert_eq!(log.matches("\n99999\n").count(), sequences);
        }
    }

    #[test]
    fn part_waits_for_a_part_of_another_lane() {
        static WRITTEN: OnceLock<()> = OnceLock::new();
        let read = |_: &Path, _: &Selection| WRITTEN.get().copied().ok_or("too early".to_owned());
        let write = |_: &Path, _: &Selection| {
            std::thread::sleep(std::time::Duration::from_millis(50));
            WRITTEN.set(()).map_err(|()| "ran twice".to_owned())
        };
        let parts = [
            Part::new("read", Lane::Foreground, read).after(Lane::Background),
            Part::new("write", Lane::Background, write),
        ];
        assert_eq!(results(&parts), [Ok(()), Ok(())]);
    }

    #[test]
    fn failed_or_omitted_part_does_not_block_later_parts() {
        let parts = [
            Part::new("panics", Lane::Background, |_, _| panic!("on purpose")),
            Part::new("fails", Lane::Background, |_, _| Err("no".to_owned())).after(Lane::Compiler),
            Part::new("passes", Lane::Foreground, |_, _| Ok(())).after(Lane::Background),
        ];
        let expected = [Err("the part panicked: on purpose".to_owned()), Err("no".to_owned()), Ok(())];
        assert_eq!(results(&parts), expected);
    }

    #[test]
    fn programs_of_a_background_part_get_only_spare_cpu_time() {
        let policy = |_: &Path, _: &Selection| Err(output(Command::new("sh").args(["-c", "chrt --pid $$"]))?);
        let parts = [
            Part::new("back", Lane::Background, policy),
            Part::new("front", Lane::Foreground, |_, _| Ok(())),
        ];
        let results = results(&parts);
        assert!(results[0].as_ref().is_err_and(|policy| policy.contains("SCHED_IDLE")), "{results:?}");
    }

    #[test]
    fn parts_of_the_suite_wait_only_for_parts_that_are_listed_before_them() {
        let parts = crate::parts::PARTS;
        for (index, (_, part)) in parts.iter().enumerate() {
            assert!(parts[index..].iter().all(|(_, later)| Some(later.lane) != part.after), "{}", part.name);
        }
    }
}
