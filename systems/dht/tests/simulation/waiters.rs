//! Blocking commands on 1 to 8 cores: each element is delivered exactly once, waiters are served in the order of their arrival, no wake-up
//! is lost, nothing deadlocks, and no queue of waiters is left behind.

use crate::concurrent::SETTLING_TIME;
use crate::resp::{Bytes, Connection, Reply, Request};
use crate::{Dht, ask, check, config, racing_setup};
use dht::{Config, Durability, Limits, Spread};
use sim::{Setup, Simulation, for_seeds};
use std::time::Duration;

const CONSUMERS: usize = 8;
const PRODUCERS: usize = 3;
const ROUNDS: usize = 6;
const STEPS: usize = 30;
const LISTS: [&str; 5] = ["list0", "list1", "list2", "list3", "list4"];
const SORTED_SETS: [&str; 2] = ["zset0", "zset1"];
/// Every element begins with this, so that it can be recognized in any reply.
const ELEMENT: &str = "element";

/// Templates of blocking commands, each with the argument positions of the keys that it waits for.
const WAITS: &[(&str, &[usize])] = &[
    ("BLPOP $list $timeout", &[1]),
    ("BRPOP $list $list $list $timeout", &[1, 2, 3]),
    ("BLMPOP $timeout 2 $list $list LEFT COUNT 2", &[3, 4]),
    ("BLMOVE $list $list LEFT RIGHT $timeout", &[1]),
    ("BLMOVE $list $list RIGHT LEFT $timeout", &[1]),
    ("BRPOPLPUSH $list $list $timeout", &[1]),
    ("BZPOPMIN $zset $zset $timeout", &[1, 2]),
    ("XREADGROUP GROUP group consumer COUNT 1 BLOCK $timeout-ms STREAMS stream >", &[9]),
];

/// Templates of the other requests. An entry with several commands is sent as a transaction.
const WRITES: &[&[&str]] = &[
    &["RPUSH $list $element"],
    &["LPUSH $list $element $element"],
    &["ZADD $zset 1 $element"],
    &["XADD stream * field $element"],
    &["LPOP $list"],
    &["LMOVE $list $list LEFT LEFT"],
    &["RENAMENX $list $list"],
    &["RPUSH $list $element", "LLEN $list", "LLEN $list"],
    &["RPUSH $list $element", "ZADD $zset 1 $element", "XADD stream * field $element"],
    &["DBSIZE", "RPUSH $list $element"],
    &["EVAL redis.call('RPUSH',KEYS[1],ARGV[1]) 2 $list $list $element"],
    &[
        "EVAL redis.call('RPUSH',KEYS[1],ARGV[1])redis.call('RPUSH',ARGV[2],ARGV[3]) 1 $list $element $list $element",
    ],
];

fn setup(seed: u64) -> Setup<Config> {
    let durability = [Durability::Memory, Durability::Batch, Durability::Sync][(seed % 3) as usize];
    let config =
        Config { durability, has_data: durability != Durability::Memory, ..config(Limits::default()) };
    racing_setup(seed, config)
}

fn start(seed: u64) -> Simulation<Dht> {
    Simulation::new(seed, setup(seed))
}

fn run_for_up_to(simulation: &mut Simulation<Dht>, micros: u64) {
    let micros = simulation.workload().below(micros);
    simulation.run_for(Duration::from_micros(micros));
}

fn elements_of(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(elements_of).collect(),
        Reply::Bulk(bytes) if bytes.starts_with(ELEMENT.as_bytes()) => vec![bytes.clone()],
        Reply::Error(text) if text != "ERR no such key" => panic!("{text}"),
        _ => Vec::new(),
    }
}

#[track_caller]
fn assert_no_waiters(simulation: &mut Simulation<Dht>) {
    simulation.run_for(SETTLING_TIME);
    let client = simulation.client();
    let info = ask(simulation, client, "INFO clients", "\r\n\r\n");
    assert!(info.contains("\nblocked_clients:0\r") && info.contains("\nwaiter_queues:0\r"), "{info}");
}

struct Client {
    connection: Connection,
    pending: Option<Request>,
    /// If the pending request blocks without a timeout, these are the keys that it waits for. Otherwise the vector is empty, and the
    /// request must get a reply even if no element arrives.
    awaited: Vec<String>,
    /// The client has shut down its write side, so it gets a reply only if the server had already popped an element for it.
    is_leaving: bool,
}

impl Client {
    fn new(simulation: &mut Simulation<Dht>) -> Self {
        Self {
            connection: Connection::open(simulation),
            pending: None,
            awaited: Vec::new(),
            is_leaving: false,
        }
    }
}

struct Queues {
    simulation: Simulation<Dht>,
    /// The consumers, and then the producers.
    clients: Vec<Client>,
    inspector: Connection,
    produced: Vec<Bytes>,
    delivered: Vec<Bytes>,
}

impl Queues {
    fn new(seed: u64) -> Self {
        let mut simulation = start(seed);
        let clients = (0..CONSUMERS + PRODUCERS).map(|_| Client::new(&mut simulation)).collect();
        let inspector = Connection::open(&mut simulation);
        let mut queues = Self { simulation, clients, inspector, produced: Vec::new(), delivered: Vec::new() };
        queues.ask("XGROUP CREATE stream group 0 MKSTREAM");
        queues
    }

    fn ask(&mut self, command: &str) -> Reply {
        self.inspector.ask(&mut self.simulation, &[Request::command(command)]).remove(0)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.simulation.workload().pick(choices).expect("there are choices")
    }

    fn expand(&mut self, template: &str, timeout_ms: u64) -> Vec<String> {
        let expand = |word| match word {
            "$list" => self.pick(&LISTS).into(),
            "$zset" => self.pick(&SORTED_SETS).into(),
            "$timeout" => format!("0.{timeout_ms:03}"),
            "$timeout-ms" => timeout_ms.to_string(),
            "$element" => {
                let element = format!("{ELEMENT}{:04}", self.produced.len());
                self.produced.push(Bytes::new(&element));
                element
            }
            _ => String::from(word),
        };
        template.split(' ').map(expand).collect()
    }

    /// Lets random clients send a request or leave.
    fn step(&mut self) {
        let consumer = self.simulation.workload().below(CONSUMERS as u64) as usize;
        if self.clients[consumer].pending.is_none() && !self.clients[consumer].is_leaving {
            let (template, positions) = self.pick(WAITS);
            let timeout_ms = self.pick(&[0, 0, 1]);
            let words = self.expand(template, timeout_ms);
            let awaited =
                positions.iter().filter(|_| timeout_ms == 0).map(|position| words[*position].clone());
            self.clients[consumer].awaited = awaited.collect();
            self.send(consumer, Request::command(&words.join(" ")));
        } else if self.simulation.workload().below(8) == 0 && !self.clients[consumer].is_leaving {
            self.clients[consumer].is_leaving = true;
            self.simulation.finish(self.clients[consumer].connection.client);
        }
        let producer = CONSUMERS + self.simulation.workload().below(2 * PRODUCERS as u64) as usize;
        if self.clients.get(producer).is_some_and(|client| client.pending.is_none()) {
            let commands: Vec<_> =
                self.pick(WRITES).iter().map(|text| self.expand(text, 0).join(" ")).collect();
            let is_single = commands.len() == 1;
            self.send(
                producer,
                if is_single { Request::command(&commands[0]) } else { Request::transaction(&commands) },
            );
        }
        let limit = self.pick(&[20, 100, 1000]);
        run_for_up_to(&mut self.simulation, limit);
        self.receive();
    }

    fn send(&mut self, index: usize, request: Request) {
        let client = &mut self.clients[index];
        client.connection.send(&mut self.simulation, std::slice::from_ref(client.pending.insert(request)));
    }

    fn receive(&mut self) {
        for client in &mut self.clients {
            let Some(request) = &client.pending else { continue };
            let Some(reply) = client.connection.poll(&mut self.simulation, request) else { continue };
            assert!(client.awaited.is_empty() || reply != Reply::Nil, "{request:?} has no timeout");
            let elements = elements_of(&reply);
            if !matches!(&*request.commands()[0].0[0], b"LMOVE" | b"BLMOVE" | b"BRPOPLPUSH") {
                self.delivered.extend(elements);
            }
            client.pending = None;
        }
    }

    /// Returns the elements that a consumer could still get from a key.
    fn stored(&mut self, key: &str) -> Vec<Bytes> {
        let command = if key == "stream" {
            let last_delivered = self.ask("XINFO GROUPS stream").items()[0].items()[7].bytes();
            format!("XRANGE stream ({} +", last_delivered.escape_ascii())
        } else {
            format!("{} {key} 0 -1", if LISTS.contains(&key) { "LRANGE" } else { "ZRANGE" })
        };
        elements_of(&self.ask(&command))
    }

    /// Waits until the server is idle, and checks the waiters and the elements.
    fn settle_and_check(&mut self) {
        self.simulation.run_for(SETTLING_TIME);
        self.receive();
        for client in self.clients.iter_mut().filter(|client| client.is_leaving) {
            self.simulation.reset(client.connection.client);
            *client = Client::new(&mut self.simulation);
        }
        for client in &self.clients {
            assert!(
                client.pending.is_none() || !client.awaited.is_empty(),
                "no reply to {:?}",
                client.pending
            );
        }
        let mut found = self.delivered.clone();
        for key in LISTS.into_iter().chain(SORTED_SETS).chain(["stream"]) {
            let stored = self.stored(key);
            for client in self.clients.iter().filter(|client| client.awaited.iter().any(|other| other == key))
            {
                assert!(stored.is_empty() || client.pending.is_none(), "{:?} was not woken", client.pending);
            }
            found.extend(stored);
        }
        found.sort();
        assert_eq!(found, self.produced, "an element was lost or delivered twice");
    }

    /// Resets the connections of some consumers. The server must not pop any element for those consumers afterwards.
    fn reset_consumers(&mut self, per_mille: u64) {
        for client in &mut self.clients[..CONSUMERS] {
            if self.simulation.workload().chance_per_mille(per_mille) {
                self.simulation.reset(client.connection.client);
                *client = Client::new(&mut self.simulation);
            }
        }
        self.simulation.run_for(SETTLING_TIME);
    }
}

#[test]
fn each_element_is_delivered_once_and_no_wake_up_is_lost() {
    for_seeds(48, |seed| {
        let mut queues = Queues::new(seed);
        for _ in 0..ROUNDS {
            (0..STEPS).for_each(|_| queues.step());
            queues.settle_and_check();
            queues.reset_consumers(200);
        }
        queues.reset_consumers(1000);
        assert_no_waiters(&mut queues.simulation);
        queues.simulation.shut_down();
    });
}

#[test]
fn waiters_are_served_in_the_order_of_their_arrival() {
    for_seeds(32, |seed| {
        let mut simulation = start(seed);
        let mut waiters = Vec::new();
        for index in 0..CONSUMERS {
            let request = Request::command(&match simulation.workload().below(3) {
                0 => format!("BLPOP other{index} queue 0"),
                _ => format!("BLMOVE queue destination{index} LEFT LEFT 0"),
            });
            let connection = Connection::open(&mut simulation);
            connection.send(&mut simulation, std::slice::from_ref(&request));
            simulation.run_for(SETTLING_TIME);
            waiters.push((connection, request));
        }
        let (gone, _) = waiters.remove(simulation.workload().below(CONSUMERS as u64) as usize);
        simulation.reset(gone.client);
        simulation.run_for(SETTLING_TIME);

        // These transactions compete with the waiters for the locks on the destinations and the queue. Each takes its locks in ascending
        // order of the cores.
        for _ in 0..PRODUCERS {
            let lock = |index| {
                Request::transaction(&[format!("DEL destination{}", index % CONSUMERS), "LLEN queue".into()])
            };
            Connection::open(&mut simulation)
                .send(&mut simulation, &(0..3 * CONSUMERS).map(lock).collect::<Vec<_>>());
        }
        run_for_up_to(&mut simulation, 300);
        // The producer pipelines a BLPOP directly after its pushes. That BLPOP must get nothing, because the earlier waiters take all
        // elements.
        let elements: Vec<_> = (0..waiters.len()).map(|index| format!("{ELEMENT}{index}")).collect();
        let pushes =
            elements.chunks(1 + seed as usize % 5).map(|chunk| format!("RPUSH queue {}", chunk.join(" ")));
        let requests: Vec<_> =
            pushes.chain(["BLPOP queue 0.1".into()]).map(|text| Request::command(&text)).collect();
        let last = Connection::open(&mut simulation).ask(&mut simulation, &requests).pop();
        assert_eq!(last, Some(Reply::Nil));

        let replies =
            waiters.iter_mut().map(|(connection, request)| connection.receive(&mut simulation, request));
        let served: Vec<_> = replies.flat_map(|reply| elements_of(&reply)).collect();
        assert_eq!(served, elements.iter().map(Bytes::new).collect::<Vec<_>>());
        assert_no_waiters(&mut simulation);
    });
}

#[test]
fn a_waiter_with_a_destination_is_served_before_the_next_command() {
    const PUSHES: [&[&str]; 3] = [
        &["RPUSH queue a", "RPUSH queue b c"],
        &["WATCH queue", "MULTI", "RPUSH queue a b c", "EXEC"],
        &["EVAL redis.call('RPUSH',KEYS[1],'a','b','c') 1 queue"],
    ];
    let check_order = |mut simulation: Simulation<Dht>, destinations: [&str; 3]| {
        for destination in destinations {
            let waiter = simulation.client();
            simulation.send(waiter, format!("BLMOVE queue {destination} LEFT LEFT 0\r\n"));
        }
        simulation.run_for(SETTLING_TIME);
        let pushes = simulation.workload().pick(&PUSHES).expect("there are choices").iter();
        let requests: Vec<_> = pushes.chain(&["LPOP queue"]).map(|text| Request::command(text)).collect();
        let replies = Connection::open(&mut simulation).ask(&mut simulation, &requests);
        assert_eq!(replies.last(), Some(&Reply::Nil));
        assert_no_waiters(&mut simulation);
    };
    for_seeds(48, |seed| {
        // While stores move, the order is promised only for lists with the same hash tag.
        check_order(start(seed), ["{queue}0", "{queue}1", "{queue}2"]);
        let mut spread = setup(seed);
        spread.config.spread = Spread::Always;
        check_order(Simulation::new(seed, spread), ["destination0", "destination1", "{queue}2"]);
    });
}

#[test]
fn client_unblock_keeps_the_replies_of_both_clients_apart() {
    for_seeds(8, |seed| {
        let mut simulation = start(seed);
        let (waiter, other) = (simulation.client(), simulation.client());
        let id = ask(&mut simulation, waiter, "CLIENT ID", "\r\n");
        simulation.send(waiter, "BLPOP queue 0\r\n");
        simulation.run_for(SETTLING_TIME);
        let unblock = format!("ECHO mine\r\nCLIENT UNBLOCK {}", id[1..].trim());
        check(&mut simulation, other, &[(&unblock, "$4\r\nmine\r\n:1")]);
        check(&mut simulation, waiter, &[("PING", "*-1\r\n+PONG")]);
    });
}
