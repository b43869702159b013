//! Tests the buffering of responses. The temporary files are real, but the simulator decides when their reads and writes happen.

use super::{TRAFFIC, at, config, send_request, take_head};
use balancer::{Balancer, Driver, History, Host, Http2, Output, OutputQuery, Run};
use machine::NodeId;
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::fs::File;
use std::io;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

type Sim = Simulation<Http2<Balancer>>;

const NODE: NodeId = NodeId(0);
const SECOND: Duration = Duration::from_secs(1);
const AMPLE: u64 = 1 << 30;
const END: &[u8] = b"0\r\nChecksum: 1\r\n\r\n";
static BODY: LazyLock<Vec<u8>> = LazyLock::new(|| (0..500_000_u32).flat_map(u32::to_le_bytes).collect());

#[derive(Debug, Default)]
struct Disk {
    files: Mutex<Vec<File>>,
    is_broken: bool,
}

impl Disk {
    fn bytes(&self) -> u64 {
        self.files.lock().unwrap().iter().map(|file| file.metadata().unwrap().len()).sum()
    }
}

impl Host for Disk {
    fn save(&self, _: &str, _: &History) -> Result<(), String> {
        Ok(())
    }

    fn open_run(&self, _: &Run) -> Option<Box<str>> {
        None
    }

    fn close_run(&self, _: u32) {}

    fn output(&self, _: &str, _: &OutputQuery) -> Output {
        Output::default()
    }

    fn temporary_file(&self) -> io::Result<File> {
        if self.is_broken {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = tempfile::tempfile()?;
        self.files.lock().unwrap().push(file.try_clone()?);
        Ok(file)
    }
}

/// Sends `BODY` in chunks. The path selects what follows it.
fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    while let Some(head) = take_head(input) {
        let path = head.split(' ').nth(1).unwrap();
        if !["/whole", "/cut", "/events"].contains(&path) {
            output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            continue;
        }
        output.bytes(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
        for chunk in BODY.chunks(70_001) {
            output.bytes(&[format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        }
        match path {
            "/whole" => output.bytes(END),
            "/cut" => output.finish(),
            _ => (0..1000).for_each(|_| {
                output.wait(10 * SECOND);
                output.bytes(b"5\r\nevent\r\n");
            }),
        }
    }
}

fn start(seed: u64, disk: &Arc<Disk>, disk_max: u64, faults: Faults) -> Sim {
    let mut config = config(Driver::Static(vec![at(80)]), 1);
    config.host = Some(disk.clone());
    config.buffers.disk = disk_max;
    // With the smaller budget, a few downloads cause pressure.
    config.buffers.memory = [192 << 20, 6 << 20][seed as usize % 2];
    let mut sim = Sim::new(seed, Setup::new(config).faults(faults));
    sim.serve_at(at(80), replica);
    sim.run_for(3 * SECOND);
    sim
}

fn stalled(sim: &mut Sim, path: &str) -> Client {
    let client = send_request(sim, TRAFFIC, "GET", path, "");
    sim.stall(client);
    client
}

fn metric(sim: &Sim, name: &str) -> i64 {
    sim.metrics(NODE).number(name)
}

/// Returns the payload of a response's chunks, and the bytes from its last chunk on.
fn decode(response: &[u8]) -> (Vec<u8>, &[u8]) {
    let mut rest = &response[response.windows(4).position(|four| four == b"\r\n\r\n").unwrap() + 4..];
    let mut payload = Vec::new();
    while let Some(end) = rest.iter().position(|byte| *byte == b'\r')
        && let length @ 1.. = usize::from_str_radix(str::from_utf8(&rest[..end]).unwrap(), 16).unwrap()
    {
        payload.extend_from_slice(&rest[end + 2..][..length]);
        rest = &rest[end + length + 4..];
    }
    (payload, rest)
}

#[test]
fn bodies_and_their_ends_arrive_unchanged_with_any_disk() {
    for_seeds(6, |seed| {
        for (disk_max, is_broken) in [(AMPLE, false), (700_000, false), (0, false), (AMPLE, true)] {
            let disk = Arc::new(Disk { is_broken, ..Disk::default() });
            let mut sim = start(seed, &disk, disk_max, Faults::rough());
            let clients = ["/whole", "/cut", "/whole"].map(|path| stalled(&mut sim, path));
            let leaving = stalled(&mut sim, "/whole");
            sim.run_until(|sim| metric(sim, "balancer_response_buffers") == 4);
            let is_free = sim.run_within(20 * SECOND, |sim| metric(sim, "balancer_in_flight") == 0);
            assert_eq!(is_free, disk_max == AMPLE && !is_broken);
            assert!(disk.bytes() <= disk_max);
            sim.reset(leaving);
            for step in 0..12 {
                let client = clients[step % clients.len()];
                let goal = sim.received(client).len() + (seed as usize % 1000 + step) * 77_777 % 400_000;
                sim.unstall(client);
                sim.run_until(|sim| sim.received(client).len() >= goal || sim.is_closed(client));
                sim.stall(client);
            }
            clients.iter().for_each(|client| sim.unstall(*client));
            for (client, end) in clients.into_iter().zip([END, b"", END]) {
                sim.run_until(|sim| sim.is_closed(client));
                assert!(decode(sim.received(client)) == (BODY.clone(), end));
            }
            sim.run_until(|sim| sim.buffered_bytes(NODE) == 0);
            assert_eq!(metric(&sim, "balancer_response_buffers"), 0);
        }
    });
}

#[test]
fn a_client_that_keeps_up_gets_no_buffer() {
    let mut sim = start(0, &Arc::default(), AMPLE, Faults::none());
    let client = stalled(&mut sim, "/whole");
    sim.run_for(Duration::from_millis(30));
    sim.unstall(client);
    sim.run_until(|sim| sim.is_closed(client));
    assert_eq!(metric(&sim, "balancer_buffered_responses_total"), 0);
}

#[test]
fn a_stream_stays_prompt_and_does_not_keep_a_stalled_client_alive() {
    let mut sim = start(0, &Arc::default(), AMPLE, Faults::none());
    let [reader, _] = ["/events"; 2].map(|path| stalled(&mut sim, path));
    sim.run_for(5 * SECOND);
    sim.unstall(reader);
    sim.run_for(10 * SECOND);
    assert!(decode(sim.received(reader)).0 == [&BODY[..], b"event"].concat());
    sim.run_for(600 * SECOND);
    assert_eq!(metric(&sim, "balancer_in_flight"), 1);
    assert!(!sim.is_closed(reader));
}

#[test]
fn a_failed_read_cuts_the_response() {
    let disk = Arc::default();
    let mut sim = start(0, &disk, AMPLE, Faults::none());
    let client = stalled(&mut sim, "/whole");
    sim.run_for(5 * SECOND);
    disk.files.lock().unwrap()[0].set_len(300_000).unwrap();
    sim.unstall(client);
    sim.run_until(|sim| sim.is_closed(client));
    assert!(sim.received(client).len() < BODY.len() && !sim.received(client).ends_with(END));
    assert_eq!(metric(&sim, "balancer_response_buffers"), 0);
}

#[test]
fn a_pipelined_response_follows_the_buffered_one() {
    let mut sim = start(0, &Arc::default(), AMPLE, Faults::none());
    let client = sim.connect(NODE, TRAFFIC);
    sim.stall(client);
    sim.send(client, "GET /whole HTTP/1.1\r\nHost: a\r\n\r\nGET /cut HTTP/1.1\r\nHost: a\r\n\r\n");
    sim.run_for(5 * SECOND);
    sim.unstall(client);
    sim.run_until(|sim| sim.is_closed(client));
    let (first, rest) = decode(sim.received(client));
    assert!(first == *BODY && decode(rest.strip_prefix(END).unwrap()).0 == *BODY);
}

#[test]
fn a_download_gets_as_much_memory_on_many_cores_as_on_one() {
    let [one, many] = [1, 16].map(|cores| {
        let mut config = config(Driver::Static(vec![at(80)]), 1);
        config.buffers.memory = 16 << 20;
        config.host = Some(Arc::new(Disk::default()));
        let mut sim = Sim::new(0, Setup::new(config).cores(cores).faults(Faults::none()));
        sim.serve_at(at(80), replica);
        stalled(&mut sim, "/whole");
        sim.run_for(5 * SECOND);
        assert_eq!(metric(&sim, "balancer_response_buffers"), 1);
        sim.buffered_bytes(NODE)
    });
    assert_eq!(many, one);
}
