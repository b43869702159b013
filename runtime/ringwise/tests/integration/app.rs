//! Tests of `ringwise::app`. See also `tests/library/test_shortener.py`.

#[cfg(feature = "raft")]
mod data;
mod process;
mod requests;
mod tables;
mod tasks;

use ringwise::SimHttp;
use ringwise::app::{App, AppService, ClientRequest};
use ringwise::sim::{self, Faults, Simulation};

type Sim<S = ()> = Simulation<AppService<S>>;

fn simulate<S: 'static>(app: App<S>, test: impl FnMut(&mut Sim<S>)) {
    sim::seeds(5).cores(3).faults(Faults::rough()).run(app.listen("localhost:80"), test);
}

/// Returns the status and the body of the response.
fn send<S>(sim: &mut Sim<S>, request: ClientRequest) -> String {
    let response = sim.http(request).unwrap();
    format!("{} {}", response.status, response.text()).trim_end().to_owned()
}

fn get<S>(sim: &mut Sim<S>, path: &str) -> String {
    send(sim, ClientRequest::get(path))
}
