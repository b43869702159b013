//! A blocking connection to a RESP server, for single commands before or after a run and for `loadgen append`.

use super::login::Login;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;
use tls::BlockingStream;
use wire::Outcome;
use wire::resp::{Replies, Reply, ReplyLimits, write_request};

const REPLY_BYTES_MAX: usize = 16 << 20;

/// A connection that waits for each reply. After any error, the connection must be dropped. Otherwise, a late reply to an earlier request
/// could be mistaken for the reply to a later one.
#[derive(Debug)]
pub(crate) struct BlockingConnection {
    stream: BlockingStream,
    received: Vec<u8>,
}

impl BlockingConnection {
    /// Connects and logs in. `timeout` bounds the connect and each later read or write. If the login is refused, the
    /// error contains the server's message.
    pub(crate) fn open(server: SocketAddr, login: &Login, timeout: Duration) -> io::Result<Self> {
        let stream = login.transport.connect(server, timeout)?;
        let mut connection = Self { stream, received: Vec::new() };
        for (index, command) in login.commands().iter().enumerate() {
            connection.send(command)?;
            connection.receive(|reply| match reply {
                Reply::Error(why) => Err(invalid(&login.describe_refusal(index, why))),
                _ => Ok(()),
            })??;
        }
        Ok(connection)
    }

    pub(crate) fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.write_all(requests)
    }

    /// Waits for the next reply and returns the result of calling `read` on it. A malformed or oversized reply is an
    /// error of the kind `InvalidData`.
    pub(crate) fn receive<T>(&mut self, read: impl FnOnce(Reply<'_>) -> T) -> io::Result<T> {
        let mut replies = Replies::new(ReplyLimits::default());
        let mut chunk = [0; 4096];
        while self.received.len() < REPLY_BYTES_MAX {
            match replies.next(&self.received) {
                Outcome::Done { value, used } => {
                    let result = read(value);
                    self.received.drain(..used);
                    return Ok(result);
                }
                Outcome::Partial { .. } => {}
                Outcome::Fault(_) => return Err(invalid("the reply is not valid RESP")),
            }
            match self.stream.read(&mut chunk) {
                Ok(0) => {
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection"));
                }
                Ok(count) => self.received.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Err(invalid("the reply is too large"))
    }

    /// Sends `command` and returns the result of calling `read` on its reply.
    pub(crate) fn query<T>(&mut self, command: &[&[u8]], read: impl FnOnce(Reply<'_>) -> T) -> io::Result<T> {
        let mut request = Vec::new();
        write_request(&mut request, command);
        self.send(&request)?;
        self.receive(read)
    }
}

/// Sends `command` on a new connection, and returns the result of calling `read` on the reply.
pub(crate) fn query_server<T>(
    server: SocketAddr,
    login: &Login,
    timeout: Duration,
    command: &[&[u8]],
    read: impl FnOnce(Reply<'_>) -> T,
) -> io::Result<T> {
    BlockingConnection::open(server, login, timeout)?.query(command, read)
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}
