//! Tests the guarantees for messages between cores. Parcels and messages arrive in the order in which they were sent, and messages sent
//! from `on_turn_end` leave in the same turn. With causal delivery, a message reaches its destination core before any message or client
//! request that causally follows it. This also holds for a parcel that is sent lazily.

use crate::real::{DEADLINE, Server};
use crate::trial;
use libtest_mimic::Trial;
use machine::{ConnId, Context, CoreId, Input, Parcel, Peer, Service};
use rkyv::{Archive, Serialize};
use sim::{Faults, Setup, Simulation, for_seeds};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

const CORES: u16 = 3;
const CLIENTS: usize = 6;

// A request has two bytes: one of the following command bytes, and a number. A reply is one byte.
/// Stores the number on every core, and replies without waiting for the other cores.
const WRITE: u8 = b'w';
/// Replies with the number stored on this core.
const READ: u8 = b'r';
/// Stores the number on every core like `WRITE`, and then sends a message through a second core to a third core. The
/// reply is the number that the third core has stored when that message arrives.
const RELAY: u8 = b'y';
/// Sends the given number of messages and parcels to the next core, and replies with how many arrived in order.
const MIX: u8 = b'm';

#[derive(Default)]
struct Courier<const IS_CAUSAL: bool> {
    number: u8,
    is_unpublished: bool,
    items_in_order: u8,
}

#[derive(Archive, Serialize)]
enum Message {
    Store(u8),
    Relay { conn: u64, hops: u8 },
    Item(u8),
    Reply { conn: u64, number: u8 },
}

fn next_core(cx: &impl Context) -> CoreId {
    CoreId((cx.core().0 + 1) % CORES)
}

impl<const IS_CAUSAL: bool> Courier<IS_CAUSAL> {
    fn receive_item(&mut self, index: u8) {
        self.items_in_order += u8::from(index == self.items_in_order);
    }
}

impl<const IS_CAUSAL: bool> Service for Courier<IS_CAUSAL> {
    type Config = SocketAddr;
    type Message = Message;
    const CAUSAL_DELIVERY: bool = IS_CAUSAL;

    fn start(address: &SocketAddr, cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(*address);
        Self::default()
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let [request, number] = *input.bytes() else { return };
        input.consume(2);
        let next = next_core(cx);
        if matches!(request, WRITE | RELAY) {
            self.number = number;
            self.is_unpublished = true;
        }
        match request {
            RELAY => cx.send_to_core(next, Message::Relay { conn: conn.to_bits(), hops: 1 }),
            MIX => {
                for index in 0..number {
                    match (index + number) % 5 {
                        0 | 1 | 3 => cx.send_parcel(next, Parcel::new(index, 1)),
                        _ => cx.send_to_core(next, Message::Item(index)),
                    }
                }
                cx.send_parcel(next, Parcel::new(conn, 0));
            }
            _ => cx.write(conn, &[self.number]),
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Message>) {
        if std::mem::take(&mut self.is_unpublished) {
            for distance in 1..CORES {
                let core = CoreId((cx.core().0 + distance) % CORES);
                match self.number % 4 {
                    0 => cx.send_parcel_lazily(core, Parcel::new(Message::Store(self.number), 1)),
                    _ => cx.send_to_core(core, Message::Store(self.number)),
                }
            }
        }
    }

    fn on_message(&mut self, _: Peer, message: &ArchivedMessage, cx: &mut impl Context<Message = Message>) {
        let next = next_core(cx);
        match *message {
            ArchivedMessage::Store(number) => self.number = number,
            ArchivedMessage::Item(index) => self.receive_item(index),
            ArchivedMessage::Relay { conn, hops: 1 } => {
                cx.send_to_core(next, Message::Relay { conn: conn.to_native(), hops: 2 });
            }
            ArchivedMessage::Relay { conn, .. } => {
                cx.send_to_core(next, Message::Reply { conn: conn.to_native(), number: self.number });
            }
            ArchivedMessage::Reply { conn, number } => {
                cx.write(ConnId::from_bits(conn.to_native()), &[number])
            }
        }
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Message>) {
        let parcel = match parcel.open() {
            Ok(Message::Store(number)) => return self.number = number,
            Ok(_) => unreachable!("no other message is sent as a parcel"),
            Err(parcel) => parcel,
        };
        match parcel.open::<u8>() {
            Ok(index) => self.receive_item(index),
            Err(parcel) => {
                let conn = parcel.open::<ConnId>().expect("the last parcel holds the connection").to_bits();
                cx.send_to_core(
                    from,
                    Message::Reply { conn, number: std::mem::take(&mut self.items_in_order) },
                );
            }
        }
    }
}

/// Returns whether every reply to requests of this kind is correct. `ask` sends a request on a connection and returns the reply.
fn holds(request: u8, rounds: usize, mut ask: impl FnMut(usize, [u8; 2]) -> u8) -> bool {
    (0..rounds).all(|round| {
        let number = 1 + (round % 30) as u8;
        let client = round % CLIENTS;
        let other = (round + 1 + round / CLIENTS) % CLIENTS;
        ask(client, [request, number]) == number && (request != WRITE || ask(other, [READ, 0]) == number)
    })
}

fn holds_in_simulation<const IS_CAUSAL: bool>(seed: u64, request: u8) -> bool {
    let setup = Setup::new(SocketAddr::from(([127, 0, 0, 1], 1))).cores(CORES).faults(Faults::rough());
    let mut simulation = Simulation::<Courier<IS_CAUSAL>>::new(seed, setup);
    let clients = simulation.clients(CLIENTS);
    holds(request, 60, |client, bytes| {
        simulation.send(clients[client], bytes);
        simulation.run_until(|simulation| !simulation.received(clients[client]).is_empty());
        simulation.take_received(clients[client])[0]
    })
}

fn holds_on_the_reactor(request: u8) -> bool {
    let server = Server::start("courier", &[]);
    let mut streams =
        [(); CLIENTS].map(|()| TcpStream::connect(server.addresses[0]).expect("connect failed"));
    streams
        .iter()
        .for_each(|stream| stream.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero"));
    holds(request, 1000, |client, bytes| {
        let mut reply = [0];
        streams[client].write_all(&bytes).expect("write failed");
        streams[client].read_exact(&mut reply).expect("the server did not reply");
        reply[0]
    })
}

pub(crate) fn serve() -> ! {
    crate::real::serve::<Courier<true>>("courier", CORES.into(), 1, None, |addresses| addresses[0])
}

pub(crate) fn trials() -> Vec<Trial> {
    let guarantees = [
        ("parcels_stay_in_order_with_messages", MIX),
        ("no_client_overtakes_a_message_of_on_turn_end", WRITE),
        ("no_message_overtakes_a_message_of_the_same_turn", RELAY),
    ];
    let mut trials = Vec::new();
    for (name, request) in guarantees {
        trials.push(trial(format!("simulated::core_messages::{name}"), move || {
            for_seeds(20, |seed| assert!(holds_in_simulation::<true>(seed, request)));
            let holds_anyway = (0..20).all(|seed| holds_in_simulation::<false>(seed, request));
            assert_eq!(
                holds_anyway,
                request == MIX,
                "without causal delivery, only the order of parcels should hold"
            );
        }));
        trials.push(trial(format!("real::core_messages::{name}"), move || {
            assert!(holds_on_the_reactor(request))
        }));
    }
    trials
}
