//! The trace of a run, which is a sequence of steps such as delivered events and actions of clients. All steps are hashed so that two runs
//! can be compared, and the last steps are kept for failure reports. Steps are only formatted when a report is requested.

pub(crate) mod sentences;
mod story;
pub(crate) mod timeline;

use crate::setup::Checks;
use core::time::Duration;
use machine::{CoreId, Instant, NodeId};
use std::collections::VecDeque;
use story::Line;

/// The number of steps shown in a failure report, without and with the polls of tasks.
const SHOWN: usize = 20;
const SHOWN_WITH_TASKS: usize = 40;
/// A report with the polls of tasks also shows this many earlier faults, because a loss is often noticed long after its power cut.
const EARLIER_FAULTS_SHOWN: usize = 10;
/// A run that is compared or explained keeps this many of its last steps, which take about 100 MB.
const KEPT_MAX: usize = 500_000;
/// A report of a difference shows this many of the steps before it.
const STEPS_BEFORE_DIFFERENCE: usize = 5;

/// The steps that concern a whole node, whose `who` is that node. For a link, `detail` is the other node.
const NODE_STEPS: [&str; 15] = [
    "disk hung",
    "disk resumed",
    "disk wiped",
    "disk restored",
    "disk failed",
    "power cut",
    "kill",
    "exit",
    "restart",
    "pause",
    "wall clock moved",
    "disk filled",
    "disk freed",
    "failed write",
    "failed sync",
];
const LINK_STEPS: [&str; 3] = ["link cut", "link cut one way", "link healed"];
/// A trace keeps this many of the last notes.
const NOTES_MAX: usize = 100_000;

/// One step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) at: Instant,
    pub(crate) place: Option<(NodeId, CoreId)>,
    pub(crate) what: &'static str,
    pub(crate) who: u64,
    pub(crate) detail: u64,
}

#[derive(Debug)]
struct Entry {
    step: Step,
    /// The name of a part of an event, such as a task.
    part: Option<String>,
    /// The hash up to this step, which covers the bytes of the steps before it.
    hash: u64,
    /// The number of steps up to this one.
    number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoteKind {
    Step,
    Fault,
    /// A node starts or exits, or a fault ends.
    Change,
    Loss,
    Log,
    /// A node sends bytes, or a request to its disk begins or ends.
    Action,
}

/// An explanation between two steps, which the hash does not cover.
#[derive(Debug)]
struct Note {
    steps: u64,
    at: Instant,
    node: Option<NodeId>,
    kind: NoteKind,
    text: String,
}

/// The running hash and the last steps.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    pub(crate) hash: u64,
    pub(crate) steps: u64,
    last: VecDeque<Entry>,
    /// Whether the steps include the polls of tasks, and are printed as sentences.
    has_tasks: bool,
    /// The latest steps of whole nodes and links that have left `last`.
    earlier_faults: VecDeque<Step>,
    /// The steps that have left `last`, if the run will be compared or explained. Only such a run has notes.
    earlier: Option<VecDeque<Entry>>,
    notes: VecDeque<Note>,
    /// Whether the log is printed at once.
    shows_log: bool,
    /// The time of a wrong result that the test has noticed only later.
    pub(crate) blamed: Option<Instant>,
}

impl Trace {
    pub(crate) fn new(checks: Checks) -> Self {
        Self { has_tasks: checks.traces_tasks(), ..Self::default() }
    }

    /// Sets whether the trace keeps all steps, so that two runs can be compared.
    pub(crate) fn keeping_steps(self, keeps_steps: bool) -> Self {
        Self { earlier: keeps_steps.then(VecDeque::new), ..self }
    }

    pub(crate) fn showing_log(self, shows_log: bool) -> Self {
        Self { shows_log, ..self }
    }

    pub(crate) fn takes_notes(&self) -> bool {
        self.earlier.is_some()
    }

    pub(crate) fn note(
        &mut self,
        at: Instant,
        node: Option<(NodeId, &str)>,
        kind: NoteKind,
        text: impl FnOnce() -> String,
    ) {
        if !self.takes_notes() {
            return;
        }
        let text = text();
        if let (Some((_, name)), NoteKind::Log, true) = (node, kind, self.shows_log) {
            eprint!("{at:?} {name} {text}");
        }
        self.notes.push_back(Note { steps: self.steps, at, node: node.map(|(node, _)| node), kind, text });
        self.notes.drain(..self.notes.len().saturating_sub(NOTES_MAX));
    }

    pub(crate) fn step(&mut self, step: Step) {
        self.push(step, None);
    }

    pub(crate) fn part(&mut self, at: Instant, place: (NodeId, CoreId), what: &'static str, name: String) {
        self.bytes(name.as_bytes());
        self.push(Step { at, place: Some(place), what, who: 0, detail: 0 }, Some(name));
    }

    fn push(&mut self, step: Step, part: Option<String>) {
        self.steps += 1;
        self.mix(step.at.nanos());
        if let Some((node, core)) = step.place {
            self.mix(u64::from(node.0) << 16 | u64::from(core.0));
        }
        self.bytes(step.what.as_bytes());
        self.mix(step.who);
        self.mix(step.detail);
        if self.last.len() == if self.has_tasks { SHOWN_WITH_TASKS } else { SHOWN } {
            let oldest = self.last.pop_front();
            if let Some(Entry { step: fault @ Step { place: None, .. }, .. }) = oldest
                && self.has_tasks
                && (NODE_STEPS.contains(&fault.what) || LINK_STEPS.contains(&fault.what))
            {
                self.earlier_faults.push_back(fault);
                self.earlier_faults.drain(..self.earlier_faults.len().saturating_sub(EARLIER_FAULTS_SHOWN));
            }
            if let Some(earlier) = &mut self.earlier {
                earlier.extend(oldest);
                earlier.drain(..earlier.len().saturating_sub(KEPT_MAX));
            }
        }
        self.last.push_back(Entry { step, part, hash: self.hash, number: self.steps });
    }

    /// Adds bytes to the hash.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.mix(u64::from_le_bytes(*word)));
        self.mix(rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        self.mix(bytes.len() as u64);
    }

    fn mix(&mut self, word: u64) {
        self.hash = (self.hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    /// `names` has the name of each node.
    pub(crate) fn text(&self, names: &[&str]) -> String {
        let faults = self
            .earlier_faults
            .iter()
            .map(|&step| Entry { step, part: None, hash: 0, number: 0 }.line(names, true));
        let gap = (!self.earlier_faults.is_empty()).then(|| "  ...\n".into());
        faults.chain(gap).chain(self.last.iter().map(|entry| entry.line(names, self.has_tasks))).collect()
    }

    /// Describes the first step in which a second run has differed from this one, if there is any.
    pub(crate) fn first_difference(&self, second: &Self, names: &[&str]) -> Option<String> {
        if self.hash == second.hash {
            return None;
        }
        let dropped = self.steps.max(second.steps).saturating_sub(KEPT_MAX as u64);
        let [first, second] = [self, second].map(|run| {
            Vec::from_iter(
                run.earlier.iter().flatten().chain(&run.last).filter(|entry| entry.number > dropped),
            )
        });
        let common = first.iter().zip(&second).take_while(|(one, other)| one.hash == other.hash).count();
        let before = &first[common.saturating_sub(STEPS_BEFORE_DIFFERENCE)..common];
        let before: String = before.iter().map(|entry| entry.line(names, self.has_tasks)).collect();
        let [one, other] = [first, second].map(|run| {
            run.get(common).map_or("  the end\n".into(), |entry| entry.line(names, self.has_tasks))
        });
        Some(if one == other {
            format!("The last of these steps has sent, received or written different bytes:\n{before}")
        } else {
            format!(
                "After these steps:\n{before}the first run continued with\n{one}and the second with\n{other}"
            )
        })
    }
}

impl Entry {
    fn line(&self, names: &[&str], has_tasks: bool) -> String {
        let Step { at, place, what, who, .. } = self.step;
        let action = self.action(names, has_tasks);
        match place {
            Some((node, _)) => format!("  {at:?} {} {action}\n", name_of(node.0.into(), names)),
            None if NODE_STEPS.contains(&what) || LINK_STEPS.contains(&what) => {
                format!("  {at:?} world: {action} ({})\n", name_of(who, names))
            }
            None => format!("  {at:?} world {action}\n"),
        }
    }

    /// Describes the step without its time and its node.
    fn action(&self, names: &[&str], has_tasks: bool) -> String {
        let Step { place, what, who, detail, .. } = self.step;
        match (place, &self.part, what) {
            (Some((_, core)), Some(part), _) => format!("core {} {what} {part}", core.0),
            (Some((_, core)), None, _) => {
                let sentence = sentences::core_step(self.step).filter(|_| has_tasks);
                format!("core {} {}", core.0, sentence.unwrap_or_else(|| format!("{what} {who:#x} {detail}")))
            }
            (None, _, "pause") => format!("pause for {:?}", Duration::from_nanos(detail)),
            (None, _, "wall clock moved") => {
                format!("wall clock moved by {:+.6} s", detail as i64 as f64 / 1e6)
            }
            (None, _, "calm") if has_tasks => "stops the faults".into(),
            (None, ..) if NODE_STEPS.contains(&what) => what.into(),
            (None, ..) if LINK_STEPS.contains(&what) => format!("{what} to {}", name_of(detail, names)),
            (None, ..) => format!("{what} {who:#x} {detail}"),
        }
    }
}

fn name_of<'a>(node: u64, names: &[&'a str]) -> &'a str {
    names.get(node as usize).copied().unwrap_or("another node")
}
