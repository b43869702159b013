//! A service that echoes each line only after it is durable in the log. The tests check that an echoed line is never
//! lost, even if the disk fills up or the power fails.

use crate::real::{DEADLINE, Scratch, Server};
use crate::trial;
use libtest_mimic::Trial;
use machine::{
    ConnId, Context, CoreId, DisconnectReason, Input, Instant, LogPosition, Metrics, NodeId, Opened,
    Recovered, Service, StorageEvent,
};
use sim::{Client, Counts, Faults, Setup, Simulation, for_seeds};
use std::collections::{BTreeSet, VecDeque};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// The listen address, and whether replies wait for the log.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    listen: SocketAddr,
    /// Whether a reply waits until its line is durable. Only `canaries.rs` sets this to false, to check that `power_cuts` detects early
    /// replies.
    waits: bool,
}

#[derive(Default)]
pub(crate) struct EchoLog {
    waits: bool,
    /// The replies that wait for a commit. Each reply is sent once the log is durable up to the position stored with it.
    waiting: VecDeque<(LogPosition, ConnId, Vec<u8>)>,
    conns: BTreeSet<ConnId>,
    full: bool,
    /// The records recovered at startup.
    recovered: BTreeSet<Vec<u8>>,
}

impl Service for EchoLog {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(config.listen);
        Self { waits: config.waits, ..Self::default() }
    }

    fn on_recover(&mut self, what: Recovered<'_>) {
        let Recovered::Record(record) = what else { unreachable!("no snapshot is made") };
        self.recovered.insert(record.to_vec());
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, _: &mut impl Context<Message = ()>) {
        self.conns.insert(conn);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if self.full {
            return cx.pause(conn);
        }
        while let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') {
            let line = input.bytes()[..=end].to_vec();
            input.consume(end + 1);
            let position = cx.append_record(&line);
            if self.waits {
                self.waiting.push_back((position, conn, line));
            } else {
                cx.write(conn, &line);
            }
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        cx.close_write(conn);
    }

    fn on_close(&mut self, conn: ConnId, _: DisconnectReason, _: &mut impl Context<Message = ()>) {
        self.conns.remove(&conn);
    }

    fn on_storage(&mut self, what: StorageEvent, cx: &mut impl Context<Message = ()>) {
        match what {
            StorageEvent::LogDurable(upto) => {
                while self.waiting.front().is_some_and(|(position, ..)| *position <= upto) {
                    let (_, conn, line) =
                        self.waiting.pop_front().expect("the loop condition checked the front");
                    cx.write(conn, &line);
                }
                if core::mem::take(&mut self.full) {
                    for conn in &self.conns {
                        cx.write(*conn, b"ROOM\n");
                        cx.resume(*conn);
                    }
                }
            }
            StorageEvent::DiskFull => {
                self.full = true;
                for conn in &self.conns {
                    cx.write(*conn, b"FULL\n");
                }
            }
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted | StorageEvent::DiskFailed => {
                panic!("{what:?}")
            }
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("kept", "records replayed", self.recovered.len() as i64);
    }
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("simulated::echo_log::power_cuts".to_owned(), power_cuts_simulated),
        trial("simulated::echo_log::disk_full".to_owned(), full_simulated),
        trial("real::echo_log::disk_full".to_owned(), full_real),
        trial("real::echo_log::killed".to_owned(), killed_real),
    ]
}

/// Returns a unique line for a client, with a length that varies with `number`.
fn line(client: Client, number: u64) -> Vec<u8> {
    let fill = "x".repeat((number * 37 % 700) as usize);
    format!("{client:?} {number} {fill}\n").into_bytes()
}

pub(crate) fn setup(waits: bool) -> Setup<Config> {
    let listen = SocketAddr::from(([127, 0, 0, 1], 1));
    // Make the disk fill up often. Connection resets are not injected, because they would end a client's connection without testing the
    // log.
    let faults = Faults { full: 20, full_max: Duration::from_millis(400), ..Faults::rough() };
    Setup::new(Config { listen, waits }).faults(faults)
}

/// Returns the lines that were echoed to a client.
fn echoed(simulation: &Simulation<EchoLog>, client: Client) -> impl Iterator<Item = &[u8]> {
    let lines = simulation.received(client).split_inclusive(|byte| *byte == b'\n');
    lines.filter(|line| **line != *b"FULL\n" && **line != *b"ROOM\n")
}

/// Checks after each power cut or kill that every echoed line was recovered, and that every recovered line was sent.
pub(crate) fn power_cuts(seed: u64, setup: Setup<Config>) -> Counts {
    let mut simulation = Simulation::<EchoLog>::new(seed, setup);
    let node = NodeId(0);
    let mut sent = BTreeSet::new();
    for _ in 0..4 {
        let clients: Vec<_> = (0..3).map(|_| simulation.connect(node, 0)).collect();
        for number in 0..30 {
            let client = clients[simulation.workload().below(3) as usize];
            simulation.send(client, line(client, number));
            sent.insert(line(client, number));
            let pause = Duration::from_micros(simulation.workload().between(0, 900));
            simulation.run_for(pause);
        }
        if simulation.workload().below(3) == 0 {
            simulation.kill(node)
        } else {
            simulation.power_cut(node)
        }
        simulation.run_for(Duration::from_millis(50));
        simulation.restart(node);
        let recovered = &simulation.shard(node, CoreId(0)).recovered;
        let unexpected = recovered.iter().find(|line| !sent.contains(*line));
        assert_eq!(unexpected, None, "recovered a line that was never sent");
        for client in clients {
            for acknowledged in echoed(&simulation, client).filter(|line| line.ends_with(b"\n")) {
                assert!(
                    recovered.contains(acknowledged),
                    "echoed but not recovered: {}",
                    acknowledged.escape_ascii()
                );
            }
        }
    }
    simulation.counts().clone()
}

fn power_cuts_simulated() {
    let mut counts = Counts::new();
    for_seeds(200, |seed| counts.add(&power_cuts(seed, setup(true))));
    counts.assert_all(&["power cut", "kill", "restart", "log lost its tail", "on_stored logged"]);
    counts.assert_all(&["on_stored full", "fault: slow disk"]);
}

fn full_simulated() {
    for_seeds(60, |seed| {
        let mut simulation = Simulation::<EchoLog>::new(seed, setup(true));
        let node = NodeId(0);
        let client = simulation.connect(node, 0);
        let mut expected = Vec::new();
        for number in 0..40 {
            if number == 10 {
                simulation.fill_disk(node);
            }
            if number == 30 {
                simulation.run_until(|simulation| simulation.received(client).ends_with(b"FULL\n"));
                simulation.free_disk(node);
            }
            simulation.send(client, line(client, number));
            expected.extend(line(client, number));
            simulation.run_for(Duration::from_millis(1));
        }
        simulation.stop_faults();
        simulation.run_until(|simulation| echoed(simulation, client).flatten().count() >= expected.len());
        assert!(
            echoed(&simulation, client).flatten().eq(&expected),
            "every line should be echoed once, in order"
        );
    });
}

// Tests with a real process.

pub(crate) fn serve(data: PathBuf) -> ! {
    let config = |at: &[SocketAddr]| Config { listen: at[0], waits: true };
    crate::real::serve::<EchoLog>("echolog", 1, 1, Some(data), config)
}

/// Reads one line from the server.
fn read_reply(reader: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    reader.read_line(&mut line).expect("read failed or timed out");
    assert!(!line.is_empty(), "the server closed the connection");
    line.trim_end().to_owned()
}

fn connect(server: &Server) -> (TcpStream, BufReader<TcpStream>) {
    let stream = TcpStream::connect(server.addresses[0]).expect("connect failed");
    stream.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    let reader = BufReader::new(stream.try_clone().expect("try_clone failed"));
    (stream, reader)
}

fn full_real() {
    const DISK: usize = 4 << 20;
    let scratch = Scratch::new("full");
    let Some(mut server) = Server::start_on_small_disk("echolog", &scratch.0, DISK) else {
        eprintln!("not run: mounting a small disk needs root");
        return;
    };
    // The server's disk is mounted only in the server's mount namespace, so reach it through /proc.
    let filler = PathBuf::from(format!("/proc/{}/root{}/filler", server.id(), scratch.0.display()));
    let (mut stream, mut reader) = connect(&server);
    let fill = "x".repeat(60_000);
    stream.write_all(b"before\n").expect("write failed");
    assert_eq!(read_reply(&mut reader), "before");
    let mut file = std::fs::File::create(&filler).expect("cannot create a file on the server's disk");
    while file.write_all(&[0; 4096]).is_ok() {}
    for number in 0..20 {
        stream.write_all(format!("{number} {fill}\n").as_bytes()).expect("write failed");
    }
    // The server may reply until the last page of its log is full. It then sends FULL and stops replying.
    let mut next = 0;
    loop {
        match read_reply(&mut reader) {
            full if full == "FULL" => break,
            line => {
                assert!(line.starts_with(&format!("{next} ")), "a line was echoed out of order");
                next += 1;
            }
        }
    }
    drop(file);
    std::fs::remove_file(&filler).expect("cannot remove the filler file");
    while next < 20 {
        match read_reply(&mut reader) {
            words if words == "ROOM" || words == "FULL" => {}
            line => {
                assert!(line == format!("{next} {fill}"), "every line should be echoed once, in order");
                next += 1;
            }
        }
    }
    assert!(server.stop(), "the server did not exit successfully");
}

/// Kills the server five times under load, and checks that every echoed line is in the log files.
fn killed_real() {
    let scratch = Scratch::new("killed");
    let data = scratch.0.display().to_string();
    let mut acknowledged: BTreeSet<String> = BTreeSet::new();
    for round in 0..5 {
        let server = Server::start("echolog", &[&data]);
        let (mut stream, mut reader) = connect(&server);
        for number in 0..200 {
            stream.write_all(format!("{round}.{number}\n").as_bytes()).expect("write failed");
        }
        for _ in 0..round * 40 + 1 {
            acknowledged.insert(read_reply(&mut reader));
        }
        // Dropping the server kills it before the test has read all replies.
    }
    let recovered = read_all_files(&scratch.0);
    for line in &acknowledged {
        let line = format!("{line}\n");
        let found = recovered.windows(line.len()).any(|window| window == line.as_bytes());
        assert!(found, "echoed but not recovered: {line}");
    }
}

/// Returns the concatenated contents of all files under a directory.
fn read_all_files(folder: &std::path::Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in std::fs::read_dir(folder).expect("cannot read the log directory").flatten() {
        let path = entry.path();
        bytes.extend(if path.is_dir() {
            read_all_files(&path)
        } else {
            std::fs::read(path).expect("cannot read a log file")
        });
    }
    bytes
}
