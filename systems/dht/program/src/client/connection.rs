//! A blocking connection that speaks the framed text protocol, one request at a time.

use cli::network::connect::Stream;
use dht::Limits;
use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use wire::Outcome;
use wire::frame::{self, HEADER, text_max};

/// The maximum number of bytes per read.
const READ_SIZE: usize = 64 * 1024;

/// Connects to the first address that accepts. `timeout` applies to connecting, and to each later read and write.
pub(crate) fn connect(to: impl IntoIterator<Item = SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let stream = cli::network::connect::to_any(to, timeout)?;
    // Each request is written in one call, so Nagle's algorithm would only delay it.
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// Reads once, appending at most `max` bytes to `into`. Returns the number of bytes read.
pub(crate) fn read_more(from: &mut impl Read, max: usize, into: &mut Vec<u8>) -> io::Result<usize> {
    let before = into.len();
    into.resize(before + max, 0);
    let count = from.read(&mut into[before..]);
    into.truncate(before + count.as_ref().map_or(0, |count| *count));
    count
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream,
    /// Received bytes that do not form a complete reply yet.
    received: Vec<u8>,
    text_max: usize,
}

impl Connection {
    pub(super) fn new(stream: Stream) -> Self {
        let Limits { key_max, value_max, .. } = Limits::default();
        let text_max = text_max(key_max, value_max);
        Self { stream, received: Vec::new(), text_max }
    }

    /// Sends a request and returns the text of its reply. The connection must be discarded after an error.
    pub(super) fn send(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(request)?;
        loop {
            match frame::read(&self.received, self.text_max) {
                Outcome::Done { value, used } => {
                    let text = value.to_vec();
                    self.received.drain(..used);
                    return Ok(text);
                }
                Outcome::Partial { need } => self.receive(need)?,
                Outcome::Fault(fault) => return Err(io::Error::new(io::ErrorKind::InvalidData, fault)),
            }
        }
    }

    /// Waits for more input. `need` is the total number of bytes that the parser requires.
    fn receive(&mut self, need: usize) -> io::Result<()> {
        let before = self.received.len();
        let missing = need.saturating_sub(before).clamp(HEADER, READ_SIZE);
        let max = missing.max(READ_SIZE.min(need));
        match read_more(&mut self.stream, max, &mut self.received)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
