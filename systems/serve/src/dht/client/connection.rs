//! One connection to a server of framed text: a request goes, its reply is waited for.

use dht::Limits;
use dht::framed_text::{HEADER, Outcome, read_text, text_max};
use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// How much is read at once.
const READ_SIZE: usize = 64 * 1024;

/// Connects to the first of these addresses that takes it. That may take so long, and each answer too.
pub(crate) fn connect(to: impl IntoIterator<Item = SocketAddr>, within: Duration) -> io::Result<TcpStream> {
    let stream = crate::connect::to_any(to, within)?;
    // Whole requests are written at once: nothing more would ever be sent with them.
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(within))?;
    stream.set_write_timeout(Some(within))?;
    Ok(stream)
}

/// Reads once, at most so many bytes, behind those that are there; how many came.
pub(crate) fn read_more(from: &mut impl Read, most: usize, into: &mut Vec<u8>) -> io::Result<usize> {
    let before = into.len();
    into.resize(before + most, 0);
    let count = from.read(&mut into[before..]);
    into.truncate(before + count.as_ref().map_or(0, |count| *count));
    count
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    /// What has come and was not used: less than a reply, or nothing.
    received: Vec<u8>,
    text_max: usize,
}

impl Connection {
    pub(super) fn open(to: Vec<SocketAddr>, within: Duration) -> io::Result<Self> {
        let Limits { key_max, value_max, .. } = Limits::default();
        let text_max = text_max(key_max, value_max);
        Ok(Self { stream: connect(to, within)?, received: Vec::new(), text_max })
    }

    /// Sends a whole request and gives the text of its reply. After an error the connection is of no more use.
    pub(super) fn ask(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(request)?;
        loop {
            match read_text(&self.received, self.text_max) {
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

    /// Waits for more; `need` bytes in all is what would do.
    fn receive(&mut self, need: usize) -> io::Result<()> {
        let before = self.received.len();
        let missing = need.saturating_sub(before).clamp(HEADER, READ_SIZE);
        let most = missing.max(READ_SIZE.min(need));
        match read_more(&mut self.stream, most, &mut self.received)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
