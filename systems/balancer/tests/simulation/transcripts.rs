//! Tests the control interface by replaying the requests in `transcripts/control.txt` and comparing the responses.
//! `systems/balancer/program` runs the same file against a real process.

use super::{config, docker, take_head};
use balancer::Balancer;
use machine::{Address, NodeId};
use sim::transcript::{Transcript, run_world};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::rc::Rc;

/// A replica that answers like the demo replica.
fn replica(id: u8) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        while let Some(head) = take_head(input) {
            let (status, body) = match head.split(' ').nth(1) {
                Some("/heartbeat") => ("200 OK", String::new()),
                Some("/home") => {
                    let hello =
                        format!("{{\"message\":\"Hello from Server: {id}\",\"status\":\"successful\"}}\n");
                    ("200 OK", hello)
                }
                _ => ("404 Not Found", balancer::error_body("Page not found")),
            };
            let length = body.len();
            let text = format!(
                "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            output.bytes(text.as_bytes());
        }
    }
}

#[test]
fn control() {
    let transcript = Transcript::parse("control.txt", include_str!("../../transcripts/control.txt"));
    let transcript = transcript.unwrap_or_else(|wrong| panic!("{wrong}"));
    for_seeds(20, |seed| {
        let config = config(docker::driver("hello"), 1);
        let faults = if seed % 2 == 0 { Faults::none() } else { Faults::rough() };
        // Use one core, because the transcript numbers listeners in the order in which the cores open them.
        let mut sim: Simulation<Balancer> = Simulation::new(seed, Setup::new(config).faults(faults));
        sim.serve_at(Address::Unix(docker::SOCKET.into()), docker::serve(Rc::default()));
        for id in 1..=2 {
            sim.serve_at(Address::Ip(([10, 2, 0, id], 5000).into()), replica(id));
        }
        run_world(&transcript, &mut sim, NodeId(0)).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    });
}
