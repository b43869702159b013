//! A test harness: the service, a client that sends one request at a time, and scripted workers.

use crate::http::{request, responses};
use crate::scenario::{FUNCTION, NODE, TIMEOUT, config};
use data_encoding::BASE64;
use faas::protocol::{
    self, Ack, AttemptEnd, DataPiece, Extension, FailureKind, Frame, Heartbeat, Registration, Report,
    ReportFrame, ReturnReason, Session, WorkerMode,
};
use faas::{Access, Config, Faas, Limits, Mode, Tokens, Uuid};
use serde_json::{Value, json};
use sim::{Client, Setup, Simulation};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use wire::Outcome;

pub(crate) const STOPPING_WORKERS_TIMEOUT: Duration = Duration::from_secs(80);
/// Longer than the default heartbeat timeout, for which a restarted service reserves the tasks that were running.
pub(crate) const AFTER_RESERVATION: Duration = Duration::from_secs(35);
const TOKEN: &str = "the-token-of-the-simulation";

pub(crate) struct Played {
    pub(crate) simulation: Simulation<Faas>,
    workers: Vec<Worker>,
    returning: Option<usize>,
    /// The token that clients and workers present, or an empty string.
    token: &'static str,
}

/// A scripted worker's connection, and what the worker has received from the service.
struct Worker {
    client: Client,
    mode: WorkerMode,
    session: Option<Session>,
    received: Vec<u8>,
    tasks: VecDeque<(Uuid, u32)>,
    data: Vec<u8>,
    inputs: BTreeMap<(Uuid, u32), Vec<Vec<u8>>>,
    /// The attempts that the worker has asked to resume, each with whether the service agreed.
    answers: Vec<((Uuid, u32), bool)>,
    acks: Vec<(Uuid, u32)>,
}

/// Returns the body of a registration with this function name and Python version.
pub(crate) fn function(name: &str, python: Option<&str>) -> Value {
    json!({"name": name, "payload": BASE64.encode(FUNCTION), "python": python})
}

impl Played {
    pub(crate) fn new(seed: u64, cores: u16, limits: Limits) -> Self {
        Self::with_log(seed, cores, limits, |_| {})
    }

    /// Like `new`, but passes each line of the service's log to `log_line`.
    pub(crate) fn with_log(seed: u64, cores: u16, limits: Limits, log_line: fn(&str)) -> Self {
        let stopping_workers_timeout = Some(STOPPING_WORKERS_TIMEOUT);
        let config = Config {
            limits,
            log_line,
            log_warning: log_line,
            stopping_workers_timeout,
            ..config(Mode::Push)
        };
        let setup = Setup::new(config).cores(cores).all_logs();
        Self { simulation: Simulation::new(seed, setup), workers: Vec::new(), returning: None, token: "" }
    }

    /// Like `new`, for a service that requires a token, as applications do.
    pub(crate) fn with_token(seed: u64, cores: u16, limits: Limits) -> Self {
        let access = Access { tokens: Tokens::new(vec![TOKEN.into()]), ..Access::default() };
        let config = Config { limits, access, ..config(Mode::Push) };
        let setup = Setup::new(config).cores(cores).all_logs();
        Self { simulation: Simulation::new(seed, setup), workers: Vec::new(), returning: None, token: TOKEN }
    }

    /// Sends a request on a connection of its own.
    pub(crate) fn send(&mut self, method: &str, path: &str, body: &Value) -> Client {
        let client = self.simulation.connect(NODE, 0);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut request =
            String::from_utf8(request(method, path, &body)).expect("the request should be UTF-8");
        if !self.token.is_empty() {
            request = request.replacen("\r\n", &format!("\r\nAuthorization: Bearer {}\r\n", self.token), 1);
        }
        self.simulation.send(client, request);
        client
    }

    /// Waits for the response.
    #[track_caller]
    pub(crate) fn response(&mut self, client: Client) -> (u16, Value) {
        let is_there = |simulation: &Simulation<_>| !responses(simulation.received(client)).is_empty();
        assert!(self.simulation.run_within(TIMEOUT, is_there), "the client received no response");
        let (status, body) = responses(self.simulation.received(client)).remove(0);
        self.simulation.finish(client);
        (status, serde_json::from_str(&body).expect("the body should be JSON"))
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let client = self.send(method, path, &body);
        self.response(client)
    }

    /// Sends a POST with an idempotency key, and waits for the response.
    #[track_caller]
    pub(crate) fn ask_once(&mut self, key: &str, path: &str, body: &Value) -> (u16, Value) {
        let client = self.send_once(key, path, body);
        self.response(client)
    }

    pub(crate) fn send_once(&mut self, key: &str, path: &str, body: &Value) -> Client {
        let client = self.simulation.connect(NODE, 0);
        let request =
            String::from_utf8(request("POST", path, &body.to_string())).expect("the request should be UTF-8");
        let with_key = request.replacen("\r\n", &format!("\r\nIdempotency-Key: {key}\r\n"), 1);
        self.simulation.send(client, with_key);
        client
    }

    /// Registers a function that was pickled by the given Python version.
    #[track_caller]
    pub(crate) fn register(&mut self, python: Option<&str>) -> String {
        let (_, answer) = self.ask("POST", "/register_function", function("f", python));
        answer["function_id"].as_str().expect("registration failed").to_owned()
    }

    /// Calls a function with these options, and returns the task ID.
    #[track_caller]
    pub(crate) fn call(&mut self, function: &str, options: Value) -> String {
        let (status, answer) = self.ask("POST", "/execute_function", call(function, &options));
        assert_eq!(status, 201, "{answer}");
        answer["task_id"].as_str().expect("the response should have a task ID").to_owned()
    }

    #[track_caller]
    pub(crate) fn result(&mut self, task: &str) -> Value {
        self.ask("GET", &format!("/result/{task}?wait=20"), Value::Null).1
    }

    /// Connects a worker with the given Python version, and returns its index.
    pub(crate) fn worker(&mut self, python: &str) -> usize {
        self.push_worker(python, 1, 0, &[])
    }

    /// Like `worker`, but with two slots.
    pub(crate) fn worker_with_two_slots(&mut self, python: &str) -> usize {
        self.push_worker(python, 2, 0, &[])
    }

    /// Connects a worker that asks to resume the `held` attempts, and waits for the answers.
    pub(crate) fn join(&mut self, slots: u16, labels: &[&str], held: &[(Uuid, u32)]) -> usize {
        let at = self.connect_worker(WorkerMode::Push, protocol::VERSION, "3.11.7", slots, 0);
        for frame in [Extension::Held(held.to_vec()), Extension::Join { labels: labels.to_vec() }] {
            self.simulation.send(self.workers[at].client, frame.to_bytes());
        }
        let until = self.simulation.now() + TIMEOUT;
        while self.workers[at].session.is_none() || self.workers[at].answers.len() < held.len() {
            assert!(self.simulation.now() < until, "the worker received no answer");
            self.simulation.run_for(Duration::from_millis(1));
            self.read_worker(at);
        }
        at
    }

    /// Connects a worker with these labels that accepts tasks of short functions in advance.
    pub(crate) fn worker_with_reserve(&mut self, slots: u16, labels: &[&str]) -> usize {
        self.push_worker("3.11.7", slots, 16, labels)
    }

    /// Connects a worker of an application, with one slot and a reserve.
    pub(crate) fn app_worker(&mut self, mode: WorkerMode, labels: &[&str]) -> usize {
        let at = self.connect_worker(mode, protocol::APP_VERSION, "3.11.7", 1, 16);
        self.simulation.send(self.workers[at].client, Extension::Join { labels: labels.to_vec() }.to_bytes());
        self.request_tasks(at, 17);
        at
    }

    fn request_tasks(&mut self, worker: usize, count: u16) {
        if self.workers[worker].mode == WorkerMode::Pull {
            let mut bytes = Vec::new();
            protocol::write_request(&mut bytes, count.into());
            self.simulation.send(self.workers[worker].client, &bytes);
        }
    }

    pub(crate) fn is_granted(&self, worker: usize, attempt: (Uuid, u32)) -> bool {
        self.workers[worker].answers.contains(&(attempt, true))
    }

    pub(crate) fn is_acknowledged(&mut self, worker: usize, attempt: (Uuid, u32)) -> bool {
        self.read_worker(worker);
        self.workers[worker].acks.contains(&attempt)
    }

    pub(crate) fn status(&mut self, task: impl std::fmt::Display) -> Value {
        self.ask("GET", &format!("/status/{task}"), Value::Null).1
    }

    /// Sends the heartbeat of a worker that has received SIGTERM.
    pub(crate) fn announce_stop(&mut self, worker: usize) {
        let mut bytes = Vec::new();
        protocol::write_heartbeat(&mut bytes, Heartbeat { running: 1, waiting: 0, is_leaving: true });
        self.simulation.send(self.workers[worker].client, bytes);
    }

    /// Resets a worker's connection. The next worker that connects has the same ID.
    pub(crate) fn disconnect(&mut self, worker: usize) {
        self.simulation.reset(self.workers[worker].client);
        self.returning = Some(worker);
    }

    /// Makes the service give a worker up at once, by sending a frame that only a service may send.
    pub(crate) fn lose(&mut self, worker: usize) {
        self.simulation.send(self.workers[worker].client, Extension::Environment(Vec::new()).to_bytes());
    }

    fn push_worker(&mut self, python: &str, slots: u16, window: u16, labels: &[&str]) -> usize {
        let at = self.connect_worker(WorkerMode::Push, protocol::VERSION, python, slots, window);
        self.simulation.send(self.workers[at].client, Extension::Join { labels: labels.to_vec() }.to_bytes());
        at
    }

    fn connect_worker(
        &mut self,
        mode: WorkerMode,
        version: u16,
        python: &str,
        slots: u16,
        window: u16,
    ) -> usize {
        let client = self.simulation.connect(NODE, 1);
        let mut bytes = Vec::new();
        protocol::write_opening(&mut bytes);
        let registration = Registration {
            version,
            worker: Uuid(self.returning.take().unwrap_or(self.workers.len()) as u128),
            mode,
            slots,
            window,
            pid: 1,
            python,
            dill: "",
            token: self.token,
            restrictions: 0,
            remarks: "",
        };
        protocol::write_registration(&mut bytes, &registration);
        self.simulation.send(client, &bytes);
        let tasks = VecDeque::new();
        self.workers.push(Worker {
            client,
            mode,
            session: None,
            received: Vec::new(),
            tasks,
            data: Vec::new(),
            inputs: BTreeMap::new(),
            answers: Vec::new(),
            acks: Vec::new(),
        });
        self.workers.len() - 1
    }

    fn read_worker(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        worker.received.extend(self.simulation.take_received(worker.client));
        let mut used = 0;
        if worker.session.is_none() {
            if worker.received.len() <= protocol::OPENING {
                return;
            }
            used = protocol::OPENING;
        }
        while let Outcome::Done { value, used: more } = protocol::read_frame(&worker.received[used..]) {
            used += more;
            if let Frame::Extension(Extension::Resumed { attempt, is_granted }) = value {
                worker.answers.push((attempt, is_granted));
            }
            if let Frame::Extension(Extension::Inputs { attempt, inputs, .. }) = &value {
                worker
                    .inputs
                    .entry(*attempt)
                    .or_default()
                    .extend(inputs.iter().map(|(value, _)| value.to_vec()));
            }
            match value {
                Frame::NewTask(tasks) => worker.tasks.extend(tasks.map(|task| (task.id, task.attempt))),
                Frame::Data(piece) => worker.data.extend_from_slice(piece.bytes),
                Frame::Ack(Ack::Welcome { session, .. }) => worker.session = Some(session),
                Frame::Ack(Ack::Reports(reports)) => worker.acks.extend(reports),
                Frame::Ack(Ack::Refused(why)) => panic!("a worker is refused: {why}"),
                _ => {}
            }
        }
        if worker.session.is_some() {
            worker.received.drain(..used);
        }
    }

    /// Returns the ID and attempt number of the next task that a worker receives within `span`.
    pub(crate) fn task_within(&mut self, worker: usize, span: Duration) -> Option<(Uuid, u32)> {
        let until = self.simulation.now() + span;
        loop {
            self.read_worker(worker);
            let task = self.workers[worker].tasks.pop_front();
            if task.is_some() || self.simulation.now() >= until {
                return task;
            }
            self.simulation.run_for(Duration::from_millis(1));
        }
    }

    #[track_caller]
    pub(crate) fn task(&mut self, worker: usize) -> (Uuid, u32) {
        self.task_within(worker, AFTER_RESERVATION).expect("the worker received no task")
    }

    /// Returns the values of the inputs that a worker has received for an attempt.
    pub(crate) fn take_inputs(&mut self, worker: usize, attempt: (Uuid, u32)) -> Vec<Vec<u8>> {
        self.workers[worker].inputs.remove(&attempt).unwrap_or_default()
    }

    /// All data that a worker was sent.
    pub(crate) fn data_of(&self, worker: usize) -> &[u8] {
        &self.workers[worker].data
    }

    /// Reports a task's return value from a worker.
    pub(crate) fn complete(&mut self, worker: usize, task: (Uuid, u32), value: &[u8]) {
        self.report(worker, task, AttemptEnd::Completed(value), "", &[]);
    }

    /// Like `complete`, for a task that has run for `run_us` microseconds.
    pub(crate) fn complete_after(&mut self, worker: usize, (task, attempt): (Uuid, u32), run_us: u64) {
        let end = AttemptEnd::Completed(b"value");
        let report =
            Report { task, attempt, queued_us: 1, run_us, end, printed: b"", traceback: "", data: &[] };
        self.send_report(worker, &report);
    }

    /// Like `complete`, for a value that refers to large data, which the worker sends separately.
    pub(crate) fn complete_with(&mut self, worker: usize, task: (Uuid, u32), id: [u8; 32], data: &[u8]) {
        let mut bytes = Vec::new();
        let piece = DataPiece { id, length: data.len() as u64, offset: 0, bytes: data };
        protocol::write_data_head(&mut bytes, &piece);
        bytes.extend_from_slice(data);
        self.simulation.send(self.workers[worker].client, &bytes);
        self.report(worker, task, AttemptEnd::Completed(b"value"), "", &[id]);
    }

    /// Makes a worker report that a task raised an exception.
    pub(crate) fn fail(&mut self, worker: usize, task: (Uuid, u32)) {
        let (kind, message) = (FailureKind::Raised, "ValueError: no such colour");
        let end = AttemptEnd::Failed { kind, message, exception: b"exception" };
        self.report(worker, task, end, "Traceback (most recent call last)", &[]);
    }

    /// Makes a worker return a task for which it has no room.
    pub(crate) fn return_task(&mut self, worker: usize, task: (Uuid, u32)) {
        let end = AttemptEnd::Returned { reason: ReturnReason::NoRoom, message: "" };
        self.report(worker, task, end, "", &[]);
    }

    fn report(
        &mut self,
        worker: usize,
        (task, attempt): (Uuid, u32),
        end: AttemptEnd<'_>,
        traceback: &str,
        data: &[[u8; 32]],
    ) {
        let printed = if traceback.is_empty() { "" } else { "red\n" }.as_bytes();
        self.send_report(
            worker,
            &Report { task, attempt, queued_us: 1, run_us: 5, end, printed, traceback, data },
        );
    }

    fn send_report(&mut self, at: usize, report: &Report<'_>) {
        let worker = &self.workers[at];
        let mut bytes = Vec::new();
        let mut frame = ReportFrame::begin(&mut bytes, worker.session.expect("registration failed"));
        frame.push(report);
        frame.end();
        self.simulation.send(worker.client, &bytes);
        self.request_tasks(at, 1);
    }
}

/// The body of a call.
pub(crate) fn call(function: &str, options: &Value) -> Value {
    let mut body = json!({"function_id": function, "payload": "gAKJLg=="});
    for (name, value) in options.as_object().into_iter().flatten() {
        body[name] = value.clone();
    }
    body
}
