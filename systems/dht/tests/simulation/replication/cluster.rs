//! Starts, stops and inspects the hosts of a simulated cluster. The test plays the role of the cluster's operator.

use crate::dump::{differences, dump_through};
use crate::model::Data;
use crate::resp::{Connection, Reply, Request};
use dht::{Config, Dht, Durability, Hooks, Limits, Network, Replication, Spread, Standing, View};
use machine::{Address, CoreId, Instant, NodeId, Rng, Seed};
use sim::{Counts, Faults, Simulation};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

pub(super) const MS: Duration = Duration::from_millis(1);
/// The interval at which the operator and the clients look at the cluster.
pub(super) const TICK: Duration = Duration::from_millis(5);
pub(super) const HOSTS: [NodeId; 5] = [NodeId(0), NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
const LINK_PORT: u16 = 16_379;
pub(super) const CLUSTER_CLIENT_PORT: u16 = 7000;
/// The maximum number of addresses in `--join`.
const SEEDS_MAX: usize = 4;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

thread_local! {
    /// The messages that the nodes have logged since the last tick.
    static LOGGED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn log<const HOST: u16>(sentence: &str) {
    LOGGED.with_borrow_mut(|logged| logged.push(format!("host {HOST}: {sentence}")));
}

/// The logging function of each host. Hosts beyond the end of this array log nothing.
const LOGS: [fn(&str); 9] =
    [log::<0>, log::<1>, log::<2>, log::<3>, log::<4>, log::<5>, log::<6>, log::<7>, log::<8>];

/// The events and fault counts of all seeds of a test.
#[derive(Default)]
pub(super) struct Coverage {
    counts: Counts,
    events: BTreeSet<String>,
    /// How often [`Cluster::count`] was called with each name, summed over all seeds.
    pub(super) totals: BTreeMap<String, u64>,
}

impl Coverage {
    /// Asserts that each named situation has occurred. A name is either one of the simulator's counters, or a substring of an entry in
    /// `events` or `totals`.
    #[track_caller]
    pub(super) fn assert_all(&self, names: &[&str]) {
        let is_unseen =
            |name: &&str| !self.events.iter().chain(self.totals.keys()).any(|event| event.contains(name));
        self.counts.assert_all(&names.iter().copied().filter(is_unseen).collect::<Vec<_>>());
    }
}

pub(super) fn for_clusters(seeds: u64, faults: Faults, test: impl FnMut(&mut Cluster<'_>)) -> Coverage {
    for_clusters_of(HOSTS.len() as u16, seeds, faults, test)
}

pub(super) fn for_clusters_of(
    hosts: u16,
    seeds: u64,
    faults: Faults,
    mut test: impl FnMut(&mut Cluster<'_>),
) -> Coverage {
    let mut coverage = Coverage::default();
    let runs = sim::seeds(seeds).nodes(hosts).stopped().faults(faults).fail_on_panics(false).intercept(false);
    runs.run::<Dht>(Config::default(), |sim| {
        let mut cluster = Cluster::new(sim);
        test(&mut cluster);
        let without_numbers = |event: &str| event.replace(|character: char| character.is_ascii_digit(), "");
        coverage.events.extend(cluster.events.iter().map(|(_, event)| without_numbers(event)));
        coverage.events.extend(cluster.reached.iter().map(|state| (*state).to_owned()));
        for (name, count) in std::mem::take(&mut cluster.totals) {
            *coverage.totals.entry(name).or_default() += count;
        }
        coverage.counts.add(cluster.sim.counts());
    });
    coverage
}

#[derive(Default)]
pub(super) struct Host {
    /// The operator wants this host to be in the cluster.
    pub(super) is_member: bool,
    /// The node is started with `--join`.
    pub(super) joins: bool,
    /// The number of cores at the last start.
    pub(super) cores: u16,
    /// The value of `--shard`.
    pub(super) shard: Option<Box<str>>,
    /// If the node is allowed to fail, a substring of the expected error message.
    pub(super) expected_failure: Option<&'static str>,
    /// The sum of all jumps of the wall clock, and the highest value that this sum has had.
    wall_shift_us: i64,
    wall_shift_max_us: i64,
    /// If the process has received SIGTERM, the time at which it will be killed unless it has exited.
    exits_by: Option<Instant>,
    /// Whether the host is configured with a `Replication::secret` that no process has used yet. Every start needs a new secret.
    has_new_secret: bool,
}

pub(super) struct Cluster<'a> {
    pub(super) sim: &'a mut Simulation<Dht>,
    pub(super) rng: Rng,
    hosts: Vec<Host>,
    pub(super) has_cluster_clients: bool,
    pub(super) cores_max: u64,
    /// Whether the nodes change their arrangement at random. Otherwise they always use all cores.
    pub(super) is_restless: bool,
    check_interval: Duration,
    pub(super) tail_bytes: usize,
    pub(super) job_queues: Vec<String>,
    pub(super) limits: Limits,
    snapshot_after: u64,
    pub(super) uses_names: bool,
    /// If this is not empty, it is the `--join` of every node.
    pub(super) common_join: Vec<NodeId>,
    checked_failures: usize,
    /// The log messages of the nodes and the actions of the operator. All of these events are printed if the test fails.
    events: Vec<(Instant, String)>,
    pub(super) reached: BTreeSet<&'static str>,
    totals: BTreeMap<String, u64>,
}

impl<'a> Cluster<'a> {
    fn new(sim: &'a mut Simulation<Dht>) -> Self {
        sim.allow_failures();
        LOGGED.take();
        let mut rng = Seed::new(sim.seed()).stream("cluster");
        Self {
            hosts: (0..sim.nodes()).map(|_| Host::default()).collect(),
            sim,
            has_cluster_clients: false,
            cores_max: 3,
            is_restless: true,
            check_interval: 1500 * MS,
            totals: BTreeMap::new(),
            tail_bytes: [0, 500, 5000, 1 << 20][rng.below(4) as usize],
            job_queues: Vec::new(),
            limits: Limits::default(),
            snapshot_after: [0, 2000, 20_000][rng.below(3) as usize],
            uses_names: rng.below(2) == 0,
            common_join: Vec::new(),
            checked_failures: 0,
            events: Vec::new(),
            reached: BTreeSet::new(),
            rng,
        }
    }

    /// Gives each node one core and avoids needless snapshots and checksums, so that the traffic is that of a real cluster.
    pub(super) fn use_realistic_settings(&mut self) {
        self.cores_max = 1;
        self.check_interval = Duration::from_secs(3600);
        self.tail_bytes = 64 << 20;
        self.snapshot_after = Limits::default().snapshot_after;
        self.uses_names = false;
    }

    pub(super) fn all_hosts(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.sim.nodes()).map(NodeId)
    }

    pub(super) fn count(&mut self, name: impl Into<String>) {
        *self.totals.entry(name.into()).or_default() += 1;
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.rng.pick(choices).expect("there are choices")
    }

    /// Returns the host to which a `MOVED` error redirects.
    pub(super) fn redirect_target(&self, error: &str) -> Option<NodeId> {
        let (_, address) = error.strip_prefix("MOVED ")?.split_once(' ')?;
        let is_named = |host: &NodeId| {
            [format!("node{}", host.0), self.sim.ip_address(*host).to_string()]
                .iter()
                .any(|name| address == format!("{name}:{CLUSTER_CLIENT_PORT}"))
        };
        Some(self.all_hosts().find(is_named).unwrap_or_else(|| panic!("{error} names no host")))
    }

    pub(super) fn host(&mut self, host: NodeId) -> &mut Host {
        &mut self.hosts[usize::from(host.0)]
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.all_hosts().filter(|host| self.hosts[usize::from(host.0)].is_member).collect()
    }

    pub(super) fn note(&mut self, event: String) {
        assert!(std::thread::panicking() || !event.contains("differ from those of this node"), "{event}");
        self.events.push((self.sim.now(), event));
    }

    pub(super) fn count_events(&self, part: &str) -> usize {
        self.events.iter().filter(|(_, event)| event.contains(part)).count()
    }

    /// Starts the first `size` hosts, and waits until they are a cluster.
    pub(super) fn form(&mut self, size: usize) {
        HOSTS[..size].iter().for_each(|host| self.add(*host, host.0 > 0));
        self.settle();
    }

    /// Starts a host with an empty disk.
    pub(super) fn add(&mut self, host: NodeId, joins: bool) {
        self.sim.kill(host);
        // The host's previous process may have had an expected failure since the last tick. Check for it before `expected_failure` is
        // cleared below.
        self.check_failures();
        self.sim.wipe_disk(host);
        let state = self.host(host);
        (state.is_member, state.joins, state.expected_failure) = (true, joins, None);
        self.start(host);
    }

    /// Starts a host that is down, with a random number of cores.
    pub(super) fn start(&mut self, host: NodeId) {
        if !self.sim.is_alive(host) {
            let cores = self.rng.between(1, self.cores_max) as u16;
            self.note(format!("start host {} with {cores} cores", host.0));
            self.sim.set_cores(host, cores);
            self.host(host).cores = cores;
            self.configure(host);
            self.host(host).exits_by = None;
            self.sim.restart(host);
            if self.sim.is_alive(host) && crate::recovered_crossings(self.sim, host, cores) > 0 {
                self.reached.insert("a recovery moved a value between cores");
            }
        }
    }

    fn configure(&mut self, host: NodeId) {
        let log = LOGS.get(usize::from(host.0)).copied();
        let mut secret = [0; 32];
        self.rng.fill(&mut secret);
        let key = Key::new(b"the key of the cluster").expect("the key is long enough");
        let mut replication = Replication::new(key, secret, ([0, 0, 0, 0], LINK_PORT).into());
        replication.host = self.uses_names.then(|| format!("node{}", host.0).into());
        // With odd seeds, a node may gain or lose TLS at each start, as in an upgrade or a rollback.
        replication.link_tls = match (self.sim.seed() % 2, secret[0] % 2) {
            (0, _) => LinkTls::Auto,
            (_, 0) => LinkTls::Optional,
            (_, _) => LinkTls::Off,
        };
        replication.tail_bytes = self.tail_bytes;
        replication.check_interval = self.check_interval;
        replication.job_queues = self.job_queues.clone();
        replication.inform = log;
        replication.grows_without_join = true;
        replication.shard = self.host(host).shard.clone();
        replication.cluster_client_port =
            self.has_cluster_clients.then(|| ([0, 0, 0, 0], CLUSTER_CLIENT_PORT).into());
        if self.host(host).joins {
            let address = |other: NodeId| match self.uses_names {
                true => Address::Name(format!("node{}", other.0).into(), LINK_PORT),
                false => Address::Ip((self.sim.ip_address(other), LINK_PORT).into()),
            };
            let others = self.members().into_iter().filter(|other| *other != host).take(SEEDS_MAX);
            let seeds = if self.common_join.is_empty() { others.collect() } else { self.common_join.clone() };
            replication.join = seeds.into_iter().map(address).collect();
        }
        let base = Config {
            network: Network { resp: Some(([0, 0, 0, 0], 6379).into()), ..Network::default() },
            durability: Durability::Sync,
            has_data: true,
            hooks: Hooks { warn: log, ..Hooks::default() },
            ..crate::config(Limits { snapshot_after: self.snapshot_after, ..self.limits })
        };
        let mut config = crate::restless(self.sim.seed(), base);
        if !self.is_restless {
            config.spread = Spread::Always;
        }
        config.replication = Some(replication);
        self.sim.set_config(host, config);
    }

    pub(super) fn terminate(&mut self, host: NodeId) {
        if self.sim.is_alive(host) && self.host(host).exits_by.is_none() {
            self.sim.drain_within(host, DRAIN_TIMEOUT);
            self.host(host).exits_by = Some(self.sim.now() + DRAIN_TIMEOUT);
        }
    }

    pub(super) fn isolate(&mut self, host: NodeId) {
        self.all_hosts()
            .filter(|other| *other != host)
            .for_each(|other| self.sim.cut_link(host, other, true));
    }

    pub(super) fn reconnect(&mut self, host: NodeId) {
        self.all_hosts().filter(|other| *other != host).for_each(|other| self.sim.heal_link(host, other));
    }

    pub(super) fn move_wall(&mut self, host: NodeId, by_us: i64) {
        self.sim.move_wall(host, by_us);
        let state = self.host(host);
        state.wall_shift_us += by_us;
        state.wall_shift_max_us = state.wall_shift_max_us.max(state.wall_shift_us);
    }

    fn check_failures(&mut self) {
        while let Some((host, why)) = self.sim.failures().get(self.checked_failures).cloned() {
            self.checked_failures += 1;
            self.note(format!("host {} fails: {why}", host.0));
            assert!(
                self.host(host).expected_failure.is_some_and(|part| why.contains(part)),
                "{host:?}: {why}"
            );
        }
    }

    /// Advances the time by one tick, and checks that no node has failed unexpectedly.
    pub(super) fn tick(&mut self) {
        self.sim.run_for(TICK);
        self.supervise();
    }

    /// Collects the logs and the failures of the nodes. It must be called at least once per tick.
    pub(super) fn supervise(&mut self) {
        LOGGED.take().into_iter().for_each(|sentence| self.note(sentence));
        self.check_failures();
        for host in self.all_hosts() {
            if self.host(host).exits_by.is_some_and(|by| by <= self.sim.now() || self.sim.drained(host)) {
                self.host(host).exits_by = None;
                self.sim.kill(host);
            }
            // A node that restarts by itself needs a new secret too.
            let is_down = !self.sim.is_alive(host);
            if !std::mem::replace(&mut self.host(host).has_new_secret, is_down) && is_down {
                self.note(format!("host {} is down", host.0));
                self.configure(host);
            }
        }
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        (0..span.as_millis() / TICK.as_millis()).for_each(|_| self.tick());
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.sim.now() + self.sim.patience();
        while !holds(self) {
            assert!(self.sim.now() < deadline, "waited in vain until {what}");
            self.tick();
        }
    }

    /// Returns a host's view of the cluster. The host must have been started at least once. If it is down, its last view is returned.
    pub(super) fn view(&self, host: NodeId) -> View {
        self.sim.shard(host, CoreId(0)).view().expect("the node is replicated")
    }

    /// Returns the running node that considers itself the leader. If there are several, returns the node with the highest term.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leader_among(&self.members())
    }

    pub(super) fn leader_among(&self, hosts: &[NodeId]) -> Option<NodeId> {
        let running = hosts.iter().copied().filter(|host| self.sim.is_alive(*host));
        let leaders =
            running.map(|host| (host, self.view(host))).filter(|(_, view)| view.leader == Some(view.node));
        leaders.max_by_key(|(_, view)| view.term).map(|(host, _)| host)
    }

    /// Returns the leader, and the other members.
    pub(super) fn roles(&self) -> (NodeId, Vec<NodeId>) {
        let leader = self.leader().expect("the cluster has a leader");
        (leader, self.members().into_iter().filter(|host| *host != leader).collect())
    }

    /// Whether all members have data and know that the last change of the membership is complete.
    pub(super) fn has_stable_members(&self) -> bool {
        let views: Vec<View> = self.members().into_iter().map(|host| self.view(host)).collect();
        let nodes: BTreeSet<u16> = views.iter().map(|view| view.node).collect();
        views.iter().all(|view| {
            let voters = view.members.iter().filter(|member| member.standing == Standing::Voter).count();
            !view.lacks_data
                && voters == (views.len() - 1) | 1
                && view.members.iter().map(|member| member.node).eq(nodes.iter().copied())
        })
    }

    /// Starts the members that are down, and waits until all members follow the same leader and have applied its committed entries.
    #[track_caller]
    pub(super) fn settle(&mut self) {
        self.run_until("the cluster has settled", |cluster| {
            cluster.run_for(4 * TICK);
            cluster.members().into_iter().for_each(|host| cluster.start(host));
            let Some(leader) = cluster.leader().map(|leader| cluster.view(leader)) else { return false };
            let is_current = |host: NodeId| {
                let view = cluster.view(host);
                let has_applied = view
                    .members
                    .iter()
                    .any(|member| member.node == view.node && member.index == leader.committed);
                has_applied
                    && view.leader == leader.leader
                    && cluster.hosts[usize::from(host.0)].exits_by.is_none()
            };
            cluster.members().into_iter().all(is_current) && cluster.has_stable_members()
        });
    }

    /// Ends all faults. The clocks are set to the latest time that any of them has shown, so that all nodes agree on which keys have
    /// expired.
    #[track_caller]
    pub(super) fn repair(&mut self) {
        self.note("repair everything".to_owned());
        let latest = self.hosts.iter().map(|host| host.wall_shift_max_us).max().unwrap_or(0);
        for host in self.all_hosts() {
            let behind = latest - self.host(host).wall_shift_us;
            self.move_wall(host, behind);
        }
        self.members().into_iter().for_each(|host| self.start(host));
        self.sim.stop_faults();
        self.settle();
    }

    /// Sends a request on a new connection, and waits for the reply or for the end of the connection.
    #[track_caller]
    pub(super) fn ask(&mut self, host: NodeId, request: &str) -> Reply {
        let request = Request::command(request);
        let mut connection = Connection::to(self.sim, host);
        connection.send(self.sim, std::slice::from_ref(&request));
        let mut reply = None;
        self.run_until("the reply has arrived", |cluster| {
            reply = connection.poll(cluster.sim, &request);
            reply.is_some() || cluster.sim.is_closed(connection.client)
        });
        self.sim.finish(connection.client);
        reply.unwrap_or_else(|| Reply::Error("the connection was closed".to_owned()))
    }

    /// Sends a request without waiting for the reply.
    pub(super) fn submit(&mut self, host: NodeId, request: &str) {
        self.note(format!("{request} on host {}", host.0));
        let client = self.sim.connect(host, 0);
        self.sim.send(client, format!("{request}\r\n"));
    }

    /// Returns the data of the leader, and asserts that each follower has the same.
    pub(super) fn common_data(&mut self) -> Data {
        self.settle();
        let (leader, followers) = self.roles();
        let connection = Connection::to(self.sim, leader);
        let data = dump_through(self.sim, connection);
        for follower in followers {
            if self.sim.shard(follower, CoreId(0)).crossings().1 > 0 {
                self.reached.insert("a follower moved a value between cores");
            }
            let mut connection = Connection::to(self.sim, follower);
            connection.ask(self.sim, &[Request::command("READONLY"), Request::command("EXISTS key")]);
            let differences = differences(&data, &dump_through(self.sim, connection));
            assert!(
                differences.is_empty(),
                "{follower:?} differs from the leader:\n{}",
                differences.join("\n")
            );
        }
        data
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            LOGGED.take().into_iter().for_each(|sentence| self.note(sentence));
            self.events.iter().for_each(|(at, event)| eprintln!("{:.3?} {event}", at.since(Instant::ZERO)));
            self.members().into_iter().for_each(|host| eprintln!("host {}: {:?}", host.0, self.view(host)));
        }
    }
}
