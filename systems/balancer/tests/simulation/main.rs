//! Simulation tests of the balancer. They share one binary, because separate binaries would each compile the simulator's generic code
//! again.

mod after_upgrade;
mod applications;
mod buffers;
#[path = "../../../../fuzz/src/corpus_files.rs"]
mod corpus_files;
mod docker;
mod forwarding;
mod hang_up;
mod health;
mod http2;
mod many_cores;
mod open_streams;
mod requests;
mod rules;
mod slow_connections;
mod slow_downloads;
mod smuggling_oracle;
mod stalled_transfers;
mod static_replicas;
mod stops;
mod transcripts;
mod unhealthy_replicas;

use balancer::{Config, Driver};
use machine::{Address, NodeId, Service};
use sim::{Client, Simulation};

/// The numbers of the two listeners of a balancer with one core. The simulator numbers listeners in the order in which they are opened.
const TRAFFIC: usize = 0;
const ADMIN: usize = 1;

fn at(port: u16) -> Address {
    Address::Ip(([127, 0, 0, 1], port).into())
}

fn config(driver: Driver, replicas: usize) -> Config {
    let mut config = Config::new(at(5000), at(5001), driver);
    config.replicas.count = replicas;
    config
}

/// Sends a request with a JSON body on a new connection.
fn send_request(
    sim: &mut Simulation<impl Service>,
    listener: usize,
    method: &str,
    path: &str,
    body: &str,
) -> Client {
    let client = sim.connect(NodeId(0), listener);
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    sim.send(client, request);
    client
}

/// Sends a request and returns the response's status and body.
fn fetch(
    sim: &mut Simulation<impl Service>,
    listener: usize,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let client = send_request(sim, listener, method, path, body);
    sim.run_until(|sim| sim.is_closed(client));
    let text = String::from_utf8_lossy(sim.received(client)).into_owned();
    let (head, body) = text.split_once("\r\n\r\n").expect("incomplete response");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("the response has no status"), body.to_owned())
}

/// Removes and returns the next complete request head from `input`.
fn take_head(input: &mut Vec<u8>) -> Option<String> {
    let end = input.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&input[..end]).into_owned();
    input.drain(..end + 4);
    Some(head)
}
