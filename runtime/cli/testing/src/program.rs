//! Starts programs for tests and waits for their READY line.

use sim::transcript::{Transcript, run_real};
use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixListener};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

/// An upper bound for all waits. A passing test needs far less.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A running program, which is killed on drop.
pub struct Program {
    pub child: Child,
    pub ready: String,
    /// The standard output after the READY line.
    pub out: BufReader<ChildStdout>,
}

impl Program {
    /// Starts a program and waits until it is ready or has exited.
    pub fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program is built");
        let mut out = BufReader::new(child.stdout.take().expect("the stream is piped"));
        let mut ready = String::new();
        out.read_line(&mut ready).expect("standard output is readable");
        Self { child, ready, out }
    }

    /// Returns the value of the field `key=value` in the READY line.
    pub fn value(&self, key: &str) -> &str {
        let found = self.ready.split_whitespace().find_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        found.unwrap_or_else(|| panic!("no {key}= in {:?}", self.ready))
    }

    /// Returns the address under `key` in the READY line. If there are several ports, returns the first.
    pub fn at(&self, key: &str) -> SocketAddr {
        let first = self.value(key).split([',', '-']).next();
        first.and_then(|first| first.parse().ok()).unwrap_or_else(|| panic!("no address in {:?}", self.ready))
    }

    pub fn connect(&self, key: &str) -> TcpStream {
        let stream = TcpStream::connect(self.at(key)).expect("the server is listening");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is valid");
        stream
    }

    /// Checks the program against a transcript, which lists requests and their expected replies. `keys` lists fields of the READY line,
    /// such as `resp` or `http`. The transcript connects to the addresses in those fields.
    pub fn check(&self, name: &str, text: &str, keys: &[&str]) {
        let transcript = Transcript::parse(name, text).unwrap_or_else(|wrong| panic!("{wrong}"));
        let listeners: Vec<SocketAddr> = keys.iter().map(|key| self.at(key)).collect();
        run_real(&transcript, &listeners, TIMEOUT).unwrap_or_else(|mismatch| panic!("{mismatch}"));
    }

    /// Sends an HTTP request and returns the response body.
    pub fn request(&self, key: &str, method: &str, path: &str, body: &str) -> String {
        let mut stream = self.connect(key);
        let head = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close");
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("the write succeeds");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the server replies");
        answer.split_once("\r\n\r\n").expect("a head and a body").1.to_owned()
    }

    pub fn terminate(&self) {
        let kill = Command::new("kill").arg(self.child.id().to_string()).status();
        assert!(kill.expect("kill is installed").success());
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn end(mut self) -> Option<i32> {
        self.terminate();
        self.child.wait().expect("the process exits").code()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // These calls fail harmlessly if the program has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a port that no other test takes while this process runs. The port is claimed by binding an abstract Unix socket that
/// is named after it. `tests/support/ports.py` uses the same range and the same socket names.
pub fn free_port() -> u16 {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").expect("this is Linux");
    let ephemeral: u16 =
        range.split_whitespace().next().and_then(|first| first.parse().ok()).expect("a port");
    let claim = |port: u16| {
        let name = net::SocketAddr::from_abstract_name(format!("ringwise-test-port-{port}"))?;
        let lock = UnixListener::bind_addr(&name)?;
        TcpListener::bind(("127.0.0.1", port)).map(|_| std::mem::forget(lock))
    };
    (ephemeral - 2500..ephemeral).find(|port| claim(*port).is_ok()).expect("a free port")
}

pub fn run(program: &str, arguments: &[impl AsRef<OsStr>]) -> Output {
    Command::new(program).args(arguments).output().expect("the program is built")
}

/// Runs a program, and checks its exit status and that standard error contains `words`.
#[track_caller]
pub fn check_refusal(program: &str, arguments: &[&str], status: i32, words: &str) {
    let output = run(program, arguments);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(status), "{arguments:?}: {stderr}");
    assert!(stderr.contains(words), "{arguments:?}: {stderr:?}");
}

/// Returns the kernel's timer for the server's end of a connection: its kind (2 for keep-alive, 0 for none) and the
/// hundredths of a second until it fires. See Documentation/networking/proc_net_tcp in Linux.
pub fn timer_of(client: &TcpStream) -> Option<(u8, u32)> {
    let port =
        |at: std::io::Result<SocketAddr>| format!(":{:04X}", at.expect("the socket is connected").port());
    let ends = [port(client.peer_addr()), port(client.local_addr())];
    let table = std::fs::read_to_string("/proc/net/tcp").expect("this is Linux");
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|row| row[1].ends_with(&ends[0]) && row[2].ends_with(&ends[1]))?;
    let (kind, due) = row[5].split_once(':')?;
    Some((u8::from_str_radix(kind, 16).ok()?, u32::from_str_radix(due, 16).ok()?))
}
