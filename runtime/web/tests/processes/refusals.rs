//! Sends every request in the table of malformed requests to a real server, both whole and byte by byte.
//!
//! The server must respond with the status given in the request's row, and close the connection without waiting for more input. When a
//! request is sent in pieces, a second client completes a request of its own after each piece. The test waits for the second client's
//! response before it sends the next piece, so the pieces arrive in separate turns of the event loop. The second client also shows that
//! other clients are served while a request is incomplete.

use crate::real::{DEADLINE, Server};
use crate::rows::rows;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

const TABLE: &str = include_str!("../../../wire/corpus/http/refused-requests.txt");

/// The maximum number of pieces per row. Rows up to this length are sent byte by byte.
const PIECES_MAX: usize = 200;

pub(crate) const TRIALS: &[(&str, fn())] = &[
    ("refusals::whole", || send_all(|_| usize::MAX)),
    ("refusals::cut", || send_all(|length| length.div_ceil(PIECES_MAX))),
];

/// Sends every row in pieces. `piece` maps a row's length to the size of its pieces.
fn send_all(piece: impl Fn(usize) -> usize) {
    let server = Server::patient();
    let mut neighbour = Neighbour::new(server.address);
    let (mut sent, mut wrong) = (0, Vec::new());
    for row in rows(TABLE) {
        let received = send_pieces(server.address, row.bytes.chunks(piece(row.bytes.len())), &mut neighbour);
        neighbour.request();
        let expected: u16 = row.columns[0].parse().expect("a status");
        // A row may start with valid requests, which get their own responses.
        let is_right = received
            .split_last()
            .is_some_and(|(last, before)| *last == expected && before.iter().all(|status| *status == 200));
        if !is_right {
            wrong.push(format!("{} ({}): {expected}, but {received:?}", row.columns[2], row.columns[1]));
        }
        sent += 1;
    }
    assert!(wrong.is_empty(), "{} of {sent} rows:\n{}", wrong.len(), wrong.join("\n"));
    assert!(sent > 100 && neighbour.requests >= sent);
    assert!(server.stop(), "the server should exit successfully");
}

/// Sends the pieces and returns the statuses of all responses. The server must close the connection afterwards.
fn send_pieces<'b>(
    address: SocketAddr,
    pieces: impl Iterator<Item = &'b [u8]>,
    neighbour: &mut Neighbour,
) -> Vec<u16> {
    let mut client = connected(address);
    for (number, piece) in pieces.enumerate() {
        if number > 0 {
            neighbour.request();
        }
        match client.write_all(piece) {
            Ok(()) => {}
            // The server has responded and closed the connection before the end of the row.
            Err(error) if [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset].contains(&error.kind()) => {
                break;
            }
            Err(error) => panic!("{error}"),
        }
    }
    let mut received = Vec::new();
    client
        .read_to_end(&mut received)
        .unwrap_or_else(|error| panic!("the connection stayed open after {received:?}: {error}"));
    let (mut statuses, mut rest) = (Vec::new(), &received[..]);
    while let Some((status, used)) = parse_response(rest) {
        statuses.push(status);
        rest = &rest[used..];
    }
    assert!(rest.is_empty(), "not a response: {:?}", String::from_utf8_lossy(rest));
    statuses
}

fn connected(address: SocketAddr) -> TcpStream {
    let client = TcpStream::connect(address).expect("connect failed");
    client.set_nodelay(true).expect("the socket option is set");
    client.set_read_timeout(Some(DEADLINE)).expect("the socket option is set");
    client.set_write_timeout(Some(DEADLINE)).expect("the socket option is set");
    client
}

/// Returns the status and length of the first response in `bytes`, or `None` if it is incomplete.
fn parse_response(bytes: &[u8]) -> Option<(u16, usize)> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    let head = std::str::from_utf8(&bytes[..end]).expect("the response head is not UTF-8");
    let status = head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let end = end + length.unwrap_or(0);
    (bytes.len() >= end).then_some((status.expect("a status"), end))
}

/// A well-behaved client that keeps one connection for the whole test.
struct Neighbour {
    client: TcpStream,
    requests: usize,
}

impl Neighbour {
    fn new(address: SocketAddr) -> Self {
        Self { client: connected(address), requests: 0 }
    }

    /// Sends one request and checks its response.
    fn request(&mut self) {
        self.client.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").expect("the connection is open");
        let (mut received, mut part) = (Vec::new(), [0; 4096]);
        while parse_response(&received).is_none() {
            let count = self.client.read(&mut part).expect("a response");
            assert!(count > 0, "a well-behaved client was disconnected after {} requests", self.requests);
            received.extend_from_slice(&part[..count]);
        }
        assert!(received.starts_with(b"HTTP/1.1 200 OK\r\n") && received.ends_with(b"\r\n\r\nhome\n"));
        self.requests += 1;
    }
}
