//! A simulated operator who runs three hosts for each of the shards `a`, `b` and `c`.

use crate::resp::{Connection, Reply, Request};
use core::assert_matches;
use dht::{Config, Dht, Durability, Hooks, Limits, Network, Replication, View};
use machine::{Address, CoreId, NodeId};
use serde_json::Value;
use sim::{Faults, Simulation};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const A: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
pub(super) const B: [NodeId; 3] = [NodeId(3), NodeId(4), NodeId(5)];
pub(super) const C: [NodeId; 3] = [NodeId(6), NodeId(7), NodeId(8)];
pub(super) const KEYS: usize = 30;
const LINK_PORT: u16 = 16_379;

pub(super) struct Operator<'a> {
    pub(super) sim: &'a mut Simulation<Dht>,
    /// For each host that has been started, the host that it was given as `--join`, if any.
    seeds: BTreeMap<NodeId, Option<NodeId>>,
    expected_failures: usize,
}

pub(super) fn for_operators(seeds: u64, test: impl Fn(&mut Operator<'_>)) {
    let faults = Faults { delay: (MS / 100, 2 * MS), cut: 20, ..Faults::none() };
    let runs = sim::seeds(seeds).nodes(9).stopped().faults(faults).fail_on_panics(false).intercept(false);
    runs.run::<Dht>(Config::default(), |sim| {
        sim.allow_failures();
        let mut operator = Operator { sim, seeds: BTreeMap::new(), expected_failures: 0 };
        test(&mut operator);
        assert_eq!(
            operator.sim.failures().len(),
            operator.expected_failures,
            "{:?}",
            operator.sim.failures()
        );
    });
}

fn shard_of(host: NodeId) -> &'static str {
    ["a", "b", "c"][usize::from(host.0) / 3]
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().expect("the field is a list")
}

impl Operator<'_> {
    /// Starts the hosts at once, and waits until they are a cluster. The first host creates the cluster.
    #[track_caller]
    pub(super) fn form(&mut self, hosts: &[NodeId]) {
        hosts.iter().for_each(|host| self.start(*host, (*host != hosts[0]).then_some(hosts[0])));
        self.settle();
    }

    /// Forms a cluster, writes keys, and spreads them over all shards.
    #[track_caller]
    pub(super) fn form_with_keys(&mut self, hosts: &[NodeId]) {
        self.form(hosts);
        self.write_keys(hosts[0]);
        self.operate(hosts[0], "REBALANCE");
    }

    pub(super) fn start(&mut self, host: NodeId, seed: Option<NodeId>) {
        self.seeds.insert(host, seed);
        self.restart(host);
    }

    /// Cuts the power of a host, and starts it with the same options.
    pub(super) fn restart(&mut self, host: NodeId) {
        self.sim.power_cut(host);
        let cores = self.sim.workload().between(1, 2) as u16;
        self.sim.set_cores(host, cores);
        self.configure(host);
        self.sim.restart(host);
    }

    pub(super) fn wipe(&mut self, host: NodeId) {
        self.sim.kill(host);
        self.sim.wipe_disk(host);
    }

    fn configure(&mut self, host: NodeId) {
        let mut secret = [0; 32];
        self.sim.workload().fill(&mut secret);
        let key = Key::new(b"the key of the cluster").expect("the key is long enough");
        let mut replication = Replication::new(key, secret, ([0, 0, 0, 0], LINK_PORT).into());
        replication.shard = Some(shard_of(host).into());
        replication.link_tls = LinkTls::Auto;
        replication.grows_without_join = true;
        replication.tail_bytes = [0, 1 << 20][usize::from(secret[0] % 2)];
        replication.inform = Some(|sentence| eprintln!("{sentence}"));
        replication
            .join
            .extend(self.seeds[&host].map(|seed| Address::Ip((self.sim.ip_address(seed), LINK_PORT).into())));
        let base = Config {
            network: Network { resp: Some(([0, 0, 0, 0], 6379).into()), ..Network::default() },
            durability: Durability::Sync,
            has_data: true,
            hooks: Hooks { warn: replication.inform, ..Hooks::default() },
            ..crate::config(Limits {
                snapshot_after: [0, 5000][usize::from(secret[1] % 2)],
                ..Limits::default()
            })
        };
        let mut config = crate::restless(self.sim.seed(), base);
        config.replication = Some(replication);
        self.sim.set_config(host, config);
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        // Every start needs a new `Replication::secret`, even when a node restarts by itself.
        self.running().into_iter().for_each(|host| self.configure(host));
        self.sim.run_for(span);
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.sim.now() + self.sim.patience();
        while !holds(self) {
            assert!(
                self.sim.now() < deadline,
                "waited in vain until {what}; failures: {:?}",
                self.sim.failures()
            );
            self.run_for(20 * MS);
        }
    }

    fn running(&self) -> Vec<NodeId> {
        self.seeds.keys().copied().filter(|host| self.sim.is_alive(*host)).collect()
    }

    pub(super) fn view(&self, host: NodeId) -> View {
        self.sim.shard(host, CoreId(0)).view().expect("the node is replicated")
    }

    /// Waits until one of the hosts leads, and returns it.
    #[track_caller]
    pub(super) fn leader(&mut self, hosts: &[NodeId]) -> NodeId {
        let find = |this: &Self| {
            hosts.iter().copied().find(|host| {
                this.sim.is_alive(*host) && this.view(*host).leader == Some(this.view(*host).node)
            })
        };
        self.run_until("a leader is elected", |this| find(this).is_some());
        find(self).expect("a leader was just found")
    }

    /// Waits until every running host reports exactly the running hosts as reachable. Each shard with running hosts must also have a
    /// leader, and must tolerate as many failures as its size allows.
    #[track_caller]
    pub(super) fn settle(&mut self) {
        self.run_until("the cluster has settled", |this| {
            let running = this.running();
            let is_settled = |shard: &Value| {
                let size = running.iter().filter(|host| shard["name"] == shard_of(**host)).count();
                let reachable = items(&shard["members"]).iter().filter(|member| member["reachable"] == true);
                reachable.count() == size
                    && shard["leader"].is_null() == (size == 0)
                    && shard["tolerated_failures"] == size / 3
            };
            running.iter().all(|host| {
                let Some(Reply::Bulk(json)) = this.ask_once(*host, "SHARDING STATUS") else { return false };
                let status: Value = serde_json::from_slice(&json).expect("the reply is JSON");
                let shards = items(&status["shards"]);
                let is_listed = |host: &NodeId| shards.iter().any(|shard| shard["name"] == shard_of(*host));
                !this.view(*host).lacks_data && shards.iter().all(is_settled) && running.iter().all(is_listed)
            })
        });
    }

    /// Sends a request and returns its reply. Returns `None` if the connection is closed, or if the reply is TRYAGAIN or CLUSTERDOWN.
    #[track_caller]
    pub(super) fn ask_once(&mut self, host: NodeId, request: &str) -> Option<Reply> {
        let request = Request::command(request);
        let mut connection = Connection::to(self.sim, host);
        connection.send(self.sim, std::slice::from_ref(&request));
        let mut reply = None;
        self.run_until("the reply has arrived", |this| {
            reply = connection.poll(this.sim, &request);
            reply.is_some() || this.sim.is_closed(connection.client)
        });
        self.sim.finish(connection.client);
        reply.filter(|reply| !matches!(reply, Reply::Error(text) if text.starts_with("TRYAGAIN") || text.starts_with("CLUSTERDOWN")))
    }

    #[track_caller]
    pub(super) fn ask(&mut self, host: NodeId, request: &str) -> Reply {
        let mut reply = None;
        self.run_until(&format!("{request} is answered"), |this| {
            reply = this.ask_once(host, request);
            reply.is_some()
        });
        reply.expect("the request was answered")
    }

    #[track_caller]
    pub(super) fn sharding(&mut self, host: NodeId, words: &str) -> Value {
        match self.ask(host, &format!("SHARDING {words}")) {
            Reply::Bulk(json) => serde_json::from_slice(&json).expect("the reply is JSON"),
            other => panic!("SHARDING {words}: {other:?}"),
        }
    }

    #[track_caller]
    pub(super) fn expect_error(&mut self, host: NodeId, request: &str, part: &str) {
        let reply = self.ask(host, request);
        assert_matches!(&reply, Reply::Error(text) if text.contains(part), "{request}");
    }

    /// Waits until a host has stopped with an error.
    #[track_caller]
    pub(super) fn expect_failure(&mut self, host: NodeId, part: &str) {
        self.run_until(part, |this| {
            this.sim.failures().iter().any(|(failed, why)| *failed == host && why.contains(part))
        });
        self.expected_failures += 1;
    }

    /// Runs a rebalance or a drain to its end, and returns its plan of slot moves.
    #[track_caller]
    pub(super) fn operate(&mut self, host: NodeId, words: &str) -> Value {
        let plan = self.sharding(host, &format!("{words} CONFIRM"));
        self.await_end(&plan);
        plan
    }

    /// Waits until all running hosts know that the operation that `plan` describes has ended.
    #[track_caller]
    pub(super) fn await_end(&mut self, plan: &Value) {
        for host in self.running() {
            self.run_until("the operation has ended", |this| {
                this.sharding(host, "STATUS")["last_operation"]["id"] == plan["id"]
            });
        }
    }

    /// Returns the number of slots of each shard, in the order of their names.
    pub(super) fn slots(&mut self, host: NodeId) -> Vec<u64> {
        let mut shards = items(&self.sharding(host, "STATUS")["shards"]).to_vec();
        shards.sort_by_key(|shard| shard["name"].to_string());
        shards.iter().filter_map(|shard| shard["slots"].as_u64()).collect()
    }

    pub(super) fn write_keys(&mut self, host: NodeId) {
        (0..KEYS).for_each(|key| assert_eq!(self.ask(host, &format!("SET {key} {key:01000}")), Reply::ok()));
    }

    pub(super) fn count_keys(&mut self, host: NodeId) -> usize {
        (0..KEYS).filter(|key| self.ask(host, &format!("EXISTS {key}")) == Reply::Integer(1)).count()
    }
}
