//! Runs the echo server as a real process on each driver.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::{Child, Command, Stdio};

const SERVER: &str = env!("CARGO_BIN_EXE_small_echo");

/// Kills the server if a test fails.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Server {
    fn has_io_uring(&self) -> bool {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.0.id())).unwrap();
        let mut files = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        files.any(|file| file.as_os_str() == "anon_inode:[io_uring]")
    }
}

/// Checks an echo, the server's driver and its exit after SIGTERM.
#[track_caller]
fn check(command: &mut Command, uses_io_uring: bool) {
    let mut server = Server(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut address = String::new();
    BufReader::new(server.0.stdout.take().unwrap()).read_line(&mut address).unwrap();
    let stderr = server.0.stderr.take().unwrap();
    assert!(!address.is_empty(), "the server did not start: {}", std::io::read_to_string(stderr).unwrap());

    let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let client = TcpStream::connect(address.trim()).unwrap();
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| (&client).write_all(&sent).and_then(|()| client.shutdown(Shutdown::Write)).unwrap());
        (&client).read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "the echo differs, and has {} of {} bytes", received.len(), sent.len());
    assert_eq!(server.has_io_uring(), uses_io_uring);

    let terminate = format!("kill -TERM {}", server.0.id());
    assert!(Command::new("sh").args(["-c", &terminate]).status().unwrap().success());
    let log = std::io::read_to_string(stderr).unwrap();
    assert_eq!(server.0.wait().unwrap().code(), Some(0), "{log}");
}

/// Returns a command that runs its arguments under a seccomp filter that refuses io_uring.
fn without_io_uring() -> Command {
    let mut command = Command::new("python3");
    command.args(["-P", "../support/without_io_uring.py"]);
    command
}

#[test]
fn server_runs_on_io_uring() {
    check(Command::new(SERVER).env("RINGWISE_IO", "uring"), true);
}

#[test]
fn server_runs_on_epoll() {
    check(Command::new(SERVER).env("RINGWISE_IO", "epoll"), false);
}

#[test]
fn server_falls_back_to_epoll() {
    check(without_io_uring().arg(SERVER), false);
}

#[test]
fn server_explains_why_it_cannot_have_the_demanded_io_uring() {
    let output = without_io_uring().args(["env", "RINGWISE_IO=uring", SERVER]).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("seccomp") && log.contains("to fix it"), "{log}");
}
