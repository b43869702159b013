//! Compares every byte of an echo whose service sometimes takes the receive buffer, and sometimes lets the kernel relay the input.

use crate::{run_alone, start_server};
use machine::{Address, Blob, ConnId, Context, Input, Seed, Service};
use reactor::RuntimeConfig;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::thread;

/// The service changes its method after this many bytes.
const SECTION_BYTES: usize = 1_000_003;

static DATA: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut data = vec![0; 12 * SECTION_BYTES];
    Seed::new(1).stream("data").fill(&mut data);
    data
});

#[derive(Default)]
struct Echo {
    position: usize,
    /// The blobs that were not copied, with their positions.
    kept: Vec<(usize, Blob)>,
    relayed: usize,
}

impl Echo {
    fn advance(&mut self, conn: ConnId, count: usize, cx: &mut impl Context) {
        self.position += count;
        if cx.writable_bytes(conn) == 0 {
            cx.pause(conn);
        }
    }
}

impl Service for Echo {
    type Config = SocketAddr;
    type Message = ();

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip(*at));
        Self::default()
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        let bytes = input.bytes();
        let blob = input.take_all();
        if blob.as_ptr() == bytes.as_ptr() {
            self.kept.push((self.position, blob.clone()));
        }
        cx.write_blob(conn, blob);
        self.advance(conn, bytes.len(), cx);
    }

    fn relay_target(&self, conn: ConnId, _: &impl Context<Message = ()>) -> Option<(ConnId, u64)> {
        let left = SECTION_BYTES - self.position % SECTION_BYTES;
        (self.position / SECTION_BYTES % 2 == 1).then_some((conn, left as u64))
    }

    fn on_relayed(&mut self, conn: ConnId, count: usize, cx: &mut impl Context<Message = ()>) {
        assert!(self.relay_target(conn, cx).is_some_and(|(_, left)| count as u64 <= left));
        self.relayed += count;
        self.advance(conn, count, cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        cx.resume(conn);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        assert!(self.relayed > 0 && !self.kept.is_empty(), "all input was copied");
        assert!(
            self.kept.iter().all(|(position, blob)| DATA[*position..].starts_with(blob)),
            "a blob has changed"
        );
        cx.close(conn);
        cx.shutdown_complete();
    }
}

#[test]
fn taken_and_relayed_bytes_stay_intact_and_in_order() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("echo", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap();
    config.cores = reactor::allowed_cores()[..1].to_vec();
    let at = config.config;
    let server = start_server(config, |config| reactor::run::<Echo>(config).map(drop));
    let mut stream = &TcpStream::connect(at).unwrap();
    thread::scope(|scope| {
        scope.spawn(move || stream.write_all(&DATA).unwrap());
        // Short reads keep the server's socket full.
        for expected in DATA.chunks(500) {
            let echo = &mut [0; 500][..expected.len()];
            stream.read_exact(echo).unwrap();
            assert!(echo == expected, "wrong bytes have arrived");
        }
    });
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    server.join().unwrap().unwrap();
}
