//! The default logger, which writes each message to standard error, prefixed with the core's number. It is used unless
//! the program installs its own logger.

use log::{Level, LevelFilter, Log, Metadata, Record};
use reactor::fatal;
use std::fmt::Arguments;
use std::sync::atomic::{AtomicBool, Ordering};

static HAS_FALLBACK: AtomicBool = AtomicBool::new(false);

struct StderrLogger;

impl Log for StderrLogger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        if sim::host::capture_log(record) {
            return;
        }
        let thread = std::thread::current();
        let core = thread.name().and_then(|name| name.rsplit_once('-')).map(|(_, core)| core);
        let label = core.filter(|core| core.parse::<u16>().is_ok()).map(|core| format!(" core {core}"));
        let level = record.level().as_str().to_ascii_lowercase();
        fatal::print_line(&format!("{level}{}: {}", label.unwrap_or_default(), record.args()));
    }

    fn flush(&self) {}
}

/// Installs the logger with the level in `RUST_LOG` (`off`, `error`, `warn`, `info`, `debug` or `trace`). The default
/// is `info`.
pub(crate) fn install() {
    if log::set_logger(&StderrLogger).is_ok() {
        let level = std::env::var("RUST_LOG").ok().and_then(|level| level.parse().ok());
        log::set_max_level(level.unwrap_or(LevelFilter::Info));
    }
}

/// Leaves the choice of a logger to the program, but lets [`report_failure`] print its messages while there is none.
#[cfg_attr(not(feature = "tasks"), expect(dead_code, reason = "only tasks use it"))]
pub(crate) fn enable_fallback() {
    HAS_FALLBACK.store(true, Ordering::Relaxed);
}

/// Logs a failure that nobody would otherwise notice.
#[cfg_attr(not(feature = "tasks"), expect(dead_code, reason = "only tasks use it"))]
pub(crate) fn report_failure(level: Level, target: &str, message: Arguments<'_>) {
    if log::max_level() == LevelFilter::Off && HAS_FALLBACK.load(Ordering::Relaxed) {
        fatal::print_line(&format!("ringwise: {message}"));
    } else {
        log::log!(target: target, level, "{message}");
    }
}
