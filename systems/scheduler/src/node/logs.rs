//! Human-readable logs. Each node keeps its own log lines. A log node (`NodeKind::Log`) also collects the lines of all other nodes.

use super::{CORE, Node, reports};
use crate::config::process::{Logger, Severity};
use crate::event_log::{EventLog, ReceivedLines};
use crate::job::JobId;
use crate::members::member::NodeKind;
use crate::message::{Cx, Message};

/// The maximum number of lines per message.
const LINES_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Logs {
    own: EventLog,
    /// The lines of all nodes. Only a log node fills this.
    all: EventLog,
    received: ReceivedLines,
}

impl Logs {
    fn add_to_all(&mut self, name: &str, line: &str) {
        let number = self.all.next_number() + 1;
        self.all.add(&format!("<Log {number}, Container {name}: {line}>"));
    }
}

impl Node {
    pub(super) fn log(&mut self, line: &str) {
        self.add_line(Severity::Info, line);
    }

    pub(super) fn warn(&mut self, line: &str) {
        self.add_line(Severity::Warning, line);
    }

    /// Logs a step of the protocol between the leader and a worker.
    pub(super) fn trace(&mut self, line: &str) {
        self.add_line(Severity::Debug, line);
    }

    /// Prints the notices of the last entry. Only the leader does, so that neither a follower nor a replay of the log repeats a line.
    pub(super) fn print_notices(&self) {
        let with_progress = matches!(self.config.process.logger, Logger::Plain(_));
        let notices = self.store.notices.iter().filter(|_| self.is_leader());
        for (severity, line) in
            notices.filter_map(|notice| reports::describe(notice, &self.store, with_progress))
        {
            self.print(severity, &line);
        }
    }

    fn print(&self, severity: Severity, line: &str) {
        match self.config.process.logger {
            Logger::Plain(print) => print(severity, line),
            Logger::Cluster(print) => print(&format!("{},{line}", self.me.name)),
        }
    }

    fn add_line(&mut self, severity: Severity, line: &str) {
        let line = self.logs.own.add(line).to_owned();
        match self.config.process.logger {
            Logger::Plain(print) => print(severity, &format!("{}: {line}", self.me.name)),
            Logger::Cluster(_) => self.print(severity, &line),
        }
        self.is_changed = true;
        if self.me.kind == NodeKind::Log {
            self.logs.add_to_all(&self.me.name, &line);
        }
    }

    pub(crate) fn log_result_sent(&mut self, id: JobId, port: u16) {
        self.trace(&format!("Sent result: {id} for client to port: {port}"));
    }

    /// Returns the log that this node shows to users.
    pub(crate) fn shown_log(&self) -> &EventLog {
        match self.me.kind {
            NodeKind::Server => &self.logs.own,
            NodeKind::Log => &self.logs.all,
        }
    }

    pub(super) fn on_log_lines(&mut self, from: u16, boot_id: u64, first: u64, lines: &[&str]) {
        if self.me.kind != NodeKind::Log {
            return;
        }
        let known = self.logs.received.receive(from, boot_id, first, lines.len());
        for line in &lines[known..] {
            self.logs.add_to_all(&self.members.name(from), line);
        }
        self.is_changed = true;
    }

    /// Sends new lines to the log nodes.
    pub(super) fn send_log_lines(&mut self, cx: &mut impl Cx) {
        if self.is_stopped || self.me.kind == NodeKind::Log {
            return;
        }
        for member in self.members.iter().filter(|member| member.kind == NodeKind::Log) {
            let peer = self.peers.get_mut(&member.node.0).filter(|peer| peer.is_connected);
            let Some(peer) = peer else { continue };
            while peer.next_log_line < self.logs.own.next_number() {
                let (first, lines) = self.logs.own.lines_from(peer.next_log_line, LINES_MAX);
                peer.next_log_line = first + lines.len() as u64;
                cx.send_to_node(member.node, CORE, Message::LogLines { boot_id: self.boot_id, first, lines });
            }
        }
    }
}
