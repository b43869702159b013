//! Runs a transcript against a real process over TCP, with a timeout for every wait. This is the only module of the
//! crate that uses sockets.

use super::{Mismatch, ReadOutcome, Target, Transcript};
use core::time::Duration;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};

/// Runs a transcript against a real process. `at` lists the addresses of its listeners in order. Expected input that
/// does not arrive within `deadline` is a mismatch.
pub fn run_real(transcript: &Transcript, at: &[SocketAddr], deadline: Duration) -> Result<(), Mismatch> {
    transcript.run(&mut Real { at, deadline, streams: Vec::new() })
}

struct Real<'a> {
    at: &'a [SocketAddr],
    deadline: Duration,
    streams: Vec<Option<TcpStream>>,
}

impl Real<'_> {
    fn stream(&mut self, conn: usize) -> &mut TcpStream {
        self.streams[conn].as_mut().expect("a closed connection is reopened before use")
    }
}

impl Target for Real<'_> {
    fn open(&mut self, listener: usize) -> Result<usize, String> {
        let at = self.at.get(listener).ok_or_else(|| format!("no listener {listener}"))?;
        let stream =
            TcpStream::connect_timeout(at, self.deadline).map_err(|error| format!("{at}: {error}"))?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        stream.set_write_timeout(Some(self.deadline)).map_err(|error| error.to_string())?;
        self.streams.push(Some(stream));
        Ok(self.streams.len() - 1)
    }

    fn send(&mut self, conn: usize, bytes: &[u8]) -> Result<(), String> {
        self.stream(conn).write_all(bytes).map_err(|error| format!("could not be sent: {error}"))
    }

    fn finish(&mut self, conn: usize) {
        // This fails only if the connection is already closed, which a transcript can detect with the directive `ended`.
        let _ = self.stream(conn).shutdown(Shutdown::Write);
    }

    fn leave(&mut self, conn: usize) -> Result<(), String> {
        let deadline = self.deadline;
        let stream = self.stream(conn);
        stream.set_read_timeout(Some(deadline)).expect("the deadline must not be zero");
        let peeked = stream.peek(&mut [0]);
        self.streams[conn] = None;
        match peeked {
            Ok(1..) => Ok(()),
            Ok(0) | Err(_) => Err("`leave` needs unread input, but none arrived".to_owned()),
        }
    }

    fn read_more(&mut self, conn: usize, received: &mut Vec<u8>, span: Option<Duration>) -> ReadOutcome {
        let span = span.unwrap_or(self.deadline);
        let stream = self.stream(conn);
        stream.set_read_timeout(Some(span)).expect("the timeout must not be zero");
        let mut bytes = [0; 64 * 1024];
        match stream.read(&mut bytes) {
            Ok(0) => ReadOutcome::Ended,
            Ok(count) => {
                received.extend_from_slice(&bytes[..count]);
                ReadOutcome::Bytes
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                ReadOutcome::Nothing
            }
            Err(_) => ReadOutcome::Ended,
        }
    }

    #[allow(clippy::disallowed_methods, reason = "a test's client waits in real time; no shard runs here")]
    fn wait(&mut self, span: Duration) {
        std::thread::sleep(span);
    }
}
