//! Tests that the output of an event that writes to many connections is sent over several turns.

use crate::{run_alone, start_server};
use machine::{Address, ConnId, Context, Input, Opened, Service};
use reactor::RuntimeConfig;
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const CLIENTS: usize = 1500;

/// Writes one byte to every client once all have connected.
#[derive(Default)]
struct Broadcaster {
    clients: Vec<ConnId>,
    /// The writable bytes of a connection without output.
    room: usize,
    /// The number of clients with unsent output before each flush, unless there were none.
    waiting: Vec<usize>,
}

impl Service for Broadcaster {
    type Config = SocketAddr;
    type Message = ();

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(Address::Ip(*at));
        Self::default()
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        self.clients.push(conn);
        if self.clients.len() == CLIENTS {
            self.room = cx.writable_bytes(conn);
            self.clients.iter().for_each(|client| cx.write(*client, b"!"));
        }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = ()>) {
        let is_waiting = |client: &&ConnId| cx.writable_bytes(**client) + 1 == self.room;
        let count = self.clients.iter().filter(is_waiting).count();
        self.waiting.extend((count > 0).then_some(count));
    }

    fn on_read_closed(&mut self, _: ConnId, cx: &mut impl Context<Message = ()>) {
        self.clients.drain(..).for_each(|client| cx.abort(client));
        cx.shutdown_complete();
    }
}

#[test]
fn a_turn_sends_to_a_bounded_number_of_connections_and_later_turns_send_the_rest() {
    let _alone = run_alone();
    reactor::doctor::raise_open_files().unwrap();
    let mut config = RuntimeConfig::new("broadcaster", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap();
    config.cores = reactor::allowed_cores()[..1].to_vec();
    let at = config.config;
    let server =
        start_server(config, |config| reactor::run::<Broadcaster>(config).unwrap().remove(0).waiting);

    let clients: Vec<_> = (0..CLIENTS).map(|_| TcpStream::connect(at).unwrap()).collect();
    for mut client in &clients {
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        client.read_exact(&mut [0]).unwrap();
    }
    drop(clients);
    assert_eq!(server.join().unwrap(), [CLIENTS, CLIENTS - 1024]);
}
