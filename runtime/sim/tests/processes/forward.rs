//! A TCP forwarder, which exercises all flow control guarantees: backpressure in both directions at once, half-closes,
//! failed dials, and bounded memory when either side stalls.

use crate::real::{DEADLINE, Server};
use crate::trial;
use libtest_mimic::Trial;
use machine::{
    Address, ConnId, Context, Dial, DisconnectReason, Input, Instant, Metrics, NodeId, Opened, Service,
};
use sim::{Client, Counts, Faults, Limits, Say, Server as Script, Setup, Simulation, for_seeds};
use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// The listen address and the forwarding target.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) listen: SocketAddr,
    pub(crate) to: SocketAddr,
}

/// Maps each connection to the one that its input is forwarded to.
pub(crate) struct Forward {
    to: SocketAddr,
    other: BTreeMap<ConnId, ConnId>,
}

impl Service for Forward {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(config.listen);
        Self { to: config.to, other: BTreeMap::new() }
    }

    fn on_open(&mut self, conn: ConnId, how: Opened, cx: &mut impl Context<Message = ()>) {
        if matches!(how, Opened::Accepted { .. }) {
            let by = cx.now() + Duration::from_secs(10);
            let other = cx.dial(Dial { to: Address::Ip(self.to), from: None, tls: None, by });
            self.other.insert(conn, other);
            self.other.insert(other, conn);
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        let Some(&other) = self.other.get(&conn) else { return };
        cx.write(other, input.bytes());
        input.consume(input.bytes().len());
        if cx.writable_bytes(other) == 0 {
            cx.pause(conn);
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if let Some(&other) = self.other.get(&conn) {
            cx.resume(other);
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if let Some(&other) = self.other.get(&conn) {
            cx.close_write(other);
        }
    }

    fn on_close(&mut self, conn: ConnId, why: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        let Some(other) = self.other.remove(&conn) else { return };
        self.other.remove(&other);
        match why {
            DisconnectReason::Closed => cx.close(other),
            _ => cx.abort(other),
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("connections", "open connections", self.other.len() as i64);
    }
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("simulated::forward::both_ways_at_once".to_owned(), both_ways_simulated),
        trial("simulated::forward::refused".to_owned(), refused_simulated),
        trial("real::forward::both_ways_at_once".to_owned(), both_ways_real),
        trial("real::forward::halves_either_way".to_owned(), halves_real),
        trial("real::forward::refused".to_owned(), refused_real),
    ]
}

/// Returns bytes in which a shift, swap or loss is easy to detect. The pattern repeats after a prime number of bytes,
/// so its period matches no buffer size.
fn pattern(count: usize) -> Vec<u8> {
    const PERIOD: u64 = 65_521;
    (0..count as u64).map(|at| ((at % PERIOD).wrapping_mul(0x9e37_79b9) >> 16) as u8).collect()
}

// Simulated tests.

fn at(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 9, 9, 9], port))
}

pub(crate) fn setup(faults: Faults) -> Setup<Config> {
    // If the forwarder respects backpressure, the output queued on a connection never exceeds the high watermark (256 KiB) plus twice
    // `READ_SLACK`: once for the read that crosses the watermark, and once for input that still arrives after `pause`. With that sum as the
    // limit, a forwarder that queues more loses its connection and fails the test.
    let limits = Limits { output_max: (256 << 10) + 2 * machine::READ_SLACK, ..Limits::default() };
    let listen = SocketAddr::from(([127, 0, 0, 1], 1));
    Setup { limits, ..Setup::new(Config { listen, to: at(2) }).faults(faults) }
}

/// The mock server behind the forwarder. It sends `bytes` bytes on each connection, and then shuts down its write side if `finishes` is
/// set.
struct Origin {
    bytes: usize,
    finishes: bool,
}

impl Script for Origin {
    fn on_open(&mut self, _: Client, reply: &mut Say) {
        reply.bytes(&pattern(self.bytes));
        if self.finishes {
            reply.finish();
        }
    }
    fn on_bytes(&mut self, _: Client, _: &mut Vec<u8>, _: &mut Say) {}
}

/// Runs one transfer in each direction, during which each side stalls for a while.
pub(crate) fn transfer(seed: u64, setup: Setup<Config>) -> Counts {
    let mut simulation = Simulation::<Forward>::new(seed, setup);
    let bytes = simulation.workload().between(1, 2 << 20) as usize;
    let finishes = simulation.workload().below(2) == 0;
    simulation.serve_at(at(2), Origin { bytes, finishes });
    let client = simulation.connect(NodeId(0), 0);
    simulation.send(client, pattern(bytes));
    simulation.finish(client);
    simulation.run_until(|simulation| !simulation.served().is_empty() || simulation.is_closed(client));
    let origin = simulation.served()[0];
    for stalls in [client, origin] {
        let until = Duration::from_micros(simulation.workload().between(1, 20_000));
        simulation.stall(stalls);
        simulation.run_for(until);
        simulation.unstall(stalls);
    }
    let gone = |simulation: &Simulation<Forward>| {
        [client, origin].iter().all(|end| simulation.disconnected(*end) == Some(DisconnectReason::Closed))
    };
    simulation.run_until(gone);
    let expected = pattern(bytes);
    for end in [client, origin] {
        assert!(
            simulation.received(end) == expected,
            "the received data differs from the {bytes} bytes sent"
        );
    }
    simulation.run_for(Duration::from_secs(2));
    assert_eq!(simulation.metrics(NodeId(0)).number("connections"), 0, "some connections were not released");
    simulation.counts().clone()
}

fn both_ways_simulated() {
    let mut counts = Counts::new();
    for_seeds(20, |seed| counts.add(&transfer(seed, setup(Faults::none()))));
    for_seeds(20, |seed| counts.add(&transfer(seed, setup(Faults::rough()))));
    counts.assert_all(&["on_room", "on_end half", "on_end closed", "fault: slack after a pause"]);
}

fn refused_simulated() {
    for_seeds(50, |seed| {
        let mut simulation = Simulation::<Forward>::new(seed, setup(Faults::rough()));
        let client = simulation.connect(NodeId(0), 0);
        simulation.send(client, b"for nobody");
        simulation.run_until(|simulation| simulation.is_closed(client));
        assert_eq!(simulation.received(client), b"");
    });
}

// Tests with a real process.

pub(crate) fn serve(to: &str) -> ! {
    let to = to.parse().expect("invalid forwarding address");
    crate::real::serve::<Forward>("forward", 1, 1, None, |at| Config { listen: at[0], to })
}

/// Sends `bytes` bytes of the pattern and shuts down the write side.
fn send(mut stream: TcpStream, bytes: usize) {
    let block = pattern(65_521);
    let mut left = bytes;
    while left > 0 {
        let count = left.min(block.len());
        stream.write_all(&block[..count]).expect("write failed");
        left -= count;
    }
    stream.shutdown(Shutdown::Write).expect("shutdown failed");
}

/// Reads and checks the pattern until the stream ends, stalling once halfway. Returns the number of bytes read.
fn receive(mut stream: TcpStream, expected: usize, stall: Duration) -> usize {
    stream.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    let twice = [pattern(65_521), pattern(65_521)].concat();
    let mut buffer = vec![0; 60_000];
    let (mut received, mut stalled) = (0, false);
    loop {
        let count = stream.read(&mut buffer).expect("read failed or timed out");
        if count == 0 {
            return received;
        }
        let from = received % 65_521;
        assert!(buffer[..count] == twice[from..from + count], "the received data differs from the data sent");
        received += count;
        if !stalled && received > expected / 2 {
            stalled = true;
            std::thread::sleep(stall);
        }
    }
}

/// Transfers data in both directions at once. `bytes` gives the size of each transfer, and `stalls` gives how long its receiver stops
/// reading. In both arrays, index 0 is the direction from the client to `origin`.
fn exchange(server: &Server, origin: &TcpListener, bytes: [usize; 2], stalls: [Duration; 2]) {
    let client = TcpStream::connect(server.addresses[0]).expect("connect failed");
    let (accepted, _) = origin.accept().expect("accept failed");
    let copy = |stream: &TcpStream| stream.try_clone().expect("try_clone failed");
    let (one, other) = (copy(&client), copy(&accepted));
    std::thread::scope(|scope| {
        scope.spawn(move || send(one, bytes[0]));
        scope.spawn(move || send(other, bytes[1]));
        let there = scope.spawn(move || receive(accepted, bytes[0], stalls[0]));
        let back = scope.spawn(move || receive(client, bytes[1], stalls[1]));
        assert_eq!(there.join().expect("the receiver panicked"), bytes[0]);
        assert_eq!(back.join().expect("the receiver panicked"), bytes[1]);
    });
}

fn start() -> (Server, TcpListener) {
    let origin = TcpListener::bind("127.0.0.1:0").expect("bind failed");
    let to = origin.local_addr().expect("local_addr failed").to_string();
    (Server::start("forward", &[&to]), origin)
}

fn both_ways_real() {
    const PAIR_MAX: usize = 4 << 20;
    let stall = Duration::from_millis(300);
    let (mut server, origin) = start();
    // Warm up, so that the shared buffers are allocated before the measurement.
    exchange(&server, &origin, [64 << 20; 2], [Duration::ZERO; 2]);
    let before = server.memory_peak();
    exchange(&server, &origin, [1 << 30; 2], [stall; 2]);
    let grown = server.memory_peak().saturating_sub(before);
    assert!(grown < PAIR_MAX, "one pair of connections used {grown} bytes");
    assert!(server.stop(), "the server did not exit successfully");
}

fn halves_real() {
    let (mut server, origin) = start();
    for bytes in [[0, 1 << 20], [1 << 20, 0], [1, 16 << 20], [16 << 20, 1]] {
        exchange(&server, &origin, bytes, [Duration::from_millis(20); 2]);
    }
    assert!(server.stop(), "the server did not exit successfully");
}

fn refused_real() {
    let (mut server, origin) = start();
    drop(origin);
    let mut client = TcpStream::connect(server.addresses[0]).expect("connect failed");
    client.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    // The connection may end with either a close or a reset.
    let end = client.read(&mut [0]).map_err(|error| error.kind());
    assert_matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset));
    assert!(server.stop(), "the server did not exit successfully");
}
