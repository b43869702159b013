//! Clients that connect to random nodes, and record what they send and receive.

use super::cluster::{CLUSTER_CLIENT_PORT, Cluster, MS};
use super::features::{self, Feature};
use super::history::{self, Step, Transaction};
use crate::model::{Data, Value, scripts};
use crate::resp::{Bytes, Command, Connection, Reply, Request};
use crate::workload::Workload;
use machine::{Instant, NodeId, Seed};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// The number of lists that transactions read and append to, in each [`Group`].
const LISTS: usize = 6;
/// Each group also has a list that serves as a queue, and this is its index. Blocking commands move its elements to the key `popped`.
const QUEUE: usize = LISTS;
/// The number of lists in a group, including the queue. In the history, the lists of all groups are numbered consecutively.
const GROUP_SIZE: usize = QUEUE + 1;
/// A client gives up on a connection after this long without a reply.
pub(super) const TIMEOUT: Duration = Duration::from_millis(2500);
/// A READONLY read may be stale by at most one second, as measured by the node's clock. That clock may be 10% slow, so the bound in real
/// time is a little higher.
const STALENESS_MAX: Duration = Duration::from_millis(1112);
/// A value of this length does not fit into one log entry.
pub(super) const LARGE: usize = 300 * 1024;
const PIPELINE_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mix {
    /// Mostly transactions on lists, whose history is checked.
    Lists,
    /// Commands of all types, including FLUSHALL. The replies are not checked.
    AllCommands,
    /// Transactions on lists in this many slots. Half of the connections use the cluster client port, at which a node redirects requests
    /// with `MOVED` instead of forwarding them.
    Slots(usize),
    /// Transactions on lists, some of which call a function, and the clients of [`features`].
    Features,
}

/// Lists that one transaction may use together.
#[derive(Default)]
struct Group {
    /// The prefix of the keys.
    tag: String,
    /// The host to which the last `MOVED` error redirected.
    owner: Option<NodeId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Writer,
    /// This client never writes. It therefore never waits for a commit, and keeps reading from a leader that can no longer commit.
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
    /// If the client is connected to the cluster client port, this is the only group that it uses.
    fixed_group: Option<usize>,
    /// The length of each list after the last append of this connection.
    lengths: BTreeMap<usize, usize>,
    pending: VecDeque<(Request, Purpose, Instant)>,
}

pub(super) struct Clients {
    clients: Vec<Client>,
    groups: Vec<Group>,
    /// The group that gets most requests.
    pub(super) hot_group: Option<usize>,
    workload: Workload,
    features: Vec<Box<dyn Feature>>,
    history: Vec<Transaction>,
    /// The elements that pops have returned, and the number of pops without a reply.
    popped: Vec<usize>,
    unknown_pops: usize,
    large_writes_left: u64,
    echoes: u64,
}

/// Whether an error is one with which a cluster may refuse a valid request.
pub(super) fn is_refusal(error: &str) -> bool {
    ["MOVED", "CLUSTERDOWN", "TRYAGAIN", "LOADING", "MISCONF"].iter().any(|code| error.contains(code))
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
            Mix::Features => (&[Writer, Writer, Reader][..], Workload::shared(rng, 1, now_ms)),
            Mix::AllCommands => (&[AllCommands; 4][..], Workload::shared(rng, 2, now_ms)),
            Mix::Slots(_) => (
                &[Writer, Writer, Writer, Writer, Reader, StaleReader, Popper, Popper][..],
                Workload::shared(rng, 1, now_ms),
            ),
        };
        let groups = match mix {
            Mix::Lists | Mix::AllCommands | Mix::Features => vec![Group::default()],
            Mix::Slots(count) => (0..count)
                .map(|group| Group {
                    tag: format!("{{{group}.{}}}", cluster.rng.below(100_000)),
                    owner: None,
                })
                .collect(),
        };
        workload.has_scripts = mix == Mix::AllCommands && cluster.rng.below(2) == 0;
        let client = |kind: &Kind| Client {
            kind: *kind,
            host: NodeId(0),
            connection: None,
            fixed_group: None,
            lengths: BTreeMap::new(),
            pending: VecDeque::new(),
        };
        Self {
            clients: kinds.iter().map(client).collect(),
            groups,
            hot_group: None,
            workload,
            features: if mix == Mix::Features { features::all(cluster) } else { Vec::new() },
            history: Vec::new(),
            popped: Vec::new(),
            unknown_pops: 0,
            // A large value would exceed the memory limit of `Mix::Features`.
            large_writes_left: if mix == Mix::Features { 0 } else { cluster.rng.below(8).saturating_sub(5) },
            echoes: 0,
        }
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().map(|group| group.tag.as_str())
    }

    fn key(&self, list: usize) -> String {
        format!("{}list{}", self.groups[list / GROUP_SIZE].tag, list % GROUP_SIZE)
    }

    fn draw_group(&self, cluster: &mut Cluster<'_>) -> usize {
        match self.hot_group {
            _ if self.groups.len() == 1 => 0,
            Some(group) if cluster.rng.below(4) > 0 => group,
            _ => cluster.rng.below(self.groups.len() as u64) as usize,
        }
    }

    pub(super) fn run_for(&mut self, cluster: &mut Cluster<'_>, span: Duration) {
        let until = cluster.sim.now() + span;
        while cluster.sim.now() < until {
            self.tick(cluster, 40);
        }
    }

    /// Lets most clients send a request, and returns while the requests are still being executed.
    pub(super) fn send_burst(&mut self, cluster: &mut Cluster<'_>) {
        self.tick(cluster, 700);
        let span = MS * cluster.rng.below(300) as u32 / 100;
        cluster.sim.run_for(span);
    }

    fn tick(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        cluster.tick();
        self.exchange(cluster, sending_per_mille);
    }

    /// Receives replies and sends requests, without advancing the time.
    pub(super) fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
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
        self.features.iter_mut().for_each(|feature| feature.exchange(cluster, sending_per_mille));
    }

    /// Waits for the outstanding replies, and checks that every node accepts a write.
    pub(super) fn finish(&mut self, cluster: &mut Cluster<'_>) {
        while self.clients.iter().any(|client| !client.pending.is_empty())
            || self.features.iter().any(|feature| feature.is_busy())
        {
            self.tick(cluster, 0);
        }
        // Wait until keys with a short time to live have expired, and abandoned pops have timed out.
        cluster.run_for(300 * MS);
        for host in cluster.members() {
            cluster.run_until("the node accepts a write", |cluster| {
                cluster.ask(host, "SET final write") == Reply::ok()
            });
        }
    }

    fn send(&mut self, client: &mut Client, cluster: &mut Cluster<'_>) {
        let owner = client.fixed_group.and_then(|group| self.groups[group].owner);
        let is_redirected =
            client.kind != Kind::StaleReader && owner.is_some_and(|owner| owner != client.host);
        if client.pending.is_empty() && (is_redirected || cluster.rng.below(8) == 0) {
            self.disconnect(client, cluster);
        }
        let mut requests = Vec::new();
        if client.connection.is_none() {
            self.connect(client, cluster);
            requests.extend(
                (client.kind == Kind::StaleReader)
                    .then(|| (Request::command("READONLY"), Purpose::Unchecked)),
            );
        }
        let group = client.fixed_group.unwrap_or_else(|| self.draw_group(cluster));
        requests.push(self.draw(client.kind, group, cluster));
        for (request, purpose) in requests {
            client
                .connection
                .iter()
                .for_each(|connection| connection.send(cluster.sim, std::slice::from_ref(&request)));
            client.pending.push_back((request, purpose, cluster.sim.now()));
        }
    }

    fn connect(&self, client: &mut Client, cluster: &mut Cluster<'_>) {
        let any = cluster.pick(&cluster.members());
        client.host = cluster.leader().filter(|_| cluster.rng.below(3) == 0).unwrap_or(any);
        client.lengths.clear();
        client.fixed_group =
            (cluster.has_cluster_clients && cluster.rng.below(2) == 0).then(|| self.draw_group(cluster));
        let Some(group) = client.fixed_group else {
            return client.connection = Some(Connection::to(cluster.sim, client.host));
        };
        client.host = self.groups[group].owner.filter(|_| cluster.rng.below(4) > 0).unwrap_or(any);
        let address = SocketAddr::new(cluster.sim.ip_address(client.host), CLUSTER_CLIENT_PORT);
        client.connection = Some(Connection::to_listener(cluster.sim, client.host, address.into()));
    }

    fn draw(&mut self, kind: Kind, group: usize, cluster: &mut Cluster<'_>) -> (Request, Purpose) {
        match (kind, cluster.rng.below(10)) {
            (Kind::Popper, _) => {
                let tag = &self.groups[group].tag;
                (
                    Request::command(&format!("BLMOVE {tag}list{QUEUE} {tag}popped LEFT RIGHT 0.2")),
                    Purpose::Pop,
                )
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
            _ => (self.draw_transaction(kind, group, cluster), Purpose::Transaction(self.history.len() - 1)),
        }
    }

    fn draw_transaction(&mut self, kind: Kind, group: usize, cluster: &mut Cluster<'_>) -> Request {
        let rng = &mut cluster.rng;
        let mut steps = BTreeMap::new();
        for _ in 0..rng.between(1, 3) {
            let list = rng.below(LISTS as u64 + u64::from(kind == Kind::Writer)) as usize;
            let appends = kind == Kind::Writer && (list == QUEUE || rng.below(4) > 0);
            steps.insert(
                group * GROUP_SIZE + list,
                if appends { Step::Append { length: None } } else { Step::Read { found: None } },
            );
        }
        let command = |(list, step): (&usize, &Step)| match step {
            Step::Append { .. } => Command::new(&format!("RPUSH {} {}", self.key(*list), self.history.len())),
            Step::Read { .. } => Command::new(&format!("LRANGE {} 0 -1", self.key(*list))),
        };
        let mut commands: Vec<Command> = steps.iter().map(command).collect();
        let request = if kind == Kind::Writer && self.large_writes_left > 0 && rng.below(30) == 0 {
            self.large_writes_left -= 1;
            cluster.reached.insert("large write");
            commands.push(Command(vec![
                Bytes::new("SET"),
                Bytes::new(format!("{}large", self.groups[group].tag)),
                Bytes::new(vec![b'x'; LARGE]),
            ]));
            Request::Transaction(commands)
        } else if commands.len() == 1 {
            Request::Command(commands.remove(0))
        } else if kind == Kind::Writer && rng.below(4) == 0 {
            let keys: Vec<String> = steps.keys().map(|list| self.key(*list)).collect();
            let keys: Vec<&String> = keys.iter().collect();
            Request::Command(match self.features.is_empty() {
                true => scripts::eval(0, &keys, &commands),
                false => scripts::fcall(&keys, &commands),
            })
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
            if let Reply::Error(error) = &reply
                && cluster.has_cluster_clients
            {
                assert!(is_refusal(error), "{request:?} got {error}");
                if let Some(owner) = cluster.redirect_target(error) {
                    self.groups[client.fixed_group.expect("only cluster clients are redirected")].owner =
                        Some(owner);
                    cluster.count("requests: redirected");
                }
            }
            let state = match (purpose, reply) {
                (Purpose::Transaction(index), Reply::Error(error)) => {
                    assert!(!error.contains("Function not found"), "the function has been lost");
                    self.history[index].steps.clear();
                    "refused"
                }
                (Purpose::Transaction(index), reply) => {
                    let is_plain = matches!(&request, Request::Command(command) if !matches!(&*command.0[0], b"EVAL" | b"FCALL"));
                    let replies = if is_plain { std::slice::from_ref(&reply) } else { reply.items() };
                    self.on_replies(index, replies, cluster.sim.now());
                    check_pipeline_order(&self.history[index], &mut client.lengths);
                    match (cluster.leader_among(&[client.host]).is_some(), client.kind) {
                        _ if client.fixed_group.is_some() => "acknowledged on a cluster client port",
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
            cluster.count(format!("requests: {state}"));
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
                    *length = (*list % GROUP_SIZE != QUEUE).then_some(*number as usize)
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
            cluster.count("requests: unknown outcome");
        }
    }

    /// Checks the history against the final data.
    pub(super) fn check(&self, data: &Data) {
        let read = |key: &str| read_list(data, key);
        let popped = self.tags().map(|tag| read(&format!("{tag}popped"))).collect::<Vec<Vec<usize>>>();
        let mut unclaimed: BTreeSet<usize> = popped.iter().flatten().copied().collect();
        self.popped.iter().for_each(|element| {
            assert!(unclaimed.remove(element), "the pop of {element} was lost or repeated")
        });
        assert!(unclaimed.len() <= self.unknown_pops, "no client can have popped all of {unclaimed:?}");
        let mut lists: Vec<Vec<usize>> =
            (0..self.groups.len() * GROUP_SIZE).map(|list| read(&self.key(list))).collect();
        for (group, popped) in lists.chunks_mut(GROUP_SIZE).zip(popped) {
            group[QUEUE].splice(..0, popped);
        }
        history::check(&self.history, &lists);
    }

    /// Checks the histories of the [`features`].
    pub(super) fn check_features(&mut self, cluster: &mut Cluster<'_>, data: &Data) {
        self.features.iter_mut().for_each(|feature| feature.check(cluster, data));
    }
}

/// Returns the numbers in a list.
pub(super) fn read_list(data: &Data, key: &str) -> Vec<usize> {
    match data[0].get(&Bytes::new(key)).map(|entry| &entry.value) {
        None => Vec::new(),
        Some(Value::List(items)) => {
            items.iter().map(|item| Reply::Bulk(item.clone()).number() as usize).collect()
        }
        Some(other) => panic!("{key} is {other:?}"),
    }
}

/// Asserts that a transaction has seen the earlier appends of its connection. `lengths` has the length of each list after those appends.
fn check_pipeline_order(transaction: &Transaction, lengths: &mut BTreeMap<usize, usize>) {
    for (list, step) in &transaction.steps {
        let earlier = lengths.entry(*list).or_default();
        let is_in_order = match step {
            Step::Append { length } => {
                length.is_none_or(|length| std::mem::replace(earlier, length) < length)
            }
            Step::Read { found } => found.as_ref().is_none_or(|found| *earlier <= found.len()),
        };
        assert!(is_in_order, "{transaction:?} has overtaken an append to list {list} on its connection");
    }
}
