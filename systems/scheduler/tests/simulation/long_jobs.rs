//! Leases, grace periods, labels and webhooks. Every test also checks that no job ever has two processes at once.

use crate::cluster::{NODES, SERVERS, config, member};
use machine::{Address, CoreId, NodeId, Signal};
use scheduler::{Job, JobId, JobState, Node, Scheduler};
use serde_json::{Value, json};
use sim::{ChildScript, Client, Fate, Faults, Process, Say, Setup, Simulation, Stage, for_seeds};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use wire::cluster_auth::Key;

const SEEDS: u64 = 1;
const SECOND: Duration = Duration::from_secs(1);

/// A program that never ends by itself. When it receives a signal, it prints `TERM`. If `is_polite` is set, it then exits with
/// status 0.
struct Program {
    is_polite: bool,
    /// The reference count shows whether the process exists.
    _alive: Rc<()>,
}

impl Process for Program {
    fn on_signal(&mut self, _: Signal, stage: &mut Stage) {
        stage.print(b"TERM");
        if self.is_polite {
            stage.end(Fate::Exits(0));
        }
    }
}

struct Cluster(Simulation<Scheduler>);

impl Cluster {
    /// Starts a cluster whose workers have these timeouts.
    fn new(seed: u64, faults: Faults, timeouts_s: [u32; SERVERS as usize]) -> Self {
        let mut config = config();
        config.cluster.key = Key::new(&[7; 32]);
        let mut simulation =
            Simulation::stopped(seed, Setup::new(config.clone()).nodes(NODES).faults(faults));
        for (node, timeout_s) in (0..).zip(timeouts_s) {
            config.worker.timeout = SECOND * timeout_s;
            simulation.set_config(NodeId(node), config.clone());
        }
        (0..NODES).for_each(|node| simulation.restart(NodeId(node)));
        let mut processes: BTreeMap<String, Rc<()>> = BTreeMap::new();
        simulation.children(move |command, _| {
            let variable = |name| command.variable(name).unwrap_or_default();
            let alive = processes.entry(variable("JOB_ID").into()).or_default();
            assert_eq!(Rc::strong_count(alive), 1, "two copies of job {} run at once", variable("JOB_ID"));
            match &*command.sandbox.files[0].1 {
                "fails" => ChildScript::Exits { says: Vec::new(), after: Duration::ZERO, status: 3 },
                text => ChildScript::Acts(Box::new(Program {
                    is_polite: text == "polite",
                    _alive: alive.clone(),
                })),
            }
        });
        Self(simulation)
    }

    fn node(&self, node: u16) -> &Node {
        self.0.shard(NodeId(node), CoreId(0)).node().expect("the first core runs the node")
    }

    fn find_leader(&self) -> Option<u16> {
        let leaders =
            (0..NODES).filter(|node| self.0.is_alive(NodeId(*node)) && self.node(*node).is_leader());
        leaders.max_by_key(|node| self.node(*node).group().term())
    }

    #[track_caller]
    fn until<T>(&mut self, found: impl Fn(&Self) -> Option<T>) -> T {
        for _ in 0..12_000 {
            match found(self) {
                Some(value) => return value,
                None => self.0.run_for(SECOND / 100),
            }
        }
        panic!("the condition never held");
    }

    #[track_caller]
    fn job(&mut self, id: JobId, holds: impl Fn(&Job) -> bool) -> Job {
        self.until(|cluster| {
            cluster.node(cluster.find_leader()?).store().job(id).filter(|job| holds(job)).cloned()
        })
    }

    /// Waits until the attempt runs, and returns its worker.
    #[track_caller]
    fn running(&mut self, id: JobId, attempt: u32) -> u16 {
        let job = self.job(id, |job| (job.state, job.attempt) == (JobState::Running, attempt));
        job.worker.expect("a running job has a worker")
    }

    /// Repeats a request to the leader until it succeeds.
    fn ask(&mut self, method: &str, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let head = format!("{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
        let mut response = String::new();
        for _ in 0..100 {
            let leader = self.until(Self::find_leader);
            let client = self.0.connect(NodeId(leader), member(leader).http);
            self.0.send(client, format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()));
            self.0.run_within(SECOND * 6, |simulation| simulation.is_closed(client));
            response = String::from_utf8_lossy(self.0.received(client)).into_owned();
            self.0.reset(client);
            let parts = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1.1 2"));
            if let Some(json) = parts.and_then(|(_, body)| serde_json::from_str(body).ok()) {
                return json;
            }
            self.0.run_for(SECOND / 4);
        }
        panic!("{method} {path} failed: {response}");
    }

    fn submit(&mut self, job: &Value) -> JobId {
        self.ask("POST", "jobs", job)["id"].as_str().and_then(JobId::parse).expect("the response has an ID")
    }

    /// Starts a mock webhook server, and returns the bodies that it receives. The server answers its first request with status 500, and
    /// never responds on any path other than `/default`.
    fn start_receiver(&mut self) -> Rc<RefCell<Vec<Value>>> {
        let requests = Rc::new(RefCell::new(Vec::<Value>::new()));
        let received = requests.clone();
        let receiver = move |_: Client, input: &mut Vec<u8>, reply: &mut Say| {
            let text = String::from_utf8_lossy(input);
            let parts = text.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("POST /default "));
            let Some(body) = parts.and_then(|(_, body)| serde_json::from_str(body).ok()) else { return };
            let status = if received.borrow().is_empty() { 500 } else { 200 };
            received.borrow_mut().push(body);
            reply.bytes(format!("HTTP/1.1 {status} Status\r\nContent-Length: 0\r\n\r\n").as_bytes());
        };
        self.0.serve_at(Address::Ip(([127, 0, 0, 1], 9000).into()), receiver);
        requests
    }

    /// Separates `group` from the other nodes for `span`.
    fn partition(&mut self, group: &[u16], span: Duration) {
        let others = (0..NODES).filter(|node| !group.contains(node));
        let links = others.flat_map(|other| group.iter().map(move |node| (NodeId(*node), NodeId(other))));
        links.clone().for_each(|(one, other)| self.0.cut_link(one, other, true));
        self.0.run_for(span);
        links.for_each(|(one, other)| self.0.heal_link(one, other));
    }
}

fn endless(program: &str) -> Value {
    json!({"program": program, "timeout_s": "2w", "grace_s": "3s"})
}

#[test]
fn no_job_runs_twice_at_once_under_faults_with_different_timeouts() {
    for_seeds(SEEDS, |seed| {
        let faults = Faults { disk_fails: 0, pauses: true, flaps: true, ..Faults::disastrous() };
        let mut cluster = Cluster::new(seed, faults, [1, 2, 6, 1]);
        cluster.0.set_clock_drift(NodeId(2), -40_000);
        for _ in 0..8 {
            cluster.submit(&endless("stubborn"));
            let group = [0; 2].map(|_| cluster.0.workload().below(NODES.into()) as u16);
            let span = Duration::from_millis(cluster.0.workload().between(500, 12_000));
            cluster.partition(&group, span);
        }
    });
}

#[test]
fn a_job_survives_a_partition_and_a_lost_majority_within_the_timeout() {
    for_seeds(SEEDS, |seed| {
        let mut cluster = Cluster::new(seed, Faults::none(), [30; 4]);
        let id = cluster.submit(&endless("polite"));
        let worker = cluster.running(id, 1);
        cluster.partition(&[worker], SECOND * 25);
        cluster.0.run_for(SECOND * 10);
        let others = (0..NODES).filter(|node| *node != worker).map(NodeId);
        others.clone().for_each(|node| cluster.0.kill(node));
        cluster.0.run_for(SECOND * 25);
        others.for_each(|node| cluster.0.restart(node));
        cluster.0.run_for(SECOND * 15);
        assert_eq!(cluster.running(id, 1), worker);
    });
}

#[test]
fn a_frozen_worker_stops_its_job_before_a_new_leader_restarts_it() {
    for_seeds(SEEDS, |seed| {
        for program in ["stubborn", "polite"] {
            let mut cluster = Cluster::new(seed, Faults::none(), [5; 4]);
            let id = cluster.submit(&endless(program));
            let worker = cluster.running(id, 1);
            let leader = cluster.until(Cluster::find_leader);
            cluster.0.pause(NodeId(worker), SECOND * 15);
            cluster.0.kill(NodeId(leader));
            assert_ne!(cluster.running(id, 2), worker);
            assert_eq!(cluster.job(id, |job| !job.late.is_empty()).late[0].result.stdout, "TERM");
        }
    });
}

#[test]
fn a_deposed_leader_does_not_extend_a_lease() {
    for_seeds(SEEDS, |seed| {
        let mut cluster = Cluster::new(seed, Faults::none(), [10; 4]);
        let leader = cluster.until(Cluster::find_leader);
        let id = cluster.submit(&endless("stubborn"));
        let worker = cluster.running(id, 1);
        // The leader wakes up long after its successor was elected, and finds the worker's queued heartbeats. Its replies must not extend
        // the worker's lease.
        cluster.0.pause(NodeId(leader), SECOND * 3);
        cluster.partition(&[leader, worker], SECOND * 20);
        cluster.running(id, 2);
    });
}

#[test]
fn a_timed_out_job_gets_its_grace_period_and_fails() {
    let mut cluster = Cluster::new(1, Faults::none(), [1; 4]);
    for (program, exit, took_s) in [("polite", 0, 2), ("stubborn", 137, 5)] {
        let id = cluster.submit(&json!({"program": program, "timeout_s": "2s", "grace_s": 3}));
        let result = cluster.job(id, |job| job.state == JobState::Failed).result.expect("it has a result");
        assert_eq!((result.stdout.as_str(), result.exit, result.took_ms / 1000), ("TERM", exit, took_s));
    }
}

#[test]
fn a_retry_and_a_shutdown_wait_for_the_grace_period() {
    for_seeds(SEEDS, |seed| {
        for program in ["stubborn", "polite"] {
            let mut cluster = Cluster::new(seed, Faults::none(), [1; 4]);
            let id = cluster.submit(&endless(program));
            cluster.running(id, 1);
            cluster.ask("POST", &format!("jobs/{id}/cancel"), &Value::Null);
            cluster.ask("POST", &format!("jobs/{id}/retry"), &Value::Null);
            let worker = cluster.running(id, 2);
            cluster.0.drain_within(NodeId(worker), SECOND * 10);
            assert_ne!(cluster.running(id, 3), worker);
            assert_eq!(cluster.job(id, |_| true).workers_lost, 0);
        }
    });
}

#[test]
fn a_replacing_run_waits_for_the_grace_period() {
    let mut job = endless("stubborn");
    check_replacing_run(&job);
    job["array"] = "1".into();
    check_replacing_run(&job);
}

fn check_replacing_run(job: &Value) {
    let mut cluster = Cluster::new(1, Faults::none(), [1; 4]);
    let schedule = json!({"cron": "* * * * *", "overlap": "replace"});
    cluster.ask("PUT", "definitions/file", &json!({"jobs": {"a": job}, "schedules": {"s": schedule}}));
    cluster.ask("POST", "run/s", &Value::Null);
    cluster.until(|cluster| {
        assert!((0..NODES).map(|node| cluster.0.children_of(NodeId(node))).sum::<usize>() <= 1);
        let store = cluster.node(0).store();
        let is_replaced = store.newest().skip(1).map(|job| job.state).eq([JobState::Cancelled]);
        (is_replaced && store.with_workers().any(|job| job.state == JobState::Running)).then_some(())
    });
}

#[test]
fn a_missed_run_is_reported_to_the_hidden_webhook_of_its_schedule() {
    let mut cluster = Cluster::new(1, Faults::none(), [1; 4]);
    let schedule = json!({"cron": "5 * * * *", "missed": "skip", "notify": "http://127.0.0.1:9000/default"});
    let file = json!({"jobs": {"a": endless("polite")}, "schedules": {"s": schedule}});
    cluster.ask("PUT", "definitions/file", &file);
    assert_eq!(cluster.ask("PUT", "definitions/file", &file)["changes"], json!([]));
    assert!(!cluster.ask("GET", "definitions/file", &Value::Null).to_string().contains("127.0.0.1"));
    let requests = cluster.start_receiver();
    (0..NODES).for_each(|node| cluster.0.kill(NodeId(node)));
    cluster.0.run_for(SECOND * 7200);
    (0..NODES).for_each(|node| cluster.0.restart(NodeId(node)));
    let text = cluster.until(|_| requests.borrow().first().map(|body| body["text"].to_string()));
    assert!(text.contains("Schedule file:s missed 2 runs"), "{text}");
}

#[test]
fn constrained_jobs_run_only_on_matching_nodes_and_block_no_others() {
    let mut cluster = Cluster::new(1, Faults::none(), [1; 4]);
    let on = |node: u16, memory_mb: u32| json!({"program": "polite", "timeout_s": "1d", "memory_mb": memory_mb, "labels": [format!("node=node-{node}")]});
    let nowhere = cluster.submit(&on(9, 1));
    for memory_mb in 1..100 {
        cluster.submit(&on(1, memory_mb));
    }
    // Node 0 is the leader.
    for node in [0, 2, 3] {
        let id = cluster.submit(&on(node, 1));
        assert_eq!(cluster.running(id, 1), node);
    }
    let job = cluster.ask("GET", &format!("jobs/{nowhere}"), &Value::Null);
    assert_eq!(job["waits"], "waits for a worker with node=node-9: no live worker matches (--label)");
}

#[test]
fn notifications_survive_a_power_cut_and_an_array_sends_one() {
    for_seeds(SEEDS, |seed| {
        let mut cluster = Cluster::new(seed, Faults::none(), [1; 4]);
        cluster.ask("PUT", "webhook", &json!({"url": "http://127.0.0.1:9000/default"}));
        cluster.submit(&json!({"program": "fails", "notify": "http://127.0.0.1:9000/hangs"}));
        cluster.submit(&json!({"program": "fails", "notify": "none"}));
        // The array adds enough log entries to trigger a snapshot, which then contains the earlier notifications.
        let failed =
            [json!({"program": "fails", "retries": 1}), json!({"program": "fails", "array": "1-50"})].map(
                |job| {
                    let id = cluster.submit(&job);
                    cluster.job(id, |job| job.state == JobState::Failed);
                    json!(id.to_string())
                },
            );
        (0..NODES).for_each(|node| cluster.0.power_cut(NodeId(node)));
        let requests = cluster.start_receiver();
        (0..NODES).for_each(|node| cluster.0.restart(NodeId(node)));
        // The request to `/hangs` has not timed out after 8 s, so this shows that it does not delay the default webhook.
        cluster.0.run_for(SECOND * 8);
        let requests = requests.take();
        assert!(requests.iter().map(|body| &body["job"]).eq([0, 0, 1].map(|at| &failed[at])), "{requests:?}");
        assert_eq!(requests.iter().map(|body| body["id"].as_str()).collect::<BTreeSet<_>>().len(), 2);
        let status = cluster.ask("GET", "webhook", &Value::Null);
        assert_eq!([&status["pending"], &status["delivered"]], [1, 2]);
    });
}
