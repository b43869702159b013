//! Transcripts are readable protocol tests that run against either a simulation or a real process. Each line gives
//! bytes to send, bytes to expect, or a directive:
//!
//! ```text
//! # a comment
//! > SET key value            sent; consecutive lines are sent together
//! < +OK                      expected, byte for byte
//! ~ +version *               expected, where * matches any text within the line
//! b> GET key                 sent on a connection named b, which opens on first use
//! b< $5
//! listener b 1               b connects to the second listener; must come before b is used
//! wait 10ms                  lets time pass: us, ms, s
//! quiet b 10ms               expects no bytes on b for this duration
//! finish b                   shuts down the write side (of the unnamed connection if no name is given)
//! leave b                    closes the connection with unread input, so the server sees a reset
//! ended b                    expects the end of the stream, with no further bytes
//! ends lf                    sets the line ending: `lf`, `crlf` (the default) or `nothing`
//! ```
//!
//! The escapes are `\r`, `\n`, `\t`, `\0`, `\\` and `\xHH`, and `\(1000)a` repeats `a` a thousand times. A lone `\` at
//! the end of a line suppresses the line ending. Any unexpected bytes left at the end of the file are a mismatch.

mod parse;
mod real;

pub use real::run_real;

use crate::server::Client;
use crate::simulation::Simulation;
use core::fmt;
use core::time::Duration;
use machine::{NodeId, Service};
use std::collections::BTreeMap;

/// How long to wait for unexpected bytes after the last step.
const AFTERWARDS: Duration = Duration::from_millis(50);

/// A parsed transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transcript {
    name: String,
    /// The steps, each with its line number and connection name.
    steps: Vec<(usize, String, Step)>,
}

/// The action for one line, or for consecutive lines that are sent together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Send(Vec<u8>),
    Expect(Vec<u8>),
    /// Expects bytes that match a pattern. The pattern is stored as the literal parts between its `*` wildcards.
    Like(Vec<Vec<u8>>),
    Listener(usize),
    Wait(Duration),
    Quiet(Duration),
    Finish,
    Ended,
    Leave,
}

/// A difference between a transcript and the received bytes, or a syntax error in the transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The transcript's name.
    pub name: String,
    /// The line number, starting at 1. It is 0 for a mismatch after the last line.
    pub line: usize,
    /// A description of the problem.
    pub what: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.name, self.line, self.what)
    }
}

impl std::error::Error for Mismatch {}

impl Transcript {
    /// Parses a transcript. `name` identifies it in error messages.
    pub fn parse(name: &str, text: &str) -> Result<Self, Mismatch> {
        parse::steps(text)
            .map(|steps| Self { name: name.to_owned(), steps })
            .map_err(|(line, what)| Mismatch { name: name.to_owned(), line, what })
    }

    fn run(&self, target: &mut impl Target) -> Result<(), Mismatch> {
        let mut connections: BTreeMap<String, Connection> = BTreeMap::new();
        for (line, name, step) in &self.steps {
            let connection = connections.entry(name.clone()).or_default();
            connection.run(step, target).map_err(|what| self.mismatch(*line, what))?;
        }
        target.wait(AFTERWARDS);
        for (name, connection) in &mut connections {
            connection.poll(target);
            if !connection.received.is_empty() {
                return Err(self.mismatch(
                    0,
                    format!("{name}: received unexpected bytes: {}", escaped(&connection.received)),
                ));
            }
        }
        Ok(())
    }

    fn mismatch(&self, line: usize, what: String) -> Mismatch {
        Mismatch { name: self.name.clone(), line, what }
    }
}

/// Runs a transcript against a simulated node.
pub fn run_world<S: Service>(
    transcript: &Transcript,
    simulation: &mut Simulation<S>,
    node: NodeId,
) -> Result<(), Mismatch> {
    transcript.run(&mut SimulatedTarget { simulation, node, clients: Vec::new() })
}

/// One connection of a transcript.
#[derive(Debug, Default)]
struct Connection {
    listener: usize,
    conn: Option<usize>,
    received: Vec<u8>,
    ended: bool,
}

/// The result of waiting for input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    Bytes,
    Ended,
    Nothing,
}

/// The target of a transcript, either a simulation or a real process.
pub(crate) trait Target {
    fn open(&mut self, listener: usize) -> Result<usize, String>;
    fn send(&mut self, conn: usize, bytes: &[u8]) -> Result<(), String>;
    fn finish(&mut self, conn: usize);
    /// Waits for input and then closes the connection without reading it.
    fn leave(&mut self, conn: usize) -> Result<(), String>;
    /// Waits up to `span` for more input. `None` selects the target's default timeout.
    fn read_more(&mut self, conn: usize, received: &mut Vec<u8>, span: Option<Duration>) -> ReadOutcome;
    fn wait(&mut self, span: Duration);
}

impl Connection {
    fn conn(&mut self, target: &mut impl Target) -> Result<usize, String> {
        let conn = self.conn.map_or_else(|| target.open(self.listener), Ok)?;
        self.conn = Some(conn);
        Ok(conn)
    }

    fn poll(&mut self, target: &mut impl Target) {
        if let Some(conn) = self.conn {
            while target.read_more(conn, &mut self.received, Some(Duration::from_micros(1)))
                == ReadOutcome::Bytes
            {}
        }
    }

    /// Waits for more input. Returns an error message if none arrives.
    fn wait_for(&mut self, target: &mut impl Target, expected: &str) -> Result<(), String> {
        let conn = self.conn(target)?;
        let why = match target.read_more(conn, &mut self.received, None) {
            ReadOutcome::Bytes => return Ok(()),
            ReadOutcome::Ended => "the stream ended",
            ReadOutcome::Nothing => "the wait timed out",
        };
        Err(format!("expected {expected}, received {}, then {why}", escaped(&self.received)))
    }

    fn expect(&mut self, target: &mut impl Target, bytes: &[u8]) -> Result<(), String> {
        let mut rest = bytes;
        loop {
            let both = rest.len().min(self.received.len());
            if rest[..both] != self.received[..both] {
                return Err(format!("expected {}, received {}", escaped(rest), escaped(&self.received)));
            }
            self.received.drain(..both);
            rest = &rest[both..];
            if rest.is_empty() {
                return Ok(());
            }
            self.wait_for(target, &escaped(rest))?;
        }
    }

    fn expect_like(&mut self, target: &mut impl Target, parts: &[Vec<u8>]) -> Result<(), String> {
        let pattern = || parts.iter().map(|part| escaped(part)).collect::<Vec<_>>().join("*");
        // If the pattern ends with a line ending, wait for a complete line. Otherwise, wait until the input matches the
        // pattern.
        let is_line = parts.last().is_some_and(|last| last.ends_with(b"\n"));
        let end = loop {
            match self.received.iter().position(|byte| *byte == b'\n').filter(|_| is_line) {
                Some(end) => break end + 1,
                None if !is_line && matches_pattern(parts, &self.received) => break self.received.len(),
                None => self.wait_for(target, &pattern())?,
            }
        };
        if !matches_pattern(parts, &self.received[..end]) {
            return Err(format!("expected {}, received {}", pattern(), escaped(&self.received[..end])));
        }
        self.received.drain(..end);
        Ok(())
    }

    fn expect_nothing(&self, expected: &str) -> Result<(), String> {
        if self.received.is_empty() {
            return Ok(());
        }
        Err(format!("expected {expected}, received {}", escaped(&self.received)))
    }

    fn run(&mut self, step: &Step, target: &mut impl Target) -> Result<(), String> {
        match step {
            Step::Wait(span) => target.wait(*span),
            Step::Send(bytes) => {
                let conn = self.conn(target)?;
                target.send(conn, bytes)?;
            }
            Step::Expect(bytes) => self.expect(target, bytes)?,
            Step::Like(parts) => self.expect_like(target, parts)?,
            Step::Listener(nth) => self.listener = *nth,
            Step::Quiet(span) => {
                target.wait(*span);
                self.poll(target);
                self.expect_nothing("nothing")?;
            }
            Step::Finish => {
                let conn = self.conn(target)?;
                target.finish(conn);
            }
            Step::Leave => {
                let conn = self.conn(target)?;
                self.conn = None;
                self.received.clear();
                target.leave(conn)?;
            }
            Step::Ended => {
                let conn = self.conn(target)?;
                while !self.ended {
                    match target.read_more(conn, &mut self.received, None) {
                        ReadOutcome::Ended => self.ended = true,
                        ReadOutcome::Bytes => {}
                        ReadOutcome::Nothing => {
                            return Err("timed out waiting for the end of the stream".to_owned());
                        }
                    }
                }
                self.expect_nothing("the end of the stream")?;
            }
        }
        Ok(())
    }
}

/// Returns whether the line contains the parts in order, starting with the first part and ending with the last.
fn matches_pattern(parts: &[Vec<u8>], line: &[u8]) -> bool {
    let [first, middle @ .., last] = parts else {
        return parts.first().is_some_and(|only| only == line);
    };
    let Some(mut rest) = line.strip_prefix(&first[..]) else { return false };
    for part in middle {
        if part.is_empty() {
            continue;
        }
        let Some(at) = rest.windows(part.len()).position(|window| window == &part[..]) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// Formats bytes as an escaped string for error messages, truncating long input.
fn escaped(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 400;
    let head = &bytes[..bytes.len().min(SHOWN_MAX)];
    let suffix = if bytes.len() > SHOWN_MAX { format!("... ({} bytes)", bytes.len()) } else { String::new() };
    format!("\"{}\"{suffix}", head.escape_ascii())
}

struct SimulatedTarget<'a, S: Service> {
    simulation: &'a mut Simulation<S>,
    node: NodeId,
    clients: Vec<Client>,
}

impl<S: Service> Target for SimulatedTarget<'_, S> {
    fn open(&mut self, listener: usize) -> Result<usize, String> {
        self.clients.push(self.simulation.connect(self.node, listener));
        Ok(self.clients.len() - 1)
    }

    fn send(&mut self, conn: usize, bytes: &[u8]) -> Result<(), String> {
        self.simulation.send(self.clients[conn], bytes);
        Ok(())
    }

    fn finish(&mut self, conn: usize) {
        self.simulation.finish(self.clients[conn]);
    }

    fn leave(&mut self, conn: usize) -> Result<(), String> {
        let (client, patience) = (self.clients[conn], self.simulation.patience());
        if !self.simulation.run_within(patience, |simulation| !simulation.received(client).is_empty()) {
            return Err("`leave` needs unread input, but none arrived".to_owned());
        }
        self.simulation.reset(client);
        Ok(())
    }

    fn read_more(&mut self, conn: usize, received: &mut Vec<u8>, span: Option<Duration>) -> ReadOutcome {
        let client = self.clients[conn];
        let span = span.unwrap_or_else(|| self.simulation.patience());
        self.simulation.run_within(span, |simulation| {
            !simulation.received(client).is_empty() || simulation.is_closed(client)
        });
        let bytes = self.simulation.take_received(client);
        received.extend_from_slice(&bytes);
        match (bytes.is_empty(), self.simulation.is_closed(client)) {
            (false, _) => ReadOutcome::Bytes,
            (true, true) => ReadOutcome::Ended,
            (true, false) => ReadOutcome::Nothing,
        }
    }

    fn wait(&mut self, span: Duration) {
        self.simulation.run_for(span);
    }
}
