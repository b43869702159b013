//! Checks that `faas` is secure by default.

use crate::PROGRAM;
use cli_testing::guards::{Mode, NO_TOKEN, SENT, TOKEN};

const SERVE: Mode = Mode {
    program: PROGRAM,
    arguments: "serve --port 0 --mode pull --store memory",
    guards: "--auth-file {}/tokens",
    probes: &[
        ("http", b"GET /functions HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        // A worker's registration without a token.
        (
            "dispatch",
            b"RWFW\x01\0\0\0\x23\0\0\0\x01\0\0\0\
              \0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
            "its token is not in",
        ),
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
fn unauthenticated_clients_cannot_fill_memory() {
    let begin =
        format!("POST /execute_function HTTP/1.1\r\nHost: localhost\r\nContent-Length: {SENT}\r\n\r\n");
    let list = format!("GET /functions HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\n\r\n");
    SERVE.check_memory("http", begin.as_bytes(), ("http", &list, "HTTP/1.1 200"));
}
