//! A closed-loop client on epoll, with one request in flight on each connection. A wrong or missing reply ends it with an error.
//!
//! It reads the commands `open CONNECTIONS` and `load SECONDS` from its standard input, and prints the number of replies after each. No
//! request is in flight between commands, so the server's CPU time can be attributed exactly.

use crate::http::BODY;
use mio::{Events, Interest, Poll, Token, net::TcpStream};
use ringwise::Result;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

/// At most this many connections wait to be accepted, so that no backlog overflows.
const OPENING_MAX: usize = 128;
const EVENTS_MAX: usize = 1024;
/// The number of keys that each connection sends to the counter server, in turn.
const KEYS: u64 = 64;
const REPLY_BYTES_MAX: usize = 1024;
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Protocol {
    Echo,
    /// Like `Echo`, but the reply to each line is `+PONG`.
    Ping,
    Http,
    /// A request is this many lines for the counter server.
    Counter(u64),
}

struct Connection {
    stream: TcpStream,
    /// The number of the request in flight. Each connection has its own range, so a stale or misrouted echo is detected.
    request: u64,
    received: Vec<u8>,
}

struct Client {
    protocol: Protocol,
    poll: Poll,
    connections: Vec<Connection>,
}

/// The commands of a client. Each returns the number of replies.
pub trait Load {
    /// Adds connections until there are `total`, and makes one request on each new one.
    fn open(&mut self, address: SocketAddr, total: usize) -> Result<u64>;
    /// Sends requests on the connections from index `first` for this long, and then waits for the remaining replies.
    fn load(&mut self, first: usize, duration: Duration) -> Result<u64>;
}

pub fn run(protocol: &str, address: SocketAddr) -> Result {
    let protocol = match protocol {
        "echo" => Protocol::Echo,
        "ping" => Protocol::Ping,
        "http" => Protocol::Http,
        "counter-1" => Protocol::Counter(1),
        "counter-64" => Protocol::Counter(KEYS),
        _ => {
            return Err(
                "the protocol must be echo, ping, http, counter-1, counter-64, receive, send, small-file or large-file".into()
            );
        }
    };
    obey(Client { protocol, poll: Poll::new()?, connections: Vec::new() }, address)
}

/// Executes the commands on the standard input.
pub fn obey(mut client: impl Load, address: SocketAddr) -> Result {
    for command in io::stdin().lines() {
        let replies = match command?.split_once(' ') {
            Some(("open", total)) => client.open(address, total.parse()?)?,
            Some(("load", seconds)) => client.load(0, Duration::try_from_secs_f64(seconds.parse()?)?)?,
            _ => return Err("a command must be `open CONNECTIONS` or `load SECONDS`".into()),
        };
        println!("{replies}");
    }
    Ok(())
}

impl Load for Client {
    fn open(&mut self, address: SocketAddr, total: usize) -> Result<u64> {
        let mut replies = 0;
        for first in (self.connections.len()..total).step_by(OPENING_MAX) {
            for index in first..total.min(first + OPENING_MAX) {
                let stream = std::net::TcpStream::connect(address)?;
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                // A reset leaves no socket in TIME_WAIT.
                socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
                let mut stream = TcpStream::from_std(stream);
                self.poll.registry().register(&mut stream, Token(index), Interest::READABLE)?;
                self.connections.push(Connection {
                    stream,
                    request: (index as u64) << 32,
                    received: Vec::new(),
                });
            }
            replies += self.load(first, Duration::ZERO)?;
        }
        Ok(replies)
    }

    fn load(&mut self, first: usize, duration: Duration) -> Result<u64> {
        let end = Instant::now() + duration;
        let mut events = Events::with_capacity(EVENTS_MAX);
        let mut in_flight = self.connections.len() - first;
        let mut replies = 0;
        for connection in &mut self.connections[first..] {
            connection.send(self.protocol)?;
        }
        while in_flight > 0 {
            self.poll.poll(&mut events, Some(REPLY_TIMEOUT))?;
            if events.is_empty() {
                return Err(format!("{in_flight} requests got no reply").into());
            }
            let has_ended = Instant::now() >= end;
            for event in &events {
                let connection = &mut self.connections[event.token().0];
                if connection.receive(self.protocol)? {
                    replies += 1;
                    if has_ended {
                        in_flight -= 1;
                    } else {
                        connection.send(self.protocol)?;
                    }
                }
            }
        }
        Ok(replies)
    }
}

impl Connection {
    fn send(&mut self, protocol: Protocol) -> io::Result<()> {
        self.request += 1;
        self.received.clear();
        match protocol {
            Protocol::Echo | Protocol::Ping => self.stream.write_all(&line(self.request)),
            Protocol::Http => self.stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
            Protocol::Counter(depth) => {
                let mut lines = Vec::new();
                for number in self.lines(depth) {
                    writeln!(lines, "key-{}-{}", self.request >> 32, number % KEYS)?;
                }
                self.stream.write_all(&lines)
            }
        }
    }

    /// Returns the numbers of the lines in flight, counted from this connection's first line.
    fn lines(&self, depth: u64) -> Range<u64> {
        let requests = u64::from(self.request as u32);
        (requests - 1) * depth..requests * depth
    }

    /// Reads once, and returns whether that has completed the reply.
    fn receive(&mut self, protocol: Protocol) -> Result<bool> {
        let mut buffer = [0; REPLY_BYTES_MAX];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Err("the server has closed a connection".into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            count => self.received.extend_from_slice(&buffer[..count?]),
        }
        let reply = &self.received[..];
        let (payload, expected): (&[u8], &[u8]) = match protocol {
            Protocol::Echo => (reply, &line(self.request)),
            Protocol::Ping => (reply, b"+PONG\r\n"),
            Protocol::Counter(depth) => (
                reply,
                &format!("{}\n", self.lines(depth).start / KEYS + 1).repeat(depth as usize).into_bytes(),
            ),
            Protocol::Http => match reply.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                Some(head) if reply.starts_with(b"HTTP/1.1 200 ") => (&reply[head + 4..], BODY),
                None if reply.len() < REPLY_BYTES_MAX => return Ok(false),
                Some(_) | None => return Err(wrong(reply)),
            },
        };
        if expected.starts_with(payload) { Ok(payload.len() == expected.len()) } else { Err(wrong(reply)) }
    }
}

fn wrong(reply: &[u8]) -> ringwise::Error {
    format!("wrong reply: {}", reply.escape_ascii()).into()
}

/// Returns a line of 64 bytes, which holds the bits of a number.
fn line(number: u64) -> [u8; 64] {
    std::array::from_fn(|bit| if bit == 63 { b'\n' } else { b'0' + (number >> bit & 1) as u8 })
}
