//! Tests in the simulator. `tests/library/test_broker.py` kills real processes.

mod faults;

use crate::server::{Config, serve};
use ringwise::NodeId;
use ringwise::app::{App, AppService};
use ringwise::sim::{self, Client, Faults, Simulation};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

type Sim = Simulation<AppService<()>>;

const NODE: NodeId = NodeId(0);

fn address() -> SocketAddr {
    ([127, 0, 0, 1], 7000).into()
}

/// The segments are tiny, so that a few records cause new segments and compactions.
fn app(partitions: usize) -> App {
    App::new().main(async move |_| {
        Ok(serve(Config { address: address(), directory: "data".into(), partitions, segment_bytes: 2000 })
            .await?)
    })
}

/// Sends a request, and returns the reply, or `None` if the connection has ended.
fn ask(sim: &mut Sim, client: Client, request: &str) -> Option<String> {
    sim.send(client, format!("{request}\n"));
    sim.run_until(|sim| sim.received(client).ends_with(b"\n") || sim.is_closed(client));
    take_reply(sim, client)
}

fn take_reply(sim: &mut Sim, client: Client) -> Option<String> {
    let reply = str::from_utf8(sim.received(client)).unwrap().strip_suffix('\n')?.to_owned();
    sim.take_received(client);
    Some(reply)
}

/// Waits for the recovery, during which connections are refused. Returns `None` if the broker has failed.
fn connect(sim: &mut Sim) -> Option<Client> {
    while sim.is_alive(NODE) {
        let client = sim.connect(NODE, address());
        if ask(sim, client, "READ nothing 0").is_some() {
            return Some(client);
        }
        sim.run_for(Duration::from_millis(10));
    }
    None
}

/// One client's topic. Each value begins with a number that rises with every request.
#[derive(Default)]
struct Producer {
    topic: String,
    sent: u64,
    /// The key of the request that has no reply yet.
    unanswered: String,
    /// The number that each key must have at least.
    acknowledged: BTreeMap<String, u64>,
}

impl Producer {
    /// Most records replace another one. The others stay, so that no later record can hide their loss.
    fn publish(&mut self, sim: &mut Sim, client: Client) {
        self.sent += 1;
        let key = if sim.workload().below(8) == 0 { self.sent } else { self.sent % 2 }.to_string();
        let padding = "x".repeat(sim.workload().below(700) as usize);
        sim.send(client, format!("PUB {} {key} {} {padding}\n", self.topic, self.sent));
        self.unanswered = key;
    }

    fn check(&mut self, sim: &mut Sim, client: Client) {
        let mut found = BTreeMap::new();
        let mut offset = 0;
        while let Some(record) =
            ask(sim, client, &format!("READ {} {offset}", self.topic)).filter(|reply| reply != "END")
        {
            let words: Vec<_> = record.split(' ').collect();
            offset = words[1].parse::<u64>().unwrap() + 1;
            found.insert(words[2].to_owned(), words[3].parse().unwrap());
        }
        for (key, number) in &self.acknowledged {
            assert!(found.get(key) >= Some(number), "{} has lost record {number}", self.topic);
        }
        // A record that a reader has seen must stay too, even if it was never acknowledged.
        self.acknowledged = found;
    }
}

fn producers() -> Vec<Producer> {
    (0..6).map(|number| Producer { topic: format!("topic{number}"), ..Producer::default() }).collect()
}

/// Lets all producers publish concurrently for a random number of events, and returns with requests under way.
fn load(sim: &mut Sim, producers: &mut [Producer]) {
    let clients: Vec<_> = producers.iter().map(|_| sim.connect(NODE, address())).collect();
    for (producer, &client) in producers.iter_mut().zip(&clients) {
        producer.publish(sim, client);
    }
    for _ in 0..sim.workload().below(2000) {
        sim.step();
        for (producer, &client) in producers.iter_mut().zip(&clients) {
            if take_reply(sim, client).is_some_and(|reply| reply.starts_with("OK ")) {
                producer.acknowledged.insert(producer.unanswered.clone(), producer.sent);
                producer.publish(sim, client);
            }
        }
    }
}

#[test]
fn power_cuts_lose_no_acknowledged_record() {
    let mut has_compacted = false;
    sim::seeds(20).faults(Faults::rough()).run(app(2), |sim: &mut Sim| {
        let mut producers = producers();
        for cores in [2, 4, 1, 2, 4, 1] {
            connect(sim).unwrap();
            load(sim, &mut producers);
            sim.power_cut(NODE);
            sim.set_cores(NODE, cores);
            sim.restart(NODE);
            // The second cut may interrupt the recovery.
            let delay = Duration::from_micros(sim.workload().below(30_000));
            sim.run_for(delay);
            sim.power_cut(NODE);
            sim.restart(NODE);
            let client = connect(sim).unwrap();
            producers.iter_mut().for_each(|producer| producer.check(sim, client));
        }
        has_compacted |= sim.read_file(NODE, "data/0/0.log").is_none();
    });
    assert!(has_compacted);
}
