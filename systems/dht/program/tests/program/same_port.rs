//! Tests processes that compete for a port.

use crate::PROGRAM;
use cli_testing::same_port::check_one_winner;
use cli_testing::{Program, free_port};
use std::io::{Read as _, Write as _};
use std::process::Command;

const SERVE: &str = "serve --frame-port 0 --metrics-port 0 --durability memory --port";

#[test]
fn exactly_one_of_several_simultaneous_programs_gets_the_port() {
    check_one_winner(PROGRAM, SERVE);
}

#[test]
fn the_port_of_a_killed_program_can_be_bound_immediately() {
    let port = free_port();
    for _ in 0..3 {
        let mut server = Program::start(Command::new(PROGRAM).args(SERVE.split(' ')).arg(port.to_string()));
        // A connection that outlives its server still occupies the port.
        let mut client = server.connect("resp");
        client.write_all(b"PING\r\n").expect("the write succeeds");
        client.read_exact(&mut [0; 7]).expect("the server replies");
        server.child.kill().expect("the process is running");
        server.child.wait().expect("the process exits");
    }
}
