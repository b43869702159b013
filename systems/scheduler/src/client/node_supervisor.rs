//! Runs the nodes of a single-machine cluster as child processes and relays their output. A node that exits is
//! restarted after a delay, so that users can watch how the cluster continues without that node.

use crate::members::{REMOVED_LINE, SUPERVISED_VARIABLE};
use core::time::Duration;
use machine::{ChildEvent, ChildId, Command, ConnId, Context, Instant, PipeKind, Signal};
use std::collections::BTreeMap;

/// The maximum length of a buffered line, in bytes. A longer line is split.
const LINE_MAX: usize = 4096;

/// The exit statuses which mean that a node cannot run. The possible causes are invalid options, a port or data
/// directory that is in use, unreadable data, and a missing system feature.
const CANNOT_RUN: core::ops::RangeInclusive<i32> = 2..=5;

const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// A node to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    /// The node's display name.
    pub name: Box<str>,
    /// The command that starts the node.
    pub command: Command,
}

#[derive(Debug)]
struct Child {
    spec: NodeSpec,
    /// `None` while the child is not running.
    process: Option<ChildId>,
    start_at: Instant,
    /// Whether the child has printed its READY line.
    is_ready: bool,
    /// Whether the child has reported its removal from the cluster. Such a child is not restarted.
    is_removed: bool,
}

#[derive(Debug)]
pub(super) struct NodeSupervisor {
    children: Vec<Child>,
    /// The open pipes, each with the index of its child.
    pipes: BTreeMap<ConnId, (usize, PipeKind)>,
    restart_after: Option<Duration>,
    /// A child that cannot run, and its exit status.
    failed: Option<(usize, u8)>,
    is_stopping: bool,
}

impl NodeSupervisor {
    pub(super) fn new(nodes: &[NodeSpec], restart_after: Option<Duration>) -> Self {
        let child = |spec: &NodeSpec| Child {
            spec: spec.clone(),
            process: None,
            start_at: Instant::ZERO,
            is_ready: false,
            is_removed: false,
        };
        Self {
            children: nodes.iter().map(child).collect(),
            pipes: BTreeMap::new(),
            restart_after,
            failed: None,
            is_stopping: false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.children.iter().all(|child| child.is_ready || child.is_removed)
    }

    pub(super) fn are_all_running(&self) -> bool {
        self.children.iter().all(|child| child.process.is_some() || child.is_removed)
    }

    pub(super) fn start_due(&mut self, cx: &mut impl Context) {
        for child in self.children.iter_mut().filter(|child| child.process.is_none()) {
            if child.start_at <= cx.now() && !self.is_stopping && !child.is_removed {
                let mut command = child.spec.command.clone();
                command.env.push((SUPERVISED_VARIABLE.into(), "1".into()));
                child.process = Some(cx.spawn(command));
            }
        }
    }

    /// If a node has failed in a way that a restart would not fix, returns its exit status and a message. Returns
    /// `None` until all of the node's output has been read.
    pub(super) fn failure(&self) -> Option<(u8, String)> {
        let (at, status) = self.failed.filter(|(at, _)| !self.children[*at].is_removed)?;
        let is_read = self.pipes.values().all(|(other, _)| *other != at);
        let name = &self.children[at].spec.name;
        is_read.then(|| (status, format!("{name} cannot be started; see its output above")))
    }

    /// Handles an event of a child process. Returns a line to log, if any.
    pub(super) fn on_child(&mut self, now: Instant, id: ChildId, event: &ChildEvent) -> Option<String> {
        let at = self.children.iter().position(|child| child.process == Some(id))?;
        let child = &mut self.children[at];
        let how = match event {
            ChildEvent::Started { .. } => return None,
            ChildEvent::Unstarted(why) => why.to_string(),
            ChildEvent::Stopped(cause) => format!("was stopped: {cause}"),
            ChildEvent::Exited(status) => {
                if CANNOT_RUN.contains(status) && !child.is_ready {
                    self.failed = Some((at, *status as u8));
                }
                format!("exited with status {status}")
            }
            ChildEvent::Killed(signal) => format!("was ended by signal {signal}"),
        };
        child.process = None;
        child.start_at = self.restart_after.map_or(NEVER, |after| now + after);
        (!self.is_stopping).then(|| format!("{} {how}", child.spec.name))
    }

    pub(super) fn on_open(&mut self, conn: ConnId, id: ChildId, kind: PipeKind) {
        if let Some(at) = self.children.iter().position(|child| child.process == Some(id)) {
            self.pipes.insert(conn, (at, kind));
        }
    }

    /// If `conn` is a child's pipe, returns the complete lines in `bytes` and the number of bytes that they occupy.
    pub(super) fn on_bytes(&mut self, conn: ConnId, bytes: &[u8]) -> Option<(Vec<String>, usize)> {
        let (at, kind) = *self.pipes.get(&conn)?;
        let end = match bytes.iter().rposition(|byte| *byte == b'\n') {
            Some(at) => at + 1,
            None if bytes.len() > LINE_MAX => bytes.len(),
            None => 0,
        };
        let text = String::from_utf8_lossy(&bytes[..end]);
        let mut lines = Vec::new();
        for line in text.lines() {
            if kind == PipeKind::Output && line.starts_with("READY ") {
                self.children[at].is_ready = true;
            } else if kind == PipeKind::Output && line == REMOVED_LINE {
                self.children[at].is_removed = true;
            } else {
                lines.push(line.to_owned());
            }
        }
        Some((lines, end))
    }

    /// Handles a closed connection. Returns whether it was a child's pipe.
    pub(super) fn on_close(&mut self, conn: ConnId) -> bool {
        self.pipes.remove(&conn).is_some()
    }

    pub(super) fn stop_all(&mut self, cx: &mut impl Context) {
        self.is_stopping = true;
        for process in self.children.iter().filter_map(|child| child.process) {
            cx.signal(process, Signal::Terminate);
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.children.iter().all(|child| child.process.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::id::Key;

    const CONN: ConnId = ConnId(Key { index: 3, generation: 1 });

    fn supervisor(is_ready: bool) -> NodeSupervisor {
        let spec = NodeSpec { name: "node-1".into(), command: Command::default() };
        let mut supervisor = NodeSupervisor::new(&[spec], Some(Duration::from_secs(1)));
        supervisor.children[0].process = Some(ChildId(7));
        supervisor.children[0].is_ready = is_ready;
        supervisor.on_open(CONN, ChildId(7), PipeKind::Error);
        supervisor
    }

    #[test]
    fn a_node_that_cannot_run_is_reported_after_its_own_output() {
        let mut failed = supervisor(false);
        failed.on_child(Instant::ZERO, ChildId(7), &ChildEvent::Exited(5));
        assert_eq!(failed.failure(), None, "the failure should wait for the end of the output");
        assert!(failed.on_close(CONN));
        assert_eq!(failed.failure().map(|(status, _)| status), Some(5));
    }

    #[test]
    fn only_its_own_line_marks_a_node_as_removed() {
        let mut supervisor = supervisor(true);
        supervisor.on_open(CONN, ChildId(7), PipeKind::Output);
        supervisor.on_bytes(CONN, format!("job failed: {}\n", crate::members::REMOVED).as_bytes());
        assert!(!supervisor.children[0].is_removed);
        supervisor.on_bytes(CONN, b"REMOVED\na later line\n");
        assert!(supervisor.children[0].is_removed);
    }

    #[test]
    fn node_that_was_ready_or_crashed_is_restarted() {
        for (is_ready, event) in
            [(true, ChildEvent::Exited(4)), (false, ChildEvent::Killed(9)), (false, ChildEvent::Exited(101))]
        {
            let mut again = supervisor(is_ready);
            again.on_child(Instant::ZERO, ChildId(7), &event);
            again.on_close(CONN);
            assert_eq!(again.failure(), None, "{event:?}");
        }
    }
}
