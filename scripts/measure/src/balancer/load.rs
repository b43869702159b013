//! Generates HTTP load at a fixed rate over several connections, and collects the results.
//!
//! Latency is measured from when a request was due, not from when it was sent. A slow response therefore also increases
//! the latency of the requests that had to wait behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const REQUEST: &[u8] = b"GET /home HTTP/1.1\r\nHost: test\r\n\r\n";

/// A request fails if its response takes longer than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of failure messages that are kept.
const FAILURES_SHOWN: usize = 5;

/// The time of each replica's first response, by replica ID.
type FirstAnswers = Arc<Mutex<BTreeMap<u64, Instant>>>;

/// The results of a load run.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) failed: u64,
    pub(super) failures: Vec<String>,
    /// The latencies in microseconds. [`Load::stop`] sorts them.
    pub(super) latencies: Vec<u32>,
}

/// A running load.
pub(super) struct Load {
    stop: Arc<AtomicBool>,
    first_answers: FirstAnswers,
    clients: Vec<JoinHandle<Totals>>,
}

impl Load {
    /// Starts one client thread per connection.
    pub(super) fn start(at: SocketAddr, rate: u32, connections: u32) -> Self {
        let (stop, first_answers) = (Arc::new(AtomicBool::new(false)), FirstAnswers::default());
        let begun = Instant::now() + Duration::from_millis(20);
        let interval = Duration::from_secs_f64(f64::from(connections) / f64::from(rate));
        let clients = (0..connections)
            .map(|number| {
                let (stop, first_answers) = (stop.clone(), first_answers.clone());
                let first = begun + interval * number / connections;
                std::thread::spawn(move || {
                    Client { at, conn: None, first_answers, known: BTreeSet::new() }
                        .ask(first, interval, &stop)
                })
            })
            .collect();
        Self { stop, first_answers, clients }
    }

    /// Returns the time of the first response from any replica whose ID is at least `number`.
    pub(super) fn first_answer(&self, number: u64) -> Option<Instant> {
        let first_answers = self.first_answers.lock().unwrap_or_else(PoisonError::into_inner);
        first_answers.range(number..).map(|(_, at)| *at).min()
    }

    /// Stops the load and returns its results.
    pub(super) fn stop(self) -> Totals {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Totals::default();
        for client in self.clients {
            let one = client.join().unwrap_or_default();
            all.failed += one.failed;
            all.failures.extend(one.failures);
            all.latencies.extend(one.latencies);
        }
        all.failures.truncate(FAILURES_SHOWN);
        all.latencies.sort_unstable();
        all
    }
}

struct Client {
    at: SocketAddr,
    conn: Option<TcpStream>,
    first_answers: FirstAnswers,
    /// The IDs of the replicas that have already responded to this client.
    known: BTreeSet<u64>,
}

impl Client {
    fn ask(mut self, first: Instant, interval: Duration, stop: &AtomicBool) -> Totals {
        let (mut totals, mut due) = (Totals::default(), first);
        while !stop.load(Ordering::Relaxed) {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            match self.once() {
                Ok(number) => self.note_answer(number),
                Err(why) => {
                    self.conn = None;
                    totals.failed += 1;
                    totals.failures.push(why);
                    totals.failures.truncate(FAILURES_SHOWN);
                }
            }
            totals.latencies.push(u32::try_from(due.elapsed().as_micros()).unwrap_or(u32::MAX));
            due += interval;
        }
        totals
    }

    fn note_answer(&mut self, number: u64) {
        if self.known.insert(number) {
            let mut first_answers = self.first_answers.lock().unwrap_or_else(PoisonError::into_inner);
            first_answers.entry(number).or_insert_with(Instant::now);
        }
    }

    /// Sends one request and returns the ID of the replica that responded.
    fn once(&mut self) -> Result<u64, String> {
        let at = self.at;
        let conn = match &mut self.conn {
            Some(conn) => conn,
            none => none.insert(connected(at)?),
        };
        let response = ask(conn, REQUEST).map_err(|error| error.to_string())?;
        number(&response).ok_or(response)
    }
}

/// Opens a connection with `TCP_NODELAY` and a read timeout.
pub(crate) fn connected(at: SocketAddr) -> Result<TcpStream, String> {
    let describe = |error| format!("cannot connect to {at}: {error}");
    let conn = TcpStream::connect(at).map_err(describe)?;
    conn.set_nodelay(true).and_then(|()| conn.set_read_timeout(Some(RESPONSE_TIMEOUT))).map_err(describe)?;
    Ok(conn)
}

/// Sends the request.
pub(super) fn send(conn: &mut TcpStream) -> io::Result<()> {
    conn.write_all(REQUEST)
}

/// Sends a request and reads its answer.
pub(crate) fn ask(conn: &mut TcpStream, request: &[u8]) -> io::Result<String> {
    conn.write_all(request)?;
    answer(conn)
}

/// Reads one response, which must have a Content-Length, and returns its head and body.
pub(super) fn answer(conn: &mut TcpStream) -> io::Result<String> {
    let (mut response, mut part) = (Vec::new(), [0; 4096]);
    loop {
        if let Some(length) = response_length(&response)
            && response.len() >= length
        {
            return Ok(String::from_utf8_lossy(&response).into_owned());
        }
        match conn.read(&mut part)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => response.extend_from_slice(&part[..count]),
        }
    }
}

/// Returns the total length of a response once its head is complete.
fn response_length(response: &[u8]) -> Option<usize> {
    let head = response.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
    let text = std::str::from_utf8(&response[..head]).ok()?.to_ascii_lowercase();
    let length = text.lines().find_map(|line| line.strip_prefix("content-length:"))?;
    Some(head + length.trim().parse::<usize>().ok()?)
}

/// Extracts the replica ID from a successful response.
pub(super) fn number(response: &str) -> Option<u64> {
    let body = response.strip_prefix("HTTP/1.1 200 ")?.split_once("\r\n\r\n")?.1;
    body.split_once("Hello from Server: ")?.1.split('"').next()?.parse().ok()
}

/// Sends a GET and returns the response body.
pub(crate) fn get(at: SocketAddr, path: &str) -> Result<String, String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    let (mut conn, mut response) = (connected(at)?, String::new());
    let read = conn.write_all(request.as_bytes()).and_then(|()| conn.read_to_string(&mut response));
    read.map_err(|error| format!("{at}{path}: {error}"))?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200 ") => Ok(body.to_owned()),
        _ => Err(format!("{at}{path}: {response:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_replica_id_and_response_length() {
        let response = "HTTP/1.1 200 OK\r\nContent-Length: 57\r\n\r\n\
            {\"message\":\"Hello from Server: 12\",\"status\":\"successful\"}\n";
        assert_eq!(number(response), Some(12));
        assert_eq!(
            response_length(response.as_bytes()),
            Some(response.find("\r\n\r\n").unwrap_or(0) + 4 + 57)
        );
        assert_eq!(response_length(&response.as_bytes()[..20]), None);
        assert_eq!(number("HTTP/1.1 502 Bad Gateway\r\n\r\n{\"message\":\"Hello from Server: 12\"}"), None);
    }
}
