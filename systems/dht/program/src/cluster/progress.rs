//! Shows the progress of `dht cluster rebalance` or `drain`. On a terminal, one line is redrawn. If the output is redirected, a new line is
//! printed every few seconds.

use super::print;
use crate::shard_map::Operation;
use std::io::{IsTerminal as _, Write as _, stdout};
use std::time::{Duration, Instant};

const PIPE_INTERVAL: Duration = Duration::from_secs(2);
/// The remaining time is estimated only after the operation has been watched for this long.
const ESTIMATE_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Progress {
    /// The time of the first report, and the number of slots that had moved by then.
    first: Option<(Instant, u64)>,
    /// When the last line was printed to a pipe, and the text of that line without the estimate of the remaining time.
    last_line: Option<(Instant, String)>,
    obstacle: Option<String>,
    /// The length of the line on the terminal.
    width: usize,
}

impl Progress {
    pub(super) fn show(&mut self, operation: &Operation) {
        let percent = (100 * operation.slots_done).checked_div(operation.slots).unwrap_or(100);
        let text = format!("{percent:>3}%  {}", operation.progress());
        let line = text.clone() + &self.estimate(operation).unwrap_or_default();
        if stdout().is_terminal() {
            self.redraw(&line);
        } else if self
            .last_line
            .as_ref()
            .is_none_or(|(at, last)| at.elapsed() >= PIPE_INTERVAL && *last != text)
        {
            print(&line);
            self.last_line = Some((Instant::now(), text));
        }
    }

    /// Records the reason why the operation is waiting, if there is one. The reason is printed if it differs from the previous reason.
    pub(super) fn set_obstacle(&mut self, obstacle: Option<String>) {
        if let Some(new) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            self.redraw("");
            print(&format!("Waiting, because {new}."));
        }
        self.obstacle = obstacle;
    }

    /// Overwrites the line on the terminal.
    fn redraw(&mut self, line: &str) {
        let width = std::mem::replace(&mut self.width, line.len());
        if width > 0 {
            let _ = write!(stdout(), "\r{:width$}\r", "");
        }
        let _ = write!(stdout(), "{line}").and_then(|()| stdout().flush());
    }

    fn estimate(&mut self, operation: &Operation) -> Option<String> {
        let (began, slots_before) = *self.first.get_or_insert((Instant::now(), operation.slots_done));
        if began.elapsed() < ESTIMATE_AFTER || self.obstacle.is_some() {
            return None;
        }
        let moved = operation.slots_done.saturating_sub(slots_before);
        let left = operation.slots.saturating_sub(operation.slots_done);
        Some(match (began.elapsed().as_millis() as u64 * left).checked_div(moved)?.div_ceil(1000) {
            seconds @ ..120 => format!(", about {seconds} s left"),
            seconds => format!(", about {} min left", seconds / 60),
        })
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.redraw("");
    }
}
