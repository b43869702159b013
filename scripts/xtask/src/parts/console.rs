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

fn running() -> MutexGuard<'static, Vec<Running>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_terminal() -> bool {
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
    let parts: Vec<_> =
        running.iter().map(|part| format!("{} {}", part.name, clock(part.start.elapsed()))).collect();
    let status = format!("running  {} | {}", parts.join(", "), first.log.last_line());
    let status = truncated(&status, STATUS_CHARACTERS_MAX);
    if is_terminal() {
        // Wrapping is turned off meanwhile, because a wrapped line could not be erased.
        print!("{ERASE}\x1b[?7l{status}\x1b[?7h");
        let _ = std::io::Write::flush(&mut std::io::stdout());
    } else {
        println!("{status}");
    }
}

/// Formats a duration as minutes and seconds.
fn clock(duration: Duration) -> String {
    format!("{}:{:02}", duration.as_secs() / 60, duration.as_secs() % 60)
}
