//! Counts the traffic between the cores for single requests on nodes of different sizes, and prints the table of
//! runtime/decisions/arrangement.md.
//!
//! Requests are sent one at a time, so no two of them share a message or a wake-up.

use crate::resp::{Connection, Reply, Request};
use crate::{NODE, config};
use dht::{Config, Dht, Durability, Limits, Replication, Spread, Standing};
use machine::{Address, CoreId, NodeId};
use sim::{Setup, Simulation};
use std::time::Duration;
use wire::cluster_auth::Key;

const CORES: [u16; 3] = [2, 16, 64];
const REQUESTS: usize = 256;
const LINK_PORT: u16 = 16_379;
/// The simulator does not model CPU caches, so the number of cache lines that cores share is estimated. In the real reactor, each message
/// touches this many shared lines besides its contents: one each for the sender's state, the receiver's state and the channel's lock, and
/// three for the channel's queue.
const LINES_PER_MESSAGE: f64 = 6.0;

/// A node, or the leader of a cluster, with as many clients as cores.
struct Node {
    sim: Simulation<Dht>,
    clients: Vec<Connection>,
}

fn node_config(durability: Durability, spread: Spread) -> Config {
    let has_data = durability != Durability::Memory;
    Config { durability, has_data, spread, ..config(Limits::default()) }
}

impl Node {
    fn single(cores: u16, durability: Durability, spread: Spread) -> Self {
        Self::connect(
            Simulation::new(0, Setup::new(node_config(durability, spread)).all_logs().cores(cores)),
            cores,
        )
    }

    fn replicated(cores: u16, spread: Spread) -> Self {
        let setup = Setup::new(Config::default()).all_logs().nodes(3).cores(cores);
        let mut sim = Simulation::<Dht>::stopped(0, setup);
        for node in 0..3 {
            let key = Key::new(b"the key of the cluster").unwrap();
            let mut replication = Replication::new(key, [node + 1; 32], ([0, 0, 0, 0], LINK_PORT).into());
            replication.grows_without_join = true;
            replication
                .join
                .extend((node > 0).then(|| Address::Ip((sim.ip_address(NODE), LINK_PORT).into())));
            let mut config = node_config(Durability::Sync, spread);
            config.replication = Some(replication);
            sim.set_config(NodeId(node.into()), config);
            sim.restart(NodeId(node.into()));
        }
        sim.run_until(|sim| {
            let members = sim.shard(NODE, CoreId(0)).view().unwrap().members;
            members.iter().filter(|member| member.standing == Standing::Voter).count() == 3
        });
        Self::connect(sim, cores)
    }

    fn connect(mut sim: Simulation<Dht>, cores: u16) -> Self {
        let clients = (0..cores).map(|_| Connection::open(&mut sim)).collect();
        sim.run_for(Duration::from_secs(2));
        Self { sim, clients }
    }

    fn client(&mut self, number: usize) -> (&mut Connection, &mut Simulation<Dht>) {
        let index = number % self.clients.len();
        (&mut self.clients[index], &mut self.sim)
    }

    fn send(&mut self, number: usize, request: &Request) {
        let (client, sim) = self.client(number);
        client.send(sim, std::slice::from_ref(request));
        sim.run_for(Duration::from_micros(300));
    }

    fn receive(&mut self, number: usize, request: &Request) {
        let (client, sim) = self.client(number);
        let reply = client.receive(sim, request);
        assert!(!matches!(reply, Reply::Error(_)), "{request:?} got {reply:?}");
    }

    /// Sends a command in which `#` stands for `number`, and waits for its reply.
    fn ask(&mut self, number: usize, command: &str) {
        let request = Request::command(&command.replace('#', &number.to_string()));
        self.send(number, &request);
        self.receive(number, &request);
    }

    /// Prints the average costs of an operation, and asserts the bounds on its messages and wake-ups.
    fn check(
        &mut self,
        name: &str,
        [messages_max, wakes_max]: [f64; 2],
        operation: impl Fn(&mut Self, usize),
    ) {
        let before = self.sim.counts().clone();
        (0..REQUESTS).for_each(|number| operation(self, number));
        let [messages, wakes, bytes] = ["core messages", "core wake-ups", "core bytes"]
            .map(|name| (self.sim.counts().of(name) - before.of(name)) as f64 / REQUESTS as f64);
        let lines = messages * LINES_PER_MESSAGE + bytes / 64.0;
        let cores = self.clients.len();
        println!(
            "{name:<32}{cores:>3} cores {messages:>6.1} messages {wakes:>5.1} wake-ups {bytes:>6.0} bytes {lines:>4.0} lines"
        );
        assert!(messages > 0.0, "{name} has never left its core");
        assert!(messages <= messages_max && wakes <= wakes_max, "{name} costs too much on {cores} cores");
    }

    fn check_idle_second(&mut self, name: &str, timers_max: u64) {
        self.sim.run_for(Duration::from_secs(2));
        let before = self.sim.counts().clone();
        self.sim.run_for(Duration::from_secs(1));
        let [messages, timers] =
            ["core messages", "on_timer"].map(|name| self.sim.counts().of(name) - before.of(name));
        let cores = self.clients.len();
        println!("{name:<32}{cores:>3} cores {messages:>6} messages {timers:>5} timers");
        assert!(messages == 0 && timers <= timers_max, "{name} costs too much on {cores} cores");
    }
}

fn check_keys(cores: u16, node: &mut Node) {
    node.check("GET", [2.0; 2], |node, number| node.ask(number, "GET key#"));
    // If the node has only two cores and the keys are on different cores, one key is always on the client's core. The transaction then
    // visits only one other core.
    let two_keys = [if cores == 2 { 2.0 } else { 4.0 }; 2];
    node.check("MULTI on two keys", two_keys, |node, number| {
        let request = Request::transaction(&[format!("INCR one{number}"), format!("INCR two{number}")]);
        node.send(number, &request);
        node.receive(number, &request);
    });
    let script = "EVAL return{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])} 2 one# two#";
    // The first run adds the script to all cores.
    node.ask(0, script);
    node.check("script on two keys", two_keys, |node, number| node.ask(number, script));
    for (name, others, bounds) in
        [("BRPOP, then LPUSH", "", [5.0; 2]), ("the same on four lists", " a b c", [15.0, 11.0])]
    {
        node.check(name, bounds, |node, number| {
            let pop = Request::command(&format!("BRPOP list{number}{others} 0"));
            node.send(number + 1, &pop);
            node.ask(number, "LPUSH list# job");
            node.receive(number + 1, &pop);
        });
    }
}

/// Subscriptions and changes in the number of clients are sent to every core. These messages wake a core only when many of them are queued
/// for it.
fn check_clients(cores: u16, node: &mut Node) {
    let others = f64::from(cores - 1);
    node.check("SUBSCRIBE and UNSUBSCRIBE", [2.0 * others, others / 64.0], |node, number| {
        node.ask(0, &format!("SUBSCRIBE channel{number}"));
        node.ask(0, "UNSUBSCRIBE");
    });
    let subscriber = node.sim.client();
    node.sim.send(subscriber, "SUBSCRIBE news\r\n");
    node.sim.run_until(|sim| !sim.received(subscriber).is_empty());
    node.check("PUBLISH to one subscriber", [1.0; 2], |node, number| node.ask(number, "PUBLISH news #"));
    node.check("connecting", [others, others / 128.0], |node, _| {
        Connection::open(&mut node.sim).ask(&mut node.sim, &[Request::command("PING")]);
    });
}

#[test]
fn traffic_between_cores_is_bounded_on_2_16_and_64_cores() {
    let set = |node: &mut Node, number| node.ask(number, "SET key# value");
    for cores in CORES {
        let mut node = Node::single(cores, Durability::Memory, Spread::Always);
        check_keys(cores, &mut node);
        check_clients(cores, &mut node);
        node.check_idle_second("idle second", 0);
        Node::single(cores, Durability::Batch, Spread::Always).check("SET with a log", [3.0; 2], set);
        let mut leader = Node::replicated(cores, Spread::Always);
        leader.check("SET on three nodes", [8.0; 2], set);
        leader.check_idle_second("idle second of three nodes", 200);
    }
}

#[test]
fn a_pop_from_lists_of_two_cores_takes_at_most_one_round_trip() {
    let mut node = Node::single(2, Durability::Memory, Spread::Always);
    node.ask(0, "LPUSH list one two");
    let mut wakes_of = |client, command| {
        let before = node.sim.counts().of("core wake-ups");
        node.ask(client, command);
        node.sim.counts().of("core wake-ups") - before
    };
    let pop = "BRPOP list a b c d e f 0.01";
    assert_eq!(wakes_of(0, pop) + wakes_of(1, pop), 2, "the list's own core should need no other core");
    assert_eq!([wakes_of(0, pop), wakes_of(1, pop)], [2, 2], "a timeout should wake no core");
}

/// Runs commands of all kinds for several windows of the planner, and asserts that no core gets a message from another core.
fn check_no_messages(name: &str, node: &mut Node) {
    let subscriber = node.sim.client();
    node.sim.send(subscriber, "SUBSCRIBE news\r\n");
    node.sim.run_for(Duration::from_secs(1));
    let before = node.sim.counts().of("core messages");
    for number in 0..REQUESTS {
        for command in [
            "SET key# value EX 1",
            "GET key#",
            "MSET a# 1 b# 2 c# 3",
            "DEL a# b# c#",
            "EVAL return{redis.call('INCR',KEYS[1]),redis.call('INCR','undeclared#')} 1 one#",
            "PUBLISH news #",
            "DBSIZE",
            "WATCH a# b#",
        ] {
            node.ask(number, command);
        }
        let transaction = Request::transaction(&[format!("INCR one{number}"), format!("INCR two{number}")]);
        node.send(number, &transaction);
        node.receive(number, &transaction);
        let pop = Request::command(&format!("BLMOVE list{number} done{number} LEFT LEFT 0"));
        node.send(number + 1, &pop);
        node.ask(number, "LPUSH list# job");
        node.receive(number + 1, &pop);
    }
    assert_eq!(node.sim.counts().of("core messages") - before, 0, "{name} on {} cores", node.clients.len());
}

#[test]
fn a_gathered_node_sends_no_message_between_cores() {
    for cores in CORES {
        for durability in [Durability::Memory, Durability::Batch, Durability::Sync] {
            let mut node = Node::single(cores, durability, Spread::Auto);
            check_no_messages(&format!("{durability:?}"), &mut node);
            node.check_idle_second("idle second, gathered", 0);
        }
        check_no_messages("a leader", &mut Node::replicated(cores, Spread::Auto));
    }
}
