//! The load generator, which runs on its own cores. It alternates between bursts, in which all connections send requests, and quiet periods
//! with only occasional requests. It measures the latency of each response.

use crate::server::{FRAME, KINDS, TIMER};
use machine::{Address, ConnId, Context, Dial, DisconnectReason, Input, Opened, Rng, Service, TimerId};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// During a burst, each connection sends about one request in this period.
const BURST_PERIOD_MS: u64 = 1000;
/// The lengths of a burst and of the quiet period after it.
const BURST: Duration = Duration::from_secs(3);
const SILENT: Duration = Duration::from_secs(2);
/// During a quiet period, each core pauses up to this long between requests.
const PAUSE_MAX_MS: u64 = 300;
const TICK: TimerId = TimerId(0);
const TICK_PERIOD: Duration = Duration::from_millis(2);
/// The maximum number of concurrent dials per core.
const DIALS: usize = 64;
/// How long to wait for outstanding responses at the end.
const LAST: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "only `Debug` reads some fields, when the test reports a slow response")]
pub(crate) struct Slow {
    pub(crate) kind: char,
    pub(crate) asked: Instant,
    pub(crate) answered: Instant,
    pub(crate) took: Duration,
}

#[derive(Default)]
pub(crate) struct Results {
    pub(crate) answers: u64,
    pub(crate) failures: u64,
    pub(crate) unanswered: usize,
    pub(crate) slow: Vec<Slow>,
    longest: BTreeMap<u8, Duration>,
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} responses, {} slower than {:?}; maximum latencies",
            self.answers,
            self.slow.len(),
            crate::SLOW
        )?;
        let names = [
            (b'E', "immediate"),
            (b'H', "via another core"),
            (b'T', "after a timer"),
            (b'L', "after the log"),
        ];
        names.iter().try_for_each(|(kind, name)| {
            let longest = self.longest.get(kind).copied().unwrap_or_default();
            write!(f, ", {name} {:.1} ms", longest.as_secs_f64() * 1e3)
        })
    }
}

#[derive(Clone)]
struct Config {
    at: SocketAddr,
    connections: usize,
    span: Duration,
}

struct Client {
    config: Config,
    /// The number of connections that this core opens.
    own: usize,
    rng: Rng,
    dialling: usize,
    open: Vec<ConnId>,
    waiting: BTreeMap<ConnId, (u8, Instant)>,
    credit: f64,
    began: Option<machine::Instant>,
    results: Results,
}

impl Client {
    fn dial_more(&mut self, cx: &mut impl Context<Message = ()>) {
        while self.dialling < DIALS && self.open.len() + self.dialling < self.own {
            self.dialling += 1;
            let by = cx.now() + Duration::from_secs(10);
            cx.dial(Dial { to: Address::Ip(self.config.at), from: None, tls: None, by });
        }
    }

    fn send_request(&mut self, cx: &mut impl Context<Message = ()>) {
        let Some(&conn) = self.rng.pick(&self.open) else { return };
        if self.waiting.contains_key(&conn) {
            return;
        }
        let kind = *self.rng.pick(&KINDS).expect("`KINDS` is not empty");
        let mut frame = [kind; FRAME];
        frame[8..].copy_from_slice(&conn.to_bits().to_le_bytes());
        self.waiting.insert(conn, (kind, Instant::now()));
        cx.write(conn, &frame);
    }

    fn tick(&mut self, since: Duration, cx: &mut impl Context<Message = ()>) {
        let cycle = BURST + SILENT;
        let phase = Duration::from_nanos((since.as_nanos() % cycle.as_nanos()) as u64);
        if phase < BURST {
            self.credit +=
                self.open.len() as f64 * TICK_PERIOD.as_secs_f64() * 1000.0 / BURST_PERIOD_MS as f64;
            while self.credit >= 1.0 {
                self.credit -= 1.0;
                self.send_request(cx);
            }
            cx.set_timer(TICK, TICK_PERIOD);
        } else {
            // Send a single request, so that no other request wakes the server and hides a lost wake-up.
            self.send_request(cx);
            cx.set_timer(TICK, Duration::from_millis(self.rng.between(1, PAUSE_MAX_MS)));
        }
    }
}

impl Service for Client {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        let (cores, core) = (usize::from(cx.shard().cores), cx.core().index());
        Self {
            config: config.clone(),
            own: config.connections / cores + usize::from(core < config.connections % cores),
            rng: cx.seed().stream("ask"),
            dialling: 0,
            open: Vec::new(),
            waiting: BTreeMap::new(),
            credit: 0.0,
            began: None,
            results: Results::default(),
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        self.dial_more(cx);
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        self.dialling -= 1;
        self.open.push(conn);
        if self.open.len() == self.own {
            self.began = Some(cx.now());
            cx.set_timer(TICK, TICK_PERIOD);
        }
        self.dial_more(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, _: &mut impl Context<Message = ()>) {
        let Some(frame) = input.bytes().first_chunk::<FRAME>() else { return input.require(FRAME) };
        input.consume(FRAME);
        let Some((kind, asked)) = self.waiting.remove(&conn) else {
            self.results.failures += 1;
            return;
        };
        if frame[0] != kind || frame[8..] != conn.to_bits().to_le_bytes() {
            self.results.failures += 1;
        }
        let answered = Instant::now();
        let meant = if kind == b'T' { TIMER } else { Duration::ZERO };
        let took = (answered - asked).saturating_sub(meant);
        self.results.answers += 1;
        let longest = self.results.longest.entry(kind).or_default();
        *longest = took.max(*longest);
        if took > crate::SLOW {
            self.results.slow.push(Slow { kind: char::from(kind), asked, answered, took });
        }
    }

    fn on_read_closed(&mut self, _: ConnId, _: &mut impl Context<Message = ()>) {
        self.results.failures += 1;
    }

    fn on_close(&mut self, _: ConnId, _: DisconnectReason, _: &mut impl Context<Message = ()>) {
        self.results.failures += 1;
    }

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = ()>) {
        let since = cx.now().since(self.began.expect("the timer starts after `began` is set"));
        if since < self.config.span {
            return self.tick(since, cx);
        }
        if self.waiting.is_empty() || since > self.config.span + LAST {
            self.results.unanswered = self.waiting.len();
            cx.shutdown_complete();
        } else {
            cx.set_timer(TICK, TICK_PERIOD);
        }
    }
}

/// Sends requests over `connections` connections for `span`.
pub(crate) fn run(at: SocketAddr, connections: usize, span: Duration) -> Results {
    let config = reactor::RuntimeConfig::new("client", Config { at, connections, span });
    let mut sum = Results::default();
    for client in reactor::run::<Client>(config).expect("the client failed to run") {
        sum.answers += client.results.answers;
        sum.failures += client.results.failures;
        sum.unanswered += client.results.unanswered;
        sum.slow.extend(client.results.slow);
        for (kind, longest) in client.results.longest {
            let known = sum.longest.entry(kind).or_default();
            *known = longest.max(*known);
        }
    }
    sum
}
