//! Shows the progress of a run: one line per second on standard error, or a progress bar on a terminal.

use crate::measurement::{BusyMeter, Percentiles, histogram};
use crate::options::format_count;
use crate::plan::{Load, RunPlan, Stage};
use hdrhistogram::Histogram;
use indicatif::{ProgressBar, ProgressStyle};
use machine::Metrics;
use std::io::IsTerminal;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

pub(crate) const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The bar and its message fit in an 80-column terminal, with one column left for the cursor.
const BAR_STYLE: &str = "{bar:10} {wide_msg}";
const COLUMNS_BESIDE_BAR: usize = 68;

/// The progress bar that the terminal currently shows, if any.
static SHOWN: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Prints a line on standard error, above the bar if there is one.
pub(crate) fn warn(line: &str) {
    match &*SHOWN.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(bar) => bar.suspend(|| eprintln!("{line}")),
        None => eprintln!("{line}"),
    }
}

fn show(bar: Option<ProgressBar>) {
    *SHOWN.lock().unwrap_or_else(PoisonError::into_inner) = bar;
}

pub(crate) struct Progress {
    load: Load,
    bar: Option<ProgressBar>,
    shown_second: Option<i64>,
    busy: BusyMeter,
}

/// The combined metrics of all cores.
struct Snapshot {
    stage: Stage,
    connections: u64,
    preloaded: u64,
    second: i64,
    answered: u64,
    errors: u64,
    response: Histogram<u64>,
}

impl Snapshot {
    /// Combines the metrics of the cores, or returns `None` if any core has not reported its metrics. If the cores are
    /// in different stages, the snapshot has the earliest stage.
    fn new(cores: &[Metrics]) -> Option<Self> {
        if cores.is_empty() || cores.iter().any(|core| core.entries().is_empty()) {
            return None;
        }
        let min = |name: &str| cores.iter().map(|core| core.number(name)).min().unwrap_or_default();
        let sum = |name: &str| cores.iter().map(|core| core.number(name)).sum::<i64>().max(0) as u64;
        let mut response = histogram();
        for of_core in cores.iter().filter_map(|core| core.distribution("loadgen_second_response_us")) {
            response.add(of_core).expect("all histograms have the same bounds");
        }
        Some(Self {
            stage: Stage::from_number(min("loadgen_stage") as u8)?,
            connections: sum("loadgen_open"),
            preloaded: sum("loadgen_loaded_total"),
            second: min("loadgen_second"),
            answered: sum("loadgen_second_answered"),
            errors: sum("loadgen_second_errors"),
            response,
        })
    }
}

impl Progress {
    pub(crate) fn new(plan: &RunPlan) -> Self {
        let load = plan.load.clone();
        let seconds = load.duration.map(|duration| (load.warm_up + duration).as_secs());
        let bar = std::io::stderr().is_terminal().then(|| {
            // A run with a fixed number of requests has no known duration, so it gets no bar.
            let style = if seconds.is_some() { BAR_STYLE } else { "{wide_msg}" };
            let style = ProgressStyle::with_template(style).expect("the template is valid");
            ProgressBar::new(seconds.unwrap_or(0)).with_style(style)
        });
        show(bar.clone());
        Self { load, bar, shown_second: None, busy: BusyMeter::new(!plan.spin.is_zero()) }
    }

    /// Updates the display. Call this every [`UPDATE_INTERVAL`] with the metrics of all cores.
    pub(crate) fn update(&mut self, cores: &[Metrics]) {
        let Some(now) = Snapshot::new(cores) else { return };
        let is_measuring = Duration::from_secs(now.second.max(0) as u64) >= self.load.warm_up;
        if now.stage == Stage::Running && is_measuring {
            self.busy.sample(cores);
        }
        if let Some(line) = self.line(&now) {
            match &self.bar {
                Some(bar) => {
                    bar.set_position(now.second.max(0) as u64 + 1);
                    bar.set_message(line);
                }
                None => eprintln!("{line}"),
            }
        }
    }

    /// Returns the fraction of the measured time for which the busiest worker was busy.
    pub(crate) fn busiest(&self) -> Option<f64> {
        self.busy.busiest()
    }

    fn line(&mut self, now: &Snapshot) -> Option<String> {
        match now.stage {
            Stage::Connecting => {
                let wanted = format_count(u64::from(self.load.connections));
                Some(format!("connecting {} of {wanted}", format_count(now.connections)))
            }
            Stage::Preloading => {
                let (written, keys) = (format_count(now.preloaded), format_count(self.load.keys));
                Some(format!("loading {written} of {keys} keys"))
            }
            Stage::Running | Stage::Draining => {
                let is_silent = now.response.is_empty() && now.errors == 0;
                // Until the first second has ended, the cores report an empty second 0.
                if self.shown_second == Some(now.second) || is_silent && now.second == 0 {
                    return (now.stage == Stage::Draining).then(|| "waiting for the last replies".to_owned());
                }
                self.shown_second = Some(now.second);
                let (second, errors) = (now.second + 1, format_count(now.errors));
                let count = format_count(now.answered);
                let [p50, _, p99, p99_9, max] = Percentiles::of(&now.response).formatted();
                let line = format!("{second:>4} s {count:>7}/s  errors {errors}");
                Some(match self.bar {
                    _ if is_silent => format!("{line}  no replies"),
                    Some(_) => with_times(line, &[("p50", p50), ("p99", p99), ("max", max)]),
                    None => format!("{line}  p50 {p50}  p99 {p99}  p99.9 {p99_9}  max {max}"),
                })
            }
            Stage::ReadingBack => Some("reading back every key".to_owned()),
            Stage::Finished => None,
        }
    }
}

impl Drop for Progress {
    /// Clears the bar, even after a failed run, so that later output starts on a clean line.
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
            show(None);
        }
    }
}

/// Appends as many of `times` as fit beside the bar. Times are never truncated, because a truncated number would be
/// misleading.
fn with_times(mut line: String, times: &[(&str, String)]) -> String {
    for (name, time) in times {
        let more = format!("  {name} {time}");
        if line.chars().count() + more.chars().count() <= COLUMNS_BESIDE_BAR {
            line += &more;
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::super::sample::sample_plan;
    use super::*;

    fn core(stage: Stage, second: i64, micros: u64) -> Metrics {
        let mut response = histogram();
        response.record_n(micros, 2).unwrap();
        let mut metrics = Metrics::new();
        metrics.gauge("loadgen_stage", "", stage as i64);
        metrics.gauge("loadgen_second", "", second);
        metrics.gauge("loadgen_second_answered", "", 1);
        metrics.gauge("loadgen_open", "", 5);
        metrics.gauge("loadgen_second_errors", "", 1);
        metrics.histogram("loadgen_second_response_us", "", &response);
        metrics
    }

    fn line(progress: &mut Progress, cores: &[Metrics]) -> Option<String> {
        progress.line(&Snapshot::new(cores)?)
    }

    #[test]
    fn each_second_is_shown_once_with_the_totals_of_all_cores() {
        let mut progress = Progress::new(&sample_plan());
        // `Progress::new` creates a bar if the tests run in a terminal. Remove the bar to get the plain output.
        progress.bar = None;
        let cores = [core(Stage::Running, 3, 100), core(Stage::Running, 3, 200)];
        let expected = "   4 s       2/s  errors 2  p50 100 µs  p99 200 µs  p99.9 200 µs  max 200 µs";
        assert_eq!(line(&mut progress, &cores).as_deref(), Some(expected));
        assert_eq!(line(&mut progress, &cores), None);
    }

    #[test]
    fn progress_continues_while_the_server_is_silent() {
        let mut progress = Progress::new(&sample_plan());
        let mut line = |stage, second| {
            progress.line(&Snapshot {
                stage,
                second,
                connections: 1,
                preloaded: 0,
                answered: 0,
                errors: 0,
                response: histogram(),
            })
        };
        assert_eq!(line(Stage::Running, 0), None);
        assert_eq!(line(Stage::Running, 1).as_deref(), Some("   2 s       0/s  errors 0  no replies"));
        assert_eq!(line(Stage::Draining, 1).as_deref(), Some("waiting for the last replies"));
    }

    #[test]
    fn times_that_do_not_fit_beside_the_bar_are_omitted() {
        let times = ["12.3 ms", "45.6 ms", "78.9 ms"].map(str::to_owned);
        let times: Vec<_> = ["p50", "p99", "max"].into_iter().zip(times).collect();
        let check = |line: &str, expected: &str| assert_eq!(with_times(line.to_owned(), &times), expected);
        let line = "  30 s  52,345/s  errors 0";
        check(line, &format!("{line}  p50 12.3 ms  p99 45.6 ms  max 78.9 ms"));
        let line = "3600 s 1,234,567/s  errors 1,234,567";
        check(line, &format!("{line}  p50 12.3 ms  p99 45.6 ms"));
    }

    #[test]
    fn progress_shows_the_stage_of_the_slowest_core_and_nothing_if_a_core_is_missing() {
        let mut progress = Progress::new(&sample_plan());
        let cores = [core(Stage::Connecting, 0, 1), core(Stage::Running, 0, 1)];
        assert_eq!(line(&mut progress, &cores).as_deref(), Some("connecting 10 of 50"));
        assert_eq!(line(&mut progress, &[core(Stage::Running, 0, 1), Metrics::new()]), None);
    }
}
