//! Fatal errors. An operational error prints a one-line message for the operator and exits with a specific status. A
//! panic prints the details that a bug report needs and exits with status 101.
//!
//! Running with a dead core is worse than not running at all. After [`install`], a panic in any thread therefore ends the whole process.
//! The exception is a panic within `machine::catch_panic`, which is only logged. The library installs no hook, and guards only the
//! runtime's own threads.

use core::fmt;
use machine::CoreId;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write;
use std::panic::PanicHookInfo;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The exit status for an invalid command line or configuration.
pub const STATUS_MISUSE: u8 = 2;
/// The exit status when the machine does not meet a requirement. `doctor` reports which requirement that is.
pub const STATUS_MACHINE: u8 = 3;
/// The exit status when a listen address is already in use.
pub const STATUS_TAKEN: u8 = 4;
/// The exit status when stored data is unreadable or belongs to another system.
pub const STATUS_UNREADABLE: u8 = 5;
/// The exit status when a service did not complete its shutdown in time, or could not save all acknowledged writes.
pub const STATUS_UNFINISHED: u8 = 6;
/// The exit status for a bug. Rust uses the same status for a panic.
pub const STATUS_BUG: u8 = 101;

/// The reason why a program cannot start or continue, worded so that the operator can act on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExitError {
    /// The exit status: one of the `STATUS_` constants.
    pub status: u8,
    /// The error message: one sentence without the program's name. It needs no final full stop.
    pub sentence: String,
}

impl ExitError {
    /// An invalid command line or configuration: exit status 2.
    #[must_use]
    pub fn misuse(sentence: impl Into<String>) -> Self {
        Self { status: STATUS_MISUSE, sentence: sentence.into() }
    }

    /// The machine does not meet a requirement: exit status 3.
    #[must_use]
    pub fn machine(sentence: impl Into<String>) -> Self {
        Self { status: STATUS_MACHINE, sentence: sentence.into() }
    }

    /// The address is in use: exit status 4.
    #[must_use]
    pub fn taken(sentence: impl Into<String>) -> Self {
        Self { status: STATUS_TAKEN, sentence: sentence.into() }
    }

    /// A core's service did not complete its shutdown in time: exit status 6.
    pub(crate) fn unfinished(core: CoreId, within: Duration) -> Self {
        let sentence = format!(
            "the service of core {} did not complete its shutdown within {within:?}: call \
             `shutdown_complete` in `on_shutdown` or in a later event",
            core.0
        );
        Self { status: STATUS_UNFINISHED, sentence }
    }

    /// A service that acknowledges writes before they are durable did not complete its shutdown: exit status 6.
    pub(crate) fn cut_short(cause: &str) -> Self {
        Self { status: STATUS_UNFINISHED, sentence: format!("{cause}: the latest changes may be lost") }
    }

    /// Stored data cannot be read: exit status 5.
    #[must_use]
    pub fn unreadable(sentence: impl Into<String>) -> Self {
        Self { status: STATUS_UNREADABLE, sentence: sentence.into() }
    }
}

impl fmt::Display for ExitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

impl std::error::Error for ExitError {}

static NAME: OnceLock<&'static str> = OnceLock::new();

/// Sets the program name for messages, and installs a panic hook that prints a bug report and exits with status 101.
/// Call this at the start of `main`. Later calls have no effect.
pub fn install(name: &'static str) {
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
    set_name(name);
    if IS_INSTALLED.swap(true, Ordering::Relaxed) {
        return;
    }
    std::panic::set_hook(Box::new(|panic| {
        if machine::is_catching_panics() {
            return log_caught(panic);
        }
        exit_after_panic(&report(panic))
    }));
}

/// Sets the program name for messages. Later calls have no effect.
pub fn set_name(name: &'static str) {
    NAME.get_or_init(|| name);
}

/// A guard that exits with status 101 if a panic unwinds through it. The program's panic hook has reported the panic by then.
pub struct ExitOnPanic {
    /// Whether the guard was created by a destructor that runs because of an earlier panic.
    was_panicking: bool,
}

impl Default for ExitOnPanic {
    fn default() -> Self {
        Self { was_panicking: std::thread::panicking() }
    }
}

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.was_panicking {
            let thread = std::thread::current();
            let thread = thread.name().unwrap_or("unnamed");
            exit_after_panic(&format!("{}: cannot continue after the panic in thread {thread}", name()));
        }
    }
}

fn exit_after_panic(message: &str) -> ! {
    print_line(message);
    // SAFETY: `_exit` has no preconditions. `process::exit` would run exit handlers, which might wait for the
    // panicking thread or for a lock that it holds.
    unsafe { libc::_exit(i32::from(STATUS_BUG)) }
}

/// Writes the error to standard error as `NAME: message`, and exits with the error's status.
pub fn exit(error: ExitError) -> ! {
    print_line(&format!("{}: {}", name(), error.sentence));
    std::process::exit(i32::from(error.status))
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if the terminal or the reader of a pipe is gone.
pub fn print_line(line: &str) {
    let _ = std::io::stderr().write_all(format!("{line}\n").as_bytes());
}

fn name() -> String {
    if let Some(name) = NAME.get() {
        return (*name).to_owned();
    }
    let started_as = std::env::args_os().next().unwrap_or_default();
    let file = std::path::Path::new(&started_as).file_name().unwrap_or_default();
    file.to_string_lossy().into_owned()
}

fn place(panic: &PanicHookInfo<'_>) -> String {
    panic.location().map_or_else(|| "an unknown place".to_owned(), ToString::to_string)
}

/// Logs a panic that the program survives. This bypasses the logger, whose lock the panicking thread may hold.
fn log_caught(panic: &PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("no message");
    let mut text = format!("{}: caught a panic at {}: {message}\n", name(), place(panic));
    let stack = Backtrace::capture();
    if stack.status() == BacktraceStatus::Captured {
        text += &stack.to_string();
    }
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Formats a bug report with the panic message, its location, the version and the backtrace. If no backtrace was
/// captured, the report explains how to get one.
fn report(panic: &PanicHookInfo<'_>) -> String {
    let what = panic.payload_as_str().unwrap_or("no message");
    let place = place(panic);
    let thread = std::thread::current().name().unwrap_or("unnamed").to_owned();
    let stack = Backtrace::capture();
    let stack = match stack.status() {
        BacktraceStatus::Captured => stack.to_string(),
        _ => "  (run again with RUST_BACKTRACE=1 for the stack)".to_owned(),
    };
    let name = name();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    format!(
        "{name}: this is a bug in {name}. Please report it with the details below.\n  what: {what}\n  where: {place}, \
         thread {thread}\n  version: {}\n  arguments: {arguments:?}\n{stack}",
        env!("CARGO_PKG_VERSION"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Runs the `helper` test in a separate process.
    fn run_helper(what: &str) -> (Option<i32>, String) {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "lifecycle::fatal::tests::helper", "--nocapture", "--test-threads=1"])
            .env("FATAL_HELPER", what)
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    #[test]
    fn helper() {
        match std::env::var("FATAL_HELPER").as_deref() {
            Ok("exit") => {
                install("tally");
                exit(ExitError::taken("port 7000 is taken"));
            }
            Ok("panic") => {
                install("tally");
                let _ =
                    std::thread::Builder::new().name("core-1".into()).spawn(|| panic!("lane {} is gone", 3));
                loop {
                    std::thread::park();
                }
            }
            _ => {}
        }
    }

    #[test]
    fn exit_prints_the_program_name_and_the_message() {
        assert_eq!(run_helper("exit"), (Some(4), "tally: port 7000 is taken\n".to_owned()));
    }

    #[test]
    fn panic_in_any_thread_exits_with_a_bug_report() {
        let (status, written) = run_helper("panic");
        assert_eq!(status, Some(101));
        for part in
            ["tally: this is a bug", "what: lane 3 is gone", "fatal.rs:", "thread core-1", "version: "]
        {
            assert!(written.contains(part), "{part:?} is missing in {written}");
        }
    }

    #[test]
    fn each_error_kind_has_its_own_status() {
        let all = [
            ExitError::misuse("a"),
            ExitError::machine("a"),
            ExitError::taken("a"),
            ExitError::unreadable("a"),
        ];
        assert_eq!(all.map(|fatal| fatal.status), [2, 3, 4, 5]);
    }
}
