//! A randomized scenario of clients and failing workers, and the checks on its results.

use crate::http::{field, request, responses};
use data_encoding::BASE64;
use faas::protocol::{
    self, Ack, AttemptEnd, Extension, Frame, Registration, Report, ReportFrame, ReturnReason, Session,
    WorkerMode,
};
use faas::{Access, ApiCompatibility, Config, Faas, Limits, Mode, RetryPolicy, Role, Storage, Uuid, Workers};
use machine::{Address, NodeId};
use sim::{BrokenGuarantees, Client, Faults, Setup, Simulation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use wire::Outcome;

pub(crate) const NODE: NodeId = NodeId(0);
const CLIENTS: usize = 3;
pub(crate) const WORKERS: usize = 3;
/// The prefix of results from attempts whose worker had already lost its connection. No such result may be accepted.
const LATE: &str = "late ";
/// The maximum size of a result, in bytes. It spans several disk sectors, so that a power cut can leave a result partly
/// written.
const RESULT_MAX: u64 = 2000;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// `pickle.dumps(os.path.join)`. Any callable will do, because it is never called.
pub(crate) const FUNCTION: &[u8] = b"\x80\x02cposixpath\njoin\nq\x00.";

pub(crate) fn config(mode: Mode) -> Config {
    Config {
        role: Role::Both,
        http: Address::Ip(([127, 0, 0, 1], 8000).into()),
        workers: Workers::External(Address::Ip(([127, 0, 0, 1], 5555).into())),
        mode,
        compatibility: ApiCompatibility::STRICT,
        access: Access::default(),
        stopping_workers_timeout: None,
        limits: Limits {
            retries: RetryPolicy { attempts_max: 50, ..Limits::default().retries },
            ..Limits::default()
        },
        storage: Storage::Log,
        log_line: |_| {},
        log_warning: |_| {},
        is_process_alive: |_| false,
    }
}

/// The arguments of every call; clients send them as `gAKJLg==`.
const PAYLOAD: &[u8] = b"\x80\x02\x89.";

/// The connection of a worker.
struct Worker {
    client: Client,
    has_opened: bool,
    session: Option<Session>,
    received: Vec<u8>,
    /// The tasks and attempts that the worker has received but not reported.
    tasks: Vec<(Uuid, u32)>,
}

pub(crate) struct Scenario {
    pub(crate) simulation: Simulation<Faas>,
    clients: Vec<Client>,
    workers: Vec<Worker>,
    mode: Mode,
    function: Option<String>,
    /// Tasks whose acceptance a client has seen.
    accepted: BTreeSet<String>,
    /// The result of each task when a client first saw it.
    results: BTreeMap<String, String>,
    /// Results that workers have reported.
    reported: BTreeSet<String>,
    /// The tasks that workers held when they were disconnected. Each comes with its *session*, which identifies the lost connection. The
    /// scenario later sends late reports on these tasks.
    late: Vec<(Session, Uuid, u32)>,
    /// The attempts that workers have received and not returned, and may therefore have started.
    started: BTreeSet<(Uuid, u32)>,
    /// Whether late reports carry their original session, as a correct worker's do.
    pub(crate) names_old_session: bool,
}

fn report(task: Uuid, attempt: u32, end: AttemptEnd<'_>) -> Report<'_> {
    Report { task, attempt, queued_us: 1, run_us: 5, end, printed: b"", traceback: "", data: &[] }
}

impl Scenario {
    pub(crate) fn new(seed: u64, broken: BrokenGuarantees) -> Self {
        let mode = if seed.is_multiple_of(2) { Mode::Push } else { Mode::Pull };
        let cores = 1 + (seed % 3) as u16;
        let setup = Setup::new(config(mode)).cores(cores).all_logs().faults(Faults::rough()).lies(broken);
        let mut scenario = Self {
            simulation: Simulation::new(seed, setup),
            clients: Vec::new(),
            workers: Vec::new(),
            mode,
            function: None,
            accepted: BTreeSet::new(),
            results: BTreeMap::new(),
            reported: BTreeSet::new(),
            late: Vec::new(),
            started: BTreeSet::new(),
            names_old_session: true,
        };
        scenario.connect();
        scenario
    }

    /// Connects clients and workers.
    pub(crate) fn connect(&mut self) {
        self.clients = (0..CLIENTS).map(|_| self.simulation.connect(NODE, 0)).collect();
        self.workers = (0..WORKERS).map(|number| self.worker(number)).collect();
    }

    fn worker(&mut self, number: usize) -> Worker {
        let client = self.simulation.connect(NODE, 1);
        let (slots, window) = (1 + (number % 2) as u16, 4);
        let mode = if self.mode == Mode::Pull { WorkerMode::Pull } else { WorkerMode::Push };
        let mut bytes = Vec::new();
        protocol::write_opening(&mut bytes);
        protocol::write_registration(
            &mut bytes,
            &Registration {
                version: protocol::VERSION,
                worker: Uuid(number as u128),
                mode,
                slots,
                window,
                pid: 1,
                python: "3.11.0",
                dill: "0.3.8",
                token: "",
                restrictions: 0,
                remarks: "",
            },
        );
        bytes.extend(Extension::Join { labels: Vec::new() }.to_bytes());
        if self.mode == Mode::Pull {
            protocol::write_request(&mut bytes, u32::from(slots + window));
        }
        self.simulation.send(client, &bytes);
        Worker { client, has_opened: false, session: None, received: Vec::new(), tasks: Vec::new() }
    }

    /// Reads what the service has sent to workers.
    pub(crate) fn read_workers(&mut self) -> Result<(), String> {
        for worker in &mut self.workers {
            worker.received.extend(self.simulation.take_received(worker.client));
            let received = &worker.received;
            let mut used = 0;
            if !worker.has_opened && received.len() >= protocol::OPENING {
                (worker.has_opened, used) = (true, protocol::OPENING);
            }
            while worker.has_opened {
                match protocol::read_frame(&received[used..]) {
                    Outcome::Done { value, used: more } => {
                        used += more;
                        match value {
                            Frame::NewTask(tasks) => {
                                for task in tasks {
                                    if task.payload != PAYLOAD
                                        || task.code.is_some_and(|code| code != FUNCTION)
                                    {
                                        return Err(format!("{} comes with other bytes", task.id));
                                    }
                                    if !self.started.insert((task.id, task.attempt)) {
                                        return Err(format!(
                                            "{} starts twice as attempt {}",
                                            task.id, task.attempt
                                        ));
                                    }
                                    worker.tasks.push((task.id, task.attempt));
                                }
                            }
                            Frame::Ack(Ack::Welcome { session, .. }) => worker.session = Some(session),
                            Frame::Ack(Ack::Refused(why)) => {
                                return Err(format!("a worker was refused: {why}"));
                            }
                            _ => {}
                        }
                    }
                    Outcome::Partial { .. } => break,
                    Outcome::Fault(error) => return Err(format!("a frame is invalid: {error}")),
                }
            }
            worker.received.drain(..used);
        }
        Ok(())
    }

    /// Makes the workers report on a random subset of their tasks, or on all of them if `all` is set. The order is
    /// random, and every result is unique.
    pub(crate) fn report(&mut self, all: bool) {
        for at in 0..self.workers.len() {
            let Some(session) = self.workers[at].session else { continue };
            let mut bytes = Vec::new();
            let mut count = 0;
            let mut frame = ReportFrame::begin(&mut bytes, session);
            while !self.workers[at].tasks.is_empty() && (all || self.simulation.workload().below(2) == 0) {
                let index = self.simulation.workload().below(self.workers[at].tasks.len() as u64) as usize;
                let (task, attempt) = self.workers[at].tasks.swap_remove(index);
                let padding = self.simulation.workload().below(RESULT_MAX) as usize;
                let mark = format!("{task}/{attempt}/{}{:.>padding$}", self.reported.len(), "");
                self.reported.insert(mark.clone());
                let how = if all { 0 } else { self.simulation.workload().below(12) };
                let end = match how {
                    10 => AttemptEnd::Returned { reason: ReturnReason::SlotLost, message: "a slot" },
                    11 => {
                        self.started.remove(&(task, attempt));
                        AttemptEnd::Returned { reason: ReturnReason::NeedsFunction, message: "" }
                    }
                    _ => AttemptEnd::Completed(mark.as_bytes()),
                };
                frame.push(&report(task, attempt, end));
                count += 1;
            }
            frame.end();
            if let Some(late) = self.late.pop() {
                self.report_late(session, late, &mut bytes);
            }
            if self.mode == Mode::Pull && count > 0 {
                protocol::write_request(&mut bytes, count);
            }
            protocol::write_heartbeat(&mut bytes, protocol::Heartbeat::default());
            self.simulation.send(self.workers[at].client, &bytes);
        }
    }

    /// Sends a late report on a task from a lost connection. The report is sent even if the worker has since received the same task again.
    fn report_late(&self, now: Session, (then, task, attempt): (Session, Uuid, u32), into: &mut Vec<u8>) {
        let mark = format!("{LATE}{task}/{attempt}");
        let mut frame = ReportFrame::begin(into, if self.names_old_session { then } else { now });
        frame.push(&report(task, attempt, AttemptEnd::Completed(mark.as_bytes())));
        // The service never reuses the number, so only a report with the next number tests that the session is checked.
        frame.push(&report(task, attempt + 1, AttemptEnd::Completed(mark.as_bytes())));
        frame.end();
    }

    /// Queues a lost worker's tasks to be reported late.
    pub(crate) fn lose(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        let Some(session) = worker.session else { return };
        self.late.extend(worker.tasks.drain(..).map(|(task, attempt)| (session, task, attempt)));
    }

    /// Disconnects a random worker, which loses its tasks, and connects a replacement.
    pub(crate) fn kill_worker(&mut self) {
        let at = self.simulation.workload().below(WORKERS as u64) as usize;
        self.simulation.reset(self.workers[at].client);
        self.lose(at);
        self.workers[at] = self.worker(at);
    }

    /// Makes the clients submit single calls and batches.
    pub(crate) fn submit(&mut self) {
        let Some(function) = self.function.clone() else { return };
        for at in 0..CLIENTS {
            for _ in 0..self.simulation.workload().below(3) {
                let call = format!("{{\"function_id\":\"{function}\",\"payload\":\"gAKJLg==\"}}");
                let bytes = match self.simulation.workload().below(3) {
                    0 => request("POST", "/execute_functions", &format!("{{\"tasks\":[{call},{call}]}}")),
                    _ => request("POST", "/execute_function", &call),
                };
                self.simulation.send(self.clients[at], &bytes);
            }
        }
    }

    /// Reads the clients' responses, and records the accepted tasks.
    pub(crate) fn read_clients(&mut self) -> Result<(), String> {
        for client in &self.clients {
            for (status, body) in responses(self.simulation.received(*client)) {
                if status != 201 {
                    return Err(format!("{status}: {body}"));
                }
                if let Some(id) = field(&body, "task_id") {
                    self.accepted.insert(id);
                } else if let Some((_, ids)) = body.split_once('[') {
                    self.accepted.extend(ids.split('"').filter(|id| id.len() == 36).map(str::to_owned));
                }
            }
        }
        Ok(())
    }

    /// Sends requests on a connection of their own, and waits for all responses.
    fn ask(&mut self, requests: &[Vec<u8>]) -> Result<(Client, Vec<(u16, String)>), String> {
        let client = self.simulation.connect(NODE, 0);
        requests.iter().for_each(|request| self.simulation.send(client, request));
        let has_all =
            |simulation: &Simulation<Faas>| responses(simulation.received(client)).len() == requests.len();
        if !self.simulation.run_within(TIMEOUT, has_all) {
            return Err("a client gets no response".into());
        }
        Ok((client, responses(self.simulation.received(client))))
    }

    /// Requests the result of every accepted task, and checks that no result has changed since it was first seen. Returns how many tasks
    /// have not ended.
    pub(crate) fn check_results(&mut self) -> Result<usize, String> {
        let ids: Vec<String> = self.accepted.iter().cloned().collect();
        let requests: Vec<Vec<u8>> =
            ids.iter().map(|id| request("GET", &format!("/result/{id}"), "")).collect();
        let (client, responses) = self.ask(&requests)?;
        let mut open = 0;
        for (id, (status, body)) in ids.iter().zip(responses) {
            if status != 200 {
                return Err(format!("{id} was accepted and is lost: {status} {body}"));
            }
            let state = field(&body, "status").unwrap_or_default();
            if !["COMPLETED", "FAILED"].contains(&&*state) {
                if self.results.contains_key(id) {
                    return Err(format!("{id} had ended and is {state}"));
                }
                open += 1;
                continue;
            }
            let result = BASE64
                .decode(field(&body, "result").unwrap_or_default().as_bytes())
                .map_err(|error| error.to_string())?;
            let result = String::from_utf8_lossy(&result).into_owned();
            if result.starts_with(LATE) {
                return Err(format!("{id} has the result of an old attempt"));
            }
            let is_reported = result.starts_with(id.as_str()) && self.reported.contains(&result);
            if state == "COMPLETED" && !is_reported {
                return Err(format!("{id} has the result {result:?}"));
            }
            let first = self.results.entry(id.clone()).or_insert_with(|| result.clone());
            if *first != result {
                return Err(format!("{id} had the result {first:?} and has {result:?}"));
            }
        }
        self.simulation.finish(client);
        Ok(open)
    }

    pub(crate) fn register(&mut self) -> Result<(), String> {
        let body = format!("{{\"name\":\"f\",\"payload\":\"{}\"}}", BASE64.encode(FUNCTION));
        let (_, responses) = self.ask(&[request("POST", "/register_function", &body)])?;
        let (status, body) = &responses[0];
        self.function = field(body, "function_id");
        if *status == 201 { Ok(()) } else { Err(format!("{status}: {body}")) }
    }
}
