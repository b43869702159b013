//! Tests of `ringwise::app`. See also `tests/library/test_shortener.py`.

#[cfg(feature = "raft")]
mod data;
mod files;
mod forms;
mod guards;
mod hooks;
mod listeners;
mod live;
mod origins;
mod process;
pub(crate) mod real_cores;
mod requests;
mod shutdown;
mod sockets;
mod streams;
mod table_kinds;
mod tables;
mod tasks;
mod uploads;
mod wrappers;

use ringwise::SimHttp;
use ringwise::app::{App, AppService, ClientRequest};
use ringwise::sim::{self, Client, Faults, Simulation};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

type Sim<S = ()> = Simulation<AppService<S>>;

fn simulate<S: 'static>(app: App<S>, test: impl FnMut(&mut Sim<S>)) {
    sim::seeds(5)
        .cores(3)
        .faults(Faults::rough())
        .fail_on_panics(false)
        .run(app.listen("localhost:80"), test);
}

/// A number that handlers change and a test reads.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicUsize>);

impl Counter {
    fn add(&self, amount: usize) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns the number of clones other than this one. A task that holds a clone releases it when it ends or is cancelled.
    fn holders(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

/// Connects, and sends the head of a request such as `GET /` with additional header lines.
fn open<S>(sim: &mut Sim<S>, request: &str, headers: &str) -> Client {
    let client = sim.client();
    sim.send(client, format!("{request} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n"));
    client
}

/// Runs until the client has received `text`, and takes everything that it has received.
fn read_until<S>(sim: &mut Sim<S>, client: Client, text: &str) -> String {
    sim.run_until(|sim| String::from_utf8_lossy(sim.received(client)).contains(text));
    String::from_utf8_lossy(&sim.take_received(client)).into()
}

/// Returns the status and the body of the response.
fn send<S>(sim: &mut Sim<S>, request: ClientRequest) -> String {
    let response = sim.http(request).unwrap();
    format!("{} {}", response.status, response.text()).trim_end().to_owned()
}

fn get<S>(sim: &mut Sim<S>, path: &str) -> String {
    send(sim, ClientRequest::get(path))
}
