//! Tests programs that compete for a port. If several programs start at the same time, exactly one gets the port. A program
//! that is restarted after being killed gets its port back immediately.
#![cfg(all(feature = "dht", feature = "balancer", feature = "faas", feature = "waves"))]

mod program;

use program::{Program, free_port};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};

/// A program and its arguments. The last argument is `--port`, to which the test appends the number of the contested port. The
/// arguments make the program choose free ports for its other listeners, or disable them.
type Server = (&'static str, &'static str);

const DHT: Server = (env!("CARGO_BIN_EXE_dht"), "serve --frame-port 0 --core-port 0 --metrics-port 0 --port");
const BALANCER: Server = (env!("CARGO_BIN_EXE_balancer"), "serve --replicas 0 --admin-port 0 --port");
const FAAS: Server =
    (env!("CARGO_BIN_EXE_faas"), "serve --mode pull --store memory --dispatch-port 0 --port");
const WAVES: Server = (env!("CARGO_BIN_EXE_waves"), "up --page-port 0 --unit-ports 0 --port");

fn spawn((program, words): Server, port: u16) -> Child {
    let mut command = Command::new(program);
    command.args(words.split(' ')).arg(port.to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("the program is built")
}

/// Waits until the program is ready or has exited.
fn wait_for_start(mut child: Child) -> Program {
    let mut out = BufReader::new(child.stdout.take().expect("the stream is piped"));
    let mut ready = String::new();
    out.read_line(&mut ready).expect("the text is UTF-8");
    Program { child, ready, out }
}

#[test]
fn exactly_one_of_several_simultaneous_programs_gets_the_port() {
    for servers in [[DHT; 4], [BALANCER; 4], [FAAS; 4], [WAVES; 4], [DHT, BALANCER, FAAS, WAVES]] {
        let port = free_port();
        let started = servers.map(|server| spawn(server, port)).map(wait_for_start);
        let (winners, losers): (Vec<_>, Vec<_>) =
            started.into_iter().partition(|one| one.ready.starts_with("READY"));
        assert_eq!(winners.len(), 1, "{servers:?}");
        for mut loser in losers {
            let mut stderr = String::new();
            loser
                .child
                .stderr
                .take()
                .expect("the stream is piped")
                .read_to_string(&mut stderr)
                .expect("the text is UTF-8");
            assert_eq!(loser.child.wait().expect("the process exits").code(), Some(4), "{stderr}");
            assert!(stderr.contains(&format!(":{port}: another program listens there")), "{stderr}");
        }
    }
}

#[test]
fn the_port_of_a_killed_program_can_be_bound_immediately() {
    let port = free_port();
    for _ in 0..3 {
        let mut server = wait_for_start(spawn(DHT, port));
        // A connection that outlives its server still occupies the port.
        let mut client = server.connect("resp");
        client.write_all(b"PING\r\n").expect("the write succeeds");
        client.read_exact(&mut [0; 7]).expect("the server replies");
        server.child.kill().expect("the process is running");
        server.child.wait().expect("the process exits");
    }
}
