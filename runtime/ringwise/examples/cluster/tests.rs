//! Checks that the server is linearizable under random faults, and while nodes join, leave and lose their disks.

use super::serve;
use ringwise::cluster::Config;
use ringwise::net::TcpStream;
use ringwise::sim::Faults;
use ringwise::task::random;
use ringwise::world::{History, Node, World};
use ringwise::{sleep, sometimes, spawn, timeout};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

const PARTITIONS: usize = 3;
const KEYS: u64 = 6;
const CLIENTS: usize = 3;
const FAULTY_TIME: Duration = Duration::from_secs(10);
/// After the faults have ended, each step must succeed within this time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A key, and whether it is increased instead of read.
type Operation = (u64, bool);

/// The running nodes, with their numbers.
#[derive(Clone, Default)]
struct Nodes(Rc<RefCell<Vec<(u16, Node)>>>);

impl Nodes {
    /// Starts a node that knows the first `listed` nodes. Small logs make it compact and send snapshots often.
    fn start(&self, world: &World, number: u16, listed: u16) {
        let addresses = (0..listed).map(|node| format!("node{node}:7000"));
        let config = Config::new("data")
            .nodes(number, addresses, "the key of this test")
            .log_bytes(1024 << (world.seed() % 4));
        let node = world
            .node(&format!("node{number}"), move || serve("0.0.0.0:6379".into(), config.clone(), PARTITIONS));
        node.allow_errors();
        node.set_cores(random_cores());
        self.0.borrow_mut().push((number, node));
    }

    fn pick(&self) -> (u16, Node) {
        let nodes = self.0.borrow();
        nodes[random() as usize % nodes.len()].clone()
    }

    /// Restarts the nodes that exit, as they still may for an earlier fault of a disk. All others must recover by themselves.
    async fn supervise(self) {
        loop {
            let (_, node) = self.pick();
            if !node.is_running().await {
                node.restart().await;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Repeats a command that may be repeated until it succeeds, on the given node or on random ones.
    async fn insist(&self, node: Option<u16>, words: &[&str]) -> String {
        loop {
            let attempt = async { ask(&mut connect(node.unwrap_or(self.pick().0)).await?, words).await };
            match timeout(Duration::from_secs(5), attempt).await {
                Ok(Ok(reply)) if !reply.starts_with('-') => return reply,
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

fn random_cores() -> u16 {
    1 + (random() % 2) as u16
}

async fn connect(node: u16) -> io::Result<TcpStream> {
    timeout(Duration::from_secs(1), TcpStream::connect(format!("node{node}:6379"))).await?
}

/// Returns the last line of the reply.
async fn ask(stream: &mut TcpStream, words: &[&str]) -> io::Result<String> {
    let words = Vec::from_iter(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
    stream.write_all(format!("*{}\r\n{}", words.len(), words.concat()).as_bytes()).await?;
    loop {
        let line = stream.next_line(200).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if !line.starts_with(b"$") || line == b"$-1" {
            return Ok(String::from_utf8(line).unwrap());
        }
    }
}

fn count_in(reply: &str) -> u64 {
    if reply == "$-1" { 0 } else { reply.trim_start_matches(':').parse().unwrap() }
}

/// Sends bursts of requests, with pauses in which the partitions become quiet.
async fn run_client(nodes: Nodes, history: History<Operation, u64>) {
    loop {
        sleep(Duration::from_millis(random() % 1500)).await;
        let Ok(mut stream) = connect(nodes.pick().0).await else { continue };
        for _ in 0..random() % 24 {
            let (key, is_increase) = (random() % KEYS, !random().is_multiple_of(3));
            let call = history.begin((key, is_increase));
            let words = [if is_increase { "INCR" } else { "GET" }, &key.to_string()];
            match timeout(Duration::from_secs(12), ask(&mut stream, &words)).await {
                Ok(Ok(reply)) if reply.contains("has not run") => call.refuse(),
                Ok(Ok(reply)) if !reply.starts_with('-') => call.acknowledge(count_in(&reply)),
                _ => break,
            }
        }
    }
}

/// Makes one change at a time, as an operator would.
async fn change_nodes(world: World, nodes: Nodes) {
    let mut next = nodes.0.borrow().len() as u16;
    for _ in 0..3 {
        sleep(Duration::from_millis(random() % 2000)).await;
        let (number, node) = nodes.pick();
        nodes.insist(None, &["CLUSTER", "SETTLED"]).await;
        match random() % 4 {
            0 => {
                nodes.start(&world, next, next + 1);
                nodes.insist(Some(next), &["PING"]).await;
                next += 1;
            }
            1 if nodes.0.borrow().len() > 3 => {
                if random().is_multiple_of(2) {
                    node.kill().await;
                }
                nodes.insist(None, &["CLUSTER", "FORGET", &number.to_string()]).await;
                nodes.0.borrow_mut().retain(|(other, _)| *other != number);
                node.kill().await;
            }
            1 | 2 => {
                node.wipe_disk().await;
                node.restart().await;
                nodes.insist(Some(number), &["PING"]).await;
            }
            _ => {
                node.set_cores(random_cores());
                node.restart().await;
            }
        }
    }
}

async fn check(world: World, founders: u16, changes_nodes: bool) {
    sometimes("a copy installs a snapshot", false);
    sometimes("a repeated write gets its stored answer", false);
    let (nodes, history) = (Nodes::default(), History::new());
    (0..founders).for_each(|number| nodes.start(&world, number, founders));
    let clients = Vec::from_iter((0..CLIENTS).map(|_| spawn(run_client(nodes.clone(), history.clone()))));
    let operator = changes_nodes.then(|| spawn(change_nodes(world.clone(), nodes.clone())));
    sleep(FAULTY_TIME).await;

    world.stop_faults().await;
    spawn(nodes.clone().supervise());
    clients.iter().for_each(|client| client.abort());
    if let Some(operator) = operator {
        timeout(RECOVERY_TIMEOUT, operator).await.expect("the changes of nodes do not end").unwrap();
    }
    for key in 0..KEYS {
        let call = history.begin((key, false));
        let reply = timeout(RECOVERY_TIMEOUT, nodes.insist(None, &["GET", &key.to_string()])).await;
        call.acknowledge(count_in(&reply.expect("the cluster does not recover")));
    }
    sometimes("many requests succeed", history.acknowledged() > 100);
    let model = |count: &mut u64, (_, is_increase): &Operation| {
        *count += u64::from(*is_increase);
        *count
    };
    history.assert_linearizable_by_key(|(key, _)| *key, 0, model);
}

#[ringwise::simulation(seeds = 16, faults = Faults::disastrous())]
async fn is_linearizable_under_faults(world: World) {
    let founders = [3, 3, 5, 1, 3][world.seed() as usize % 5];
    check(world, founders, false).await;
}

#[ringwise::simulation(seeds = 16, faults = Faults::disastrous())]
async fn is_linearizable_while_nodes_change(world: World) {
    let founders = 3 + u16::from(world.seed().is_multiple_of(3));
    check(world, founders, true).await;
}

/// The other nodes become quiet during the pause, which must not end the admission.
#[ringwise::simulation(seeds = 32, faults = Faults::none())]
async fn a_new_disk_is_admitted_despite_a_pause(world: World) {
    let nodes = Nodes::default();
    (0..3).for_each(|number| nodes.start(&world, number, 3));
    nodes.insist(None, &["CLUSTER", "SETTLED"]).await;
    let (number, node) = nodes.pick();
    node.wipe_disk().await;
    node.restart().await;
    sleep(Duration::from_millis(20 * (world.seed() % 32))).await;
    node.pause(Duration::from_millis(500)).await;
    timeout(RECOVERY_TIMEOUT, nodes.insist(Some(number), &["PING"])).await.expect("the node is not admitted");
}
