//! Spawns, runs, signals and terminates simulated child processes. Each pipe is a simulated connection (a `Wire`) between the service and
//! the process, with one direction closed from the start.

use super::Simulation;
use super::events::NodeEvent;
use crate::children::{Child, ChildScript, Fate, Process, Stage};
use crate::context::{CoreReport, Ends};
use crate::net::{Owner, Wire};
use core::time::Duration;
use machine::id::Key;
use machine::{
    ChildEvent, ChildId, ChildLease, Command, ConnId, CoreId, DisconnectReason, NodeId, Opened, PipeKind,
    Rng, Service, Signal, StopCause,
};

/// The capacity of a kernel pipe in bytes.
const PIPE: usize = 64 * 1024;

impl<S: Service> Simulation<S> {
    /// Sets the function that chooses the behaviour of each spawned command. Until this is called, every spawn fails.
    pub fn children(&mut self, script: impl FnMut(&Command, &mut Rng) -> ChildScript + 'static) {
        self.scripts = Some(Box::new(script));
    }

    /// Returns the number of running children of a node.
    #[must_use]
    pub fn children_of(&self, node: NodeId) -> usize {
        self.node(node).children.values().filter(|child| child.running).count()
    }

    pub(super) fn spawn(&mut self, node: NodeId, core: CoreId, child: ChildId, command: Command) {
        self.node_mut(node).children.insert(child, Child { core, command, ..Child::default() });
        let delay = Duration::from_nanos(self.rngs.children.between(100_000, 3_000_000));
        self.schedule_on(node, self.time + delay, NodeEvent::ChildStarts(child));
    }

    /// Creates the process for a command. Its behaviour (a `ChildScript`) is chosen when the child starts rather than when the service
    /// calls `spawn`, so that a test can call `children` after creating the simulation.
    fn script(&mut self, command: &Command) -> Result<Box<dyn Process>, Box<str>> {
        let script = match &mut self.scripts {
            Some(script) => script(command, &mut self.rngs.children),
            None => ChildScript::Unstarted("no such file or directory".into()),
        };
        if self.inject_fault(self.setup.faults.child_fails, "fault: child cannot start") {
            return Err("resource temporarily unavailable".into());
        }
        script.process()
    }

    pub(super) fn child_starts(&mut self, node: NodeId, child: ChildId) {
        let Some(of) = self.node(node).children.get(&child) else { return };
        let (core, command) = (of.core, of.command.clone());
        let script = self.script(&command);
        let found = &mut self.nodes[usize::from(node.0)];
        found.pids += 1;
        let mut pipes = Vec::new();
        let outcome = match script {
            Err(why) => {
                found.children.remove(&child);
                ChildEvent::Unstarted(why)
            }
            Ok(process) => {
                for kind in command.pipes {
                    let mut wire = Wire::new(Owner::Coming, Owner::Child(node, child, kind), PIPE);
                    // A pipe uses only one direction of the wire.
                    let unused = if kind == PipeKind::Input { 1 } else { 0 };
                    wire.flows[unused].fin_sent = true;
                    wire.flows[unused].fin_arrived = true;
                    pipes.push((kind, self.wires.insert(wire)));
                }
                let of = found.children.get_mut(&child).expect("the child was found above");
                of.process = Some(process);
                of.running = true;
                of.started = self.time;
                of.pipes.clone_from(&pipes);
                ChildEvent::Started { pid: found.pids }
            }
        };
        let runs = matches!(outcome, ChildEvent::Started { .. });
        self.core_mut(node, core).context.reports.push_back(CoreReport::Child(child, outcome, pipes));
        self.wake_soon(node, core);
        if runs {
            self.act(node, child, |process, stage| process.on_start(stage));
            self.check_child_lease(node, child);
        }
    }

    /// Sends SIGTERM to a child whose lease (see `RuntimeRequests::lease_children`) has expired, and SIGKILL after the child's grace period. The
    /// signals are sent even while the node is paused, because the real supervisor is a separate process.
    pub(super) fn check_child_lease(&mut self, node: NodeId, child: ChildId) {
        let found = &mut self.nodes[usize::from(node.0)];
        let Some(leased) = found.children.get_mut(&child) else { return };
        let Some(ChildLease { grace, extension }) = leased.command.lease else { return };
        if leased.has_lost_lease {
            return self.signal(node, child, Signal::Kill);
        }
        let until = found.cores[leased.core.index()].context.child_lease + extension;
        let mut next = found.clock.time_of(until);
        if next <= self.time {
            leased.has_lost_lease = true;
            next = found.clock.time_of(until + grace).max(self.time);
            self.signal(node, child, Signal::Terminate);
        }
        self.schedule_on(node, next, NodeEvent::ChildLease(child));
    }

    /// Opens a child's pipe as a connection, after the service has been notified that the child started.
    pub(super) fn open_pipe(
        &mut self,
        (node, core): (NodeId, CoreId),
        child: ChildId,
        kind: PipeKind,
        wire: Key,
    ) -> ConnId {
        let conn = self.add_connection(node, core, Ends { wire, side: 0 }, Opened::Pipe(child, kind));
        if let Some(of) = self.core_mut(node, core).context.conn(conn) {
            of.finish = kind != PipeKind::Input;
            of.read_closed_reported = true;
        }
        match self.wires.get_mut(wire) {
            Some(found) => found.ends[0] = Owner::Service(node, core, conn),
            // The child has already closed its end.
            None => self.core_mut(node, core).context.ends(conn, DisconnectReason::Reset),
        }
        conn
    }

    /// Delivers an event to a process and carries out the actions that it requests.
    pub(super) fn act(
        &mut self,
        node: NodeId,
        child: ChildId,
        event: impl FnOnce(&mut dyn Process, &mut Stage),
    ) {
        let time = self.time;
        let Some(found) = self.node_mut(node).children.get_mut(&child) else { return };
        if !found.running || found.stopped || found.fate != Fate::Lives {
            return;
        }
        let Some(mut process) = found.process.take() else { return };
        let (started, pipes) = (found.started, found.pipes.clone());
        let room = pipes.iter().find(|(kind, _)| *kind == PipeKind::Output).map_or(0, |(_, wire)| {
            let flow = self.wires.get(*wire).map(|wire| &wire.flows[1]);
            flow.map_or(0, |flow| PIPE.saturating_sub(flow.in_window() + flow.waiting.len()))
        });
        let mut stage = Stage::new(time.since(started), room);
        event(&mut *process, &mut stage);
        for (kind, wire) in &pipes {
            let printed = match kind {
                PipeKind::Input => continue,
                PipeKind::Output => &stage.out,
                PipeKind::Error => &stage.error,
            };
            if let Some(found) = self.wires.get_mut(*wire) {
                found.flows[1].waiting.extend(printed);
            }
            self.pump(*wire, 1);
        }
        let Some(found) = self.node_mut(node).children.get_mut(&child) else { return };
        found.process = Some(process);
        if let Some(after) = stage.wake {
            found.wakes += 1;
            let wakes = found.wakes;
            self.schedule_on(node, time + after, NodeEvent::ChildWakes(child, wakes));
        }
        if stage.fate != Fate::Lives {
            self.schedule_death(node, child, stage.fate);
        }
    }

    /// Schedules the death of a child after a short delay.
    fn schedule_death(&mut self, node: NodeId, child: ChildId, fate: Fate) {
        let Some(found) = self.node_mut(node).children.get_mut(&child) else { return };
        if found.fate == Fate::Lives {
            found.fate = fate;
            let delay = Duration::from_nanos(self.rngs.children.between(10_000, 500_000));
            self.schedule_on(node, self.time + delay, NodeEvent::ChildDies(child));
        }
    }

    pub(super) fn child_wakes(&mut self, node: NodeId, child: ChildId, number: u64) {
        match self.node_mut(node).children.get_mut(&child).filter(|found| found.wakes == number) {
            Some(found) if found.stopped => found.pending_wake = Some(number),
            Some(_) => self.act(node, child, |process, stage| process.on_wake(stage)),
            None => {}
        }
    }

    /// Delivers the bytes and the end of input that have arrived on a child's pipe.
    pub(super) fn child_receives(&mut self, node: NodeId, child: ChildId, key: Key, side: usize) {
        let Some(wire) = self.wires.get_mut(key) else { return };
        if self.nodes[usize::from(node.0)].children.get(&child).is_some_and(|found| found.stopped) {
            return;
        }
        let flow = &mut wire.flows[1 - side];
        let mut bytes = Vec::new();
        flow.take(usize::MAX, &mut bytes);
        let ended = flow.fin_arrived;
        if !bytes.is_empty() {
            self.note(None, "child receives", child.0, bytes.len() as u64);
            self.pump(key, 1 - side);
            self.act(node, child, |process, stage| process.on_input(&bytes, stage));
        }
        if ended {
            self.act(node, child, |process, stage| process.on_input_end(stage));
            self.remove_if_closed(key);
        }
    }

    pub(super) fn child_dies(&mut self, node: NodeId, child: ChildId) {
        let Some(found) = self.node_mut(node).children.remove(&child) else { return };
        let outcome = match found.fate {
            _ if found.has_lost_lease => ChildEvent::Stopped(StopCause::LeaseExpired),
            Fate::Exits(status) => ChildEvent::Exited(status),
            Fate::Killed(signal) => ChildEvent::Killed(signal),
            Fate::Lives => return,
        };
        self.core_mut(node, found.core).context.reports.push_back(CoreReport::Child(
            child,
            outcome,
            Vec::new(),
        ));
        self.wake_soon(node, found.core);
        for (kind, key) in found.pipes {
            if kind == PipeKind::Input {
                self.abort_end(key, 1, DisconnectReason::Reset);
            } else if let Some(wire) = self.wires.get_mut(key) {
                wire.flows[1].fin_wanted = true;
                self.pump(key, 1);
            }
        }
    }

    pub(super) fn signal(&mut self, node: NodeId, child: ChildId, signal: Signal) {
        let Some(found) = self.node_mut(node).children.get_mut(&child) else { return };
        match signal {
            Signal::Kill => self.schedule_death(node, child, Fate::Killed(9)),
            Signal::Stop => found.stopped = true,
            Signal::Continue => self.continue_child(node, child),
            _ if found.pending_signals.contains(&signal) => {}
            _ if found.stopped => found.pending_signals.push(signal),
            _ => self.act(node, child, |process, stage| process.on_signal(signal, stage)),
        }
    }

    /// Resumes a child, and delivers the events that it has missed while it was stopped.
    fn continue_child(&mut self, node: NodeId, child: ChildId) {
        let Some(found) = self.node_mut(node).children.get_mut(&child) else { return };
        found.stopped = false;
        let pipes = found.pipes.clone();
        let wake = found.pending_wake.take();
        for signal in core::mem::take(&mut found.pending_signals) {
            self.signal(node, child, signal);
        }
        if let Some(number) = wake {
            self.child_wakes(node, child, number);
        }
        for (_, wire) in pipes.into_iter().filter(|(kind, _)| *kind == PipeKind::Input) {
            self.child_receives(node, child, wire, 1);
        }
        self.act(node, child, |process, stage| process.on_room(stage));
    }
}
