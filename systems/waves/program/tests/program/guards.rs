//! Checks that `waves` is secure by default.

use crate::PROGRAM;
use cli_testing::guards::{Fixture, Mode, NO_TOKEN, Running, ask};

const UP: Mode = Mode {
    program: PROGRAM,
    arguments: "up --port 0 --family line --units 2",
    guards: "--auth-file {}/tokens",
    probes: &[
        ("http", b"GET /state HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        ("unit", b"GET /state HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
    ],
};

#[test]
fn public_ports_require_a_guard_that_refuses_unauthenticated_clients() {
    UP.check_ports();
}

#[test]
fn an_empty_auth_file_is_refused() {
    UP.check_empty_auth_file();
}

#[test]
fn refusals_name_the_command_line_option() {
    let fixture = Fixture::default();
    let words = fixture.words("up --port 0 --family line --units 2 --auth-file {}/tokens");
    let running = Running::start(&fixture, PROGRAM, &words);
    for (host, option) in [("localhost", "--auth-file"), ("shop.example", "--host-name shop.example")] {
        let request = format!("GET /state HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let response = ask(running.at("http"), request.as_bytes(), option);
        assert!(response.contains(option), "{response}");
    }
}
