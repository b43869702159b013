//! Simulation tests of the worker, with a scripted service, scripted slots, and a scripted *zygote* (the process that forks the slots).

use faas::Uuid;
use faas::protocol::WorkerMode;
use faas::protocol::{
    self, Ack, AttemptEnd, DataPiece, Frame, Heartbeat, PART_MAX, Session, TaskFrame, VERSION,
};
use faas::worker::{Config, Files, Interpreter, Sandbox, Worker};
use machine::{Address, NodeId};
use sim::{ChildScript, Client, Fate, Process, Say, Setup, Simulation, Stage};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use wire::Outcome;

const NODE: NodeId = NodeId(0);
const TIMEOUT: Duration = Duration::from_secs(20);
const TASK: Uuid = Uuid(7);

/// A data ID. These tests never check it against the hash of the data.
const DATA: [u8; 32] = [0xab; 32];

/// The messages that the scripted service and zygote have received from the worker.
#[derive(Default)]
struct Received {
    /// The launch number and secret of each slot that the zygote was asked to start.
    starts: Vec<(u64, [u8; 16])>,
    kills: usize,
    /// How each reported attempt ended.
    reports: Vec<String>,
    /// The data that the reports refer to.
    data: Vec<u8>,
    /// The number of heartbeats that arrived between two parts of a frame.
    heartbeats_between: usize,
}

/// The worker's directory.
#[derive(Debug, Default)]
pub(crate) struct InMemory(Mutex<BTreeMap<String, Vec<u8>>>);

impl InMemory {
    fn take_file(&self, path: &str) -> Option<Vec<u8>> {
        self.0.lock().expect("the mutex is poisoned").remove(path)
    }

    fn put(&self, path: String, bytes: Vec<u8>) {
        self.0.lock().expect("the mutex is poisoned").insert(path, bytes);
    }
}

impl Files for InMemory {
    fn append(&self, path: &str, bytes: &[u8]) -> Result<(), String> {
        let mut files = self.0.lock().expect("the mutex is poisoned");
        files.entry(path.to_owned()).or_default().extend_from_slice(bytes);
        Ok(())
    }

    fn publish(&self, from: &str, to: &str) -> Result<(), String> {
        let bytes = self.take_file(from).ok_or("there is none")?;
        self.put(to.to_owned(), bytes);
        Ok(())
    }

    fn take(&self, path: &str) -> Result<Vec<u8>, String> {
        self.take_file(path).ok_or_else(|| "there is none".to_owned())
    }

    fn remove(&self, path: &str) {
        self.take_file(path);
    }
}

struct Zygote(Rc<RefCell<Received>>);

impl Process for Zygote {
    fn on_input(&mut self, bytes: &[u8], stage: &mut Stage) {
        for line in std::str::from_utf8(bytes).expect("the zygote's input should be UTF-8").lines() {
            match *line.split(' ').collect::<Vec<_>>() {
                ["start", launch, secret] => {
                    let secret = u128::from_str_radix(secret, 16)
                        .expect("the secret should be hexadecimal")
                        .to_be_bytes();
                    self.0.borrow_mut().starts.push((launch.parse().expect("invalid launch number"), secret));
                }
                ["kill", launch] => {
                    self.0.borrow_mut().kills += 1;
                    stage.print(format!("gone {launch}\n").as_bytes());
                }
                _ => stage
                    .print(b"ready {\"python\":\"3.11.7\",\"dill\":\"\",\"jails\":[],\"remarks\":\"\"}\n"),
            }
        }
    }

    fn on_input_end(&mut self, stage: &mut Stage) {
        stage.end(Fate::Exits(0));
    }
}

/// A scripted service that sends the frames in `first` after it has accepted the worker's registration.
struct ScriptedService {
    has_opened: bool,
    first: Vec<u8>,
    /// The parts of a long frame that have arrived so far.
    parts: Vec<u8>,
    log: Rc<RefCell<Received>>,
}

impl ScriptedService {
    fn on_bytes(&mut self, received: &mut Vec<u8>, say: &mut Say) {
        if !self.has_opened && received.len() >= protocol::OPENING {
            received.drain(..protocol::OPENING);
            self.has_opened = true;
        }
        while let Outcome::Done { value, used } = protocol::read_frame(received) {
            self.on_frame(value, say);
            received.drain(..used);
        }
    }

    fn on_frame(&mut self, frame: Frame<'_>, say: &mut Say) {
        let mut bytes = Vec::new();
        match frame {
            Frame::Registration(registration) => {
                assert_eq!((registration.slots, registration.python), (1, "3.11.7"));
                assert_eq!(registration.version, VERSION);
                protocol::write_opening(&mut bytes);
                let heartbeat = Duration::from_millis(500);
                protocol::write_welcome(&mut bytes, heartbeat, Session(1), VERSION);
                bytes.append(&mut self.first);
            }
            Frame::ResultReady { session, reports } => {
                assert_eq!(session, Session(1));
                for report in reports {
                    assert_eq!(report.task, TASK);
                    protocol::write_reports_ack(&mut bytes, &[(TASK, report.attempt)]);
                    self.log.borrow_mut().reports.push(match report.end {
                        AttemptEnd::Completed(value) => String::from_utf8_lossy(value).into_owned(),
                        other => format!("{other:?}"),
                    });
                }
            }
            Frame::Heartbeat(heartbeat) => {
                self.log.borrow_mut().heartbeats_between += usize::from(!self.parts.is_empty());
                protocol::write_heartbeat(&mut bytes, heartbeat);
            }
            Frame::Part(part) => {
                assert!(part.len() <= PART_MAX);
                self.parts.extend_from_slice(part);
                if let Outcome::Done { .. } = protocol::read_frame(&self.parts) {
                    let whole = core::mem::take(&mut self.parts);
                    let Outcome::Done { value, .. } = protocol::read_frame(&whole) else { return };
                    self.on_frame(value, say);
                }
            }
            Frame::Data(piece) => {
                let mut log = self.log.borrow_mut();
                assert_eq!((piece.id, piece.offset), (DATA, log.data.len() as u64));
                log.data.extend_from_slice(piece.bytes);
            }
            Frame::Ack(Ack::Refused(_)) | Frame::Cancel(..) => {
                panic!("only the service may send this kind of frame")
            }
            _ => {}
        }
        say.bytes(&bytes);
    }
}

/// Returns a frame with the first attempt of the task, which refers to `data`.
fn task(payload: &[u8], data: &[[u8; 32]]) -> Vec<u8> {
    attempts(1..=1, payload, data)
}

/// Returns a frame with several attempts, which the worker treats as separate tasks.
fn attempts(numbers: RangeInclusive<u32>, payload: &[u8], data: &[[u8; 32]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut frame = TaskFrame::begin(&mut bytes);
    let (timeout, code) = (Duration::from_secs(5), Some(&b"function"[..]));
    for attempt in numbers {
        frame.push(&protocol::Task {
            id: TASK,
            attempt,
            function: Uuid(9),
            timeout,
            code,
            payload,
            data,
            reads_data: false,
            retried: None,
        });
    }
    frame.end();
    bytes
}

pub(crate) fn config(files: &Arc<InMemory>) -> Config {
    Config {
        services: vec![Address::Ip(([10, 9, 9, 9], 5555).into())],
        token: "token".into(),
        mode: WorkerMode::Push,
        labels: Vec::new(),
        pid: 1,
        slots: 1,
        tasks_per_process_max: None,
        python: Interpreter { program: "python3".into(), preload: Vec::new(), path: Vec::new() },
        sandbox: Sandbox::default(),
        app: None,
        directory: "/worker".into(),
        files: files.clone(),
        data_bytes_max: 1 << 30,
        log_line: |_| {},
        log_warning: |_| {},
        on_ready: || {},
    }
}

/// Starts a worker, and runs until it has registered and sent its task to a slot.
fn start(seed: u64) -> (Simulation<Worker>, Rc<RefCell<Received>>, Client) {
    start_with(seed, task(b"arguments", &[]), b"functionarguments", &Arc::default())
}

/// Like `start`, but the service sends the frames in `first`, and the slot's input must end with `end`.
fn start_with(
    seed: u64,
    first: Vec<u8>,
    end: &[u8],
    files: &Arc<InMemory>,
) -> (Simulation<Worker>, Rc<RefCell<Received>>, Client) {
    let config = config(files);
    let service = config.services[0].clone();
    let log = Rc::new(RefCell::new(Received::default()));
    let mut simulation = Simulation::new(seed, Setup::new(config));
    let zygote = log.clone();
    simulation.children(move |_, _| ChildScript::Acts(Box::new(Zygote(zygote.clone()))));
    let mut played = ScriptedService { has_opened: false, first, parts: Vec::new(), log: log.clone() };
    let server = move |_: Client, received: &mut Vec<u8>, say: &mut Say| played.on_bytes(received, say);
    simulation.serve_at(service, server);
    assert!(simulation.run_within(TIMEOUT, |_| !log.borrow().starts.is_empty()), "no slot is started");
    let (launch, secret) = log.borrow().starts[0];
    let slot = simulation.connect(NODE, Address::Unix("/worker/slots".into()));
    simulation.send(slot, [&24_u32.to_le_bytes()[..], &launch.to_le_bytes(), &secret].concat());
    let has_task = |simulation: &Simulation<Worker>| simulation.received(slot).ends_with(end);
    assert!(simulation.run_within(TIMEOUT, has_task), "the slot gets no task");
    (simulation, log, slot)
}

/// Returns a slot's report of a successful task.
fn report(data: &[[u8; 32]], value: &[u8]) -> Vec<u8> {
    report_on(1, data, value)
}

fn report_on(attempt: u32, data: &[[u8; 32]], value: &[u8]) -> Vec<u8> {
    let mut record = [&TASK.0.to_be_bytes()[..], &attempt.to_le_bytes(), &[0; 21]].concat();
    record.extend_from_slice(&(data.len() as u16).to_le_bytes());
    record.extend_from_slice(data.as_flattened());
    record.extend_from_slice(value);
    [&(record.len() as u32).to_le_bytes()[..], &record].concat()
}

#[test]
fn a_task_runs_in_a_slot_and_its_result_is_reported_once() {
    for seed in 0..20 {
        let (mut simulation, log, slot) = start(seed);
        simulation.send(slot, report(&[], b"value"));
        assert!(
            simulation.run_within(TIMEOUT, |_| !log.borrow().reports.is_empty()),
            "the worker sent no report"
        );
        simulation.drain(NODE);
        assert!(
            simulation.run_within(TIMEOUT, |simulation| simulation.drained(NODE)),
            "the worker did not shut down"
        );
        assert_eq!((&*log.borrow().reports, log.borrow().kills), (&["value".to_owned()][..], 0));
    }
}

#[test]
fn a_task_that_runs_too_long_is_killed_and_reported() {
    let (mut simulation, log, slot) = start(1);
    assert!(simulation.run_within(TIMEOUT, |_| log.borrow().kills == 1), "the slot is not killed");
    simulation.reset(slot);
    assert!(
        simulation.run_within(TIMEOUT, |_| !log.borrow().reports.is_empty()),
        "the worker sent no report"
    );
    assert!(
        log.borrow().reports[0].contains("ran longer than its limit of 5s"),
        "{:?}",
        log.borrow().reports
    );
}

#[test]
fn pipelined_tasks_are_cancelled_too() {
    let (mut simulation, log, slot) = start(1);
    let service = simulation.served()[0];
    // After eight quick runs, the worker pipelines tasks: it sends them to the slot while the slot is still busy.
    for ended in 1..=8 {
        simulation.take_received(slot);
        simulation.send(slot, report_on(ended, &[], b"value"));
        let count = if ended < 8 { 1 } else { 3 };
        simulation.send(service, attempts(ended + 1..=ended + count, b"arguments", &[]));
        let has_all = |simulation: &Simulation<Worker>| {
            simulation.received(slot).windows(9).filter(|bytes| bytes == b"arguments").count()
                == count as usize
        };
        assert!(simulation.run_within(TIMEOUT, has_all), "the slot gets no more tasks after {ended}");
    }
    let mut cancels = Vec::new();
    (9..=11).for_each(|attempt| protocol::write_cancel(&mut cancels, TASK, attempt));
    simulation.send(service, cancels);
    assert!(simulation.run_within(TIMEOUT, |_| log.borrow().kills == 1), "the slot is not killed");
    simulation.reset(slot);
    assert!(
        simulation.run_within(TIMEOUT, |_| log.borrow().reports.len() == 11),
        "{:?}",
        log.borrow().reports
    );
    assert!(
        log.borrow().reports[8..].iter().all(|end| end.contains("Cancelled")),
        "{:?}",
        log.borrow().reports
    );
}

#[test]
fn large_tasks_results_and_data_are_sent_in_parts() {
    let (long, data) = (vec![b'x'; 3 * PART_MAX], vec![b'd'; 2 * PART_MAX + 1]);
    for part_length in [10_000, PART_MAX] {
        let mut first = Vec::new();
        for (index, bytes) in data.chunks(part_length).enumerate() {
            let offset = (index * part_length) as u64;
            protocol::write_data_head(
                &mut first,
                &DataPiece { id: DATA, length: data.len() as u64, offset, bytes },
            );
            first.extend_from_slice(bytes);
        }
        for part in task(&long, &[DATA]).chunks(part_length) {
            protocol::write_part_head(&mut first, part);
            first.extend_from_slice(part);
            protocol::write_heartbeat(&mut first, Heartbeat::default());
        }
        let files = Arc::new(InMemory::default());
        let end = [&b"function\x01\0"[..], &DATA, &long].concat();
        let (mut simulation, log, slot) = start_with(1, first, &end, &files);
        let name = "ab".repeat(32);
        assert_eq!(
            files.take_file(&format!("/worker/data/{name}")).as_ref(),
            Some(&data),
            "the data should be in a file that slots can map"
        );
        let launch = log.borrow().starts[0].0;
        files.put(format!("/worker/{launch}/data-out/{name}"), data.clone());
        simulation.send(slot, report(&[DATA], &long));
        assert!(
            simulation.run_within(TIMEOUT, |_| !log.borrow().reports.is_empty()),
            "the worker sent no report"
        );
        assert_eq!((log.borrow().reports[0].len(), &log.borrow().data), (long.len(), &data));
    }
}

#[test]
fn heartbeats_are_sent_between_the_parts_of_a_long_result() {
    let (mut simulation, log, slot) = start(1);
    let service = simulation.served()[0];
    // Throttle the connection, so that sending the result takes ten seconds.
    simulation.slow_down(service, PART_MAX);
    simulation.send(slot, report(&[], &vec![b'x'; 10 * PART_MAX]));
    assert!(
        simulation.run_within(TIMEOUT, |_| !log.borrow().reports.is_empty()),
        "the worker sent no report"
    );
    assert!(log.borrow().heartbeats_between >= 5, "{}", log.borrow().heartbeats_between);
}
