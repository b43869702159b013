//! Measures HTTP servers with wrk. The servers alternate, with a fresh process for each run.
//!
//! The servers are compared by the number of responses that they send per second of their own CPU time. The CPU time
//! covers the whole run including connection setup, because wrk does not report when its measurement begins.

use super::process::{Process, output, require};
use super::record;
use super::rounds::{alternate, median};
use crate::balancer::load::get;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// The size of a response body.
pub(super) const BYTES: usize = 1024;
/// wrk's timeout. A slower response counts as an error.
const RESPONSE_TIMEOUT: &str = "10s";
/// The estimated time to start a server, connect to it and stop it.
const OVERHEAD_SECONDS: f64 = 2.0;
/// A Lua script that prints a summary line, because wrk does not report p99.9 by itself.
const SCRIPT: &str = "done = function(summary, latency, requests)\n  local e = summary.errors\n  \
    io.write(string.format('FOUND %d %d %d %d %d %d\\n', summary.requests, summary.duration, \
    latency:percentile(50), latency:percentile(99), latency:percentile(99.9), \
    e.connect + e.read + e.write + e.status + e.timeout))\nend\n";

/// The settings for a series of runs.
pub(super) struct Runs<'a> {
    /// The connection counts to test.
    pub(super) connections: &'a [u64],
    pub(super) seconds: u64,
    pub(super) rounds: u32,
    /// The number of file descriptors that a program needs besides its connections.
    pub(super) spare_descriptors: u64,
    /// The directory for wrk's Lua script.
    pub(super) folder: &'a Path,
}

/// One sample per round, keyed by connection count and server.
pub(super) type Samples<T> = BTreeMap<(u64, T), Vec<Sample>>;

/// wrk's results, and the server's resource usage during the run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sample {
    pub(super) requests: u64,
    pub(super) rate: f64,
    /// p50, p99, p99.9.
    pub(super) latency_us: [f64; 3],
    /// The number of missing or unsuccessful responses. `errors` has wrk's description of them.
    pub(super) wrong: u64,
    pub(super) errors: String,
    pub(super) cpu_seconds: f64,
    /// Peak resident memory.
    pub(super) resident_kib: u64,
}

impl Runs<'_> {
    /// Measures every server at each connection count. `start` starts a server and returns its process, its address and
    /// the path to request.
    pub(super) fn measure<T: Copy + Ord + Display>(
        &self,
        all: &[T],
        remarks: &mut Vec<String>,
        start: impl Fn(T) -> Result<(Process, SocketAddr, &'static str), String>,
    ) -> Result<Samples<T>, String> {
        require("wrk", "wrk")?;
        record::write_all(self.folder, &[("found.lua", SCRIPT.to_owned())])?;
        let runs = self.connections.len() * all.len() * self.rounds as usize;
        let minutes = runs as f64 * (self.seconds as f64 + OVERHEAD_SECONDS) / 60.0;
        println!("{runs} runs of {} s, about {minutes:.1} minutes in all.", self.seconds);
        let mut samples = Samples::new();
        for &connections in self.connections {
            if connections + self.spare_descriptors > record::descriptors() {
                remarks.push(format!(
                    "Skipping {connections} connections: the open file limit is too low (ulimit -n)."
                ));
                continue;
            }
            for kind in alternate(all, self.rounds as usize) {
                let (server, at, path) = start(kind)?;
                let sample = self.ask(&server, &format!("http://{at}{path}"), connections)?;
                println!(
                    "{connections} connections, {kind}: {:.0} per CPU-second, {:.0}/s, p50 {:.0} µs, p99.9 {:.0} µs, {} failed",
                    sample.per_cpu_second(),
                    sample.rate,
                    sample.latency_us[0],
                    sample.latency_us[2],
                    sample.wrong
                );
                samples.entry((connections, kind)).or_default().push(sample);
            }
        }
        Ok(samples)
    }

    fn ask(&self, server: &Process, url: &str, connections: u64) -> Result<Sample, String> {
        let before = server.cpu_seconds()?;
        let words = format!("-t1 -c{connections} -d{}s --timeout {RESPONSE_TIMEOUT} -s", self.seconds);
        let script = self.folder.join("found.lua");
        let text = output(Command::new("wrk").args(words.split(' ')).arg(script).arg(url))?;
        let cpu_seconds = server.cpu_seconds()? - before;
        let sample = Sample::read(&text).ok_or_else(|| format!("unexpected output from wrk: {text}"))?;
        Ok(Sample { cpu_seconds, resident_kib: server.memory("VmHWM:")? >> 10, ..sample })
    }
}

impl Sample {
    /// Parses wrk's report and the summary line that the Lua script prints.
    pub(super) fn read(text: &str) -> Option<Self> {
        let line = text.lines().find_map(|line| line.strip_prefix("FOUND "))?;
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let [requests, duration_us, p50, p99, p999, wrong] = numbers[..] else { return None };
        let is_error = |line: &&str| line.starts_with("Socket errors:") || line.starts_with("Non-2xx or 3xx");
        let errors: Vec<&str> = text.lines().map(str::trim).filter(is_error).collect();
        Some(Self {
            requests,
            rate: requests as f64 * 1e6 / duration_us.max(1) as f64,
            latency_us: [p50, p99, p999].map(|took| took as f64),
            wrong,
            errors: errors.join("; "),
            ..Self::default()
        })
    }

    pub(super) fn per_cpu_second(&self) -> f64 {
        self.requests as f64 / self.cpu_seconds
    }
}

/// Returns the median responses per CPU-second, or NaN if there are no samples.
pub(super) fn cost<T: Copy + Ord>(samples: &Samples<T>, connections: u64, kind: T) -> f64 {
    median(samples.get(&(connections, kind)).into_iter().flatten().map(Sample::per_cpu_second))
}

/// Converts all samples to JSON. `name` is the JSON key for the server's name.
pub(super) fn json<T: Display>(samples: &Samples<T>, name: &str) -> Value {
    let sample_json = |(connections, kind): &(u64, T), sample: &Sample| {
        let [p50, p99, p999] = sample.latency_us;
        json!({
            name: kind.to_string(), "connections": connections, "requests": sample.requests, "rate": sample.rate,
            "p50_us": p50, "p99_us": p99, "p999_us": p999, "wrong": sample.wrong,
            "processor_seconds": sample.cpu_seconds,
            "requests_per_processor_second": sample.per_cpu_second(),
            "resident_kib_at_most": sample.resident_kib,
        })
    };
    samples.iter().flat_map(|(key, all)| all.iter().map(move |one| sample_json(key, one))).collect()
}

/// Checks that `path` returns a body of [`BYTES`] bytes.
pub(super) fn answers(at: SocketAddr, path: &str) -> Result<(), String> {
    let body = get(at, path)?;
    if body.len() == BYTES { Ok(()) } else { Err(format!("{body:?}")) }
}

/// Returns the first line of a program's version output, from stdout or stderr.
pub(super) fn version(program: &str) -> String {
    let output = Command::new(program).arg("-v").output();
    let printed = output.map(|output| [output.stdout, output.stderr].concat()).unwrap_or_default();
    let printed = String::from_utf8_lossy(&printed);
    let line = printed.lines().next().unwrap_or_default();
    line.split(" Copyright").next().unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrk_report_is_parsed() {
        let report = "Running 2s test\n  161802 requests in 2.00s, 177.76MB read\n  Socket errors: connect 0, read 3, \
                      write 0, timeout 0\n  Non-2xx or 3xx responses: 9\nFOUND 161802 2000000 580 1250 9000 12\n";
        let sample = Sample::read(report).expect("failed to parse wrk's report");
        assert_eq!((sample.requests, sample.rate, sample.wrong), (161_802, 80_901.0, 12));
        assert_eq!(sample.latency_us, [580.0, 1250.0, 9000.0]);
        let errors = "Socket errors: connect 0, read 3, write 0, timeout 0; Non-2xx or 3xx responses: 9";
        assert_eq!(sample.errors, errors);
        assert_eq!(Sample::read("FOUND 1 2\n"), None);
        assert_eq!(Sample::read("unable to connect to 127.0.0.1:1 Connection refused\n"), None);
    }
}
