//! A slow event must be reported to the service, counted as a stall, and logged.

use crate::{run_alone, start_server};
use machine::{Address, ConnId, Context, DisconnectReason, Event, EventTiming, Input, Service};
use reactor::RuntimeConfig;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::{Duration, Instant};

const SLOW: Duration = Duration::from_millis(40);
/// The runtime times events with the CPU's timestamp counter, which may differ slightly from the kernel's clock.
const CLOCK_ERROR: Duration = Duration::from_millis(1);

/// Echoes its input. If the input contains `s`, the service first spins for [`SLOW`] plus its thread's total run delay. The runtime
/// subtracts the run delay before it decides to warn, and that may include delay from before the event.
struct Worker {
    events: Vec<EventTiming>,
}

/// Returns the total time that this thread has waited for a CPU.
fn run_delay() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("cannot read schedstat");
    Duration::from_nanos(
        text.split(' ').nth(1).and_then(|nanos| nanos.parse().ok()).expect("schedstat has no run delay"),
    )
}

impl Service for Worker {
    type Config = SocketAddr;
    type Message = ();

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip(*at));
        Self { events: Vec::new() }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if input.bytes().contains(&b's') {
            let began = Instant::now();
            while began.elapsed() < SLOW + CLOCK_ERROR + run_delay() {
                std::hint::spin_loop();
            }
        }
        cx.write(conn, input.bytes());
        input.consume(input.bytes().len());
    }

    fn on_event_timed(&mut self, timing: EventTiming, _: &mut impl Context<Message = ()>) {
        self.events.push(timing);
    }

    fn on_read_closed(&mut self, _: ConnId, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn on_close(&mut self, _: ConnId, _: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }
}

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

#[test]
fn slow_event_is_timed_counted_and_logged() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("worker", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap();
    config.cores = reactor::allowed_cores()[..1].to_vec();
    config.warn = |sentence| WARNINGS.lock().unwrap().push(sentence.to_owned());
    let (at, metrics) = (config.config, config.metrics.clone());
    let server = start_server(config, |config| reactor::run::<Worker>(config).unwrap());

    let mut stream = TcpStream::connect(at).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    for byte in *b"qsq" {
        stream.write_all(&[byte]).unwrap();
        stream.read_exact(&mut [0]).unwrap();
    }
    let core = &metrics.gather()[0];
    assert!(core.number("reactor_stalls_total") >= 1);
    assert!(core.number("reactor_events_total") >= 4, "expected one open event and three input events");
    let longest = core.entries().iter().find(|entry| entry.name.starts_with("reactor_longest_us{"));
    let longest = longest.expect("the `reactor_longest_us` metric is missing").name.clone();
    assert!(core.number(&longest) >= 40_000, "{longest}");
    assert!(core.number("process_resident_memory_bytes") > 1_000_000);
    drop(stream);

    let services = server.join().unwrap();
    let bytes: Vec<Duration> = services[0]
        .events
        .iter()
        .filter(|timing| timing.event == Event::Bytes && timing.count == 1)
        .map(|timing| timing.took)
        .collect();
    assert_eq!(bytes.len(), 3, "{bytes:?}");
    assert!(bytes[1] >= SLOW && bytes.iter().all(|took| !took.is_zero()), "{bytes:?}");
    let warnings = WARNINGS.lock().unwrap();
    assert!(warnings.iter().any(|line| line.starts_with("core 0 stalled: ")), "{warnings:?}");
}
