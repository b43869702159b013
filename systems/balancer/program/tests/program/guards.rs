//! Checks that `balancer` is secure by default.

use crate::PROGRAM;
use cli_testing::guards::{Mode, NO_TOKEN};

const SERVE: Mode = Mode {
    program: PROGRAM,
    arguments: "serve --port 0 --admin-port 0 --replicas 1",
    guards: "--auth-file {}/tokens",
    probes: &[
        ("http", b"POST /add HTTP/1.1\r\nHost: localhost\r\nVia: 1.1 p\r\n\r\n", "HTTP/1.1 403 "),
        ("admin", b"POST /reload HTTP/1.1\r\nHost: localhost\r\nX-Real-IP: 1.2.3.4\r\n\r\n", NO_TOKEN),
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
