//! Checks that `scheduler` is secure by default.

use crate::PROGRAM;
use cli_testing::guards::{Mode, NO_TOKEN};

const CLIENT: Mode = Mode {
    program: PROGRAM,
    arguments: "client --port 0 --nodes 127.0.0.1:PORT",
    guards: "--auth-file {}/tokens",
    probes: &[("client", b"GET /api/v1/jobs HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN)],
};

const NODE: Mode = Mode {
    program: PROGRAM,
    arguments: "node --id 1 --data {}/node --cluster 1=127.0.0.1:PORT/PORT",
    guards: "--auth-file {}/tokens --key-file {}/key",
    probes: &[
        ("http", b"GET /stop HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        // This is the greeting of a peer without a cluster key. A node that has a key responds to it with a challenge.
        ("link", b"RWLK\0\x01\0\x01\0\0\x09scheduler\0", "scheduler\u{1}"),
    ],
};

const LOG: Mode = Mode {
    arguments: "log --id 2 --data {}/log --cluster 2=127.0.0.1:PORT/PORT/log,1=127.0.0.1:PORT/PORT",
    ..NODE
};

#[test]
fn public_ports_require_a_guard_that_refuses_unauthenticated_clients() {
    [CLIENT, NODE, LOG].iter().for_each(Mode::check_ports);
}

#[test]
fn an_empty_auth_file_and_tokens_without_a_cluster_key_are_refused() {
    [CLIENT, NODE, LOG].iter().for_each(Mode::check_empty_auth_file);
    NODE.check_refusal("--auth-file {}/tokens", "--key-file");
}
