//! Tests slow clients. The server must wait for a client that keeps reading a response or sending a body.

use crate::stand::{Config, HUGE, Stand};
use crate::{listen, world};
use machine::NodeId;
use sim::{Client, Setup, Simulation, for_seeds};
use std::time::Duration;

const NODE: NodeId = NodeId(0);
/// The client's transfer rate, in bytes per second.
const PACE: usize = 20_000;
/// A timeout that is long enough for every transfer in these tests at the rate `PACE`.
const LONG: Duration = Duration::from_secs(600);

pub(crate) const TRIALS: &[(&str, fn())] = &[
    ("slow::slow_reader_gets_the_whole_response", slow_reader_gets_the_whole_response),
    ("slow::slow_body_is_received_completely", slow_body_is_received_completely),
    ("slow::ping_timeout_waits_for_earlier_output", ping_timeout_waits_for_earlier_output),
];

fn received_text(world: &Simulation<Stand>, client: Client) -> String {
    String::from_utf8_lossy(world.received(client)).into_owned()
}

fn slow_reader_gets_the_whole_response() {
    for_seeds(6, |seed| {
        let mut world = world(seed, 1, web::Limits::default());
        let request = |world: &mut Simulation<Stand>, version: &str| {
            let client = world.connect(NODE, 0);
            world.slow_down(client, PACE);
            world.send(client, format!("GET /huge HTTP/{version}\r\nHost: x\r\n\r\n").as_bytes());
            client
        };
        let [old, new] = ["1.0", "1.1"].map(|version| request(&mut world, version));
        let is_whole = |world: &Simulation<Stand>, client| {
            let received = world.received(client);
            received.len() > HUGE && received.ends_with(&[b'h'; HUGE])
        };
        world.run_for(Duration::from_secs(5));
        let clients = [old, new, request(&mut world, "1.1")];
        world.run_for(Duration::from_secs(5));
        world.drain_within(NODE, LONG);
        assert!(
            world.run_within(LONG, |world| world.drained(NODE)),
            "the server should exit once all output is read"
        );
        world.kill(NODE);
        world.run_within(LONG, |world| clients.iter().all(|client| world.is_closed(*client)));
        for client in clients {
            assert!(is_whole(&world, client), "{} bytes", world.received(client).len());
            assert!(world.is_closed(client) && world.disconnected(client).is_none());
        }
    });
}

fn slow_body_is_received_completely() {
    const BODY: usize = 1_000_000;
    for_seeds(6, |seed| {
        let mut world = world(seed, 1, web::Limits::default());
        let requests = ["POST /json", "PUT /parts", "POST /nothing"].map(|line| {
            let client = world.connect(NODE, 0);
            let head = format!("{line} HTTP/1.1\r\nHost: x\r\nContent-Length: {BODY}\r\n\r\n");
            world.send(client, head.as_bytes());
            client
        });
        for _ in 0..BODY / PACE {
            requests.iter().for_each(|client| world.send(*client, [b' '; PACE]));
            world.run_for(Duration::from_secs(1));
        }
        let answers = requests.map(|client| received_text(&world, client));
        assert!(answers[0].starts_with("HTTP/1.1 422 "), "{}", answers[0]);
        assert!(answers[1].ends_with("1000000 bytes"), "{}", answers[1]);
        assert!(answers[2].starts_with("HTTP/1.1 404 "), "{}", answers[2]);
        assert!(requests.iter().all(|client| world.is_open(*client)), "all connections should stay open");

        let silent = world.connect(NODE, 0);
        let head = format!("POST /json HTTP/1.1\r\nHost: x\r\nContent-Length: {BODY}\r\n\r\n");
        world.send(silent, head.as_bytes());
        world.send(silent, [b' '; BODY / 2]);
        assert!(world.run_within(LONG, |world| received_text(world, silent).starts_with("HTTP/1.1 408 ")));
    });
}

fn ping_timeout_waits_for_earlier_output() {
    for_seeds(6, |seed| {
        let config = Config { listen: listen(), limits: web::Limits::default() };
        let mut setup = Setup::new(config);
        // Lets the server buffer all messages at once.
        setup.limits.output_high = 4 << 20;
        let mut world: Simulation<Stand> = Simulation::new(seed, setup);
        let client = world.connect(NODE, 0);
        let head = "GET /socket HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        world.send(client, head.as_bytes());
        world.run_until(|world| received_text(world, client).ends_with("\r\n\r\n"));
        world.take_received(client);
        // Reading the echoes of these messages takes longer than the ping timeout.
        const MESSAGE: usize = 220_000;
        const MESSAGES: usize = 5;
        world.slow_down(client, PACE);
        let mut message = vec![0x82, 0xff];
        message.extend((MESSAGE as u64).to_be_bytes());
        message.extend([0; 4]);
        message.extend([b'm'; MESSAGE]);
        (0..MESSAGES).for_each(|_| world.send(client, &message));
        let has_all = |world: &Simulation<Stand>| world.received(client).len() > MESSAGES * MESSAGE;
        world.run_within(LONG, |world| has_all(world) || world.is_closed(client));
        assert!(has_all(&world) && world.is_open(client), "{} bytes", world.received(client).len());
    });
}
