//! Checks loadgen's measurements against a server with known reply times. The server records its own timings, and a
//! minimal client measures the round trip at the same time. The tests compare loadgen's times with those of the server
//! and of that client. Background load on the machine delays all three alike, so it does not make the tests fail.

use crate::support::{self, MACHINE, run_json, signal, take_command, temporary_path};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

type Replies = Arc<Mutex<Vec<WrittenReply>>>;

/// The server's own timing of a reply, in µs.
#[derive(Clone, Copy)]
struct WrittenReply {
    /// The time from reading the request to writing the reply.
    took: u64,
    /// How much later than planned the reply was written, because the machine delayed the server.
    late: u64,
}

#[derive(Clone, Copy)]
enum Delay {
    /// Each reply is sent this long after its request.
    Fixed(Duration),
    /// The server sends no replies for the duration `silent` at the start of each `period`. For the rest of the period,
    /// it replies immediately.
    Stalls { period: Duration, silent: Duration },
}

/// Starts a server that answers every GET with a null reply.
fn serve(delay: Delay) -> (SocketAddr, Replies) {
    let replies = Replies::default();
    let (written, started) = (replies.clone(), Instant::now());
    (support::serve(move |stream| reply(stream, delay, started, &written)), replies)
}

fn reply(mut stream: TcpStream, delay: Delay, started: Instant, written: &Replies) {
    let (mut received, mut chunk) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = stream.read(&mut chunk) {
        let read_at = Instant::now();
        received.extend_from_slice(&chunk[..count]);
        while let Some(command) = take_command(&mut received) {
            let reply: &[u8] = match &command[0][..] {
                "PING" => b"+PONG\r\n",
                "INFO" => b"-ERR no INFO\r\n",
                _ => b"$-1\r\n",
            };
            let due = wait(delay, started, read_at);
            // Measure before the write, because this thread may be descheduled after it.
            let took = read_at.elapsed().as_micros() as u64;
            if stream.write_all(reply).is_err() {
                return;
            }
            let late = due.elapsed().as_micros() as u64;
            written.lock().unwrap().push(WrittenReply { took, late });
        }
    }
}

/// Waits until a reply is due, and returns the time at which it was due. The last part of the wait is a busy loop,
/// because a sleep tends to last too long.
fn wait(delay: Delay, started: Instant, read_at: Instant) -> Instant {
    let until = match delay {
        Delay::Fixed(span) => read_at + span,
        Delay::Stalls { period, silent } => {
            let since = read_at.duration_since(started);
            let within = Duration::from_nanos((since.as_nanos() % period.as_nanos()) as u64);
            read_at + silent.saturating_sub(within)
        }
    };
    let now = Instant::now();
    if until > now + Duration::from_micros(200) {
        std::thread::sleep(until - now - Duration::from_micros(100));
    }
    while Instant::now() < until {
        std::hint::spin_loop();
    }
    until
}

/// Runs loadgen, and returns its `run.json` and the shortest service time in µs.
fn loadgen(target: SocketAddr, options: &str, name: &str) -> (serde_json::Value, u64) {
    let out = temporary_path(name);
    let line = format!("run resp://{target} --no-preload --mix get=1 --seed 1 {options} --out");
    let output = support::loadgen(&line).arg(&out).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let json = run_json(&out);
    let service = std::fs::read_to_string(out.join("service.hgrm")).unwrap();
    let row = |line: &str| {
        let mut words = line.split_whitespace().map(|word| word.parse::<f64>().ok());
        Some((words.next()??, words.next()??))
    };
    let shortest = (service.lines().find_map(row).unwrap().0 * 1000.0) as u64;
    std::fs::remove_dir_all(out).unwrap();
    (json, shortest)
}

/// Each connection of the reference client sends at least this many requests, even if the machine stalls. Without stalls, they take
/// just under five seconds.
const REFERENCE_REQUESTS_MIN: usize = 48;

/// Starts a minimal reference client. Each connection has a thread that writes a request every `interval`, blocks in
/// `read`, and reads the clock before and after. The returned function stops the client and returns the duration of
/// each request in µs.
fn simple_client(target: SocketAddr, connections: u32, interval: Duration) -> impl FnOnce() -> Vec<u64> {
    let stop = Arc::new(AtomicBool::new(false));
    let thread = |connection| {
        let stop = stop.clone();
        std::thread::spawn(move || {
            std::thread::sleep(interval * connection / connections);
            request_times(target, interval, &stop)
        })
    };
    let threads: Vec<_> = (0..connections).map(thread).collect();
    move || {
        stop.store(true, Ordering::Relaxed);
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    }
}

fn request_times(target: SocketAddr, interval: Duration, stop: &AtomicBool) -> Vec<u64> {
    let mut stream = TcpStream::connect(target).unwrap();
    stream.set_nodelay(true).unwrap();
    let mut took = Vec::new();
    let mut reply = [0; 64];
    while !stop.load(Ordering::Relaxed) || took.len() < REFERENCE_REQUESTS_MIN {
        let sent_at = Instant::now();
        stream.write_all(b"*2\r\n$3\r\nGET\r\n$16\r\nk000000000000001\r\n").unwrap();
        let count = stream.read(&mut reply).unwrap();
        let spent = sent_at.elapsed();
        assert_eq!(&reply[..count], b"$-1\r\n");
        took.push(spent.as_micros() as u64);
        std::thread::sleep(interval.saturating_sub(spent));
    }
    took
}

/// Noise from the machine can only lengthen a request, so the test compares only the shortest time that each party
/// measured. Each client sends about two hundred requests.
#[test]
fn a_known_response_time_is_measured_within_two_percent() {
    let _alone = MACHINE.write();
    for (name, span) in [("short", Duration::from_millis(5)), ("long", Duration::from_millis(40))] {
        let (target, written) = serve(Delay::Fixed(span));
        // Use as many connections as loadgen, at a slightly lower rate so that the two clients do not fall into step.
        let stop_simple = simple_client(target, 4, Duration::from_millis(103));
        let (_, measured) = loadgen(target, "-c 4 --rate 40 -d 5s", name);
        let simple = stop_simple();
        let written = written.lock().unwrap();
        assert!(written.len() >= 380 && simple.len() >= 180, "{} {}", written.len(), simple.len());
        let truth = written.iter().map(|reply| reply.took).min().unwrap();
        let simple = *simple.iter().min().unwrap();
        println!(
            "{name}: the server wrote {truth} µs, loadgen measured {measured} µs, a simple client {simple} µs"
        );
        let allowed = (truth / 50).max(20);
        let right = measured >= truth && measured.abs_diff(simple) <= allowed;
        assert!(right, "the server: {truth} µs, loadgen: {measured} µs, a simple client: {simple} µs");
    }
}

/// One request in ten is due during a stall, so the p99 is close to the length of a stall. In a closed loop, each
/// connection sees only one slow reply per stall, which is too few to affect the p99.
#[test]
fn an_open_loop_measures_a_stall_that_a_closed_loop_misses() {
    let _alone = MACHINE.write();
    let (period, silent) = (Duration::from_secs(2), Duration::from_millis(200));
    let (target, written) = serve(Delay::Stalls { period, silent });
    // The run ends during a stall. With `--duration`, the requests that are still waiting for a connection would never be sent.
    let (json, _) = loadgen(target, "-c 20 --rate 1000 -n 20000", "stalls");
    let response = |name: &str| json["latency_us"]["response"][name].as_u64().unwrap();
    let (p50, p99, p99_9, max) = (response("p50"), response("p99"), response("p99_9"), response("max"));
    // The machine can prolong a stall, and can delay the reading of a reply.
    let late = written.lock().unwrap().iter().map(|reply| reply.late).max().unwrap();
    let hiccup = json["hiccup_us"]["max"].as_u64().unwrap();
    println!(
        "p50 {p50} p99 {p99} p99.9 {p99_9} max {max}, the server late by {late}, the generator by {hiccup}"
    );
    assert_eq!(json["requests"], 20_000);
    // Arrivals are evenly spaced, so a tenth of the requests that are due during a 200 ms stall wait at least 180 ms,
    // and a hundredth of them wait at least 198 ms.
    let near = |measured: u64, truth: u64| {
        let allowed = (truth / 50).max(10_000);
        measured + allowed >= truth && measured <= truth + allowed + late + hiccup
    };
    assert!(p50 < 20_000, "{p50}");
    assert!(near(p99, 180_000) && near(p99_9, 198_000) && near(max, 200_000), "{p99} {p99_9} {max}");
    let closed = redis_benchmark(target);
    println!("redis-benchmark measures p99 {closed} µs");
    assert!(closed < p99 / 2, "a closed loop should miss the stall: {closed}");
}

/// Returns the p99 that redis-benchmark measures against the same server, in µs.
fn redis_benchmark(target: SocketAddr) -> u64 {
    let output = Command::new("redis-benchmark")
        .args(["-h", "127.0.0.1", "-p", &target.port().to_string(), "-c", "20", "-n", "200000", "--csv"])
        .args(["GET", "k000000000000001"])
        .output()
        .unwrap_or_else(|error| {
            panic!("redis-benchmark cannot be run ({error}): apt-get install redis-tools")
        });
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    // "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_…"
    let row = text.lines().find(|line| line.starts_with("\"GET")).unwrap_or_else(|| panic!("{text}"));
    let p99 = row.split(',').rev().nth(1).unwrap().trim_matches('"');
    (p99.parse::<f64>().unwrap_or_else(|_| panic!("{row}")) * 1000.0) as u64
}

/// The generator is suspended for 60 ms of every 300 ms.
#[test]
fn a_machine_that_stalls_makes_a_run_invalid() {
    let _alone = MACHINE.write();
    let (target, _) = serve(Delay::Fixed(Duration::ZERO));
    let out = temporary_path("suspended");
    let line = format!("run resp://{target} --no-preload --mix get=1 --strict -c 4 --rate 200 -d 4s --out");
    let mut run = support::loadgen(&line).arg(&out).stdout(Stdio::null()).spawn().unwrap();
    for _ in 0..15 {
        std::thread::sleep(Duration::from_millis(240));
        signal(&run, "-STOP");
        std::thread::sleep(Duration::from_millis(60));
        signal(&run, "-CONT");
    }
    let status = run.wait().unwrap();
    let json = run_json(&out);
    std::fs::remove_dir_all(&out).unwrap();
    println!("{} {}", json["verdict"], json["why"]);
    assert!(json["verdict"] == "INVALID" && status.code() == Some(6), "{status} {}", json["verdict"]);
    assert!(json["why"].as_str().is_some_and(|why| why.contains("machine stalled: ")), "{}", json["why"]);
}

#[test]
fn a_scenario_fails_when_a_fail_if_condition_is_true() {
    let _shared = MACHINE.read();
    let (target, _) = serve(Delay::Fixed(Duration::ZERO));
    let options = "--rate 100 --duration 300ms --no-preload --fail-if requests<1G";
    let line = format!("scenario scenarios/too-much.toml --target resp://{target} -- {options}");
    let output = support::loadgen(&line).output().unwrap();
    assert_eq!(output.status.code(), Some(11), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_sweep_ends_at_the_first_interrupt_in_any_run() {
    let _shared = MACHINE.read();
    let (target, _) = serve(Delay::Fixed(Duration::ZERO));
    let options = "--connections 1,2,3,4,5,6,7,8 --duration 300ms --no-preload --keys 1";
    let mut sweep = support::loadgen(&format!("sweep resp://{target} {options}"));
    let mut child = sweep.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap());
    let mut runs = 0;
    let mut ended_early = None;
    for line in lines.lines().map(Result::unwrap) {
        // The sweep prints the command line of each run when that run starts.
        runs += u32::from(line.starts_with("loadgen run "));
        if runs == 3 && line.starts_with("loadgen run ") {
            signal(&child, "-INT");
        }
        ended_early = ended_early.or(line.strip_prefix("ended early, at run ").map(str::to_owned));
    }
    assert!(child.wait().unwrap().success());
    // On a slow machine the signal may arrive in a later run.
    let at = ended_early.as_deref().and_then(|text| text.strip_suffix(" of 8")?.parse::<u32>().ok());
    assert_eq!(at, Some(runs), "the sweep did not stop at the last run that it started");
    assert!((3..8).contains(&runs), "{runs} runs were started");
}
