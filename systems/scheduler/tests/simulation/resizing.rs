//! An operator adds, replaces and removes nodes while jobs run, with and without crashes and partitions.
//!
//! Removed nodes keep running and restarting. After every step, the tests check that no term has had two leaders.

use crate::cluster::{Cluster, SERVERS, Submission, check_end, config, member};
use crate::faulty_node::{Defect, FaultyConfig};
use consensus::Role;
use machine::{NodeId, Rng, Seed};
use serde_json::{Value, json};
use sim::{BrokenGuarantees, Faults, for_seeds};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SEEDS: u64 = 3;
const MACHINES: u16 = 7;
const STEP: Duration = Duration::from_millis(20);

/// A request is abandoned if it has no response after this many steps.
const RESPONSE_STEPS_MAX: usize = 150;

/// The test fails if a request has been sent this many times without getting the expected response.
const REQUESTS_MAX: usize = 2000;

struct Operator {
    cluster: Cluster,
    config: FaultyConfig,
    rng: Rng,
    /// The nodes that the operator wants to keep.
    members: BTreeSet<u16>,
    leaders: BTreeMap<u64, u16>,
}

impl Operator {
    fn new(seed: u64, founders: u16, faults: Faults) -> Self {
        let mut config = FaultyConfig::new(config(), Defect::None);
        // Use small values, so that a new node needs a snapshot to catch up, and the snapshot has many parts.
        config.node.storage.snapshot_every = 10;
        config.node.cluster.raft.tail = 5;
        config.node.cluster.raft.part_max = 1024;
        for node in 0..MACHINES {
            // Until it joins, a spare machine waits for a cluster that never forms.
            let count = if node < founders { founders } else { MACHINES };
            config.lists.insert(NodeId(node), (0..count).map(member).collect());
        }
        config.node.process.fail =
            |why| assert!(why.contains("--cluster names 0, 1, 2, 3, 4, 5, 6"), "{why}");
        let sizes = (founders, MACHINES);
        Self {
            cluster: Cluster::with_config(seed, config.clone(), sizes, faults, BrokenGuarantees::none()),
            config,
            rng: Seed::new(seed).stream("operator"),
            members: (0..founders).collect(),
            leaders: BTreeMap::new(),
        }
    }

    fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            self.cluster.run_step(STEP).unwrap_or_else(|why| panic!("{why}"));
            for node in self.cluster.alive() {
                let group = self.cluster.node(node).group();
                if group.role() == Role::Leader {
                    assert_eq!(
                        *self.leaders.entry(group.term()).or_insert(node),
                        node,
                        "a term has two leaders"
                    );
                }
            }
        }
    }

    /// Sends a request to a random member. Returns `None` if no complete response arrives.
    fn request(&mut self, line: &str, body: &str) -> Option<Value> {
        let mut alive = self.cluster.alive();
        alive.retain(|node| self.members.contains(node));
        let node = *self.rng.pick(&alive)?;
        let client = self.cluster.simulation.connect(NodeId(node), member(node).http);
        let request =
            format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.cluster.simulation.send(client, request.as_bytes());
        let response = (0..RESPONSE_STEPS_MAX).find_map(|_| {
            self.run(1);
            let text = String::from_utf8_lossy(self.cluster.simulation.received(client));
            serde_json::from_str(text.split_once("\r\n\r\n")?.1).ok()
        });
        self.cluster.simulation.reset(client);
        response
    }

    fn request_until(&mut self, line: &str, body: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        for _ in 0..REQUESTS_MAX {
            match self.request(line, body) {
                Some(response) if holds(&response) => return response,
                response => last = response.unwrap_or(last),
            }
            self.run(5);
        }
        panic!("{line} never had the expected response for {:?}: {last}", self.members);
    }

    fn change(&mut self, path: &str, body: &str) -> Value {
        self.request_until(&format!("POST /api/v1/nodes{path}"), body, |reply| reply["members"].is_object())
    }

    /// Registers `node` through the route at `path`, and starts it with an empty disk.
    fn join(&mut self, path: &str, node: u16) {
        let body = json!({"address": member(node).http.to_string(), "log": node == SERVERS});
        let reply = self.change(path, &body.to_string());
        assert_eq!(reply["number"], node, "a repeated request must not add a second member");
        self.config.joined.insert(NodeId(node), serde_json::from_value(reply["members"].clone()).unwrap());
        self.config.lists.insert(NodeId(node), vec![member(node)]);
        self.cluster.simulation.reload(self.config.clone());
        self.wipe(node);
        self.members.insert(node);
    }

    fn wipe(&mut self, node: u16) {
        self.cluster.simulation.power_cut(NodeId(node));
        self.cluster.simulation.wipe_disk(NodeId(node));
        self.cluster.simulation.restart(NodeId(node));
    }

    fn remove(&mut self, node: u16) {
        self.change(&format!("/{node}/remove"), "");
        self.members.remove(&node);
    }

    fn submit(&mut self) {
        for _ in 0..3 {
            let key = format!("job-{}", self.cluster.submissions.len());
            let takes = Duration::from_millis(self.rng.between(1, 4000));
            self.cluster.submit(Submission::new(&key, takes), self.members.first().copied());
        }
        let steps = self.rng.below(100);
        self.run(steps);
    }

    /// Returns the leader half of the time, and otherwise any server that the operator wants to keep.
    fn pick_server(&mut self) -> u16 {
        let servers: Vec<u16> = self.members.iter().copied().filter(|node| *node != SERVERS).collect();
        let leader =
            self.cluster.leader().filter(|leader| servers.contains(leader) && self.rng.below(2) == 0);
        leader.unwrap_or_else(|| *self.rng.pick(&servers).unwrap())
    }

    /// Grows the cluster to five nodes, replaces two, and shrinks it to three. The operator does not wait for the cluster to
    /// settle between these changes.
    fn resize(&mut self) {
        for node in self.members.len() as u16..5 {
            self.submit();
            self.join("", node);
        }
        for node in 5..MACHINES {
            self.submit();
            let old = self.pick_server();
            self.join(&format!("/{old}/replace"), node);
            self.members.remove(&old);
            // Wait until the new node has joined. A later step may remove it, and removing it before it has joined would cancel
            // the replacement.
            let is_waiting =
                |node: &Value| node["waits"].as_str().is_some_and(|why| why.starts_with("leaves when"));
            let address = member(node).http.to_string();
            self.request_until("GET /api/v1/nodes", "", |all| {
                nodes(all).iter().any(|it| it["address"] == *address) && !nodes(all).iter().any(is_waiting)
            });
        }
        for _ in 0..2 {
            self.submit();
            let node = self.pick_server();
            self.remove(node);
        }
    }

    /// Waits until the voters are exactly the nodes in `members`, and each of them has all results. Then checks the results.
    fn settle(&mut self) {
        let voters: Vec<NodeId> = self.members.iter().copied().map(NodeId).collect();
        self.request_until("GET /api/v1/nodes", "", |all| {
            let is_settled = |node: &Value| node["state"] == "alive" && node["waits"].is_null();
            nodes(all).len() == voters.len() && nodes(all).iter().all(is_settled)
        });
        let is_complete = |cluster: &Cluster, node: u16| {
            let members = cluster.node(node).group().members();
            let mut jobs = (0..cluster.submissions.len()).map(|job| cluster.job(node, job));
            members.voters == voters
                && members.learners.is_empty()
                && jobs.all(|job| job.is_some_and(|job| job.state.is_final()))
        };
        let all_complete =
            |it: &Cluster| voters.iter().all(|node| it.alive().contains(&node.0) && is_complete(it, node.0));
        self.cluster.run_until("every member has every result", all_complete).unwrap();
        for (number, submission) in self.cluster.submissions.iter().enumerate() {
            for node in &self.members {
                check_end(submission, self.cluster.job(*node, number).unwrap()).unwrap();
            }
        }
    }
}

fn nodes(listing: &Value) -> &[Value] {
    listing["nodes"].as_array().map_or(&[], Vec::as_slice)
}

#[test]
fn resizing_under_faults_loses_no_job() {
    for_seeds(SEEDS, |seed| {
        let faults = Faults { disk_fails: 0, pauses: true, flaps: true, ..Faults::disastrous() };
        let mut operator = Operator::new(seed, 1 + (seed % 3) as u16, faults);
        operator.resize();
        operator.run(500);
        operator.cluster.simulation.stop_faults();
        operator.settle();
    });
}

#[test]
fn resizing_without_faults_restarts_no_job() {
    for_seeds(SEEDS, |seed| {
        let mut operator = Operator::new(seed, 1 + (seed % 3) as u16, Faults::none());
        operator.resize();
        operator.settle();
        assert_eq!(operator.cluster.starts.borrow().len(), operator.cluster.submissions.len());
    });
}

#[test]
fn only_the_dead_node_of_three_can_be_removed_and_its_return_causes_no_election() {
    for_seeds(SEEDS, |seed| {
        let mut operator = Operator::new(seed, 3, Faults::none());
        operator.submit();
        operator.settle();
        operator.cluster.simulation.kill(NodeId(2));
        operator.run(200);
        let refusal = operator.request("POST /api/v1/nodes/1/remove", "").unwrap();
        assert!(refusal["error"].as_str().unwrap().ends_with("restart or remove node-2"), "{refusal}");
        operator.remove(2);
        operator.settle();
        let leaders = operator.leaders.clone();
        operator.cluster.simulation.restart(NodeId(2));
        operator.run(300);
        operator.wipe(2);
        operator.run(300);
        operator.settle();
        assert_eq!(operator.leaders, leaders);
    });
}

#[test]
fn founder_returns_to_a_cluster_of_nodes_that_it_has_never_known() {
    for_seeds(SEEDS, |seed| {
        let mut operator = Operator::new(seed, 3, Faults::none());
        operator.submit();
        operator.settle();
        operator.cluster.simulation.kill(NodeId(0));
        (3..6).for_each(|node| operator.join("", node));
        (1..3).for_each(|node| operator.remove(node));
        operator.submit();
        operator.run(500);
        if seed.is_multiple_of(2) {
            operator.cluster.simulation.wipe_disk(NodeId(0));
        }
        operator.cluster.simulation.restart(NodeId(0));
        operator.settle();
    });
}
