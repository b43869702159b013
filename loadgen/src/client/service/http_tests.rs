//! Tests against simulated HTTP servers that close connections.

use super::Client;
use crate::measurement::{ErrorKind, Statistics};
use crate::plan::RunPlan;
use machine::{CoreId, NodeId};
use sim::{Say, Setup, Simulation};
use std::collections::BTreeMap;
use std::time::Duration;

const NODE: NodeId = NodeId(0);

/// Runs against a server that closes each connection after `each` responses. `last` is the head of the final response on each connection.
/// Later requests on that connection are not answered. Returns the statistics and the number of connections made.
fn run(options: &str, each: usize, last: &'static str) -> (Statistics, u64) {
    let load = RunPlan::from_command_line(&format!("http://10.9.0.1:80/x --seed 1 {options}")).unwrap().load;
    let target = load.targets[0];
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    let mut answered: BTreeMap<sim::Client, usize> = BTreeMap::new();
    simulation.serve_at(target, move |client: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        let count = answered.entry(client).or_default();
        while let Some(end) = received.windows(4).position(|window| window == b"\r\n\r\n") {
            let line = String::from_utf8_lossy(&received[..end]).into_owned();
            let redirection = match line.split(" HTTP").next() {
                Some("POST /x") => Some("302 Found\r\nLocation: /home"),
                Some("GET /home") => Some("308 Permanent Redirect\r\nLocation: /home/"),
                Some("GET /home/") => Some("307 Temporary Redirect\r\nLocation: in"),
                Some("GET /home/in" | "GET /x" | "PATCH /x") => None,
                other => panic!("{other:?} was not expected"),
            };
            received.drain(..end + 4);
            *count += 1;
            match *count {
                count if count < each => {
                    let status = redirection.unwrap_or("200 OK");
                    say.bytes(format!("HTTP/1.1 {status}\r\nContent-Length: 2\r\n\r\nok").as_bytes());
                }
                count if count == each => {
                    say.bytes(last.as_bytes());
                    say.bytes(b"\r\n\r\nok");
                    say.finish();
                }
                _ => {}
            }
        }
    });
    assert!(simulation.run_within(Duration::from_secs(60), |simulation| simulation.drained(NODE)));
    let client = simulation.shard(NODE, CoreId(0));
    assert!(client.redirected.is_empty(), "redirect state was left after all requests ended");
    let result = client.result.clone();
    let connections = result.latencies.connect.len();
    (result, connections)
}

const CLOSE: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2";
const UNTIL_CLOSE: &str = "HTTP/1.0 200 OK";
/// A head that announces a body of ten bytes. The server sends only two.
const CUT: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 10";
/// A complete response, followed by the 408 that Node.js and HAProxy send on an idle connection.
const IDLE: &str =
    "HTTP/1.1 204 No Content\r\n\r\nHTTP/1.1 408 Request Timeout\r\nConnection: close\r\nContent-Length: 2";

#[test]
fn a_gracefully_closed_connection_is_reopened_without_an_error() {
    for last in [CLOSE, UNTIL_CLOSE] {
        for (options, each) in [("-c 4 -n 200", 1), ("-c 4 -n 200", 50), ("-c 4 -P 3 -n 200", 5)] {
            let (result, connections) = run(options, each, last);
            assert_eq!(
                (result.answered, result.errors.sum()),
                (200, 0),
                "{options} {each} {:?}",
                result.errors
            );
            assert!(connections >= 200 / each as u64, "{connections}");
        }
    }
}

#[test]
fn each_redirect_is_resolved_against_the_previous_request() {
    for (options, each) in [("-c 1 -n 20", 1_000), ("-c 4 -P 3 -n 200", 7)] {
        let (result, _) = run(&format!("{options} --follow-redirects --method POST"), each, CLOSE);
        assert_eq!(result.errors.sum(), 0, "{options} {:?}", result.errors);
        assert!(result.latencies.redirect.len() > result.answered, "{options}");
    }
}

#[test]
fn a_truncated_response_is_an_error_and_is_not_retried() {
    for options in ["-c 1 -n 10", "-c 1 -n 10 --method PATCH"] {
        let (result, connections) = run(options, 5, CUT);
        let closed = result.errors.of(ErrorKind::Closed);
        assert_eq!(
            (result.answered, closed, result.errors.sum()),
            (8, 2, 2),
            "{options} {:?}",
            result.errors
        );
        assert_eq!((result.written, connections), (10, 2), "{options}");
    }
}

#[test]
fn at_a_fixed_rate_a_connection_is_made_when_a_request_is_due() {
    for last in [CLOSE, IDLE] {
        let (result, connections) = run("-c 8 -r 50 -d 4s", 1, last);
        assert_eq!((result.answered, result.errors.sum()), (200, 0), "{:?}", result.errors);
        assert!((200..=208).contains(&connections), "{connections}");
        assert!(result.latencies.response.max() < 10_000, "{}", result.latencies.response.max());
    }
}

#[test]
fn connections_wait_for_the_think_time() {
    for each in [1, 1_000] {
        let (result, _) = run("-c 5 -d 2s --think-time 100ms", each, CLOSE);
        assert_eq!(result.errors.sum(), 0);
        assert!((85..=105).contains(&result.answered), "{each}: {}", result.answered);
    }
}

#[test]
fn connections_with_a_think_time_start_spread_out() {
    for (options, each) in [("", 1_000), ("--ramp 50/s", 1_000), ("--reconnect", 1_000), ("", 1)] {
        let (result, _) = run(&format!("-c 200 -d 10s --think-time 4s {options}"), each, CLOSE);
        let seconds: Vec<u64> = result.timeline.rows().iter().take(10).map(|row| row.answered()).collect();
        let is_even = seconds.len() == 10 && seconds.iter().all(|replies| (49..=51).contains(replies));
        assert!(is_even && result.errors.sum() == 0, "{options}, {each}: {seconds:?}");
    }
}
