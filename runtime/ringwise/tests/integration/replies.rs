//! The bound on the replies in flight.

use ringwise::prelude::*;
use ringwise::sim::{self, Client, Faults, Simulation};
use ringwise::{CoreCall, CoreCallEvent, CoreId, NodeId};

type Call = CoreCall<Vec<u8>, Vec<u8>, (ConnId, Ticket)>;

/// Answers a line that holds a number with that many copies of the line.
#[derive(Default)]
struct Repeater {
    replies: Replies,
    is_bounded: bool,
    requests: usize,
    most_waiting: usize,
}

fn reply_to(line: &str) -> String {
    line.repeat(line.trim().parse().unwrap())
}

impl Service for Repeater {
    type Config = bool;
    type Message = Call;

    fn start(&is_bounded: &bool, cx: &mut impl Context<Message = Call>) -> Self {
        cx.listen(std::net::SocketAddr::from(([127, 0, 0, 1], 7000)));
        Self { is_bounded, ..Self::default() }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Call>) {
        while let Some(line) = if self.is_bounded {
            self.replies.next_request(conn, input, Input::line, cx)
        } else {
            input.line()
        } {
            let tag = (conn, self.replies.reserve(conn));
            cx.send_to_core(cx.core_for(line), Call::request(tag, line.to_vec()));
            self.requests += 1;
            self.most_waiting = self.most_waiting.max(self.replies.waiting(conn));
        }
    }

    fn on_message(&mut self, from: Peer, call: &Archived<Call>, cx: &mut impl Context<Message = Call>) {
        match Call::open(from, call) {
            CoreCallEvent::Request(line, caller) => {
                caller.reply(reply_to(str::from_utf8(line).unwrap()).into(), cx)
            }
            CoreCallEvent::Reply((conn, ticket), reply) => self.replies.reply(conn, ticket, reply, cx),
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Call>) {
        if self.is_bounded {
            self.replies.on_writable(conn, cx);
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Call>) {
        self.replies.on_read_closed(conn, cx);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = Call>) {
        self.replies.on_shutdown(cx);
    }
}

fn total(sim: &Simulation<Repeater>, count: fn(&Repeater) -> usize) -> usize {
    (0..2).map(|core| count(sim.shard(NodeId(0), CoreId(core)))).sum()
}

fn lines(numbers: impl Iterator<Item = usize>) -> String {
    numbers.map(|number| number.to_string() + "\n").collect()
}

fn send_without_reading(sim: &mut Simulation<Repeater>, requests: &str) -> Client {
    let client = sim.client();
    sim.stall(client);
    sim.send(client, requests);
    sim.run_for(Duration::from_secs(1));
    client
}

fn finish_and_check(sim: &mut Simulation<Repeater>, client: Client, requests: &str) {
    sim.finish(client);
    sim.unstall(client);
    sim.run_until(|sim| sim.is_closed(client));
    let expected: String = requests.split_inclusive('\n').map(reply_to).collect();
    assert!(sim.received(client) == expected.as_bytes());
}

#[test]
fn slow_reader_gets_every_reply_and_only_next_request_pauses_it() {
    let requests = lines(10_000..10_060);
    for is_bounded in [true, false] {
        sim::seeds(2).cores(2).run(is_bounded, |sim| {
            let client = send_without_reading(sim, &requests);
            assert_eq!(total(sim, |core| core.requests) < 40, is_bounded);
            finish_and_check(sim, client, &requests);
        });
    }
}

#[test]
fn half_closed_pipeline_is_answered_up_to_its_incomplete_request() {
    let requests = lines((0..1000).map(|index| index % 7));
    sim::seeds(20).cores(2).faults(Faults::rough()).run(true, |sim| {
        let client = sim.client();
        sim.send(client, format!("{requests}5"));
        finish_and_check(sim, client, &requests);
        assert!(total(sim, |core| core.most_waiting) <= 128);
    });
}

#[test]
fn paused_connections_neither_leak_nor_delay_a_shutdown() {
    let requests = lines(10_000..10_060);
    sim::seeds(1).cores(2).run(true, |sim| {
        for _ in 0..8 {
            let client = send_without_reading(sim, &requests);
            sim.reset(client);
            sim.run_for(Duration::from_secs(1));
        }
        send_without_reading(sim, &requests);
        let paused = total(sim, |core| format!("{:?}", core.replies).matches("Paused").count());
        assert!((1..=4).contains(&paused), "{paused}");
        sim.shut_down();
    });
}
