//! Tests that connections take turns and lose no input when there are too few receive buffers for all of them.

use crate::{run_alone, start_server};
use machine::{Address, ConnId, Context, Input, Service};
use reactor::RuntimeConfig;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Barrier, Mutex};

const BUFFER_BYTES: usize = 64;
/// The number of buffers that the data of each sender fill.
const PIECES: usize = 200;
const SENDERS: [u8; 3] = *b"abc";

/// Stops the core until the data of all senders wait in their sockets.
static SENT: Barrier = Barrier::new(2);
/// The first byte of each delivery.
static ORDER: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Recorder {
    missing_bytes: usize,
    /// The client that resets its connection. Every delivery causes a write to it.
    leaver: Option<ConnId>,
}

impl Service for Recorder {
    type Config = SocketAddr;
    type Message = ();

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip(*at));
        Self { missing_bytes: SENDERS.len() * PIECES * BUFFER_BYTES, leaver: None }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        let bytes = input.bytes();
        input.consume(bytes.len());
        match bytes[0] {
            b'?' => cx.write(conn, b"!"),
            b'.' => {
                self.leaver = Some(conn);
                cx.write(conn, b"!");
            }
            b'z' => ORDER.lock().unwrap().push(b'z'),
            b'-' => {
                SENT.wait();
                SENT.wait();
            }
            sender => {
                ORDER.lock().unwrap().push(sender);
                self.missing_bytes -= bytes.len();
                self.leaver.inspect(|leaver| cx.write(*leaver, b"!"));
            }
        }
        if self.missing_bytes == 0 {
            cx.shutdown_complete();
        }
    }
}

#[test]
fn every_sender_is_served_early_even_if_it_resets() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("recorder", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap();
    config.cores = reactor::allowed_cores()[..1].to_vec();
    (config.limits.buffers, config.limits.buffer_bytes) = (4, BUFFER_BYTES);
    let at = config.config;
    let server = start_server(config, |config| reactor::run::<Recorder>(config).map(drop));

    let mut streams = SENDERS.map(|_| {
        let mut stream = TcpStream::connect(at).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(b"?").unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    });
    let mut leaver = TcpStream::connect(at).unwrap();
    leaver.write_all(b".").unwrap();
    // The reply stays unread, so that closing the socket resets the connection.
    leaver.peek(&mut [0]).unwrap();
    streams[0].write_all(b"-").unwrap();
    SENT.wait();
    for (stream, sender) in streams.iter_mut().zip(SENDERS) {
        stream.write_all(&[sender; PIECES * BUFFER_BYTES]).unwrap();
    }
    leaver.write_all(b"z").unwrap();
    drop(leaver);
    SENT.wait();
    server.join().unwrap().unwrap();

    let order = ORDER.lock().unwrap();
    let early = &order[..PIECES];
    assert!(b"abcz".iter().all(|sender| early.contains(sender)), "{}", order.escape_ascii());
}
