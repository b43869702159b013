//! Clients that connect to random nodes, and record what they send and receive.

use super::cluster::{Cluster, MS};
use super::history::{self, Step, Transaction};
use crate::model::{Data, Value, scripts};
use crate::resp::{Bytes, Command, Connection, Reply, Request};
use crate::workload::Workload;
use machine::{Instant, NodeId, Seed};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The number of lists that transactions read and append to.
const LISTS: usize = 6;
/// The number of a further list, whose elements are moved to the key `popped` by blocking commands.
const QUEUE: usize = LISTS;
/// A client gives up on a connection after this long without a reply.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// READONLY reads may be stale by at most one second. This is the real duration of that second on a clock that is 10% slow.
const STALENESS_MAX: Duration = Duration::from_millis(1112);
/// A value of this length does not fit into one log entry.
pub(super) const LARGE: usize = 300 * 1024;
const PIPELINE_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mix {
    /// Mostly transactions on lists, whose history is checked.
    Lists,
    /// Commands of all types including FLUSHALL, whose replies are not checked.
    AllCommands,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Writer,
    /// This client never writes, so it keeps getting replies from a leader that can no longer commit.
    Reader,
    StaleReader,
    Popper,
    AllCommands,
}

enum Purpose {
    /// The transaction with this index in the history.
    Transaction(usize),
    Pop,
    Echo(Bytes),
    Unchecked,
}

struct Client {
    kind: Kind,
    host: NodeId,
    connection: Option<Connection>,
    pending: VecDeque<(Request, Purpose, Instant)>,
}

pub(super) struct Clients {
    clients: Vec<Client>,
    workload: Workload,
    history: Vec<Transaction>,
    /// The elements that pops have returned, and the number of pops without a reply.
    popped: Vec<usize>,
    unknown_pops: usize,
    large_writes_left: u64,
    echoes: u64,
}

fn key(list: usize) -> String {
    format!("list{list}")
}

impl Clients {
    pub(super) fn new(cluster: &mut Cluster<'_>, mix: Mix) -> Self {
        use Kind::{AllCommands, Popper, Reader, StaleReader, Writer};
        let rng = Seed::new(cluster.sim.seed()).stream("commands");
        let now_ms = cluster.sim.now_on(NodeId(0)).wall.millis() as i64;
        let (kinds, mut workload) = match mix {
            Mix::Lists => (
                &[Writer, Writer, Writer, Reader, Reader, StaleReader, Popper, AllCommands][..],
                Workload::private(rng, "other", 1, now_ms),
            ),
            Mix::AllCommands => (&[AllCommands; 4][..], Workload::shared(rng, 2, now_ms)),
        };
        workload.has_scripts = mix == Mix::AllCommands && cluster.rng.below(2) == 0;
        let client =
            |kind: &Kind| Client { kind: *kind, host: NodeId(0), connection: None, pending: VecDeque::new() };
        Self {
            clients: kinds.iter().map(client).collect(),
            workload,
            history: Vec::new(),
            popped: Vec::new(),
            unknown_pops: 0,
            large_writes_left: cluster.rng.below(8).saturating_sub(5),
            echoes: 0,
        }
    }

    pub(super) fn run_for(&mut self, cluster: &mut Cluster<'_>, span: Duration) {
        let until = cluster.sim.now() + span;
        while cluster.sim.now() < until {
            self.tick(cluster, 40);
        }
    }

    /// Lets most clients send a request, and returns while those are being executed.
    pub(super) fn send_burst(&mut self, cluster: &mut Cluster<'_>) {
        self.tick(cluster, 700);
        let span = MS * cluster.rng.below(300) as u32 / 100;
        cluster.sim.run_for(span);
    }

    fn tick(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        cluster.tick();
        let mut clients = std::mem::take(&mut self.clients);
        for client in &mut clients {
            self.receive(client, cluster);
            let pipeline_max = if client.kind == Kind::Popper { 1 } else { PIPELINE_MAX };
            let mut chance = sending_per_mille;
            while client.pending.len() < pipeline_max && cluster.rng.chance_per_mille(chance) {
                self.send(client, cluster);
                chance = 200;
            }
        }
        self.clients = clients;
    }

    /// Waits for the outstanding replies, and checks that every node accepts a write.
    pub(super) fn finish(&mut self, cluster: &mut Cluster<'_>) {
        while self.clients.iter().any(|client| !client.pending.is_empty()) {
            self.tick(cluster, 0);
        }
        // Keys with a short time to live expire, and abandoned pops time out.
        cluster.run_for(300 * MS);
        for host in cluster.members() {
            cluster.run_until("the node accepts a write", |cluster| {
                cluster.ask(host, "SET final write") == Reply::ok()
            });
        }
    }

    fn send(&mut self, client: &mut Client, cluster: &mut Cluster<'_>) {
        if client.pending.is_empty() && cluster.rng.below(8) == 0 {
            self.disconnect(client, cluster);
        }
        let mut requests = Vec::new();
        if client.connection.is_none() {
            let members = cluster.members();
            let any = *cluster.rng.pick(&members).expect("the cluster has members");
            client.host = cluster.leader().filter(|_| cluster.rng.below(3) == 0).unwrap_or(any);
            client.connection = Some(Connection::to(cluster.sim, client.host));
            requests.extend(
                (client.kind == Kind::StaleReader)
                    .then(|| (Request::command("READONLY"), Purpose::Unchecked)),
            );
        }
        requests.push(self.draw(client.kind, cluster));
        for (request, purpose) in requests {
            client
                .connection
                .iter()
                .for_each(|connection| connection.send(cluster.sim, std::slice::from_ref(&request)));
            client.pending.push_back((request, purpose, cluster.sim.now()));
        }
    }

    fn draw(&mut self, kind: Kind, cluster: &mut Cluster<'_>) -> (Request, Purpose) {
        match (kind, cluster.rng.below(10)) {
            (Kind::Popper, _) => {
                (Request::command(&format!("BLMOVE {} popped LEFT RIGHT 0.2", key(QUEUE))), Purpose::Pop)
            }
            (Kind::AllCommands, 0) => {
                (Request::command(&self.workload.expand("SET $string $value PX $count")), Purpose::Unchecked)
            }
            (Kind::AllCommands, _) => (self.workload.request(), Purpose::Unchecked),
            (_, 0) => {
                self.echoes += 1;
                let text = format!("echo{}", self.echoes);
                (Request::command(&format!("ECHO {text}")), Purpose::Echo(Bytes::new(text)))
            }
            _ => (self.draw_transaction(kind, cluster), Purpose::Transaction(self.history.len() - 1)),
        }
    }

    fn draw_transaction(&mut self, kind: Kind, cluster: &mut Cluster<'_>) -> Request {
        let rng = &mut cluster.rng;
        let mut steps = BTreeMap::new();
        for _ in 0..rng.between(1, 3) {
            let list = rng.below(LISTS as u64 + u64::from(kind == Kind::Writer)) as usize;
            let appends = kind == Kind::Writer && (list == QUEUE || rng.below(4) > 0);
            steps.insert(
                list,
                if appends { Step::Append { length: None } } else { Step::Read { found: None } },
            );
        }
        let command = |(list, step): (&usize, &Step)| match step {
            Step::Append { .. } => Command::new(&format!("RPUSH {} {}", key(*list), self.history.len())),
            Step::Read { .. } => Command::new(&format!("LRANGE {} 0 -1", key(*list))),
        };
        let mut commands: Vec<Command> = steps.iter().map(command).collect();
        let request = if kind == Kind::Writer && self.large_writes_left > 0 && rng.below(30) == 0 {
            self.large_writes_left -= 1;
            cluster.reached.insert("large write");
            commands.push(Command(vec![
                Bytes::new("SET"),
                Bytes::new("large"),
                Bytes::new(vec![b'x'; LARGE]),
            ]));
            Request::Transaction(commands)
        } else if commands.len() == 1 {
            Request::Command(commands.remove(0))
        } else if kind == Kind::Writer && rng.below(4) == 0 {
            let keys: Vec<String> = steps.keys().copied().map(key).collect();
            Request::Command(scripts::eval(0, &keys.iter().collect::<Vec<_>>(), &commands))
        } else {
            Request::Transaction(commands)
        };
        let staleness = if kind == Kind::StaleReader { STALENESS_MAX } else { Duration::ZERO };
        let began = cluster.sim.now().since(Instant::ZERO).saturating_sub(staleness);
        self.history.push(Transaction { began, ended: None, steps });
        request
    }

    fn receive(&mut self, client: &mut Client, cluster: &mut Cluster<'_>) {
        let Some(connection) = &mut client.connection else { return };
        while let Some(reply) =
            client.pending.front().and_then(|(request, ..)| connection.poll(cluster.sim, request))
        {
            let (request, purpose, _) = client.pending.pop_front().expect("a request was answered");
            let state = match (purpose, reply) {
                (Purpose::Transaction(index), Reply::Error(_)) => {
                    self.history[index].steps.clear();
                    "refused"
                }
                (Purpose::Transaction(index), reply) => {
                    let is_plain = matches!(&request, Request::Command(command) if *command.0[0] != *b"EVAL");
                    let replies = if is_plain { std::slice::from_ref(&reply) } else { reply.items() };
                    self.on_replies(index, replies, cluster.sim.now());
                    match (cluster.leader() == Some(client.host), client.kind) {
                        (true, _) => "acknowledged through the leader",
                        (false, Kind::StaleReader) => "READONLY read on a follower",
                        (false, _) => "acknowledged through a follower",
                    }
                }
                (Purpose::Unchecked, _) | (_, Reply::Error(_)) | (Purpose::Pop, Reply::Nil) => continue,
                (Purpose::Pop, reply) => {
                    self.popped.push(reply.number() as usize);
                    "blocking pop"
                }
                (Purpose::Echo(text), reply) => {
                    assert_eq!(reply, Reply::Bulk(text), "the reply belongs to another request");
                    continue;
                }
            };
            cluster.reached.insert(state);
        }
        let is_late = client.pending.front().is_some_and(|(.., sent)| *sent + TIMEOUT < cluster.sim.now());
        if is_late || cluster.sim.is_closed(connection.client) {
            self.disconnect(client, cluster);
        }
    }

    fn on_replies(&mut self, index: usize, replies: &[Reply], now: Instant) {
        let transaction = &mut self.history[index];
        transaction.ended = Some(now.since(Instant::ZERO));
        let mut replies = replies.iter();
        transaction.steps.retain(|list, step| {
            match (step, replies.next()) {
                (_, Some(Reply::Error(_))) => return false,
                (Step::Append { length }, Some(Reply::Integer(number))) => {
                    *length = (*list != QUEUE).then_some(*number as usize)
                }
                (Step::Read { found }, Some(Reply::Array(items))) => {
                    *found = Some(items.iter().map(|item| item.number() as usize).collect())
                }
                (step, reply) => panic!("{step:?} of transaction {index} got {reply:?}"),
            }
            true
        });
    }

    fn disconnect(&mut self, client: &mut Client, cluster: &mut Cluster<'_>) {
        client.connection.take().into_iter().for_each(|connection| cluster.sim.reset(connection.client));
        for (_, purpose, _) in client.pending.drain(..) {
            self.unknown_pops += usize::from(matches!(purpose, Purpose::Pop));
            cluster.reached.insert("unknown outcome");
        }
    }

    /// Checks the history against the final data.
    pub(super) fn check(&self, data: &Data) {
        let read = |key: &str| match data[0].get(&Bytes::new(key)).map(|entry| &entry.value) {
            None => Vec::new(),
            Some(Value::List(items)) => {
                items.iter().map(|item| Reply::Bulk(item.clone()).number() as usize).collect()
            }
            Some(other) => panic!("{key} is {other:?}"),
        };
        let popped = read("popped");
        let mut unclaimed: BTreeSet<usize> = popped.iter().copied().collect();
        self.popped.iter().for_each(|element| {
            assert!(unclaimed.remove(element), "the pop of {element} was lost or repeated")
        });
        assert!(unclaimed.len() <= self.unknown_pops, "no client can have popped all of {unclaimed:?}");
        let mut lists: Vec<Vec<usize>> = (0..=QUEUE).map(|list| read(&key(list))).collect();
        lists[QUEUE].splice(..0, popped);
        history::check(&self.history, &lists);
    }
}
