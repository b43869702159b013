//! Checks that every program is secure by default: a public address requires authentication, and the authentication
//! works.
//!
//! These checks must also cover any port that is added in the future. Each program therefore logs the ports that it binds, and the
//! test compares them with the kernel's list of listening sockets. The test fails if a program has a port for which the
//! [`Mode`] defines no request.

use crate::{Program, TIMEOUT, free_port, run};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// The token of the user `ann` in a [`Fixture`].
pub const TOKEN: &str = "sesame-open-thyself";

/// The start of the response to an HTTP request without a token.
pub const NO_TOKEN: &str = "HTTP/1.1 401 ";

/// One way to start a program. In its options, `{}` stands for a temporary directory, and each `PORT` for a free port.
pub struct Mode {
    pub program: &'static str,
    pub arguments: &'static str,
    /// The options that enable authentication.
    pub guards: &'static str,
    /// For each port, its name, an unauthenticated request, and a text that the response must contain.
    pub probes: &'static [(&'static str, &'static [u8], &'static str)],
}

/// A temporary directory with a token file and a key file.
pub struct Fixture(TempDir);

impl Default for Fixture {
    fn default() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let tokens = format!("\u{feff}# allowed users\r\n\r\nann:{TOKEN} \r\n");
        fs::write(folder.path().join("tokens"), tokens).expect("a file");
        fs::write(folder.path().join("key"), "0123456789abcdef0123456789abcdef").expect("a file");
        Self(folder)
    }
}

impl Fixture {
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Splits options into words, and replaces the placeholders of a [`Mode`].
    pub fn words(&self, text: &str) -> Vec<String> {
        let mut text = text.to_owned();
        while text.contains("PORT") {
            text = text.replacen("PORT", &free_port().to_string(), 1);
        }
        let text = text.replace("{}", &self.path().display().to_string());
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
pub struct Running {
    program: Program,
    ports: Vec<Port>,
}

impl Running {
    pub fn start(fixture: &Fixture, program: &str, words: &[String]) -> Self {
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

    pub fn at(&self, name: &str) -> SocketAddr {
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

/// Sends `text`, and reads until the response contains `expected`.
pub fn ask(at: SocketAddr, text: &[u8], expected: &str) -> String {
    let mut stream = TcpStream::connect(at).expect("the server is listening");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
    stream.write_all(text).expect("the write succeeds");
    let (mut received, mut buffer) = (String::new(), [0; 4096]);
    while !received.contains(expected) {
        match stream.read(&mut buffer) {
            Ok(count @ 1..) => received += &String::from_utf8_lossy(&buffer[..count]),
            // A reset also ends the response.
            Ok(_) | Err(_) => break,
        }
    }
    received
}

/// The length of the request that each client announces and sends in [`Mode::check_memory`].
pub const SENT: usize = 8 << 20;

impl Mode {
    /// Checks that each port refuses a public address without a guard, and that the guard refuses unauthenticated clients.
    pub fn check_ports(&self) {
        let Self { program, arguments, guards, probes } = self;
        let fixture = Fixture::default();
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
        for port in &guarded.ports {
            let probe = probes.iter().find(|(name, ..)| *name == port.name);
            let (_, text, expected) =
                probe.unwrap_or_else(|| panic!("{arguments}: add a probe for {port:?}"));
            let received = ask(port.at, text, expected);
            assert!(received.contains(expected), "{arguments}: {port:?} responded with {received:?}");
        }
    }

    /// Checks that the program does not start with a token file that has no token.
    pub fn check_empty_auth_file(&self) {
        self.check_refusal(&self.guards.replace("tokens", "none"), "no token");
    }

    /// Checks that the program does not start with these `guards`, and that its error contains `expected`.
    pub fn check_refusal(&self, guards: &str, expected: &str) {
        let fixture = Fixture::default();
        fs::write(fixture.path().join("none"), "\u{feff}# nobody yet\r\n \r\n").expect("a file");
        let words = fixture.words(&format!("{} {guards}", self.arguments));
        let output = run(self.program, &words);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && text.contains(expected), "{words:?}: {text}");
    }

    /// Checks that unauthenticated clients cannot fill the memory through `port`. Each sends `begin` and then [`SENT`] bytes. Afterwards,
    /// the response to an authenticated `request` at `main_port` must contain `expected`.
    pub fn check_memory(&self, port: &str, begin: &[u8], (main_port, request, expected): (&str, &str, &str)) {
        const CLIENTS: usize = 24;
        /// The allowed growth of resident memory, in MiB. It leaves room for io_uring buffers and connections, but is well below
        /// the 192 MiB that are sent.
        const GROWN_MIB_MAX: u64 = 64;
        let Self { program, arguments, guards, .. } = self;
        let fixture = Fixture::default();
        let server = Running::start(&fixture, program, &fixture.words(&format!("{arguments} {guards}")));
        let before = server.resident_mib();
        let body = vec![b'a'; SENT];
        let held: Vec<TcpStream> = (0..CLIENTS)
            .map(|_| {
                let mut stream = TcpStream::connect(server.at(port)).expect("the server is listening");
                stream.set_write_timeout(Some(TIMEOUT)).expect("the timeout is valid");
                // The write fails if the server rejects the client early.
                let _ = stream.write_all(begin).and_then(|()| stream.write_all(&body));
                stream
            })
            .collect();
        let grown = server.resident_mib().saturating_sub(before);
        assert!(
            grown < GROWN_MIB_MAX,
            "{arguments}: {CLIENTS} unauthenticated clients at {port} took {grown} MiB"
        );
        drop(held);
        let received = ask(server.at(main_port), request.as_bytes(), expected);
        assert!(received.contains(expected), "{received:?}");
    }
}
