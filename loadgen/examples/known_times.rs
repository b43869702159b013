//! A web server with known response times, for checking the accuracy of a load generator: `known_times [CORE]`.
//!
//! Of every hundred requests, 80 are answered after 10 ms, 13 after 20 ms, 6 after 40 ms, and one is never answered. If `CORE` is given,
//! the server is pinned to that CPU and spins instead of sleeping, because the wake-up latency would add to each response time.
//! `tests/loadgen/test_known_times.py` uses this server.

use machine::{ConnId, Context, Input, Instant, ListenerId, Listening, Service, TimerId};
use reactor::{ExitError, RuntimeConfig};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// Each pair is a cumulative percentage of requests and a delay in milliseconds. For example, `(93, 20)` means that 93 % of the requests
/// are answered after at most 20 ms.
const DELAYS: [(u64, u64); 3] = [(80, 10), (93, 20), (99, 40)];
const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

#[derive(Default)]
struct KnownTimes {
    requests: u64,
    /// One queue per delay, each with its own timer. Requests with the same delay are due in the order of arrival.
    due: [VecDeque<(Instant, ConnId)>; DELAYS.len()],
}

impl Service for KnownTimes {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([127, 0, 0, 1], 0)));
        Self::default()
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = ()>) {
        match event {
            Listening::Bound(address) => {
                println!("READY known_times http={address} pid={}", std::process::id())
            }
            Listening::Failed(why) => cx.fail(&why),
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        // Assume that each connection sends one request at a time, and that requests have no body.
        if !input.bytes().ends_with(b"\r\n\r\n") {
            return;
        }
        input.consume(input.bytes().len());
        if let Some(kind) = DELAYS.iter().position(|(upto, _)| self.requests % 100 < *upto) {
            let at = cx.now() + Duration::from_millis(DELAYS[kind].1);
            if self.due[kind].is_empty() {
                cx.set_timer_at(TimerId(kind as u64), at);
            }
            self.due[kind].push_back((at, conn));
        }
        self.requests += 1;
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        let queue = &mut self.due[timer.0 as usize];
        while let Some((_, conn)) = queue.pop_front_if(|(at, _)| *at <= cx.now()) {
            cx.write(conn, ANSWER);
        }
        cx.set_timer_at(timer, queue.front().map(|(at, _)| *at));
    }
}

fn main() -> Result<(), ExitError> {
    let core = std::env::args().nth(1).map(|word| word.parse::<usize>()).transpose();
    let core = core.map_err(|_| ExitError::misuse("usage: known_times [CORE]"))?;
    let mut config = RuntimeConfig::new("known_times", ());
    config.use_one_core(core.as_slice(), 0);
    config.pinned = core.is_some();
    config.spin = if core.is_some() { Duration::from_secs(1) } else { Duration::ZERO };
    reactor::run::<KnownTimes>(config).map(drop)
}
