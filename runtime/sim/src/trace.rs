//! The trace of a run, which is a sequence of steps such as delivered events and actions of clients. All steps are hashed so that two runs
//! can be compared, and the last steps are kept for failure reports. Steps are only formatted when a report is requested.

pub(crate) mod sentences;

use crate::setup::Checks;
use core::time::Duration;
use machine::{CoreId, Instant, NodeId};
use std::collections::VecDeque;

/// The number of steps shown in a failure report, without and with the polls of tasks.
const SHOWN: usize = 20;
const SHOWN_WITH_TASKS: usize = 40;
/// A report with the polls of tasks also shows this many earlier faults, because a loss is often noticed long after its power cut.
const EARLIER_FAULTS_SHOWN: usize = 10;
/// Two runs are compared step by step up to this length, which takes about 100 MB. After that, only their last steps and hashes are.
const COMPARED_MAX: usize = 500_000;
/// A report of a difference shows this many of the steps before it.
const STEPS_BEFORE_DIFFERENCE: usize = 5;

/// The steps that concern a whole node, whose `who` is that node. For a link, `detail` is the other node.
const NODE_STEPS: [&str; 10] = [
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
const LINK_STEPS: [&str; 2] = ["link cut", "link cut one way"];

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
    /// The steps that have left `last`, if the run will be compared.
    earlier: Option<Vec<Entry>>,
}

impl Trace {
    pub(crate) fn new(checks: Checks) -> Self {
        Self { has_tasks: checks.traces_tasks(), ..Self::default() }
    }

    /// Sets whether the trace keeps all steps, so that two runs can be compared.
    pub(crate) fn keeping_steps(self, keeps_steps: bool) -> Self {
        Self { earlier: keeps_steps.then(Vec::new), ..self }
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
            if let Some(earlier) = self.earlier.as_mut().filter(|earlier| earlier.len() < COMPARED_MAX) {
                earlier.extend(oldest);
            }
        }
        self.last.push_back(Entry { step, part, hash: self.hash });
    }

    /// Adds bytes to the hash.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
        self.mix(bytes.len() as u64);
    }

    fn mix(&mut self, word: u64) {
        self.hash = (self.hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    /// `names` has the name of each node.
    pub(crate) fn text(&self, names: &[&str]) -> String {
        let faults =
            self.earlier_faults.iter().map(|&step| Entry { step, part: None, hash: 0 }.line(names, true));
        let gap = (!self.earlier_faults.is_empty()).then(|| "  ...\n".into());
        faults.chain(gap).chain(self.last.iter().map(|entry| entry.line(names, self.has_tasks))).collect()
    }

    /// Describes the first step in which a second run has differed from this one, if there is any.
    pub(crate) fn first_difference(&self, second: &Self, names: &[&str]) -> Option<String> {
        if self.hash == second.hash {
            return None;
        }
        let [first, second] =
            [self, second].map(|run| Vec::from_iter(run.earlier.iter().flatten().chain(&run.last)));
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
        let Step { at, place, what, who, detail } = self.step;
        let name = |node: u64| names.get(node as usize).copied().unwrap_or("another node");
        let text = match (place, &self.part) {
            (Some((node, core)), Some(part)) => {
                format!("{} core {} {what} {part}", name(node.0.into()), core.0)
            }
            (Some((node, core)), None) => {
                let sentence = sentences::core_step(self.step).filter(|_| has_tasks);
                let event = sentence.unwrap_or_else(|| format!("{what} {who:#x} {detail}"));
                format!("{} core {} {event}", name(node.0.into()), core.0)
            }
            (None, _) if has_tasks && what == "pause" => {
                format!("world: pause for {:?} ({})", Duration::from_nanos(detail), name(who))
            }
            (None, _) if has_tasks && NODE_STEPS.contains(&what) => format!("world: {what} ({})", name(who)),
            (None, _) if NODE_STEPS.contains(&what) => format!("world {what} {} {detail}", name(who)),
            (None, _) if LINK_STEPS.contains(&what) => format!("world {what} {} {}", name(who), name(detail)),
            (None, _) => format!("world {what} {who:#x} {detail}"),
        };
        format!("  {at:?} {text}\n")
    }
}
