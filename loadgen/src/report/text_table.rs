//! Formats the results of one run as a table that fits on one screen and ends with the verdict.

use super::command_table::{capture_changes, describe_capture, write_command_table};
use super::run_report::Report;
use crate::measurement::{ErrorCounts, Percentiles, Statistics};
use crate::options::{Arrival, KeyChoice, format_count, format_micros, format_rate};
use crate::plan::{Load, Protocol};
use indicatif::HumanBytes;
use std::fmt::Write as _;

pub(crate) fn text_table(report: &Report) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: String| {
        let _ = writeln!(text, "{name:<12} {value}");
    };
    let (load, statistics) = (&report.plan.load, &report.statistics);
    line("target", report.plan.args.shown_target());
    line("load", describe_load(report));
    load.capture().into_iter().flat_map(capture_changes).for_each(|(name, value)| line(name, value));
    line("operations", format!("seed {}, hash {}", load.seed, report.operations_hash));
    line("connections", connections(report));
    line("requests", format!("{} in {:.2} s", format_count(statistics.answered), report.seconds()));
    line("rate", rate(report));
    let replies = statistics.arrived.replies;
    if replies.abs_diff(statistics.answered) * 100 > replies {
        line("  replies", format!("{} arrived in that time; the rate counts these", format_count(replies)));
    }
    if load.reconnect && load.login.transport.credentials.is_some() {
        line("handshakes", format!("{}/s, one for each request", format_rate(report.rate())));
    }
    if statistics.misses > 0 {
        line("misses", format_count(statistics.misses));
    }
    if let Some(bytes) = report.sent_bytes_per_second() {
        line("sent", format!("{}/s", HumanBytes(bytes as u64)));
    }
    if let Some(bytes) = report.bytes_per_second() {
        line("received", format!("{}/s", HumanBytes(bytes as u64)));
    }
    let statuses: Vec<_> = statistics.statuses.all().collect();
    if !statuses.is_empty() {
        let counts = statuses.iter().map(|(status, count)| format!("{status}: {}", format_count(*count)));
        line("statuses", counts.collect::<Vec<_>>().join(", "));
    }
    line("errors", error_names(&statistics.errors));
    if statistics.errors_before.sum() > 0 {
        line("  before", format!("{} (loading and warm-up)", error_names(&statistics.errors_before)));
    }
    if let Some(refusal) = &statistics.first_refusal {
        line("  refused", format!("{refusal:?}"));
    }
    let redirect = &statistics.latencies.redirect;
    if !redirect.is_empty() {
        let (p50, max) = (format_micros(redirect.value_at_quantile(0.5)), format_micros(redirect.max()));
        let count = format_count(redirect.len());
        line("redirects", format!("{count}, latency p50 {p50}, max {max}"));
    }
    if let Some(busy) = report.busy {
        line("busy", format!("{:.0} % CPU on the busiest worker", busy * 100.0));
    }
    if let Some(server) = report.server {
        let (counted, written) = (format_count(server.counted), format_count(server.written));
        let differ = if server.differ() { ": MISMATCH" } else { "" };
        let unit = match load.redis {
            Some(_) if report.plan.counts_script_calls() => "script calls",
            Some(_) => "commands",
            None => "requests",
        };
        line("server", format!("counted {counted} {unit}, loadgen sent {written}{differ}"));
    }
    if let Some(writes) = report.writes {
        let (acknowledged, lost) = (format_count(writes.acknowledged), format_count(writes.lost));
        let unread = match writes.unread_keys {
            0 => String::new(),
            keys => format!("; {} keys could not be read", format_count(keys)),
        };
        line("writes", format!("{acknowledged} acknowledged, {lost} of them lost{unread}"));
    }
    if !load.check_values && load.redis.is_none() {
        line("checks", "values were not checked".to_owned());
    }
    let [_, _, p99, _, max] = Percentiles::of(&statistics.latencies.hiccup).formatted();
    let stalled = format_micros(statistics.stalled.as_micros() as u64);
    line("hiccups", format!("1 ms tick late by p99 {p99}, max {max}; stalled for {stalled} in total"));
    text.push('\n');
    latencies(report, &mut text);
    write_command_table(report, &mut text);
    text.push('\n');
    report.warnings().iter().for_each(|warning| _ = writeln!(text, "WARNING: {warning}"));
    text + &report.verdict.lines()
}

fn describe_load(report: &Report) -> String {
    let load = &report.plan.load;
    let rate = load.rate.map(|rate| format_rate(rate.per_second()));
    let pacing = match (rate, load.arrival) {
        (Some(rate), Arrival::Constant) => format!("{rate}/s"),
        (Some(rate), Arrival::Poisson) => format!("{rate}/s (Poisson arrivals)"),
        (None, _) => "closed loop".to_owned(),
    };
    if let Some(capture) = load.capture() {
        let pacing = capture.speed.map_or(pacing, |factor| format!("speed {factor}"));
        return format!("{pacing}, {}", describe_capture(capture));
    }
    let choice = match load.key_choice {
        KeyChoice::Uniform => String::new(),
        choice => format!(", {choice}"),
    };
    let Load { pipeline, key_size, value_sizes, .. } = load;
    let keys = format_count(load.keys);
    if let Protocol::Http(request) = &load.protocol {
        let (line, bytes) = request.summary(*key_size);
        return format!("{pacing}, pipeline {pipeline}, {line} ({bytes} bytes), {keys} keys{choice}");
    }
    let mix = [("get", load.mix.get), ("set", load.mix.set), ("del", load.mix.del)];
    let mix: Vec<_> = mix.iter().filter(|(_, weight)| *weight > 0).map(|(n, w)| format!("{n}={w}")).collect();
    let keys = format!("{keys} keys of {key_size} bytes{choice}, values of {value_sizes} bytes");
    let requests = load.redis.as_ref().map_or(mix.join(","), |redis| redis.names().join(", "));
    format!("{pacing}, pipeline {pipeline}, {requests}, {keys}")
}

fn connections(report: &Report) -> String {
    let Statistics { connections, connected, latencies, .. } = &report.statistics;
    let mut held = format_count(*connected);
    if connected != connections {
        held += &format!(" of {}", format_count(*connections));
    }
    let [p50, _, p99, _, max] = Percentiles::of(&latencies.connect).formatted();
    format!("{held}, connect time p50 {p50}, p99 {p99}, max {max}")
}

fn rate(report: &Report) -> String {
    let reached = format_rate(report.rate());
    match report.plan.load.rate {
        Some(offered) => format!("{reached}/s of {}/s offered", format_rate(offered.per_second())),
        None => format!("{reached}/s"),
    }
}

fn error_names(errors: &ErrorCounts) -> String {
    if errors.sum() == 0 {
        return "none".to_owned();
    }
    let kinds: Vec<_> =
        errors.named().map(|(name, count)| format!("{name} {}", format_count(count))).collect();
    kinds.join(", ")
}

fn latencies(report: &Report, text: &mut String) {
    let read_delay = match report.statistics.latencies.read_delay.max() {
        0 => "not known",
        _ => "received→read",
    };
    let [service, response, sent, read] = report.distributions().map(|(_, times)| Percentiles::of(times));
    // Each row fits in 80 columns.
    let mut row = |name: &str, values: [String; 7], meaning: &str| {
        let _ = write!(text, "{name:<10}");
        values.iter().for_each(|value| _ = write!(text, "{value:>8}"));
        let _ = writeln!(text, "{}{meaning}", if meaning.is_empty() { "" } else { " " });
    };
    row("time", Percentiles::HEADINGS.map(str::to_owned), "");
    row("service", service.formatted_all(), "sent→read");
    row("response", response.formatted_all(), "due→read");
    row("own delay", report.own_delay().formatted_all(), "from loadgen");
    row("send delay", sent.formatted_all(), "due→sent");
    row("read delay", read.formatted_all(), read_delay);
}

#[cfg(test)]
mod tests {
    use super::super::sample::sample_report;
    use super::*;

    #[test]
    fn the_table_ends_with_the_verdict() {
        let text = text_table(&sample_report());
        for part in [
            "target       resp://127.0.0.1:6379\n",
            "load         closed loop, pipeline 1, get=90,set=10, 100,000 keys of 16 bytes, values of 32 bytes\n",
            "requests     6 in 2.00 s\n",
            "rate         3/s\n",
            "errors       missing 2\n",
            "time          mean     p50     p90     p95     p99   p99.9     max\n",
            "service     200 µs  200 µs  300 µs  300 µs  300 µs  300 µs  300 µs sent→read\n",
            "own delay     6 µs    6 µs    6 µs    6 µs    6 µs    6 µs    6 µs from loadgen\n",
            "read delay    1 µs    1 µs    1 µs    1 µs    1 µs    1 µs    1 µs received→read\n",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(text.ends_with("\nVALID\n"), "{text}");
    }
}
