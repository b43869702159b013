//! Tests that a core sleeps while its clients are idle, even if they have shut down the write side of their connections.

use crate::{run_alone, start_server};
use machine::{Address, ConnId, Context, Input, Service};
use reactor::RuntimeConfig;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

/// The size of the large reply. It exceeds the kernel's buffers for a connection that is not being read.
const BYTES: usize = 16 << 20;
/// How long the client stays idle while the test counts the turns of the core's event loop.
const STILL: Duration = Duration::from_millis(200);
/// The test fails if the core runs this many turns during `STILL`. Collecting metrics causes a few turns, whereas a core that does not
/// sleep runs thousands.
const TURNS_MAX: i64 = 50;

/// Answers `w` with a large reply, pauses the connection after `p`, and exits on any other byte.
struct Writer;

impl Service for Writer {
    type Config = SocketAddr;
    type Message = ();

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip(*at));
        Self
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        match input.bytes()[0] {
            b'w' => cx.write(conn, &vec![b'x'; BYTES]),
            b'p' => {
                cx.write(conn, b"x");
                cx.pause(conn);
            }
            _ => cx.shutdown_complete(),
        }
        input.consume(input.bytes().len());
    }

    /// Does not close the half-closed connection, because the client is still reading.
    fn on_read_closed(&mut self, _: ConnId, _: &mut impl Context<Message = ()>) {}
}

#[test]
fn idle_half_closed_client_lets_the_core_sleep() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("writer", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap();
    config.cores = reactor::allowed_cores()[..1].to_vec();
    config.limits.output_max = 2 * BYTES;
    let (at, metrics) = (config.config, config.metrics.clone());
    let server = start_server(config, |config| reactor::run::<Writer>(config).map(drop));

    for request in [b"w", b"p"] {
        let mut stream = TcpStream::connect(at).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        stream.write_all(request).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let turns = || metrics.gather()[0].number("reactor_turns_total");
        // Let the kernel's buffers fill first.
        std::thread::sleep(STILL);
        let before = turns();
        std::thread::sleep(STILL);
        let took = turns() - before;
        assert!(
            took < TURNS_MAX,
            "the core ran {took} turns while idle after request {:?}",
            request.escape_ascii()
        );
        if request == b"w" {
            // The rest arrives once the client reads.
            stream.read_exact(&mut vec![0; BYTES - 1]).unwrap();
        }
    }
    TcpStream::connect(at).unwrap().write_all(b"e").unwrap();
    server.join().unwrap().unwrap();
}
