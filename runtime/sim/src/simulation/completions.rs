//! The step of a core's turn that corresponds to handling io_uring completions in the reactor. It first delivers the events that do not
//! belong to a connection, such as child and disk events and requests to reload or shut down. It then visits the active connections in
//! random order and delivers their open, writable, input and close events. Each connection is served once per turn, and any remaining work
//! waits for the next turn.

use super::Simulation;
use crate::context::{CoreReport, Ends};
use crate::direct_socket::DirectSocket;
use crate::net::Owner;
use machine::direct_io::ReadMode;
use machine::id::Key;
use machine::task_sockets::SocketEvent;
use machine::{
    Blob, ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, Input, NodeId, Opened, PipeKind, READ_SLACK,
    Service, StorageEvent,
};
use std::sync::Arc;

/// The maximum number of bytes that a connection reads in one turn.
const RECEIVE_MAX: u64 = 64 * 1024;

impl<S: Service> Simulation<S> {
    pub(super) fn completions(&mut self, node: NodeId, core: CoreId) {
        while let Some(report) = self.core_mut(node, core).context.reports.pop_front() {
            self.deliver_report(node, core, report);
        }
        let mut active = core::mem::take(&mut self.core_mut(node, core).context.active);
        while !active.is_empty() {
            let next = self.rngs.schedule.below(active.len() as u64) as usize;
            let conn = active.swap_remove(next);
            self.serve(node, core, conn);
        }
    }

    fn deliver_report(&mut self, node: NodeId, core: CoreId, report: CoreReport) {
        match report {
            CoreReport::Child(child, event, pipes) => {
                self.deliver_child_event((node, core), child, event, pipes)
            }
            CoreReport::Stored(event) => {
                let is_strict = self.setup.checks.is_strict;
                let log = &mut self.core_mut(node, core).context.log;
                let (name, upto) = match event {
                    StorageEvent::LogDurable(upto) => {
                        log.known_full = false;
                        ("on_stored logged", upto.0)
                    }
                    StorageEvent::SnapshotCommitted(upto) => ("on_stored saved", upto.0),
                    StorageEvent::SnapshotAborted => ("on_stored unsaved", 0),
                    StorageEvent::DiskFull => {
                        log.known_full = is_strict;
                        ("on_stored full", 0)
                    }
                    StorageEvent::DiskFailed => ("on_stored failed", 0),
                };
                self.call(node, core, name, (upto, 0), |shard, out| shard.on_storage(event, out));
            }
            CoreReport::Listening(listener, event) => {
                let ids = (u64::from(listener.0), 0);
                self.call(node, core, "on_listen", ids, |shard, out| shard.on_listen(listener, event, out));
            }
            CoreReport::Socket(event) => {
                self.call(node, core, "on_listen task", (0, 0), |shard, out| {
                    shard.on_socket_event(event, out)
                });
            }
            CoreReport::Accepted(conn) => {
                if let Some(found) = self.core_mut(node, core).context.conn(conn) {
                    found.is_in_backlog = false;
                    self.serve(node, core, conn);
                }
            }
            CoreReport::TerminationSignal => {
                self.call(node, core, "on_order signal", (0, 0), |shard, out| {
                    shard.on_termination_signal(out)
                });
            }
            CoreReport::Drain(by) => {
                let backlogs = self.core_mut(node, core).context.backlogs.values_mut();
                let waiting: Vec<_> = backlogs.flat_map(|backlog| backlog.conns.drain(..)).collect();
                for conn in waiting {
                    self.deliver_report(node, core, CoreReport::Accepted(conn));
                }
                self.call(node, core, "on_order drain", (0, 0), |shard, out| shard.on_shutdown(by, out));
            }
            CoreReport::BlobStore(event) => {
                self.call(node, core, "on_stored blob", (0, 0), |shard, out| shard.on_blob_store(event, out));
            }
            CoreReport::WorkDone(ticket, result) => {
                let ids = (ticket.0, result.bytes() as u64);
                self.call(node, core, "on_gathered work", ids, |shard, out| {
                    shard.on_work_done(ticket, result, out)
                });
            }
            CoreReport::File(ticket, reply) => {
                let ids = (ticket.0, reply.is_ok().into());
                self.call(node, core, "on_stored file", ids, |shard, out| {
                    shard.on_file_reply(ticket, reply, out)
                });
            }
            CoreReport::Udp(id, event) => {
                self.call(node, core, "on_bytes udp", (id.0, 0), |shard, out| {
                    shard.on_udp_event(id, event, out)
                });
            }
            CoreReport::Reload { .. } => self.deliver_reload(node, core),
            CoreReport::Gathered(ticket, gauges) => {
                let ids = (ticket.0, 0);
                self.call(node, core, "on_gathered", ids, |shard, out| {
                    shard.on_metrics(ticket, &gauges, out)
                });
            }
            CoreReport::Resolved(ticket, found) => {
                let ids = (ticket.0, found.as_ref().map_or(0, |all| all.len() as u64));
                self.call(node, core, "on_gathered addresses", ids, |shard, out| {
                    shard.on_resolved(ticket, found, out);
                });
            }
        }
    }

    fn deliver_reload(&mut self, node: NodeId, core: CoreId) {
        self.note(Some((node, core)), "on_order reload", 0, 0);
        let now = self.now_on(node);
        let found = &mut self.nodes[usize::from(node.0)].cores[core.index()];
        found.context.begin(now);
        found.shard.on_reload(&self.setup.config, &mut found.context);
        self.call(node, core, "on_order after reload", (0, 0), |_, _| ());
    }

    /// Delivers a child event. After a start event, the child's pipes open immediately.
    fn deliver_child_event(
        &mut self,
        (node, core): (NodeId, CoreId),
        child: ChildId,
        event: ChildEvent,
        pipes: Vec<(PipeKind, Key)>,
    ) {
        let (name, detail) = match &event {
            ChildEvent::Started { pid } => ("on_child started", u64::from(*pid)),
            ChildEvent::Unstarted(_) => ("on_child unstarted", 0),
            ChildEvent::Stopped(_) => ("on_child stopped", 0),
            ChildEvent::Exited(status) => ("on_child exited", *status as u64),
            ChildEvent::Killed(signal) => ("on_child killed", *signal as u64),
        };
        self.call(node, core, name, (child.0, detail), |shard, out| shard.on_child(child, event, out));
        for (kind, wire) in pipes {
            let conn = self.open_pipe((node, core), child, kind, wire);
            self.serve(node, core, conn);
        }
    }

    /// Delivers all pending events of one connection.
    fn serve(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let ids = (conn.0.to_bits(), 0);
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        found.active = false;
        if found.is_in_transfer || found.is_in_backlog {
            return;
        }
        if let Some(how) = found.how.take() {
            found.open = true;
            let name = match how {
                Opened::Accepted { .. } => "on_open accepted",
                Opened::Dialled => "on_open dialled",
                Opened::Pipe(..) => "on_open pipe",
            };
            self.prepare_direct_calls(node, core, conn);
            self.call(node, core, name, ids, |shard, out| shard.on_open(conn, how, out));
            if let Some(found) =
                self.core_mut(node, core).context.conn(conn).filter(|found| !found.is_task_stream)
            {
                found.direct = None;
            }
        }
        if let Some(found) = self.core_mut(node, core).context.conn(conn)
            && core::mem::take(&mut found.room_due)
            && found.gone.is_none()
        {
            self.call(node, core, "on_room", ids, |shard, out| shard.on_writable(conn, out));
        }
        if self
            .core_mut(node, core)
            .context
            .conn(conn)
            .is_some_and(|found| core::mem::take(&mut found.flush_due))
        {
            self.call(node, core, "on_room flushed", ids, |shard, out| {
                shard.on_socket_event(SocketEvent::Flushed(vec![conn]), out)
            });
        }
        self.serve_direct_input(node, core, conn);
        self.serve_reset(node, core, conn);
        self.serve_bytes(node, core, conn);
        self.serve_read_closed(node, core, conn);
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        if let Some(why) = found.gone.filter(|_| !found.is_in_transfer) {
            let ends = found.ends;
            self.core_mut(node, core).context.last_closed = Some((conn, found.os_error));
            self.core_mut(node, core).context.conns.remove(conn.0);
            if let Some(ends) = ends {
                self.abort_end(ends.wire, ends.side, DisconnectReason::Reset);
            }
            self.call(node, core, close_step_name(why), ids, |shard, out| shard.on_close(conn, why, out));
        }
    }

    /// Creates the socket that a task gets if it adopts a plain TCP connection in `on_open`.
    fn prepare_direct_calls(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let context = &mut self.nodes[usize::from(node.0)].cores[core.index()].context;
        let seed = context.seed.derive("socket", conn.to_bits());
        let Some(found) = context.conn(conn) else { return };
        if let (Some(ends), Some(_), None) = (found.ends, found.addresses, &found.tls_session)
            && let Some(wire) = self.wires.get(ends.wire)
        {
            let direct = DirectSocket::new(seed.stream("cuts"), wire.room(ends.side));
            if found.is_reset() {
                direct.reset(found.os_error);
            }
            found.direct = Some(Arc::new(direct));
        }
    }

    /// Shows new input to a task that reads its own socket, and reports `Readable` if the task waits for that.
    fn serve_direct_input(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let context = &mut self.nodes[usize::from(node.0)].cores[core.index()].context;
        let Some(direct) = context.conn(conn).and_then(|found| found.direct.clone()) else { return };
        direct.set_cut_per_mille(if self.faults_stopped { 0 } else { self.setup.faults.cut });
        let is_backlogged = context.is_backlogged();
        let Some(found) = context.conn(conn).filter(|found| found.gone.is_none()) else { return };
        let Some((wire, side)) = found.ends.and_then(|ends| Some((self.wires.get(ends.wire)?, ends.side)))
        else {
            return;
        };
        let flow = &wire.flows[1 - side];
        // The runtime first delivers what it has already received.
        let is_due =
            wire.is_readable(side, found.mark) && !is_backlogged && !found.just_paused && found.slack == 0;
        match found.read_mode {
            ReadMode::Task => direct.offer_input(flow),
            ReadMode::WaitingTask if is_due => {
                found.read_mode = ReadMode::Task;
                direct.offer_input(flow);
                self.call(node, core, "on_bytes readable", (conn.to_bits(), 0), |shard, out| {
                    shard.on_socket_event(SocketEvent::Readable(conn), out)
                });
            }
            ReadMode::WaitingTask if (1..found.mark).contains(&flow.arrived.len()) => {
                self.counts.count("input waited below a mark");
            }
            ReadMode::WaitingTask | ReadMode::Runtime => {}
        }
    }

    fn serve_bytes(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let backlogged = self.core_mut(node, core).context.is_backlogged();
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let (Some(ends), true, None) = (found.ends, found.open && !found.is_in_transfer, found.gone) else {
            return;
        };
        if core::mem::take(&mut found.just_paused) {
            self.draw_slack(node, core, conn, ends);
        }
        if backlogged {
            self.counts.count("sockets waited for lanes");
            self.core_mut(node, core).context.activate(conn);
            return;
        }
        let taken = self.read_input(node, core, conn, ends);
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let again = !found.paused && core::mem::take(&mut found.again);
        if (taken > 0 || again) && !found.kept.is_empty() && found.kept.len() >= found.need {
            self.deliver_input(node, core, conn);
        }
        self.core_mut(node, core).context.recount(conn, taken > 0);
        let context = &mut self.nodes[usize::from(node.0)].cores[core.index()].context;
        let (Some(found), Some(wire)) = (context.conn(conn), self.wires.get(ends.wire)) else { return };
        let flow = &wire.flows[1 - ends.side];
        let may_read = found.is_reading() || found.slack > 0 || found.just_paused;
        if (may_read && !flow.arrived.is_empty())
            || (found.read_mode == ReadMode::WaitingTask && wire.is_readable(ends.side, found.mark))
        {
            context.activate(conn);
        }
    }

    /// Chooses the number of bytes that are still delivered although the service has paused the connection, or a task has taken it over.
    fn draw_slack(&mut self, node: NodeId, core: CoreId, conn: ConnId, ends: Ends) {
        let has_slack = self.inject_fault(self.setup.faults.slack, "fault: slack after a pause");
        let arrived = self.wires.get(ends.wire).map_or(0, |wire| wire.flows[1 - ends.side].arrived.len());
        let most = READ_SLACK.min(self.core_mut(node, core).context.receive_max());
        let slack = if has_slack { self.rngs.faults.between(0, arrived.min(most) as u64) } else { 0 };
        if let Some(found) = self.core_mut(node, core).context.conn(conn) {
            found.slack = slack as usize;
        }
    }

    /// Moves arrived bytes into the connection's input buffer and returns their number.
    fn read_input(&mut self, node: NodeId, core: CoreId, conn: ConnId, ends: Ends) -> usize {
        let limit = if self.inject_fault(self.setup.faults.cut, "fault: short read") {
            self.rngs.faults.between(1, 9)
        } else {
            RECEIVE_MAX.min(self.core_mut(node, core).context.receive_max() as u64)
        };
        let now = self.now_on(node).at;
        let found = &mut self.nodes[usize::from(node.0)].cores[core.index()];
        let Some(conn) = found.context.conn(conn) else { return 0 };
        let limit = if conn.is_reading() { limit as usize } else { conn.slack.min(limit as usize) };
        let Some(wire) = self.wires.get_mut(ends.wire) else { return 0 };
        let before = conn.kept.len();
        let taken = wire.flows[1 - ends.side].take(limit, &mut conn.kept);
        if taken > 0 {
            conn.received_at = now;
            if !conn.is_reading() {
                conn.slack -= taken;
            }
            self.trace.bytes(&conn.kept[before..]);
            self.pump(ends.wire, 1 - ends.side);
            if let Some(Owner::Child(_, child, _)) =
                self.wires.get(ends.wire).map(|wire| wire.ends[1 - ends.side])
            {
                self.act(node, child, |process, stage| process.on_room(stage));
            }
        }
        taken
    }

    /// Passes the buffered input to the service.
    fn deliver_input(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let hold = self.inject_fault(self.setup.faults.hold, "fault: held input");
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let kept = Blob::from(core::mem::take(&mut found.kept));
        let (need, received_at, sent_at) =
            (core::mem::take(&mut found.need), found.received_at, found.sent_at);
        let held = need >= machine::blob::BLOB_MIN || (need > 0 && hold);
        let ids = (conn.0.to_bits(), kept.len() as u64);
        // Sometimes deliver only the bytes that the service requested with `Input::require`, and the rest in a separate call.
        let split = if held && self.rngs.faults.below(2) == 0 { need } else { kept.len() };
        let (mut rest, need) = if held {
            let blob = Blob::from(kept[..split].to_vec());
            let mut input = Input::held(&blob, received_at, sent_at);
            self.call(node, core, "on_bytes held", ids, |shard, out| shard.on_bytes(conn, &mut input, out));
            let (used, need) = input.outcome();
            (blob[used..].to_vec(), need)
        } else {
            let mut input = Input::reusable(&kept, received_at, sent_at);
            self.call(node, core, "on_bytes", ids, |shard, out| shard.on_bytes(conn, &mut input, out));
            let (used, need) = input.outcome();
            (kept[used..].to_vec(), need)
        };
        rest.extend_from_slice(&kept[split..]);
        let limit = self.setup.limits.input_max;
        let context = &mut self.core_mut(node, core).context;
        let Some(found) = context.conn(conn) else { return };
        let unused = rest.len();
        found.kept = rest;
        found.need = need;
        if split < kept.len() {
            found.again = true;
            context.activate(conn);
        }
        if unused > limit && need < machine::blob::BLOB_MIN {
            context.ends(conn, DisconnectReason::BufferLimit);
        }
    }

    fn serve_read_closed(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let Some(found) = self.core_mut(node, core).context.conn(conn) else { return };
        let (Some(ends), true, None) = (found.ends, found.open && !found.is_in_transfer, found.gone) else {
            return;
        };
        // The end of the input is reported only after all input has been delivered.
        if (found.again && !found.paused) || found.read_mode != ReadMode::Runtime {
            return;
        }
        let is_reported = found.read_closed_reported;
        let Some(wire) = self.wires.get(ends.wire) else { return };
        let flow = &wire.flows[1 - ends.side];
        if !flow.fin_arrived || !flow.arrived.is_empty() {
            return;
        }
        if !is_reported {
            if let Some(found) = self.core_mut(node, core).context.conn(conn) {
                found.read_closed_reported = true;
            }
            let ids = (conn.0.to_bits(), 0);
            self.call(node, core, "on_end half", ids, |shard, out| shard.on_read_closed(conn, out));
        }
        self.remove_if_closed(ends.wire);
    }
}

fn close_step_name(why: DisconnectReason) -> &'static str {
    match why {
        DisconnectReason::Closed => "on_end closed",
        DisconnectReason::Reset => "on_end reset",
        DisconnectReason::Refused => "on_end refused",
        DisconnectReason::Unreachable => "on_end unreachable",
        DisconnectReason::TimedOut => "on_end timed out",
        DisconnectReason::BufferLimit => "on_end overfull",
        DisconnectReason::Untrusted => "on_end untrusted",
        DisconnectReason::Exhausted => "on_end exhausted",
        DisconnectReason::Broken => "on_end broken",
    }
}
