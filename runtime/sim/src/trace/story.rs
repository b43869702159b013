//! Selects the lines of a report: the faults, what each crash interrupted and lost, the log, the last messages and disk
//! requests, and the last steps.

use super::{Entry, LINK_STEPS, NODE_STEPS, Note, NoteKind, Trace};
use machine::{Instant, NodeId};

/// A report shows this many of the last lines of each kind.
const FAULTS_SHOWN: usize = 40;
const LOSSES_SHOWN: usize = 30;
const LOG_LINES_SHOWN: usize = 40;
const ACTIONS_SHOWN: usize = 80;
const STEPS_SHOWN: usize = 20;
/// It shows this many actions before and after each of the last few faults.
const LINES_AROUND_FAULT: usize = 16;
const FAULTS_EXPLAINED: usize = 4;
/// It shows this many of a node's steps before each of the last few crashes.
const STEPS_BEFORE_CRASH: usize = 8;
const CRASHES_EXPLAINED: usize = 4;

/// A step or a note, in the lane of its node.
pub(crate) struct Line {
    pub(crate) at: Instant,
    pub(crate) node: Option<NodeId>,
    pub(crate) kind: NoteKind,
    pub(crate) text: String,
    /// The new state of the node, if it stops or starts here.
    pub(crate) is_down: Option<bool>,
    pub(crate) is_in_story: bool,
}

impl Trace {
    /// Returns the steps that the trace has kept and the notes, in order.
    pub(crate) fn lines(&self, names: &[&str]) -> Vec<Line> {
        let mut notes = self.notes.iter().peekable();
        let mut lines = Vec::new();
        let entries = self.earlier.iter().flatten().chain(&self.last);
        for entry in entries {
            lines.extend(
                core::iter::from_fn(|| notes.next_if(|note| note.steps < entry.number)).map(Note::line),
            );
            lines.push(self.line_of(entry, names));
        }
        lines.extend(notes.map(Note::line));
        let end = lines.partition_point(|line| self.blamed.is_none_or(|blamed| line.at <= blamed));
        mark_story(&mut lines[..end]);
        lines
    }

    pub(crate) fn story(&self, names: &[&str]) -> String {
        let mut text = String::new();
        for line in self.lines(names) {
            if !line.is_in_story {
                // Steps lie between all other lines, so a mark for each gap would double the report.
                let is_gap = line.kind != NoteKind::Step && !text.ends_with("  ...\n");
                text += if is_gap { "  ...\n" } else { "" };
                continue;
            }
            let name = line.node.and_then(|node| names.get(usize::from(node.0))).unwrap_or(&"world");
            let label = match line.kind {
                NoteKind::Step | NoteKind::Change | NoteKind::Action => "",
                NoteKind::Fault => "FAULT: ",
                NoteKind::Loss => "LOST: ",
                NoteKind::Log => "LOG: ",
            };
            text += &format!("  {:?} {name} {label}{}\n", line.at, line.text);
        }
        text
    }

    fn line_of(&self, entry: &Entry, names: &[&str]) -> Line {
        let step = entry.step;
        let is_of_node =
            step.place.is_none() && (NODE_STEPS.contains(&step.what) || LINK_STEPS.contains(&step.what));
        let is_down = match step.what {
            "power cut" | "kill" | "exit" => Some(true),
            "restart" => Some(false),
            _ => None,
        };
        Line {
            at: step.at,
            node: step.place.map(|(node, _)| node).or(is_of_node.then_some(NodeId(step.who as u16))),
            kind: match step.what {
                "restart" | "exit" | "link healed" | "disk freed" | "disk resumed" | "calm" => {
                    NoteKind::Change
                }
                "begins" | "on_stored file" => NoteKind::Action,
                _ if is_of_node => NoteKind::Fault,
                _ => NoteKind::Step,
            },
            text: entry.action(names, self.has_tasks),
            is_down,
            is_in_story: false,
        }
    }
}

impl Note {
    fn line(&self) -> Line {
        let text = self.text.trim_end().into();
        Line { at: self.at, node: self.node, kind: self.kind, text, is_down: None, is_in_story: false }
    }
}

fn mark_story(lines: &mut [Line]) {
    let counts = [
        (NoteKind::Step, STEPS_SHOWN),
        (NoteKind::Action, ACTIONS_SHOWN),
        (NoteKind::Fault, FAULTS_SHOWN),
        (NoteKind::Change, FAULTS_SHOWN),
        (NoteKind::Loss, LOSSES_SHOWN),
        (NoteKind::Log, LOG_LINES_SHOWN),
    ];
    for (kind, count) in counts {
        mark_last(lines, count, |line| line.kind == kind);
    }
    let crashes = (0..lines.len()).rev().filter(|index| lines[*index].is_down == Some(true));
    for crash in Vec::from_iter(crashes.take(CRASHES_EXPLAINED)) {
        let node = lines[crash].node;
        mark_last(&mut lines[..crash], STEPS_BEFORE_CRASH, |line| {
            matches!(line.kind, NoteKind::Step | NoteKind::Action) && line.node == node
        });
    }
    let faults = (0..lines.len()).rev().filter(|index| lines[*index].kind == NoteKind::Fault);
    for fault in Vec::from_iter(faults.take(FAULTS_EXPLAINED)) {
        let is_action = |line: &Line| line.kind == NoteKind::Action;
        mark_last(&mut lines[..fault], LINES_AROUND_FAULT, is_action);
        let later = lines[fault..].iter_mut().filter(|line| is_action(line));
        later.take(LINES_AROUND_FAULT).for_each(|line| line.is_in_story = true);
    }
}

fn mark_last(lines: &mut [Line], count: usize, matches: impl Fn(&Line) -> bool) {
    lines.iter_mut().rev().filter(|line| matches(line)).take(count).for_each(|line| line.is_in_story = true);
}
