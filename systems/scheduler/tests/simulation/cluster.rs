//! A simulated cluster with clients that submit jobs and retry when necessary. At the end it checks that every
//! acknowledged job is on every node and was ended exactly once, by its last attempt.

use crate::faulty_node::{Defect, FaultyConfig, FaultyNode};
use machine::{Command, CoreId, Instant, NodeId, Rng};
use scheduler::{Config, Job, JobId, JobState, JobStore, Member, Node, NodeKind};
use sim::{BrokenGuarantees, ChildScript, Client, Faults, Setup, Simulation};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The number of nodes that run jobs. The cluster also has one `NodeKind::Log` node, which votes but runs no jobs.
pub(crate) const SERVERS: u16 = 4;
pub(crate) const NODES: u16 = SERVERS + 1;

/// How long a client waits for a response before it asks another node.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

/// A test fails if a condition that it waits for does not hold within this much simulated time. The limit allows for the
/// attempts, backoff and elections that follow the last fault.
const CONVERGENCE_MAX: Duration = Duration::from_secs(90);

/// The core on which a node runs.
const CORE: CoreId = CoreId(0);

/// The attempts that were started, in order.
pub(crate) type Starts = Rc<RefCell<Vec<(JobId, u32)>>>;

/// A job that a client submits.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    pub(crate) key: String,
    /// How long the job's program runs.
    pub(crate) takes: Duration,
    pub(crate) status: i32,
    pub(crate) at_most_once: bool,
    /// The number of initial attempts that fail. The job is submitted with `retries` set to the same number.
    pub(crate) failures: u32,
    /// The job's standard input.
    pub(crate) stdin: String,
    /// Further fields of the job's JSON.
    pub(crate) fields: serde_json::Value,
    /// The request in flight, and when it was sent.
    request: Option<(Client, Instant)>,
    pub(crate) acknowledged: bool,
}

impl Submission {
    pub(crate) fn new(key: &str, takes: Duration) -> Self {
        Self {
            key: key.into(),
            takes,
            status: 0,
            at_most_once: false,
            failures: 0,
            stdin: String::new(),
            fields: serde_json::Value::Null,
            request: None,
            acknowledged: false,
        }
    }

    pub(crate) fn id(&self) -> JobId {
        JobId::from_key(&self.key)
    }

    fn to_http(&self) -> String {
        let program = format!("run {} {} {}", self.takes.as_millis(), self.status, self.failures);
        let mut body = serde_json::json!({
            "program": program,
            "interpreter": "sh",
            "stdin": self.stdin,
            "timeout_s": 20,
            "at_most_once": self.at_most_once,
        });
        if self.failures > 0 {
            body["retries"] = self.failures.into();
            body["retry_delay_s"] = serde_json::json!(0.5);
        }
        for (name, value) in self.fields.as_object().into_iter().flatten() {
            body[name] = value.clone();
        }
        let body = body.to_string();
        format!(
            "POST /api/v1/jobs HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.key,
            body.len()
        )
    }
}

/// A cluster and its clients.
pub(crate) struct Cluster {
    pub(crate) simulation: Simulation<FaultyNode>,
    pub(crate) submissions: Vec<Submission>,
    pub(crate) starts: Starts,
    size: u16,
}

pub(crate) fn member(number: u16) -> Member {
    Member {
        node: NodeId(number),
        name: format!("node-{number}").into(),
        kind: if number == SERVERS { NodeKind::Log } else { NodeKind::Server },
        http: machine::Address::Ip(([127, 0, 0, 1], 3002 + number).into()),
    }
}

pub(crate) fn config() -> Config {
    let mut config = Config::new((0..NODES).map(member).collect());
    config.storage.snapshot_every = 60;
    config.cluster.raft.tail = 40;
    config
}

/// Simulates a program whose text is `run MILLISECONDS STATUS FAILURES`. Its first FAILURES attempts fail. It prints
/// its job ID and attempt number.
fn script(starts: Starts) -> impl FnMut(&Command, &mut Rng) -> ChildScript + 'static {
    move |command, _| {
        let variable = |name| command.variable(name).unwrap_or_default().to_owned();
        let (id, attempt) = (variable("JOB_ID"), variable("ATTEMPT"));
        let text = command.sandbox.files[0].1.to_string();
        let mut words = text.split(' ').skip(1).map(|word| word.parse::<u64>().unwrap_or_default());
        let after = Duration::from_millis(words.next().unwrap_or_default());
        let status = words.next().unwrap_or_default() as i32;
        let failures = words.next().unwrap_or_default();
        let job = JobId::parse(&id).expect("JOB_ID should be a job ID");
        let number: u32 = attempt.parse().expect("ATTEMPT should be a number");
        starts.borrow_mut().push((job, number));
        let status = if u64::from(number) <= failures { 1 } else { status };
        ChildScript::Exits { says: format!("{id} {attempt}").into_bytes(), after, status }
    }
}

impl Cluster {
    pub(crate) fn new(seed: u64, faults: Faults, broken: BrokenGuarantees, defect: Defect) -> Self {
        let config = FaultyConfig::new(config(), defect);
        Self::with_config(seed, config, (NODES, NODES), faults, broken)
    }

    /// Simulates `machines` machines, of which the first `size` form the cluster. Clients send their jobs to all
    /// machines, including those outside the cluster.
    pub(crate) fn with_config(
        seed: u64,
        config: FaultyConfig,
        (size, machines): (u16, u16),
        faults: Faults,
        broken: BrokenGuarantees,
    ) -> Self {
        let setup = Setup::new(config).nodes(machines).faults(faults).lies(broken);
        let mut simulation = Simulation::new(seed, setup);
        let starts = Starts::default();
        simulation.children(script(starts.clone()));
        Self { simulation, submissions: Vec::new(), starts, size }
    }

    /// Returns a node, which must be alive.
    pub(crate) fn node(&self, node: u16) -> &Node {
        self.simulation.shard(NodeId(node), CORE).node()
    }

    /// Returns the job store of a node, which must be alive.
    pub(crate) fn store(&self, node: u16) -> &JobStore {
        self.node(node).store()
    }

    pub(crate) fn job(&self, node: u16, submission: usize) -> Option<&Job> {
        self.store(node).job(self.submissions[submission].id())
    }

    pub(crate) fn alive(&self) -> Vec<u16> {
        (0..self.simulation.nodes()).filter(|node| self.simulation.is_alive(NodeId(*node))).collect()
    }

    /// Returns the current leader, if there is one.
    pub(crate) fn leader(&self) -> Option<u16> {
        self.alive().into_iter().find(|node| self.node(*node).is_leader())
    }

    /// Returns the leader's copy of a job.
    pub(crate) fn leaders_job(&self, submission: usize) -> Option<&Job> {
        self.leader().and_then(|leader| self.job(leader, submission))
    }

    /// Submits a job to the node `at`, or to a random node if `at` is `None` or not alive.
    pub(crate) fn submit(&mut self, submission: Submission, at: Option<u16>) {
        self.submissions.push(submission);
        self.send_request(self.submissions.len() - 1, at);
    }

    fn send_request(&mut self, number: usize, at: Option<u16>) {
        let alive = self.alive();
        let drawn = self.simulation.workload().pick(&alive).copied();
        let Some(node) = at.filter(|node| alive.contains(node)).or(drawn) else { return };
        let listener = machine::Address::Ip(([127, 0, 0, 1], 3002 + node).into());
        let client = self.simulation.connect(NodeId(node), listener);
        let request = self.submissions[number].to_http();
        self.simulation.send(client, request.as_bytes());
        self.submissions[number].request = Some((client, self.simulation.now()));
    }

    /// Reads the clients' responses, and retries on another node where a request failed or timed out.
    fn check_responses(&mut self) -> Result<(), String> {
        for number in 0..self.submissions.len() {
            if self.submissions[number].acknowledged {
                continue;
            }
            let Some((client, since)) = self.submissions[number].request else {
                self.send_request(number, None);
                continue;
            };
            let response = String::from_utf8_lossy(self.simulation.received(client)).into_owned();
            let is_over =
                self.simulation.is_closed(client) || self.simulation.now().since(since) >= CLIENT_TIMEOUT;
            // A response may be truncated anywhere, even within its status code.
            let status = response.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3));
            match status {
                Some("201") if response.contains("\"id\"") => {
                    self.submissions[number].acknowledged = true;
                    self.simulation.reset(client);
                }
                Some("201") | None if !is_over => {}
                Some("201" | "429" | "503") | None => {
                    self.simulation.reset(client);
                    self.submissions[number].request = None;
                }
                Some(_) => return Err(format!("a job was refused: {response}")),
            }
        }
        Ok(())
    }

    /// Runs the nodes for `span`, and then lets each client check its response once.
    pub(crate) fn run_step(&mut self, span: Duration) -> Result<(), String> {
        self.simulation.run_for(span);
        self.check_responses()
    }

    /// Runs the cluster for `span`.
    pub(crate) fn run_for(&mut self, span: Duration) -> Result<(), String> {
        const STEP: Duration = Duration::from_millis(50);
        let mut ran = Duration::ZERO;
        while ran < span {
            self.run_step(STEP)?;
            ran += STEP;
        }
        Ok(())
    }

    /// Runs until `holds` is true, or returns an error after `CONVERGENCE_MAX`.
    pub(crate) fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        self.run_in_steps_until(Duration::from_millis(20), what, holds)
    }

    /// Like `run_until`, but checks the condition after every `step`.
    pub(crate) fn run_in_steps_until(
        &mut self,
        step: Duration,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let mut left = CONVERGENCE_MAX;
        while !holds(self) {
            self.run_step(step)?;
            left = left
                .checked_sub(step)
                .ok_or_else(|| format!("it never happened that {what}: {}", self.state()))?;
        }
        Ok(())
    }

    fn state(&self) -> String {
        let mut text = format!("leader {:?}, alive {:?}", self.leader(), self.alive());
        for node in self.alive() {
            let group = self.node(node).group();
            text += &format!("; {group:?} {:?} {:?}", group.standing(NodeId(node)), group.identity_error());
        }
        for (number, Submission { key, acknowledged, .. }) in self.submissions.iter().enumerate() {
            let job = self.leaders_job(number).map(|job| (job.state, job.attempt, job.worker));
            text += &format!("; {key} (acknowledged: {acknowledged}): {job:?}");
        }
        text
    }

    /// Ends the faults, waits until all jobs have ended, and checks them.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        self.simulation.stop_faults();
        self.run_until("every job is acknowledged", |cluster| {
            cluster.submissions.iter().all(|submission| submission.acknowledged)
        })?;
        self.run_until("every acknowledged job ends", |cluster| {
            let mut jobs = (0..cluster.submissions.len()).map(|number| cluster.leaders_job(number));
            cluster.leader().is_some() && jobs.all(|job| job.is_some_and(|job| job.state.is_final()))
        })?;
        self.run_until("all nodes have the same jobs", |cluster| {
            cluster.alive().len() == usize::from(cluster.simulation.nodes()) && {
                let first = cluster.store(0);
                (1..cluster.size).all(|node| cluster.store(node).newest().eq(first.newest()))
            }
        })?;
        self.check()
    }

    /// Checks the final invariants of every job.
    fn check(&self) -> Result<(), String> {
        let mut starts: BTreeMap<JobId, Vec<u32>> = BTreeMap::new();
        for (job, attempt) in self.starts.borrow().iter() {
            starts.entry(*job).or_default().push(*attempt);
        }
        for submission in &self.submissions {
            let Some(job) = self.store(0).job(submission.id()) else {
                return Err(format!("{}: acknowledged and gone", submission.key));
            };
            check_end(submission, job)?;
            let mut of = starts.remove(&submission.id()).unwrap_or_default();
            if submission.at_most_once && of.len() > 1 {
                return Err(format!("{}: started {} times", submission.key, of.len()));
            }
            of.sort_unstable();
            if of.windows(2).any(|two| two[0] == two[1]) {
                return Err(format!("{}: an attempt was started twice: {of:?}", submission.key));
            }
        }
        Ok(())
    }
}

/// Checks that the job was ended exactly once, by its last attempt.
pub(crate) fn check_end(submission: &Submission, job: &Job) -> Result<(), String> {
    let wrong = |why: String| Err(format!("{}: {why}: {:#?}", submission.key, job.history));
    let is_final = |what: &&str| JobState::ALL.iter().any(|state| state.is_final() && state.name() == *what);
    let ends: Vec<&str> = job.history.iter().map(|event| event.what.as_str()).filter(is_final).collect();
    let mut expected = vec![JobState::Failed.name(); submission.failures as usize];
    expected.push(job.state.name());
    if ends != expected {
        return wrong(format!("its ends are {ends:?}, and it is {}", job.state.name()));
    }
    let Some(result) = &job.result else {
        return match job.state {
            JobState::Lost | JobState::Dead => Ok(()),
            other => wrong(format!("it is {} without a result", other.name())),
        };
    };
    // A program that could not be started has printed nothing.
    if result.exit == 127 {
        return Ok(());
    }
    let expected = format!("{} {}", job.id, job.attempt);
    if result.stdout != expected {
        return wrong(format!("the result is {:?} and not {expected:?}", result.stdout));
    }
    if result.exit != submission.status {
        return wrong(format!("exit status {}", result.exit));
    }
    Ok(())
}
