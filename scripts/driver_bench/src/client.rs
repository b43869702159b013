//! The benchmark's client, which is the same for every variant of the server's io_uring settings. Each connection sends its next batch of
//! requests when the previous batch has been answered.

use crate::pool::Pool;
use crate::ring::{INDEX_MASK, RECEIVE, Ring, SEND};
use crate::server::{ANSWER, Running};
use crate::variant::Setup;
use hdrhistogram::Histogram;
use io_uring::{cqueue, opcode, squeue, types};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::os::unix::thread::JoinHandleExt as _;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A GET of a 16-byte key.
const REQUEST: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000012345\r\n";
/// The client sends load for this long before it starts to measure.
const WARM_UP: Duration = Duration::from_millis(300);
/// Longer latencies are recorded as this value.
const WAIT_MAX_NS: u64 = 60_000_000_000;

/// The number of connections and their pipeline depth.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) connections: usize,
    /// Requests that each connection has in flight.
    pub(crate) pipeline: usize,
}

struct Connection {
    stream: TcpStream,
    /// The number of response bytes still expected.
    awaited: usize,
    since: Instant,
}

/// Sends load to `server` for `duration`, and then stops the server. Returns the results as a JSON object. The caller
/// adds the variant's name and the round number to that object.
pub(crate) fn run(server: Running, load: Load, core: usize, duration: Duration) -> Value {
    assert!(core_affinity::set_for_current(core_affinity::CoreId { id: core }), "cannot pin to core {core}");
    let batch = REQUEST.repeat(load.pipeline);
    let mut ring = Ring::new(Setup::Deferred).expect("failed to create the ring");
    let mut pool =
        Pool::new(&ring.uring, 8192, 2048, false).expect("failed to register the provided buffers");
    let mut all: Vec<Connection> =
        (0..load.connections).map(|_| Connection::connect(server.address)).collect();
    for (index, connection) in all.iter_mut().enumerate() {
        ring.push(&connection.receive(index));
        ring.push(&connection.send_batch(index, &batch, load));
    }
    let clock = processor_clock(&server);
    let began = Instant::now();
    let mut counted: Option<(Instant, f64)> = None;
    let mut requests = 0;
    let mut waits =
        Histogram::<u64>::new_with_bounds(1, WAIT_MAX_NS, 3).expect("the histogram bounds should be valid");
    let mut taken = Vec::new();
    loop {
        ring.submit(1);
        ring.take(usize::MAX, &mut taken);
        let now = Instant::now();
        match counted {
            None if now - began > WARM_UP => {
                (requests, counted) = (0, Some((now, seconds_of(clock))));
                waits.reset();
            }
            Some((since, _)) if now - since > duration => break,
            _ => {}
        }
        for entry in &taken {
            let index = (entry.user_data() & INDEX_MASK) as usize;
            assert!(entry.user_data() & !INDEX_MASK == RECEIVE, "sending failed: {}", entry.result());
            let connection = &mut all[index];
            if entry.result() != -libc::ENOBUFS {
                let length = usize::try_from(entry.result()).expect("receiving from the server failed");
                pool.give(cqueue::buffer_select(entry.flags()).expect("the completion has no buffer"));
                connection.awaited =
                    connection.awaited.checked_sub(length).expect("the server sent more bytes than expected");
                if connection.awaited == 0 {
                    requests += load.pipeline as u64;
                    waits.saturating_record((now - connection.since).as_nanos() as u64);
                    ring.push(&connection.send_batch(index, &batch, load));
                }
            }
            if !cqueue::more(entry.flags()) {
                ring.push(&connection.receive(index));
            }
        }
        pool.publish();
    }
    let (since, spent) = counted.expect("the warm-up should have ended");
    let seconds = since.elapsed().as_secs_f64();
    // The user and kernel time of the server's thread.
    let processor_seconds = seconds_of(clock) - spent;
    server.is_over.store(true, Ordering::Release);
    drop(ring);
    drop(all);
    server.thread.join().expect("the server thread panicked");
    json!({
        "connections": load.connections,
        "pipeline": load.pipeline,
        "requests_per_second": requests as f64 / seconds,
        "requests_per_processor_second": requests as f64 / processor_seconds,
        "p50_ns": waits.value_at_quantile(0.5),
        "p99_ns": waits.value_at_quantile(0.99),
    })
}

impl Connection {
    fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("failed to connect to the server");
        stream.set_nodelay(true).expect("failed to set TCP_NODELAY");
        // Close with a reset. Thousands of sockets in TIME_WAIT would slow down the next measurement.
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("failed to set SO_LINGER");
        Self { stream, awaited: 0, since: Instant::now() }
    }

    fn receive(&self, index: usize) -> squeue::Entry {
        let entry = opcode::RecvMulti::new(types::Fd(self.stream.as_raw_fd()), 0).build();
        entry.user_data(RECEIVE | index as u64)
    }

    fn send_batch(&mut self, index: usize, batch: &[u8], load: Load) -> squeue::Entry {
        (self.awaited, self.since) = (load.pipeline * ANSWER.len(), Instant::now());
        let entry = opcode::Send::new(types::Fd(self.stream.as_raw_fd()), batch.as_ptr(), batch.len() as u32);
        let entry = entry.flags(libc::MSG_WAITALL | libc::MSG_NOSIGNAL).build();
        entry.user_data(SEND | index as u64).flags(squeue::Flags::SKIP_SUCCESS)
    }
}

/// Returns the CPU-time clock of the server's thread.
fn processor_clock(server: &Running) -> libc::clockid_t {
    let mut clock = 0;
    // SAFETY: the thread has not been joined, and `clock` is valid for writes.
    let failed = unsafe { libc::pthread_getcpuclockid(server.thread.as_pthread_t(), &raw mut clock) };
    assert!(failed == 0, "pthread_getcpuclockid failed");
    clock
}

fn seconds_of(clock: libc::clockid_t) -> f64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writes.
    let failed = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert!(failed == 0, "failed to read the CPU clock of the server thread");
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
