//! One round of the classic experiment. Several clients each put, get and delete their own keys, with one
//! request in flight. All clients start a phase together, and the phase ends when the last client finishes. The rate of a phase is
//! therefore the real combined throughput.

use crate::record::counted;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Instant;

/// The phases, in order.
pub(super) const PHASES: [&str; 3] = ["put", "get", "del"];
/// The number of deletes that each client sends first, to open its connections and warm the caches.
const WARM_UP: u32 = 1000;
/// The size of each client's key range.
const KEYS_EACH: usize = 100_000;

/// The results of a round.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Round {
    pub(super) clients: usize,
    /// In the order of [`PHASES`].
    pub(super) phases: [Phase; 3],
}

/// The results of one phase.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Phase {
    /// Operations of all clients.
    pub(super) operations: u64,
    /// The time from the start command until the last client finished.
    pub(super) seconds: f64,
    /// The mean latency of an operation, averaged over the clients.
    pub(super) average_ms: f64,
}

impl Phase {
    pub(super) fn rate(&self) -> f64 {
        self.operations as f64 / self.seconds
    }
}

/// A `dht client` with its pipes.
struct Client {
    child: Child,
    lines: BufReader<ChildStdout>,
    input: ChildStdin,
    first: usize,
}

impl Round {
    /// Runs a round. Each command starts one `dht client`.
    pub(super) fn run(commands: Vec<Command>, count: u32) -> Result<Self, String> {
        let clients = commands.len();
        let mut all = Vec::new();
        for (command, number) in commands.into_iter().zip(1..) {
            all.push(Client::start(command, number * KEYS_EACH)?);
        }
        run_phase(&mut all, "del", WARM_UP.min(count))?;
        let mut phases = [Phase::default(); 3];
        for (phase, verb) in phases.iter_mut().zip(PHASES) {
            *phase = run_phase(&mut all, verb, count)?;
        }
        for client in all {
            client.end()?;
        }
        Ok(Self { clients, phases })
    }

    /// Formats the round as a progress line.
    pub(super) fn line(&self) -> String {
        let phases = PHASES.iter().zip(&self.phases);
        let summaries =
            phases.map(|(verb, phase)| format!("{verb} {:.0}/s at {:.3} ms", phase.rate(), phase.average_ms));
        format!("{}: {}", counted(self.clients, "client"), summaries.collect::<Vec<_>>().join(", "))
    }
}

/// Runs one phase on all clients.
fn run_phase(clients: &mut [Client], verb: &str, count: u32) -> Result<Phase, String> {
    let began = Instant::now();
    for client in clients.iter_mut() {
        client.start_phase(verb, count)?;
    }
    let mut phase = Phase::default();
    for client in clients.iter_mut() {
        let (operations, average_ms) = client.read_result(verb)?;
        phase.operations += operations;
        phase.average_ms += average_ms;
    }
    phase.seconds = began.elapsed().as_secs_f64();
    phase.average_ms /= clients.len() as f64;
    Ok(phase)
}

impl Client {
    fn start(mut command: Command, first: usize) -> Result<Self, String> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("cannot start a client: {error}"))?;
        let input = child.stdin.take().expect("the client's standard streams should be piped");
        let lines =
            BufReader::new(child.stdout.take().expect("the client's standard streams should be piped"));
        Ok(Self { child, lines, input, first })
    }

    fn start_phase(&mut self, verb: &str, count: u32) -> Result<(), String> {
        let line = format!("benchmark {verb} {} {count}\n", self.first);
        self.input.write_all(line.as_bytes()).map_err(|error| format!("cannot write to a client: {error}"))
    }

    fn read_result(&mut self, verb: &str) -> Result<(u64, f64), String> {
        let mut line = String::new();
        match self.lines.read_line(&mut line) {
            Ok(count) if count > 0 => parse(line.trim_end(), verb),
            _ => Err("a client exited early; see its output above".to_owned()),
        }
    }

    fn end(self) -> Result<(), String> {
        let Self { mut child, input, .. } = self;
        drop(input);
        match child.wait() {
            Ok(status) if status.success() => Ok(()),
            other => Err(format!("a client ended with {other:?}")),
        }
    }
}

/// Parses the operation count and mean latency from a client's result line. The line normally has three fields. An additional field reports
/// a problem, and makes this function fail. The only exception is the count of deletes that found no key, because the warm-up deletes keys
/// that do not exist.
fn parse(line: &str, verb: &str) -> Result<(u64, f64), String> {
    let wrong = || format!("unexpected output from a client: {line}");
    let rest = line.strip_prefix(verb).and_then(|rest| rest.strip_prefix(": ")).ok_or_else(wrong)?;
    let parts: Vec<&str> = rest.split(", ").collect();
    let may_be_none = |more: &&str| verb == "del" && more.ends_with(" answered NONE");
    let ([first, average, _], more) = parts.split_first_chunk::<3>().ok_or_else(wrong)?;
    let operations = first.split(' ').next().and_then(|word| word.parse().ok());
    let average_ms = average.split(' ').next().and_then(|word| word.parse().ok());
    match (operations, average_ms) {
        (Some(operations), Some(average_ms)) if more.iter().all(may_be_none) => Ok((operations, average_ms)),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_line_is_parsed_or_reported_as_an_error() {
        let line = "put: 100000 operations in 9.123 s, 0.0912 ms on average, 10961 operations/s";
        assert_eq!(parse(line, "put"), Ok((100_000, 0.0912)));
        assert!(parse(line, "get").is_err());
        let removed =
            "del: 5 operations in 0.001 s, 0.2000 ms on average, 5000 operations/s, 5 answered NONE";
        assert_eq!(parse(removed, "del"), Ok((5, 0.2)));
        let missed = removed.replace("del", "get");
        assert!(
            parse(&missed, "get").expect_err("missing values should be an error").contains("5 answered NONE")
        );
        let failed = format!("{line}, 3 failed, the first with \"FAILURE\"");
        assert!(parse(&failed, "put").is_err());
        let cut = format!("{line}, then a server was lost");
        assert!(
            parse(&cut, "put")
                .expect_err("an interrupted run should be an error")
                .contains("a server was lost")
        );
        assert!(parse(&format!("{removed}, then a server was lost"), "del").is_err());
        assert!(parse("", "put").is_err());
    }

    #[test]
    fn phase_rate_is_operations_per_second() {
        let phase = Phase { operations: 800, seconds: 0.5, average_ms: 4.0 };
        assert!((phase.rate() - 1600.0).abs() < 1e-9);
    }
}
