//! A blocking RESP2 client. Requests are buffered and sent together, and replies are read in order.
//!
//! The server is not trusted: lengths and nesting are bounded, and a read timeout turns a hang into an error.

use crate::balancer::load::connected;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// The maximum length of a bulk string, far above any value that the benchmarks store.
const BULK_MAX: usize = 1 << 24;
/// The maximum length of an array. CLUSTER SLOTS has one entry per range of slots.
const ARRAY_MAX: usize = 1 << 17;
/// The maximum nesting of arrays. CLUSTER SLOTS needs 4.
const DEPTH_MAX: usize = 8;
/// The size of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;
/// The number of SETs per batch in [`Client::set_all`].
pub(super) const SET_BATCH: usize = 1000;

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    /// The null reply, as for a missing key.
    None,
    Array(Vec<Self>),
}

/// One connection.
pub(super) struct Client {
    stream: BufReader<TcpStream>,
    /// Requests not sent yet.
    waiting: Vec<u8>,
    line: Vec<u8>,
}

impl Client {
    pub(super) fn connect(at: SocketAddr) -> Result<Self, String> {
        let stream = BufReader::with_capacity(BUFFER_BYTES, connected(at)?);
        Ok(Self { stream, waiting: Vec::new(), line: Vec::new() })
    }

    /// Buffers a request.
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        encode(words, &mut self.waiting);
    }

    /// Buffers a request that is already encoded.
    pub(super) fn push_encoded(&mut self, request: &[u8]) {
        self.waiting.extend_from_slice(request);
    }

    /// Sends the buffered requests.
    pub(super) fn send(&mut self) -> Result<(), String> {
        let sent = self.stream.get_mut().write_all(&self.waiting);
        self.waiting.clear();
        sent.map_err(|error| format!("cannot send to the server: {error}"))
    }

    /// Reads the next reply.
    pub(super) fn reply(&mut self) -> Result<Reply, String> {
        self.reply_at(0)
    }

    /// Sends one request and returns its reply.
    pub(super) fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        self.push(words);
        self.send()?;
        self.reply()
    }

    /// Stores all `pairs` with pipelined SETs.
    pub(super) fn set_all<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        pairs: impl Iterator<Item = (K, V)>,
    ) -> Result<(), String> {
        let mut pairs = pairs.peekable();
        while pairs.peek().is_some() {
            let mut sent = 0;
            for (key, value) in pairs.by_ref().take(SET_BATCH) {
                self.push(&[b"SET", key.as_ref(), value.as_ref()]);
                sent += 1;
            }
            self.send()?;
            for _ in 0..sent {
                match self.reply()? {
                    Reply::Simple(text) if text == "OK" => {}
                    other => return Err(format!("unexpected reply to SET: {other:?}")),
                }
            }
        }
        Ok(())
    }

    /// Fetches a section of INFO.
    pub(super) fn info(&mut self, section: &str) -> Result<Info, String> {
        match self.ask(&[b"INFO", section.as_bytes()])? {
            Reply::Bulk(text) => Ok(Info(String::from_utf8_lossy(&text).into_owned())),
            other => Err(format!("unexpected reply to INFO {section}: {other:?}")),
        }
    }

    fn reply_at(&mut self, depth: usize) -> Result<Reply, String> {
        self.line.clear();
        let read = self.stream.read_until(b'\n', &mut self.line);
        let count = read.map_err(|error| format!("cannot read from the server: {error}"))?;
        let invalid = || "the server sent invalid RESP2".to_owned();
        if count == 0 {
            return Err("the server closed the connection".to_owned());
        }
        let line = self.line.strip_suffix(b"\r\n").ok_or_else(invalid)?;
        let (kind, rest) = line.split_first().ok_or_else(invalid)?;
        let rest = std::str::from_utf8(rest).map_err(|_| invalid())?;
        let number = || rest.parse::<i64>().map_err(|_| invalid());
        match kind {
            b'+' => Ok(Reply::Simple(rest.to_owned())),
            b'-' => Ok(Reply::Error(rest.to_owned())),
            b':' => number().map(Reply::Integer),
            b'$' | b'*' if rest == "-1" => Ok(Reply::None),
            b'$' => {
                let length = length(number()?, BULK_MAX).ok_or_else(invalid)?;
                self.bulk(length)
            }
            b'*' if depth < DEPTH_MAX => {
                let length = length(number()?, ARRAY_MAX).ok_or_else(invalid)?;
                (0..length).map(|_| self.reply_at(depth + 1)).collect::<Result<_, _>>().map(Reply::Array)
            }
            _ => Err(invalid()),
        }
    }

    fn bulk(&mut self, length: usize) -> Result<Reply, String> {
        let mut bytes = vec![0; length + 2];
        self.stream
            .read_exact(&mut bytes)
            .map_err(|error| format!("the server's reply was cut off: {error}"))?;
        bytes.truncate(length);
        Ok(Reply::Bulk(bytes))
    }
}

/// Encodes a GET of `key`.
pub(super) fn encoded_get(key: &str) -> Vec<u8> {
    let mut request = Vec::new();
    encode(&[b"GET", key.as_bytes()], &mut request);
    request
}

/// Appends an encoded request to `into`.
fn encode(words: &[&[u8]], into: &mut Vec<u8>) {
    let _ = write!(into, "*{}\r\n", words.len());
    for word in words {
        let _ = write!(into, "${}\r\n", word.len());
        into.extend_from_slice(word);
        into.extend_from_slice(b"\r\n");
    }
}

fn length(declared: i64, max: usize) -> Option<usize> {
    usize::try_from(declared).ok().filter(|length| *length <= max)
}

/// The answer to INFO.
#[derive(Debug)]
pub(super) struct Info(String);

impl Info {
    /// Returns the numeric field `name`.
    pub(super) fn number(&self, name: &str) -> Result<u64, String> {
        self.word(name).parse().map_err(|_| format!("INFO has no numeric field {name}"))
    }

    /// Returns the field `name`, or an empty string if it is missing.
    pub(super) fn word(&self, name: &str) -> String {
        let mut pairs = self.0.lines().filter_map(|line| line.split_once(':'));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Returns the client's result when a server sends exactly `bytes`.
    fn reply_to(bytes: &'static [u8]) -> Result<Reply, String> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind failed");
        let at = listener.local_addr().expect("the listener has no local address");
        let server = std::thread::spawn(move || listener.accept().map(|(mut to, _)| to.write_all(bytes)));
        let mut client = Client::connect(at).expect("connect failed");
        let reply = client.reply();
        server.join().expect("the server thread panicked").expect("accept failed").expect("write failed");
        reply
    }

    #[test]
    fn every_kind_of_reply_is_read() {
        assert_eq!(reply_to(b"+OK\r\n"), Ok(Reply::Simple("OK".into())));
        assert_eq!(reply_to(b"-ERR no\r\n"), Ok(Reply::Error("ERR no".into())));
        assert_eq!(reply_to(b"$4\r\na\r\nb\r\n"), Ok(Reply::Bulk(b"a\r\nb".to_vec())));
        let nested = Reply::Array(vec![Reply::Integer(-7), Reply::Array(vec![Reply::None])]);
        assert_eq!(reply_to(b"*2\r\n:-7\r\n*1\r\n$-1\r\n"), Ok(nested));
    }

    #[test]
    fn invalid_replies_are_errors() {
        for bytes in [&b""[..], b"?\r\n", b"+OK\n", b"$99999999999\r\n", b"$5\r\nab", b"*-2\r\n", b"\r\n"] {
            assert!(reply_to(bytes).is_err(), "{bytes:?}");
        }
        assert!(reply_to(b"*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n:1\r\n").is_err());
    }

    #[test]
    fn info_field_is_matched_by_its_full_name() {
        let info = Info("# Memory\r\nused_memory_rss:9\r\nused_memory:7\r\nname:x\r\n".into());
        assert_eq!(info.number("used_memory"), Ok(7));
        assert!(info.number("name").is_err() && info.number("used").is_err());
    }
}
