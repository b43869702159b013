//! A seeded simulation of the real worker with a model of its zygote and slot. Commands, answers and reports are delayed independently,
//! while tasks are cancelled, time out, crash or retire their slot. No task may start twice, or fail because of another task.

use crate::worker::config;
use faas::Uuid;
use faas::protocol::{self, AttemptEnd, FailureKind, Frame, ReturnReason, Session, TaskFrame};
use faas::worker::Worker;
use machine::{Address, NodeId};
use sim::{ChildScript, Client, Process, Say, Setup, Simulation, Stage, for_seeds};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::Outcome;

const TASKS: u128 = 300;
const STEP: Duration = Duration::from_micros(500);
const STEPS_MAX: u32 = 100_000;

/// The tasks with a timeout have this many steps, and need up to twice as many.
const TIMEOUT_STEPS: u32 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Quick,
    Slow,
    Timed,
    Crashes,
    CrashesAfterReport,
    Retires,
}

/// The state that the test shares with the scripted zygote and service.
#[derive(Default)]
struct Shared {
    commands: String,
    events: String,
    is_registered: bool,
    unassigned: VecDeque<u128>,
    assigned: BTreeSet<u128>,
    failures: BTreeMap<u128, Option<FailureKind>>,
}

impl Shared {
    fn serve(&mut self, received: &mut Vec<u8>, say: &mut Say) {
        let mut bytes = Vec::new();
        loop {
            let skip = if self.is_registered { 0 } else { protocol::OPENING.min(received.len()) };
            let Outcome::Done { value, used } = protocol::read_frame(&received[skip..]) else { break };
            match value {
                Frame::Registration(_) => {
                    self.is_registered = true;
                    protocol::write_opening(&mut bytes);
                    protocol::write_welcome(&mut bytes, STEP * STEPS_MAX, Session(1), protocol::VERSION);
                }
                Frame::ResultReady { reports, .. } => {
                    reports.for_each(|report| self.on_report(report.task.0, report.end))
                }
                _ => {}
            }
            received.drain(..skip + used);
        }
        say.bytes(&bytes);
    }

    fn on_report(&mut self, task: u128, end: AttemptEnd<'_>) {
        assert!(self.assigned.remove(&task), "task {task} was reported twice");
        let failure = match end {
            AttemptEnd::Completed(_) => None,
            AttemptEnd::Failed { kind, .. } => Some(kind),
            AttemptEnd::Returned { reason, .. } => {
                assert_eq!(reason, ReturnReason::NoRoom, "task {task} was lost");
                return self.unassigned.push_back(task);
            }
        };
        self.failures.insert(task, failure);
    }
}

struct Zygote(Rc<RefCell<Shared>>);

impl Process for Zygote {
    fn on_start(&mut self, stage: &mut Stage) {
        stage.print(b"ready {\"python\":\"3.11.7\"}\n");
        stage.wake(STEP);
    }

    fn on_input(&mut self, bytes: &[u8], _: &mut Stage) {
        self.0.borrow_mut().commands += &String::from_utf8_lossy(bytes);
    }

    fn on_wake(&mut self, stage: &mut Stage) {
        stage.print(core::mem::take(&mut self.0.borrow_mut().events).as_bytes());
        stage.wake(3 * STEP);
    }
}

struct Slot {
    launch: u64,
    conn: Client,
    input: Vec<u8>,
    /// The reports that the slot has written, but that have not reached the worker.
    reports: Vec<u8>,
    received: u64,
    started: u64,
    recalled: u64,
    /// The running task, and its remaining steps.
    running: Option<(u128, u64)>,
}

struct Model {
    simulation: Simulation<Worker>,
    shared: Rc<RefCell<Shared>>,
    slot: Option<Slot>,
    behaviours: BTreeMap<u128, Behaviour>,
    started: BTreeSet<u128>,
    cancelled: BTreeSet<u128>,
    skipped: usize,
}

impl Model {
    fn new(seed: u64) -> Self {
        use Behaviour::{Crashes, CrashesAfterReport, Quick, Retires, Slow, Timed};
        let config = config(&Arc::default());
        let address = config.services[0].clone();
        let mut simulation = Simulation::new(seed, Setup::new(config));
        let shared = Rc::new(RefCell::new(Shared { unassigned: (0..TASKS).collect(), ..Shared::default() }));
        let zygote = shared.clone();
        simulation.children(move |_, _| ChildScript::Acts(Box::new(Zygote(zygote.clone()))));
        let service = shared.clone();
        simulation.serve_at(address, move |_: Client, received: &mut Vec<u8>, say: &mut Say| {
            service.borrow_mut().serve(received, say)
        });
        let unusual = [Slow, Timed, Timed, Timed, Crashes, CrashesAfterReport, Retires];
        let mut pick = || *unusual.get(simulation.workload().below(40) as usize).unwrap_or(&Quick);
        let behaviours = (0..TASKS).map(|task| (task, pick())).collect();
        Self {
            simulation,
            shared,
            slot: None,
            behaviours,
            started: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            skipped: 0,
        }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.simulation.workload().below(count) == 0
    }

    fn step_service(&mut self) {
        let victim = self.simulation.workload().below(250) as usize;
        let mut shared = self.shared.borrow_mut();
        let mut bytes = Vec::new();
        if let Some(&task) = shared.assigned.iter().nth(victim) {
            self.cancelled.insert(task);
            protocol::write_cancel(&mut bytes, Uuid(task), 1);
        }
        if shared.is_registered
            && shared.assigned.len() < 10
            && let Some(task) = shared.unassigned.pop_front()
        {
            shared.assigned.insert(task);
            let timeout = STEP * if self.behaviours[&task] == Behaviour::Timed { TIMEOUT_STEPS } else { 0 };
            let mut frame = TaskFrame::begin(&mut bytes);
            frame.push(&protocol::Task {
                id: Uuid(task),
                attempt: 1,
                function: Uuid(9),
                timeout,
                code: Some(b"function"),
                payload: b"",
                data: &[],
                reads_data: false,
                retried: None,
            });
            frame.end();
        }
        drop(shared);
        if !bytes.is_empty() {
            self.simulation.send(self.simulation.served()[0], bytes);
        }
    }

    fn step_zygote(&mut self) {
        let Some(end) = self.shared.borrow().commands.find('\n') else { return };
        let line: String = self.shared.borrow_mut().commands.drain(..=end).collect();
        let number = |word: &str| word.parse::<u64>().expect("invalid number");
        let is_locked = self.one_in(8);
        match (&*line.split_whitespace().collect::<Vec<_>>(), &mut self.slot) {
            (&["start", launch, secret], _) => {
                let launch = number(launch);
                let secret = u128::from_str_radix(secret, 16).expect("invalid secret").to_be_bytes();
                let conn = self.simulation.connect(NodeId(0), Address::Unix("/worker/slots".into()));
                let reports = [&24_u32.to_le_bytes()[..], &launch.to_le_bytes(), &secret].concat();
                self.slot = Some(Slot {
                    launch,
                    conn,
                    input: Vec::new(),
                    reports,
                    received: 0,
                    started: 0,
                    recalled: 0,
                    running: None,
                });
            }
            (&["kill", launch], Some(slot)) if slot.launch == number(launch) => self.end_slot("signal 9"),
            (&["recall", launch, kept, last], Some(slot)) if slot.launch == number(launch) => {
                self.shared.borrow_mut().events += &if is_locked || slot.started < number(kept) {
                    format!("refused {launch}\n")
                } else {
                    slot.recalled = number(last);
                    format!("recalled {launch} {}\n", slot.started)
                };
            }
            _ => {}
        }
    }

    fn step_slot(&mut self) {
        let Some(slot) = &mut self.slot else { return };
        slot.input.extend(self.simulation.take_received(slot.conn));
        match slot.running.take() {
            None => self.start_task(),
            Some((task, 0)) if self.behaviours[&task] == Behaviour::Crashes => self.end_slot("exit 3"),
            Some((task, 0)) => {
                // The run time is reported as zero, so that the worker keeps sending tasks in advance.
                let retires = u8::from(self.behaviours[&task] == Behaviour::Retires);
                slot.reports.extend(
                    [&43_u32.to_le_bytes()[..], &task.to_be_bytes(), &[1, 0, 0, 0, 0, 0, retires], &[0; 20]]
                        .concat(),
                );
                match self.behaviours[&task] {
                    Behaviour::Retires => self.end_slot("exit 0"),
                    Behaviour::CrashesAfterReport => self.end_slot("signal 11"),
                    _ => {}
                }
            }
            Some((task, steps)) => slot.running = Some((task, steps - 1)),
        }
    }

    fn start_task(&mut self) {
        let Some(slot) = &mut self.slot else { return };
        let Some((length, rest)) = slot.input.split_first_chunk() else { return };
        let length = u32::from_le_bytes(*length) as usize;
        let Some(id) = rest.get(..length).and_then(<[u8]>::first_chunk) else { return };
        let task = u128::from_be_bytes(*id);
        slot.input.drain(..4 + length);
        slot.received += 1;
        if slot.received <= slot.recalled {
            self.skipped += 1;
            return;
        }
        slot.started = slot.received;
        assert!(self.started.insert(task), "task {task} started twice");
        let steps_max = match self.behaviours[&task] {
            Behaviour::Slow => 80,
            Behaviour::Timed => 2 * TIMEOUT_STEPS,
            _ => 1,
        };
        slot.running = Some((task, self.simulation.workload().below(steps_max.into())));
    }

    fn deliver_reports(&mut self) {
        if let Some(slot) = self.slot.as_mut().filter(|slot| !slot.reports.is_empty()) {
            self.simulation.send(slot.conn, core::mem::take(&mut slot.reports));
        }
    }

    fn end_slot(&mut self, status: &str) {
        self.deliver_reports();
        let Some(Slot { launch, conn, started, .. }) = self.slot.take() else { return };
        self.simulation.finish(conn);
        self.shared.borrow_mut().events +=
            &format!("ended {launch} {status}\nstarted {launch} {started}\ngone {launch}\n");
    }

    fn run(&mut self) {
        for _ in 0..STEPS_MAX {
            self.simulation.run_for(STEP);
            self.step_service();
            self.step_slot();
            if self.one_in(3) {
                self.step_zygote();
            }
            if self.one_in(4) {
                self.deliver_reports();
            }
            if self.shared.borrow().failures.len() == self.behaviours.len() {
                return;
            }
        }
        panic!("tasks have not ended: {:?}", self.shared.borrow().assigned);
    }
}

#[test]
fn tasks_start_once_and_survive_their_neighbours() {
    for_seeds(20, |seed| {
        let mut model = Model::new(seed);
        model.run();
        assert!(model.skipped > 0, "no task was recalled");
        for (task, failure) in &model.shared.borrow().failures {
            let behaviour = model.behaviours[task];
            let is_expected = match failure {
                None => model.started.contains(task),
                Some(FailureKind::Cancelled) => model.cancelled.contains(task),
                Some(FailureKind::TimedOut) => behaviour == Behaviour::Timed,
                Some(_) => behaviour == Behaviour::Crashes,
            };
            assert!(is_expected, "task {task} ({behaviour:?}) ended with {failure:?}");
        }
    });
}
