//! The LATENCY command. It records the events that took at least `latency-monitor-threshold`, with one sample per kind of event and per
//! second. The replies have Redis's formats.

use core::fmt::Write as _;
use dht_data::commands::server_command::LatencyQuery;
use machine::WallTime;
use rkyv::{Archive, Deserialize, Serialize};
use wire::resp::Writer;

/// The maximum number of samples per series, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The samples of one kind of event.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LatencySeries {
    /// The kind of event, under Redis's name if there is one.
    pub event: String,
    /// The longest event ever sampled, in milliseconds.
    pub(crate) longest_ms: u64,
    /// The samples, oldest first. Each is a Unix time in seconds, and the duration in milliseconds of the longest event in that second.
    pub(crate) samples: Vec<(u64, u64)>,
}

impl LatencySeries {
    fn add(&mut self, second: u64, took_ms: u64) {
        self.longest_ms = self.longest_ms.max(took_ms);
        match self.samples.iter_mut().find(|(known, _)| *known == second) {
            Some((_, longest)) => *longest = took_ms.max(*longest),
            None => self.samples.push((second, took_ms)),
        }
    }

    fn truncate(&mut self) {
        let more = self.samples.len().saturating_sub(SAMPLES_MAX);
        self.samples.drain(..more);
    }
}

/// The samples of this core.
#[derive(Debug, Default)]
pub(crate) struct LatencyMonitor {
    /// The sampling threshold; 0 disables sampling.
    pub(super) threshold_ms: u64,
    pub(crate) series: Vec<LatencySeries>,
}

impl LatencyMonitor {
    #[inline]
    pub(super) fn is_slow(&self, took_ms: u64) -> bool {
        self.is_enabled() && took_ms >= self.threshold_ms
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.threshold_ms > 0
    }

    pub(super) fn add(&mut self, event: &str, at: WallTime, took_ms: u64) {
        let index = self.series.iter().position(|series| series.event == event).unwrap_or_else(|| {
            self.series.push(LatencySeries { event: event.into(), longest_ms: 0, samples: Vec::new() });
            self.series.len() - 1
        });
        self.series[index].add(at.millis() / 1000, took_ms);
        self.series[index].truncate();
    }

    /// Removes and returns the series of the given kinds of event. If `events` is empty, all series are removed.
    pub(crate) fn reset(&mut self, events: &[String]) -> Vec<LatencySeries> {
        let is_named = |series: &LatencySeries| events.is_empty() || events.contains(&series.event);
        let (removed, left) = core::mem::take(&mut self.series).into_iter().partition(is_named);
        self.series = left;
        removed
    }
}

/// Adds another core's series.
pub(crate) fn merge(into: &mut Vec<LatencySeries>, more: Vec<LatencySeries>) {
    for theirs in more {
        let Some(ours) = into.iter_mut().find(|ours| ours.event == theirs.event) else {
            into.push(theirs);
            continue;
        };
        ours.longest_ms = ours.longest_ms.max(theirs.longest_ms);
        theirs.samples.iter().for_each(|(second, took_ms)| ours.add(*second, *took_ms));
        ours.samples.sort_unstable();
        ours.truncate();
    }
}

/// Columns and rows of a graph.
const COLUMNS_MAX: usize = 80;
const ROWS: u64 = 4;

/// Writes the reply.
pub(crate) fn write(query: &LatencyQuery, all: &[LatencySeries], into: &mut Writer<'_>) {
    let of = |event: &String| all.iter().find(|series| series.event == *event);
    match query {
        LatencyQuery::Latest => latest(all, into),
        LatencyQuery::History(event) => {
            let samples = of(event).map_or(&[][..], |series| &series.samples);
            into.array(samples.len());
            for (second, took_ms) in samples {
                into.array(2);
                into.integer(number(*second));
                into.integer(number(*took_ms));
            }
        }
        LatencyQuery::Graph(event) => match of(event) {
            Some(series) => into.verbatim(*b"txt", graph(series).as_bytes()),
            None => into.error(format!("ERR No samples available for event '{event}'")),
        },
        LatencyQuery::Doctor { threshold_ms } => {
            into.verbatim(*b"txt", report(*threshold_ms, all).as_bytes());
        }
        LatencyQuery::Reset(_) => into.integer(all.len() as i64),
    }
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn latest(all: &[LatencySeries], into: &mut Writer<'_>) {
    into.array(all.len());
    for series in all {
        let (second, took_ms) = series.samples.last().copied().unwrap_or_default();
        into.array(4);
        into.bulk(series.event.as_bytes());
        for value in [second, took_ms, series.longest_ms] {
            into.integer(number(value));
        }
    }
}

/// Draws a column of `#` for each sample, scaled so that the longest has the full height.
fn graph(series: &LatencySeries) -> String {
    let from = series.samples.len().saturating_sub(COLUMNS_MAX);
    let samples = &series.samples[from..];
    let took = || samples.iter().map(|(_, took_ms)| *took_ms);
    let (high, low) = (took().max().unwrap_or(0), took().min().unwrap_or(0));
    let mut text = format!(
        "{} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n",
        series.event,
        series.longest_ms,
        "-".repeat(COLUMNS_MAX)
    );
    for row in (1..=ROWS).rev() {
        // A column fills a row if the sample exceeds the row's lower bound.
        let column = |took_ms: u64| if took_ms * ROWS * 2 > high * (row * 2 - 2) { '#' } else { ' ' };
        let line: String = took().map(column).collect();
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

fn report(threshold_ms: u64, all: &[LatencySeries]) -> String {
    if threshold_ms == 0 && all.is_empty() {
        return "I'm sorry, Dave, I can't do that. Latency monitoring is disabled in this instance. You may use \
                \"CONFIG SET latency-monitor-threshold <milliseconds>.\" in order to enable it.\n"
            .into();
    }
    if all.is_empty() {
        return "Dave, no latency spike was observed during the lifetime of this instance, not in the slightest bit.\n"
            .into();
    }
    let mut text = String::from("Dave, I have observed latency spikes in this instance.\n\n");
    for (index, series) in all.iter().enumerate() {
        let count = series.samples.len();
        let sum: u64 = series.samples.iter().map(|(_, took_ms)| took_ms).sum();
        let _ = writeln!(
            text,
            "{}. {}: {count} latency spikes (average {} ms). Worst all time event {} ms.",
            index + 1,
            series.event,
            sum / count.max(1) as u64,
            series.longest_ms
        );
    }
    text.push_str(
        "\nSLOWLOG GET lists the slow requests. The server's log and reactor_longest_us in /metrics show what a core was \
         doing.\n",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::resp::Version;

    fn reply(query: &LatencyQuery, all: &[LatencySeries]) -> String {
        let mut bytes = Vec::new();
        write(query, all, &mut Writer::new(&mut bytes, Version::Two));
        String::from_utf8(bytes).expect("the reply is UTF-8")
    }

    #[test]
    fn replies_have_the_formats_of_redis() {
        let series =
            LatencySeries { event: "command".into(), longest_ms: 90, samples: vec![(5, 10), (7, 40)] };
        let all = [series];
        assert_eq!(reply(&LatencyQuery::Latest, &all), "*1\r\n*4\r\n$7\r\ncommand\r\n:7\r\n:40\r\n:90\r\n");
        let history = reply(&LatencyQuery::History("command".into()), &all);
        assert_eq!(history, "*2\r\n*2\r\n:5\r\n:10\r\n*2\r\n:7\r\n:40\r\n");
        assert_eq!(reply(&LatencyQuery::History("x".into()), &all), "*0\r\n");
        assert_eq!(reply(&LatencyQuery::Reset(Vec::new()), &all), ":1\r\n");
        let unknown = reply(&LatencyQuery::Graph("x".into()), &all);
        assert_eq!(unknown, "-ERR No samples available for event 'x'\r\n");
        let picture = graph(&all[0]);
        assert!(
            picture.starts_with("command - high 40 ms, low 10 ms (all time high 90 ms)\n---"),
            "{picture}"
        );
        assert!(picture.ends_with("-\n #\n #\n #\n##\n"), "{picture}");
        assert!(reply(&LatencyQuery::Doctor { threshold_ms: 5 }, &all).contains("command: 2 latency spikes"));
        assert!(reply(&LatencyQuery::Doctor { threshold_ms: 0 }, &[]).contains("disabled"));
    }
    #[test]
    fn there_is_one_sample_per_second_and_cores_are_merged() {
        let mut monitor = LatencyMonitor::default();
        for (second, took_ms) in [(1, 5), (1, 9), (2, 3)] {
            monitor.add("command", WallTime::from_millis(second * 1000), took_ms);
        }
        let mut all = monitor.series.clone();
        let more = LatencySeries { event: "command".into(), longest_ms: 20, samples: vec![(1, 20), (3, 4)] };
        merge(&mut all, vec![more]);
        assert_eq!(all[0].samples, [(1, 20), (2, 3), (3, 4)]);
        assert_eq!(all[0].longest_ms, 20);
        for second in 0..1000 {
            monitor.add("command", WallTime::from_millis(second * 1000), 1);
        }
        assert_eq!(monitor.series[0].samples.len(), SAMPLES_MAX);
        assert_eq!(monitor.reset(&["other".into()]), []);
        assert_eq!(monitor.reset(&[]).len(), 1);
    }
}
