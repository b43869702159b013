//! Checks that `dht` is secure by default.

use crate::PROGRAM;
use cli_testing::free_port;
use cli_testing::guards::{Fixture, Mode, Running, SENT, TOKEN};
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

const SERVE: Mode = Mode {
    program: PROGRAM,
    arguments: "serve --port 0 --cluster-enabled yes",
    guards: "--auth-file {}/tokens",
    probes: &[
        ("resp", b"GET a\r\n", "-NOAUTH"),
        ("core", b"GET a\r\n", "-NOAUTH"),
        ("frame", b"\0\0\0\x05get a", "FAILURE NOAUTH"),
        // Metrics are public, and the port serves nothing that changes state.
        ("metrics", b"POST /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 405 "),
    ],
};

#[test]
fn public_ports_require_a_guard_that_refuses_unauthenticated_clients() {
    SERVE.check_ports();
}

#[test]
fn an_empty_auth_file_is_refused() {
    SERVE.check_empty_auth_file();
}

#[test]
fn static_nodes_forward_requests_only_for_authenticated_clients() {
    let fixture = Fixture::default();
    let ports = [free_port(), free_port()];
    let nodes = ports.map(|port| format!("{{\"ip\":\"127.0.0.1\",\"port\":{port}}}"));
    fs::write(fixture.path().join("nodes"), format!("{{\"0\":{},\"1\":{}}}", nodes[0], nodes[1]))
        .expect("a file");
    let arguments = "serve --port 0 --metrics-port 0 --core-port 0 --auth-file {}/tokens --placement ring --nodes {}/nodes";
    let _servers =
        [0, 1].map(|id| Running::start(&fixture, PROGRAM, &fixture.words(&format!("{arguments} --id {id}"))));
    // Some of the ten keys belong to the other node.
    let commands: String = (0..10).map(|key| format!("put {key} v{key}\nget {key}\n")).collect();
    let run_client = |more: &str| {
        let words = fixture.words(&format!("client --port {} {more}", ports[0]));
        let mut client = Command::new(PROGRAM)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program is built");
        client
            .stdin
            .take()
            .expect("the stream is piped")
            .write_all(commands.as_bytes())
            .expect("the write succeeds");
        let ended = client.wait_with_output().expect("the process exits");
        String::from_utf8_lossy(&ended.stdout).into_owned() + &String::from_utf8_lossy(&ended.stderr)
    };
    let received = run_client("--auth-file {}/tokens");
    assert!(
        (0..10).all(|key| received.contains(&format!("v{key}"))) && !received.contains("FAILURE"),
        "{received}"
    );
    let received = run_client("");
    assert!(received.contains("NOAUTH") && !received.contains("v1"), "{received}");
}

#[test]
fn unauthenticated_clients_cannot_fill_memory() {
    let ping = format!("AUTH ann {TOKEN}\r\nPING\r\n");
    let frame = [&(SENT as u32).to_be_bytes()[..], b"put a "].concat();
    let bulk = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${SENT}\r\n").into_bytes();
    for (port, begin) in [("frame", frame), ("resp", bulk)] {
        SERVE.check_memory(port, &begin, ("resp", &ping, "+OK\r\n+PONG"));
    }
}
