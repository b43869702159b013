//! Prints the progress of a run.
//!
//! A terminal gets a line when a part ends, and a status line that is redrawn while parts run. Other outputs, such as the log of
//! continuous integration, get a line when a part starts and when it ends.

use std::io::IsTerminal;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use xtask::failure::truncated;
use xtask::log::Log;

/// How often a terminal's status line is redrawn.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// How often other outputs get the status, so that a run that is killed shows how far it got.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// The maximum length of the status in characters.
const STATUS_CHARACTERS_MAX: usize = 160;

/// Moves the cursor to the start of the line, and erases the line.
const ERASE: &str = "\r\x1b[K";

/// The parts that are running. The lock also keeps the output of different threads apart.
static RUNNING: Mutex<Vec<Running>> = Mutex::new(Vec::new());

struct Running {
    name: &'static str,
    start: Instant,
    log: Log,
}

impl Running {
    fn label(&self) -> String {
        format!("{} {}", self.name, clock(self.start.elapsed()))
    }
}

fn running() -> MutexGuard<'static, Vec<Running>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn is_terminal() -> bool {
    std::io::stdout().is_terminal() && std::env::var("TERM").is_ok_and(|name| name != "dumb")
}

/// Prints `text` and a newline, in place of the status line.
pub(super) fn print(text: &str) {
    let _running = running();
    println!("{}{text}", if is_terminal() { ERASE } else { "" });
}

pub(super) fn part_started(name: &'static str, log: Log) {
    running().push(Running { name, start: Instant::now(), log });
    if !is_terminal() {
        print(&format!("started  {name}"));
    }
}

/// Prints the line of a part, followed by the details of its failure if it has any.
pub(super) fn part_ended(name: &str, duration: Duration, failure: Option<String>) {
    running().retain(|part| part.name != name);
    let row = format!("{name:<18}{:>7}", clock(duration));
    match failure {
        None => print(&format!("passed   {row}")),
        Some(details) => print(&format!("FAILED   {row}\n{details}\n")),
    }
}

/// Shows the status of the running parts until `work` returns.
pub(super) fn with_status(work: impl FnOnce()) {
    let interval = if is_terminal() { REDRAW_INTERVAL } else { REMINDER_INTERVAL };
    let (working, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        // Dropping the sender ends the thread, even if `work` panics.
        let _working = working;
        scope.spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                show_status();
            }
        });
        work();
    });
}

fn show_status() {
    let running = running();
    let Some(first) = running.first() else { return };
    if is_terminal() {
        let parts: Vec<_> = running.iter().map(Running::label).collect();
        // Wrapping is turned off meanwhile, because a wrapped line could not be erased.
        print!("{ERASE}\x1b[?7l{}\x1b[?7h", status(&parts.join(", "), &first.log));
        let _ = std::io::Write::flush(&mut std::io::stdout());
    } else {
        print!("{}", reminder(&running));
    }
}

/// Returns a line for each part, because any of them may be the part that hangs.
fn reminder(running: &[Running]) -> String {
    running.iter().map(|part| status(&part.label(), &part.log) + "\n").collect()
}

fn status(label: &str, log: &Log) -> String {
    truncated(&format!("running  {label} | {}", log.last_line()), STATUS_CHARACTERS_MAX)
}

/// Formats a duration as minutes and seconds.
fn clock(duration: Duration) -> String {
    format!("{}:{:02}", duration.as_secs() / 60, duration.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reminder_has_the_last_line_of_each_part() {
        let parts = ["simulations", "end-to-end"].map(|name| {
            let path = std::env::temp_dir().join(format!("xtask-{}-reminder-{name}", std::process::id()));
            let log = Log::create(&path).unwrap();
            std::fs::remove_file(path).unwrap();
            log.write(&format!("first\nlast of {name}"));
            Running { name, start: Instant::now(), log }
        });
        let text = reminder(&parts);
        let endings: Vec<_> = text.lines().filter_map(|line| line.split(" | ").nth(1)).collect();
        assert_eq!(endings, ["last of simulations", "last of end-to-end"]);
    }
}
