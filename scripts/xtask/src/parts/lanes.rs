//! Runs the parts of the test suite in three lanes at once. Within a lane, the parts run in sequence.
//!
//! A single sequence would leave CPUs idle during downloads, large crates and tests that wait. The background lane runs
//! under SCHED_IDLE, and gets the CPU time that the other lanes leave. With autogroup scheduling, SCHED_IDLE gives way
//! only to processes of the same session. A test process that has called `setsid` shares the CPUs equally with the
//! background.

use super::minutes::Minutes;
use super::selection::Selection;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;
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
    std::thread::scope(|scope| {
        if has_parts(Lane::Background) {
            scope.spawn(move || {
                if has_parts(Lane::Foreground)
                    && let Err(why) = become_idle()
                {
                    println!("Background parts run at normal priority and may disturb other tests: {why}");
                }
                run_lane(Lane::Background);
            });
        }
        scope.spawn(move || run_lane(Lane::Compiler));
        run_lane(Lane::Foreground);
    });
    slots.into_iter().filter_map(|(_, outcome)| outcome.into_inner()).collect()
}

fn run_part(root: &Path, selection: &Selection, part: &Part, origin: Instant) -> Outcome {
    let minute = || origin.elapsed().as_secs_f64() / 60.0;
    let start = minute();
    // A part must have an outcome even if it panics, or the parts that wait for it would never start.
    let result = std::panic::catch_unwind(|| {
        println!("\n== {}", part.name);
        let result = (part.run)(root, selection);
        println!("== {}: {}", part.name, if result.is_ok() { "passed" } else { "FAILED" });
        result
    });
    let result = result.unwrap_or_else(|_| Err("the part panicked".to_owned()));
    Outcome { name: part.name, minutes: start..minute(), result }
}

/// Moves this thread, and every thread and process that it starts, to SCHED_IDLE.
fn become_idle() -> Result<(), String> {
    let thread = std::fs::read_link("/proc/thread-self").map_err(|error| error.to_string())?;
    output(Command::new("chrt").args(["--idle", "--pid", "0"]).args(thread.file_name())).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(parts: &[Part]) -> Vec<Result<(), String>> {
        let root = Path::new(".");
        run(root, &Selection::parse(root, "ci").unwrap(), &parts.iter().collect::<Vec<_>>())
            .into_iter()
            .map(|outcome| outcome.result)
            .collect()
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
        let expected = [Err("the part panicked".to_owned()), Err("no".to_owned()), Ok(())];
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
