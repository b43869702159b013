//! A cluster whose wall clocks the test controls, and a record of the programs that it starts.

use crate::cluster::{config, member};
use crate::faulty_node::{Defect, FaultyConfig, FaultyNode};
use machine::{CoreId, NodeId};
use scheduler::{Job, JobId, JobState, Node};
use serde_json::{Value, json};
use sim::{ChildScript, Client, Setup, Simulation};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

/// The wall-clock time at which a simulation starts, 2026-01-01T00:00:00Z. Tests count milliseconds from it.
pub(super) const EPOCH_MS: i64 = 1_767_225_600_000;
pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

pub(super) struct Harness {
    pub(super) simulation: Simulation<FaultyNode>,
    pub(super) nodes: &'static [NodeId],
    config: FaultyConfig,
    /// The schedule and the scheduled time of each job that has started, by job ID.
    starts: Rc<RefCell<BTreeMap<String, (String, i64)>>>,
}

/// Returns a job whose simulated program takes this long.
pub(super) fn job(takes_ms: u64) -> Value {
    json!({"program": takes_ms.to_string()})
}

impl Harness {
    pub(super) fn new(seed: u64) -> Self {
        Self::with_nodes(seed, &NODES)
    }

    /// Starts a cluster whose nodes all have the label `host=first`.
    pub(super) fn with_nodes(seed: u64, nodes: &'static [NodeId]) -> Self {
        let mut config = config();
        config.cluster.members = nodes.iter().map(|node| member(node.0)).collect();
        let config = FaultyConfig { host: Some("first".into()), ..FaultyConfig::new(config, Defect::None) };
        let simulation = Simulation::new(seed, Setup::new(config.clone()).nodes(nodes.len() as u16));
        let mut harness = Self { simulation, nodes, config, starts: Rc::default() };
        let starts = harness.starts.clone();
        harness.simulation.children(move |command, _| {
            let variable = |name| command.variable(name).unwrap_or_default().to_owned();
            let time = variable("SCHEDULED_TIME").parse::<jiff::Timestamp>();
            let at = time.map_or(0, |time| time.as_millisecond() - EPOCH_MS);
            starts.borrow_mut().insert(variable("JOB_ID"), (variable("SCHEDULE"), at));
            let takes_ms = command.sandbox.files[0].1.parse().expect("the program should be a number");
            ChildScript::Exits { says: Vec::new(), after: Duration::from_millis(takes_ms), status: 0 }
        });
        harness.settle();
        harness
    }

    pub(super) fn node(&self, node: NodeId) -> &Node {
        self.simulation.shard(node, CoreId(0)).node()
    }

    fn find_leader(&self) -> Option<NodeId> {
        self.nodes
            .iter()
            .copied()
            .find(|node| self.simulation.is_alive(*node) && self.node(*node).is_leader())
    }

    pub(super) fn leader(&self) -> NodeId {
        self.find_leader().expect("there should be a leader")
    }

    pub(super) fn run(&mut self, ms: i64) {
        self.simulation.run_for(Duration::from_millis(ms.unsigned_abs()));
    }

    /// Runs until the condition holds. Panics if it does not hold within 30 s.
    #[track_caller]
    pub(super) fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..600 {
            if holds(self) {
                return;
            }
            self.run(50);
        }
        panic!("it never happened that {what}");
    }

    /// Repairs all nodes and links, and waits until the nodes agree and have no unfinished job.
    #[track_caller]
    pub(super) fn settle(&mut self) {
        self.simulation.stop_faults();
        self.run_until("the cluster is idle", |harness| {
            let Some(leader) = harness.find_leader() else { return false };
            let store = harness.node(leader).store();
            let agrees = |node: &Node| {
                node.group().leader() == Some(leader) && node.store().applied() == store.applied()
            };
            store.counts().ended == store.count()
                && harness.nodes.iter().all(|node| agrees(harness.node(*node)))
        });
    }

    /// Sets the wall clocks of all nodes.
    pub(super) fn set_clocks(&mut self, to: i64) {
        for &node in self.nodes {
            let now = self.simulation.now_on(node).wall.millis() as i64 - EPOCH_MS;
            self.simulation.move_wall(node, (to - now) * 1000);
        }
    }

    /// Sets the clocks to one second before `time`, and runs until half a second after `time`.
    pub(super) fn pass(&mut self, time: i64) {
        self.set_clocks(time - 1000);
        self.run(1500);
    }

    /// Cuts the power of all nodes, and restarts them at the given time.
    pub(super) fn outage_until(&mut self, time: i64) {
        for &node in self.nodes {
            self.simulation.power_cut(node);
        }
        self.set_clocks(time);
        self.settle();
        self.run(2000);
    }

    /// Gives all nodes a new host name, which takes effect when they restart.
    pub(super) fn rename_hosts(&mut self, host: String) {
        self.config.host = Some(host);
        self.nodes.iter().for_each(|node| self.simulation.set_config(*node, self.config.clone()));
    }

    /// Starts a run of the job `name`, and returns the job's ID and worker once it is running.
    pub(super) fn start_job(&mut self, name: &str) -> (JobId, NodeId) {
        self.call("POST", &format!("run/{name}"));
        let running = |harness: &Self| {
            let job = harness.node(harness.leader()).store().with_workers().next()?;
            (job.state == JobState::Running).then_some((job.id, NodeId(job.worker?)))
        };
        self.run_until("the job is running", |harness| running(harness).is_some());
        running(self).expect("the job should be running")
    }

    pub(super) fn job(&self, id: JobId) -> &Job {
        self.node(self.leader()).store().job(id).expect("the job should be stored")
    }

    pub(super) fn start_count(&self) -> usize {
        self.starts.borrow().len()
    }

    /// Returns the scheduled time of each job that this schedule has started, in ascending order. The schedule must be in the
    /// definition file named `f`, which `apply` stores.
    pub(super) fn started(&self, schedule: &str) -> Vec<i64> {
        let starts = self.starts.borrow();
        let own = starts.values().filter(|(id, _)| id.strip_prefix("f:") == Some(schedule));
        let mut times: Vec<i64> = own.map(|(_, at)| *at).collect();
        times.sort_unstable();
        times
    }

    /// Sends a request to a follower, if there is one. `headers` consists of complete lines.
    pub(super) fn send(&mut self, method: &str, path: &str, headers: &str, body: &Value) -> Client {
        let node = (self.leader().0 + 1) % self.nodes.len() as u16;
        let client = self.simulation.connect(NodeId(node), member(node).http);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let head = format!("{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
        self.simulation.send(client, format!("{head}{headers}Content-Length: {}\r\n\r\n{body}", body.len()));
        client
    }

    pub(super) fn response(&mut self, client: Client) -> (u16, Value) {
        self.simulation.run_until(|simulation| simulation.is_closed(client));
        let text = String::from_utf8(self.simulation.take_received(client)).expect("it should be UTF-8");
        self.simulation.reset(client);
        let (head, body) = text.split_once("\r\n\r\n").expect("the response should be complete");
        (head[9..12].parse().expect(head), serde_json::from_str(body).expect(body))
    }

    pub(super) fn request(&mut self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let client = self.send(method, path, "", body);
        self.response(client)
    }

    /// Sends a request without a body, which must succeed.
    #[track_caller]
    pub(super) fn call(&mut self, method: &str, path: &str) -> Value {
        let (status, body) = self.request(method, path, &Value::Null);
        assert!(status < 300, "{status} {body}");
        body
    }

    /// Stores definitions under the name `f`.
    #[track_caller]
    pub(super) fn apply(&mut self, file: &Value) -> Value {
        let (status, body) = self.request("PUT", "definitions/f", file);
        assert_eq!(status, 200, "{body}");
        body
    }

    pub(super) fn schedule(&mut self, name: &str) -> Value {
        self.call("GET", &format!("schedules/{name}"))
    }
}
