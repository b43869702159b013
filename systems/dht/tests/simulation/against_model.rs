//! Tests that the replies to long pipelines match the replies of the reference model in `model`, byte for byte. The clients use every
//! protocol, send in bursts and in pieces, stop reading for a while, and reach every limit.
//!
//! Each client has keys of its own, so the replies to a client depend only on that client's requests.

use crate::model::{Database, Model};
use crate::resp::{Reply, Request};
use crate::workload::Workload;
use crate::{Dht, NODE, config_with_frames, node_setup, wall_ms};
use dht::Limits;
use machine::{DisconnectReason, Rng, Seed};
use sim::{BrokenGuarantees, Client, Counts, Faults, Simulation, for_seeds};
use std::time::Duration;
use wire::resp::Version;

const SEEDS: u64 = 30;
const CLIENTS: usize = 5;
const BURSTS: usize = 6;
const BURST_MAX: u64 = 60;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Resp(Version),
    FramedText,
}

const RESP3: Protocol = Protocol::Resp(Version::Three);

/// One client and the replies that it must receive.
struct Session {
    client: Client,
    protocol: Protocol,
    workload: Workload,
    model: Model,
    expected: Vec<u8>,
}

impl Session {
    /// Generates the next random requests, records their expected replies, and returns their bytes.
    fn draw(&mut self, rng: &mut Rng) -> Vec<u8> {
        let Protocol::Resp(version) = self.protocol else { return self.draw_frame(rng) };
        let mut requests = vec![self.workload.request()];
        if rng.below(20) == 0 {
            let watch = Request::command(&self.workload.expand("WATCH $string $string"));
            let set = Request::command(&self.workload.expand("SET $string $value"));
            requests.extend([watch, set, self.workload.transaction()]);
        }
        for request in &requests {
            let result = self.model.execute(0, request, true);
            for reply in request.confirmations().iter().chain([&result]) {
                reply.encode(version, &mut self.expected);
            }
        }
        requests.iter().flat_map(Request::encode).collect()
    }

    fn draw_frame(&mut self, rng: &mut Rng) -> Vec<u8> {
        let verbs = [("put", "SET $string $value"), ("get", "GET $string"), ("rem", "DEL $string")];
        let (verb, template) = rng.pick(&verbs).expect("there are verbs");
        let request = Request::command(&self.workload.expand(template));
        let reply = self.model.execute(0, &request, true);
        let text: &[u8] = match &reply {
            Reply::Bulk(value) => value,
            Reply::Nil | Reply::Integer(0) => b"NONE",
            _ => b"SUCCESS",
        };
        wire::frame::write(&mut self.expected, &[text]);
        let mut words = request.commands()[0].words();
        words[0] = verb.as_bytes();
        let mut frame = Vec::new();
        wire::frame::write(&mut frame, &[&words.join(&b' ')]);
        frame
    }
}

fn simulation(seed: u64, faults: Faults, broken: BrokenGuarantees) -> Simulation<Dht> {
    let mut draw = Seed::new(seed).stream("setup");
    let (pending_max, buffered_max) = (draw.between(2, 40) as usize, draw.between(64, 65_536) as usize);
    let config = config_with_frames(Limits { pending_max, buffered_max, ..Limits::default() });
    let mut setup = node_setup(config).cores(1 + draw.below(8) as u16).faults(faults).lies(broken);
    setup.limits.output_high = draw.between(200, 100_000) as usize;
    setup.limits.output_low = setup.limits.output_high / 4;
    setup.config.settings.limits.output.normal.hard = draw.between(0, 10_000);
    Simulation::new(seed, setup)
}

/// Runs one simulation to its end. Checks that the replies equal the model's, that all connections are closed, and that no key is lost.
fn run(seed: u64, broken: BrokenGuarantees) -> Result<(u64, Counts), String> {
    let mut simulation = simulation(seed, Faults::rough(), broken);
    let mut sessions = connect(&mut simulation);
    negotiate_resp3(&mut simulation, &mut sessions)?;
    send_all(&mut simulation, &mut sessions);
    let all_ended = all_ended(&mut simulation, &sessions);
    for session in &sessions {
        compare(&simulation, session)?;
    }
    if !all_ended {
        return Err("a client that has sent everything is not closed".into());
    }
    let keys: usize = sessions.iter().flat_map(|session| &session.model.data).map(Database::len).sum();
    // A transaction may borrow a key from the core that owns it. `ringwise_dht_keys` does not count a borrowed key, so wait until all keys
    // have been returned.
    simulation.run_for(Duration::from_secs(1));
    // Nor does it count a store that is on its way to another core at this moment.
    simulation.run_within(Duration::from_millis(100), |simulation| {
        simulation.metrics(NODE).number("ringwise_dht_keys") >= keys as i64
    });
    let metrics = simulation.metrics(NODE);
    if metrics.number("ringwise_dht_keys") != keys as i64 {
        return Err(format!("{keys} keys, and {} are counted", metrics.number("ringwise_dht_keys")));
    }
    if metrics.number("ringwise_dht_connections") != 0 {
        return Err("a closed connection is still counted".into());
    }
    Ok((simulation.trace_hash(), simulation.counts().clone()))
}

fn connect(simulation: &mut Simulation<Dht>) -> Vec<Session> {
    let protocols = [Protocol::Resp(Version::Two), RESP3, Protocol::FramedText];
    let now_ms = wall_ms(simulation);
    (0..CLIENTS)
        .map(|index| {
            let protocol = protocols[index % protocols.len()];
            let client = simulation.connect(NODE, usize::from(protocol == Protocol::FramedText));
            let rng = Seed::new(simulation.seed()).derive("client", index as u64).stream("requests");
            let workload = Workload::private(rng, &format!("client{index}"), 4, now_ms);
            Session { client, protocol, workload, model: Model::new(now_ms), expected: Vec::new() }
        })
        .collect()
}

fn send_all(simulation: &mut Simulation<Dht>, sessions: &mut [Session]) {
    for _ in 0..BURSTS {
        sessions.iter_mut().for_each(|session| burst(simulation, session));
        let pause = simulation.workload().below(3000);
        simulation.run_for(Duration::from_micros(pause));
    }
    for session in sessions {
        simulation.unstall(session.client);
        simulation.finish(session.client);
    }
}

fn all_ended(simulation: &mut Simulation<Dht>, sessions: &[Session]) -> bool {
    simulation
        .run_within(TIMEOUT, |simulation| sessions.iter().all(|session| simulation.is_closed(session.client)))
}

/// Sends HELLO 3 on each RESP3 session. The reply is discarded, because it contains the client's ID, which the model does not know.
fn negotiate_resp3(simulation: &mut Simulation<Dht>, sessions: &mut [Session]) -> Result<(), String> {
    for session in sessions.iter().filter(|session| session.protocol == RESP3) {
        simulation.send(session.client, b"HELLO 3\r\n");
        if !simulation
            .run_within(TIMEOUT, |simulation| simulation.received(session.client).ends_with(b"*0\r\n"))
        {
            return Err("no reply to HELLO".into());
        }
        simulation.take_received(session.client);
    }
    Ok(())
}

fn burst(simulation: &mut Simulation<Dht>, session: &mut Session) {
    match simulation.workload().below(6) {
        0 => simulation.stall(session.client),
        1..=3 => simulation.unstall(session.client),
        _ => {}
    }
    let count = simulation.workload().below(BURST_MAX);
    let requests: Vec<u8> = (0..count).flat_map(|_| session.draw(simulation.workload())).collect();
    simulation.send(session.client, requests);
}

fn compare(simulation: &Simulation<Dht>, session: &Session) -> Result<(), String> {
    let received = simulation.received(session.client);
    if received == session.expected {
        return Ok(());
    }
    let same = received.iter().zip(&session.expected).take_while(|(one, other)| one == other).count();
    let show = |bytes: &[u8]| {
        let from = same.saturating_sub(60).min(bytes.len());
        bytes[from..bytes.len().min(same + 60)].escape_ascii().to_string()
    };
    Err(format!(
        "{:?}: {} bytes of {}, differing at {same}:\n  received …{}\n  expected …{}",
        session.protocol,
        received.len(),
        session.expected.len(),
        show(received),
        show(&session.expected)
    ))
}

#[test]
fn every_reply_matches_the_model() {
    let mut counts = Counts::new();
    for_seeds(SEEDS, |seed| {
        let (hash, seen) = run(seed, BrokenGuarantees::none()).unwrap_or_else(|why| panic!("{why}"));
        if seed % 10 == 0 {
            let again = run(seed, BrokenGuarantees::none()).map(|(hash, _)| hash);
            assert_eq!(again, Ok(hash), "the same seed gave another run");
        }
        counts.add(&seen);
    });
    counts.assert_all(&[
        "on_bytes",
        "on_bytes held",
        "on_peer parcel",
        "on_room",
        "on_end half",
        "client stalls",
    ]);
}

/// Connections are reset in the middle of a pipeline. The replies up to the reset must be correct, other clients must be unaffected, and
/// the count of clients must not include the closed connections.
#[test]
fn a_reset_affects_no_other_client() {
    let mut counts = Counts::new();
    for_seeds(SEEDS, |seed| {
        let mut simulation =
            simulation(seed, Faults { reset: 10, ..Faults::harsh() }, BrokenGuarantees::none());
        let mut sessions = connect(&mut simulation);
        sessions.retain(|session| session.protocol != RESP3);
        send_all(&mut simulation, &mut sessions);
        assert!(
            all_ended(&mut simulation, &sessions),
            "a client that has sent everything should have been closed"
        );
        for session in &sessions {
            match simulation.disconnected(session.client) {
                Some(DisconnectReason::Reset) => {
                    assert!(
                        session.expected.starts_with(simulation.received(session.client)),
                        "a wrong reply before a reset"
                    );
                }
                _ => compare(&simulation, session).unwrap_or_else(|why| panic!("{why}")),
            }
        }
        simulation.drain(NODE);
        simulation.run_until(|simulation| simulation.drained(NODE));
        assert_eq!(simulation.metrics(NODE).number("ringwise_dht_connections"), 0);
        counts.add(simulation.counts());
    });
    counts.assert_all(&["on_end reset"]);
}

/// Checks the test itself: the model must detect a runtime that breaks its guarantees.
#[test]
fn broken_guarantees_are_noticed() {
    let all = [
        BrokenGuarantees { lose_tell: 20, ..BrokenGuarantees::none() },
        BrokenGuarantees { wrong_byte: 20, ..BrokenGuarantees::none() },
    ];
    for broken in all {
        let noticed = |seed| run(seed, broken).is_err();
        assert!((0..SEEDS).any(noticed), "{broken:?} was not noticed");
    }
}
