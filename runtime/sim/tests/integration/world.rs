//! Tests of the simulator itself: runs are deterministic, streams arrive intact despite faults, and the intended events
//! and faults actually occur.

use machine::{
    Address, Archived, ConnId, Context, CoreId, DisconnectReason, Input, Metrics, NodeId, Opened, Peer,
    Service,
};
use sim::transcript::{Transcript, run_world};
use sim::{Counts, Faults, Limits, Setup, Simulation, for_seeds};

/// Echoes all input, passing it through the next core.
#[derive(Default)]
struct Echo {
    open: i64,
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Message {
    conn: u64,
    /// Empty when the client has shut down its write side.
    bytes: Vec<u8>,
    /// Whether the message is returning to its original sender.
    is_echo: bool,
}

impl Service for Echo {
    type Config = ();
    type Message = Message;

    fn start((): &(), cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(Address::Ip("0.0.0.0:7".parse().unwrap()));
        Self::default()
    }

    fn on_open(&mut self, _: ConnId, _: Opened, _: &mut impl Context<Message = Message>) {
        self.open += 1;
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        pass_on(conn, input.bytes(), cx);
        input.consume(input.bytes().len());
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        pass_on(conn, &[], cx);
    }

    fn on_close(&mut self, _: ConnId, _: DisconnectReason, _: &mut impl Context<Message = Message>) {
        self.open -= 1;
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let conn = message.conn.to_native();
        if !message.is_echo {
            cx.send(from, Message { conn, bytes: message.bytes.to_vec(), is_echo: true });
        } else if message.bytes.is_empty() {
            cx.close_write(ConnId::from_bits(conn));
        } else {
            cx.write(ConnId::from_bits(conn), &message.bytes);
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("connections", "open connections", self.open);
    }
}

fn pass_on(conn: ConnId, bytes: &[u8], cx: &mut impl Context<Message = Message>) {
    let next = CoreId((cx.core().0 + 1) % cx.shard().cores);
    cx.send_to_core(next, Message { conn: conn.to_bits(), bytes: bytes.to_vec(), is_echo: false });
}

/// Has twenty clients send a few hundred bytes each and checks the echoes. Returns the trace hash and the counts.
fn run(seed: u64, faults: Faults) -> (u64, Counts) {
    let is_lossless = faults.reset == 0;
    let mut simulation = Simulation::<Echo>::new(seed, Setup::new(()).cores(3).faults(faults));
    let clients: Vec<_> = (0..20).map(|_| simulation.connect(NodeId(0), 0)).collect();
    let mut sent = vec![Vec::new(); 20];
    for _ in 0..60 {
        let index = simulation.workload().below(20) as usize;
        let mut bytes = vec![0; simulation.workload().between(1, 90) as usize];
        simulation.workload().fill(&mut bytes);
        simulation.send(clients[index], &bytes);
        sent[index].extend(bytes);
        simulation.run_for(core::time::Duration::from_micros(150));
    }
    clients.iter().for_each(|client| simulation.finish(*client));
    simulation
        .run_until(|simulation| clients.iter().all(|client| simulation.disconnected(*client).is_some()));
    for (client, sent) in clients.iter().zip(&sent) {
        let echoed = simulation.received(*client);
        assert!(sent.starts_with(echoed), "the echo differs from the input");
        assert!(!is_lossless || echoed.len() == sent.len(), "bytes were lost");
    }
    simulation.run_for(core::time::Duration::from_secs(2));
    simulation.drain(NodeId(0));
    simulation.run_until(|simulation| simulation.drained(NodeId(0)));
    assert_eq!(simulation.metrics(NodeId(0)).number("connections"), 0);
    (simulation.trace_hash(), simulation.counts().clone())
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for_seeds(20, |seed| {
        for faults in [Faults::none(), Faults::rough(), Faults::harsh()] {
            assert_eq!(run(seed, faults.clone()), run(seed, faults), "two runs with the same seed differ");
        }
    });
    assert_ne!(run(1, Faults::rough()).0, run(2, Faults::rough()).0);
}

#[test]
fn streams_arrive_intact_under_lossless_faults() {
    let mut counts = Counts::new();
    for_seeds(100, |seed| counts.add(&run(seed, Faults::rough()).1));
    counts.assert_all(&["on_bytes", "on_peer", "on_end half", "on_end closed", "fault: cut packet"]);
    counts.assert_all(&["fault: stall", "fault: short read", "fault: slow turn", "fault: slow lane"]);
}

#[test]
fn sockets_wait_while_a_lane_is_full_and_nothing_is_lost() {
    let mut waited = 0;
    for_seeds(50, |seed| {
        let limits = Limits { lane_high: 300, lane_low: 100, ..Limits::default() };
        let faults = Faults { slow_lane: 500, ..Faults::rough() };
        let mut simulation =
            Simulation::<Echo>::new(seed, Setup { limits, ..Setup::new(()).cores(2).faults(faults) });
        let clients = [0; 4].map(|_| simulation.connect(NodeId(0), 0));
        clients.iter().for_each(|client| simulation.send(*client, [7; 2_000]));
        simulation
            .run_until(|simulation| clients.iter().all(|client| simulation.received(*client).len() == 2_000));
        waited += simulation.counts().of("sockets waited for lanes");
    });
    assert!(waited > 0, "no socket ever waited");
}

#[test]
fn transcript_mismatch_reports_its_line_number() {
    let check = |text: &str, expected: Result<(), usize>| {
        let mut simulation = Simulation::<Echo>::new(1, Setup::new(()).cores(2).faults(Faults::rough()));
        let transcript = Transcript::parse("echo", text).unwrap();
        let outcome = run_world(&transcript, &mut simulation, NodeId(0)).map_err(|mismatch| mismatch.line);
        assert_eq!(outcome, expected, "{text}");
    };
    check("> one\n> two\n< one\n~ t*o\nb> three\nb< three\nfinish\nended\nquiet b 1ms\n", Ok(()));
    check("> one\n< two\n", Err(2));
    check("> one\n~ t*\n", Err(2));
    check("> one\nwait 100ms\nquiet 1ms\n", Err(3));
    check("> one\nended\n", Err(2));
    check("> one\n> more\n< one\n", Err(0));
}

#[test]
fn resets_are_reported_to_both_sides() {
    let mut counts = Counts::new();
    for_seeds(100, |seed| counts.add(&run(seed, Faults { reset: 20, ..Faults::rough() }).1));
    counts.assert_all(&["fault: reset", "on_end reset"]);
}
