//! Tests an event handler that runs for a long time. The heartbeats of `send_when_stalled` must be sent while the handler runs. If input
//! arrives meanwhile, `cx.now()` must have advanced by the time that input is delivered.

use crate::run_alone;
use machine::{Address, ConnId, Context, Dial, Input, Instant, Opened, Service, TimerId};
use reactor::RuntimeConfig;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(20);
/// The number of dials that the long handler makes. They overflow io_uring's submission queue, which forces the core to submit the queue
/// while the handler is still running.
const REQUESTS: usize = 300;

/// A service that dials a listener. The service also plays the accepting end of that connection, with blocking calls inside a single timer
/// event.
struct Stalling {
    listener: Arc<TcpListener>,
    conn: Option<ConnId>,
    peer: Option<TcpStream>,
    stalled_at: Instant,
}

impl Stalling {
    fn dial(&self, cx: &mut impl Context<Message = ()>) -> ConnId {
        let to = Address::Ip(self.listener.local_addr().unwrap());
        cx.dial(Dial { to, from: None, tls: None, by: cx.now() + WAIT_MAX })
    }
}

impl Service for Stalling {
    type Config = Arc<TcpListener>;
    type Message = ();

    fn start(listener: &Arc<TcpListener>, _: &mut impl Context<Message = ()>) -> Self {
        Self { listener: listener.clone(), conn: None, peer: None, stalled_at: Instant::ZERO }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        let conn = self.dial(cx);
        cx.write(conn, b"hello ");
        cx.send_when_stalled(conn, Some(b"beat "));
        self.conn = Some(conn);
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        if self.conn == Some(conn) {
            cx.set_timer(TimerId(0), Duration::from_millis(1));
        }
    }

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = ()>) {
        let (mut peer, _) = self.listener.accept().unwrap();
        peer.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let mut received = [0; 16];
        peer.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"hello beat beat ");
        peer.write_all(b"request").unwrap();
        for _ in 0..REQUESTS {
            self.dial(cx);
        }
        self.peer = Some(peer);
        self.stalled_at = cx.now();
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        assert!(cx.now() > self.stalled_at, "the clock was read before the input arrived");
        cx.connections().into_iter().for_each(|conn| cx.abort(conn));
        cx.shutdown_complete();
    }
}

#[test]
fn a_long_event_sends_heartbeats_and_later_input_has_a_later_time() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("stalling", Arc::new(TcpListener::bind("127.0.0.1:0").unwrap()));
    config.cores = vec![reactor::allowed_cores()[0]];
    config.pinned = false;
    let services = reactor::run::<Stalling>(config).unwrap();
    assert!(services[0].peer.is_some());
}
