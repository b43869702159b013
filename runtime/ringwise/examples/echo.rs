//! An echo server. Run `cargo run --release --example echo`, then `nc 127.0.0.1 7000`.

use ringwise::prelude::*;
use std::net::SocketAddr;

struct Echo;

impl Service for Echo {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        Echo
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        cx.write(conn, input.bytes());
        input.consume(input.bytes().len());
        // Apply back-pressure: stop reading from a client that does not read its replies.
        if cx.writable_bytes(conn) == 0 {
            cx.pause(conn);
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        cx.resume(conn);
    }
}

fn main() -> ringwise::Result {
    ringwise::run::<Echo>("127.0.0.1:7000".parse()?)
}

#[test]
fn echoes_all_bytes_in_order() {
    use ringwise::sim::{self, Faults};
    let listen = "127.0.0.1:7000".parse().unwrap();
    let sent: Vec<u8> = (0..1_000_000u32).map(|number| number as u8).collect();
    sim::seeds(10).faults(Faults::rough()).run::<Echo>(listen, |sim| {
        let client = sim.client();
        sim.send(client, &sent);
        sim.finish(client);
        sim.run_until(|sim| sim.is_closed(client));
        assert_eq!(sim.received(client), sent);
    });
}
