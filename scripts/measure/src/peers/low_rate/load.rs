//! Clients for low request rates. Each client blocks on its own connection and follows a precomputed schedule.
//!
//! Only delays caused by the server should count. A sleeping client wakes about 60 µs late, which is as long as a
//! response takes. Latency is therefore measured from when a request was sent, not from when it was due. If a request
//! had to wait for the previous response, the server caused that wait, so the wait is added to the latency.

use super::super::resp;
use super::super::rng::Rng;
use crate::balancer::load;
use std::net::TcpStream;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

/// A client skips its remaining requests if the last request of its schedule is overdue by more than this time.
const LATE_MAX: Duration = Duration::from_secs(2);

/// One client.
pub(super) struct Client {
    pub(super) connection: Connection,
    /// Encoded requests, which are sent in rotation.
    pub(super) requests: Vec<Vec<u8>>,
}

/// A connection and its protocol.
pub(super) enum Connection {
    Resp(resp::Client),
    Http(TcpStream),
}

impl Client {
    /// Sends the request at index `turn`, modulo the number of requests, and reads the complete response.
    pub(super) fn ask(&mut self, turn: usize) -> Result<(), String> {
        let request = &self.requests[turn % self.requests.len()];
        match &mut self.connection {
            Connection::Resp(client) => {
                client.push_encoded(request);
                client.send()?;
                match client.reply()? {
                    resp::Reply::Bulk(_) => Ok(()),
                    other => Err(format!("unexpected reply to GET: {other:?}")),
                }
            }
            Connection::Http(stream) => {
                let response = load::ask(stream, request).map_err(|error| format!("no response: {error}"))?;
                if response.starts_with("HTTP/1.1 200 ") { Ok(()) } else { Err(format!("{response:?}")) }
            }
        }
    }

    /// Sends a request at each offset from `start`, and returns the latencies in microseconds. If a request is skipped because
    /// the server is too slow, its latency is the time from when it was due until it was skipped.
    fn ask_at(&mut self, start: Instant, moments: &[Duration]) -> Result<Vec<f64>, String> {
        let mut free = start;
        let mut took = Vec::with_capacity(moments.len());
        let end = start + moments.last().copied().unwrap_or_default() + LATE_MAX;
        for (turn, moment) in moments.iter().enumerate() {
            let due = start + *moment;
            if free > end {
                took.push((free - due).as_secs_f64() * 1e6);
                continue;
            }
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let sent = Instant::now();
            self.ask(turn)?;
            let answered = Instant::now();
            took.push(waited(due, free, sent, answered).as_secs_f64() * 1e6);
            free = answered;
        }
        Ok(took)
    }
}

/// Returns the delay caused by the server: this response's latency plus any wait for the previous response. `free` is the time at which the
/// previous response arrived.
fn waited(due: Instant, free: Instant, sent: Instant, answered: Instant) -> Duration {
    answered - sent + free.saturating_duration_since(due)
}

/// Runs each client's schedule in its own thread, and returns all latencies in microseconds.
pub(super) fn ask_all(
    clients: &mut [Client],
    start: Instant,
    schedule: &[Vec<Duration>],
) -> Result<Vec<f64>, String> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = clients
            .iter_mut()
            .zip(schedule)
            .filter(|(_, moments)| !moments.is_empty())
            .map(|(client, moments)| scope.spawn(move || client.ask_at(start, moments)))
            .collect();
        threads.into_iter().map(joined).collect::<Result<Vec<_>, _>>().map(|each| each.concat())
    })
}

/// Joins a load thread and returns its latencies.
pub(super) fn joined(thread: ScopedJoinHandle<'_, Result<Vec<f64>, String>>) -> Result<Vec<f64>, String> {
    thread.join().map_err(|_| "a load thread failed".to_owned())?
}

/// Returns each client's send times. Every request gets a uniformly random time and client, which models independent
/// users (a Poisson process conditioned on its count).
pub(super) fn schedule(
    requests: usize,
    clients: usize,
    within: Duration,
    rng: &mut Rng,
) -> Vec<Vec<Duration>> {
    let mut moments = vec![Vec::new(); clients];
    for _ in 0..requests {
        let client = rng.below(clients);
        moments[client].push(within.mul_f64(rng.share()));
    }
    moments.iter_mut().for_each(|moments| moments.sort());
    moments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_is_complete_sorted_and_deterministic() {
        let within = Duration::from_secs(2);
        let draw = |seed| schedule(300, 10, within, &mut Rng::new(seed));
        let drawn = draw(1);
        assert_eq!((drawn.len(), drawn.iter().map(Vec::len).sum()), (10, 300));
        assert!(drawn.iter().all(|moments| !moments.is_empty() && moments.is_sorted()));
        assert!(drawn.iter().flatten().all(|moment| *moment < within));
        assert_eq!(drawn, draw(1));
        assert_ne!(drawn, draw(2));
    }

    #[test]
    fn latency_excludes_client_delay_and_includes_the_wait_for_the_previous_response() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let ms = Duration::from_millis;
        assert_eq!(
            waited(at(10), at(5), at(11), at(13)),
            ms(2),
            "a late wake-up of the client should not count"
        );
        assert_eq!(
            waited(at(10), at(25), at(25), at(27)),
            ms(17),
            "the wait for the previous response should count"
        );
    }
}
