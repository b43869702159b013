//! Checks that every program is secure by default: a public address requires authentication, and the authentication
//! works.
//!
//! These checks must also cover any port that is added in the future. Each program therefore logs the ports that it binds, and the
//! test compares them with the kernel's list of listening sockets. The test fails if a program has a port for which [`probe`]
//! defines no request.
#![cfg(all(
    feature = "dht",
    feature = "balancer",
    feature = "waves",
    feature = "faas",
    feature = "scheduler"
))]

mod program;

use program::{Program, TIMEOUT, free_port, run};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const DHT: &str = env!("CARGO_BIN_EXE_dht");
const BALANCER: &str = env!("CARGO_BIN_EXE_balancer");
const FAAS: &str = env!("CARGO_BIN_EXE_faas");
const WAVES: &str = env!("CARGO_BIN_EXE_waves");
const SCHEDULER: &str = env!("CARGO_BIN_EXE_scheduler");

const TOKEN: &str = "sesame-open-thyself";

/// Each entry holds a program, its arguments, and the options that enable its authentication. `{}` stands for a temporary directory,
/// and `P` and `Q` for free ports.
const MODES: &[(&str, &str, &str)] = &[
    (DHT, "serve --port 0", "--auth-file {}/tokens"),
    (BALANCER, "serve --port 0 --admin-port 0 --replicas 1", "--auth-file {}/tokens"),
    (FAAS, "serve --port 0 --mode pull --store memory", "--auth-file {}/tokens"),
    (WAVES, "up --port 0 --family line --units 2", "--auth-file {}/tokens"),
    (SCHEDULER, "client --port 0 --nodes 127.0.0.1:1", "--auth-file {}/tokens"),
    (
        SCHEDULER,
        "node --id 1 --data {}/node --cluster 1=127.0.0.1:P/Q",
        "--auth-file {}/tokens --key-file {}/key",
    ),
    (
        SCHEDULER,
        "log --id 2 --data {}/log --cluster 2=127.0.0.1:P/Q/log,1=127.0.0.1:1/2",
        "--auth-file {}/tokens --key-file {}/key",
    ),
];

/// Returns an unauthenticated request for the port called `name`, and a text that the server's response to it must contain.
fn probe(name: &str) -> (&'static [u8], &'static str) {
    const NO_TOKEN: &str = "HTTP/1.1 401 ";
    match name {
        "resp" | "core" => (b"GET a\r\n", "-NOAUTH"),
        "frame" => (b"\0\0\0\x05get a", "FAILURE NOAUTH"),
        // Metrics are public, and the port serves nothing that changes state.
        "metrics" => (b"POST /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 405 "),
        "balancer http" => (b"POST /add HTTP/1.1\r\nHost: localhost\r\nVia: 1.1 p\r\n\r\n", "HTTP/1.1 403 "),
        "admin" => (b"POST /reload HTTP/1.1\r\nHost: localhost\r\nX-Real-IP: 1.2.3.4\r\n\r\n", NO_TOKEN),
        "faas http" => (b"GET /functions HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        // A worker's registration without a token.
        "dispatch" => (
            b"RWFW\x01\0\0\0\x23\0\0\0\x01\0\0\0\
              \0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
            "its token is not in",
        ),
        "waves http" | "unit" => (b"GET /state HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        "client" => (b"GET /api/v1/jobs HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        "scheduler http" => (b"GET /stop HTTP/1.1\r\nHost: localhost\r\n\r\n", NO_TOKEN),
        // This is the greeting of a peer without a cluster key. A node that has a key responds to it with a challenge.
        "link" => (b"RWLK\0\x01\0\x01\0\0\x09scheduler\0", "scheduler\u{1}"),
        other => panic!("there is no unauthenticated request for the port {other:?}: add it here"),
    }
}

/// A temporary directory with a token file and a key file.
struct Fixture(TempDir);

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let tokens = format!("\u{feff}# allowed users\r\n\r\nann:{TOKEN} \r\n");
        fs::write(folder.path().join("tokens"), tokens).expect("a file");
        fs::write(folder.path().join("key"), "0123456789abcdef0123456789abcdef").expect("a file");
        Self(folder)
    }

    fn words(&self, text: &str) -> Vec<String> {
        let mut text = text.replace("{}", &self.0.path().display().to_string());
        if text.contains(":P/Q") {
            text = text.replace(":P/Q", &format!(":{}/{}", free_port(), free_port()));
        }
        text.split_whitespace().map(str::to_owned).collect()
    }
}

/// A port as logged by its program.
#[derive(Debug)]
struct Port {
    name: String,
    at: SocketAddr,
    option: String,
}

/// A running program and the ports that it has logged.
struct Running {
    program: Program,
    ports: Vec<Port>,
}

impl Running {
    fn start(fixture: &Fixture, program: &str, words: &[String]) -> Self {
        let log = fixture.0.path().join("log.txt");
        let errors = fs::File::create(&log).expect("a file");
        let mut command = Command::new(program);
        let running = Program::start(command.args(words).args(["--log-level", "debug"]).stderr(errors));
        let text = fs::read_to_string(&log).expect("the path exists");
        assert!(running.ready.starts_with("READY"), "{program} {words:?}: {text}");
        let ports = text.lines().filter_map(|line| {
            let (name, rest) = line.split_once("port ")?.1.split_once(" at ")?;
            let (at, rest) = rest.split_once(" by ")?;
            let option = rest.split_once(", guard")?.0.to_owned();
            Some(Port { name: name.to_owned(), at: at.parse().ok()?, option })
        });
        Self { ports: ports.collect(), program: running }
    }

    fn at(&self, name: &str) -> SocketAddr {
        self.ports.iter().find(|port| port.name == name).expect(name).at
    }

    /// Returns the program's listening ports according to the kernel.
    fn listening(&self) -> Vec<u16> {
        let pid = self.program.child.id();
        let links = fs::read_dir(format!("/proc/{pid}/fd")).expect("the process is running").flatten();
        let held: Vec<String> = links
            .filter_map(|link| Some(fs::read_link(link.path()).ok()?.to_string_lossy().into_owned()))
            .collect();
        let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).expect("the process is running");
        let rows = table.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>());
        let own = rows.filter(|row| row[3] == "0A" && held.contains(&format!("socket:[{}]", row[9])));
        own.filter_map(|row| u16::from_str_radix(row[1].split_once(':')?.1, 16).ok()).collect()
    }

    fn resident_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.program.child.id()))
            .expect("the process is running");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the status has VmRSS");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
    }
}

/// Sends `text`, and reads until the response contains `expected`. If `expected` is empty, reads until the connection closes.
fn ask(at: SocketAddr, text: &[u8], expected: &str) -> String {
    let mut stream = TcpStream::connect(at).expect("the server is listening");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
    stream.write_all(text).expect("the write succeeds");
    let (mut received, mut buffer) = (String::new(), [0; 4096]);
    while expected.is_empty() || !received.contains(expected) {
        match stream.read(&mut buffer) {
            Ok(count @ 1..) => received += &String::from_utf8_lossy(&buffer[..count]),
            // A reset also ends the response.
            Ok(_) | Err(_) => break,
        }
    }
    received
}

#[test]
fn public_ports_require_a_guard_that_refuses_unauthenticated_clients() {
    for (program, arguments, guards) in MODES {
        let fixture = Fixture::new();
        let mut words = fixture.words(arguments);
        let open = Running::start(&fixture, program, &words);
        for port in open.listening() {
            assert!(
                open.ports.iter().any(|known| known.at.port() == port),
                "{arguments}: {port} is not logged"
            );
        }
        let options: Vec<String> = open.ports.iter().map(|port| port.option.clone()).collect();
        assert!(!options.is_empty(), "{arguments} logs no port");
        drop(open);
        for option in options {
            let mut public = words.clone();
            match public.iter().position(|word| *word == option) {
                Some(at) => public[at + 1] = public[at + 1].replace("127.0.0.1", "0.0.0.0"),
                None => public.extend([option.clone(), "0.0.0.0".to_owned()]),
            }
            let output = run(program, &public);
            let text = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{public:?}: {text}");
            assert!(text.contains(&option) && text.contains("--insecure-open"), "{public:?}: {text}");
        }
        words.extend(fixture.words(guards));
        let guarded = Running::start(&fixture, program, &words);
        let system = Path::new(program).file_name().expect("a name").to_string_lossy().into_owned();
        for port in &guarded.ports {
            let name = if port.name == "http" { format!("{system} http") } else { port.name.clone() };
            let (text, expected) = probe(&name);
            let received = ask(port.at, text, expected);
            let is_refused =
                if expected.is_empty() { received.is_empty() } else { received.contains(expected) };
            assert!(is_refused, "{arguments}: {port:?} responded with {received:?}");
        }
    }
}

#[test]
fn an_empty_auth_file_and_tokens_without_a_cluster_key_are_refused() {
    let fixture = Fixture::new();
    fs::write(fixture.0.path().join("none"), "\u{feff}# nobody yet\r\n \r\n").expect("a file");
    #[track_caller]
    fn check(fixture: &Fixture, program: &str, arguments: &str, expected: &str) {
        let output = run(program, &fixture.words(arguments));
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && text.contains(expected), "{arguments}: {text}");
    }
    for (program, arguments, guards) in MODES {
        check(&fixture, program, &format!("{arguments} {}", guards.replace("tokens", "none")), "no token");
    }
    check(&fixture, SCHEDULER, &format!("{} --auth-file {{}}/tokens", MODES[5].1), "--key-file");
}

#[test]
fn static_nodes_forward_requests_only_for_authenticated_clients() {
    let fixture = Fixture::new();
    let ports = [free_port(), free_port()];
    let nodes = ports.map(|port| format!("{{\"ip\":\"127.0.0.1\",\"port\":{port}}}"));
    fs::write(fixture.0.path().join("nodes"), format!("{{\"0\":{},\"1\":{}}}", nodes[0], nodes[1]))
        .expect("a file");
    let arguments = "serve --port 0 --metrics-port 0 --core-port 0 --auth-file {}/tokens --placement ring --nodes {}/nodes";
    let _servers =
        [0, 1].map(|id| Running::start(&fixture, DHT, &fixture.words(&format!("{arguments} --id {id}"))));
    // Some of the ten keys belong to the other node.
    let commands: String = (0..10).map(|key| format!("put {key} v{key}\nget {key}\n")).collect();
    let run_client = |more: &str| {
        let words = fixture.words(&format!("client --port {} {more}", ports[0]));
        let mut client = Command::new(DHT)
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
    /// The number of connections per port, and the bytes that each sends.
    const CLIENTS: usize = 24;
    const SENT: usize = 8 << 20;
    /// The allowed growth of resident memory, in MiB. It leaves room for io_uring buffers and connections, but is well below
    /// the 192 MiB that are sent to each port.
    const GROWN_MIB_MAX: u64 = 64;
    let fixture = Fixture::new();
    let http =
        format!("POST /execute_function HTTP/1.1\r\nHost: localhost\r\nContent-Length: {SENT}\r\n\r\n");
    let long = (SENT as u32).to_be_bytes();
    let bulk = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${SENT}\r\n");
    for (mode, port, begin) in [
        (0, "frame", [&long[..], b"put a "].concat()),
        (0, "resp", bulk.into_bytes()),
        (2, "http", http.into_bytes()),
    ] {
        let (program, arguments, guards) = MODES[mode];
        let mut words = fixture.words(arguments);
        words.extend(fixture.words(guards));
        let server = Running::start(&fixture, program, &words);
        let before = server.resident_mib();
        let body = vec![b'a'; SENT];
        let held: Vec<TcpStream> = (0..CLIENTS)
            .map(|_| {
                let mut stream = TcpStream::connect(server.at(port)).expect("the server is listening");
                stream.set_write_timeout(Some(TIMEOUT)).expect("the timeout is valid");
                // The write fails if the server rejects the client early.
                let _ = stream.write_all(&begin).and_then(|()| stream.write_all(&body));
                stream
            })
            .collect();
        let grown = server.resident_mib().saturating_sub(before);
        assert!(
            grown < GROWN_MIB_MAX,
            "{arguments}: {CLIENTS} unauthenticated clients at {port} took {grown} MiB"
        );
        drop(held);
        // An authenticated client is still served.
        let (text, expected) = match mode {
            0 => (format!("AUTH ann {TOKEN}\r\nPING\r\n"), "+OK\r\n+PONG"),
            _ => (
                format!(
                    "GET /functions HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\n\r\n"
                ),
                "HTTP/1.1 200",
            ),
        };
        let target = server.at(if mode == 0 { "resp" } else { "http" });
        let received = ask(target, text.as_bytes(), expected);
        assert!(received.contains(expected), "{received:?}");
    }
}

#[test]
fn refusals_name_the_command_line_option() {
    let fixture = Fixture::new();
    let words = fixture.words("up --port 0 --family line --units 2 --auth-file {}/tokens");
    let running = Running::start(&fixture, WAVES, &words);
    for (host, option) in [("localhost", "--auth-file"), ("shop.example", "--host-name shop.example")] {
        let request = format!("GET /state HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let response = ask(running.at("http"), request.as_bytes(), option);
        assert!(response.contains(option), "{response}");
    }
}
