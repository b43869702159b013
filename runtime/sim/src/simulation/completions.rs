//! Completions of a turn: what children, disk and operator did, then each connection's opens, room, bytes and
//! ends, connections in an order drawn by chance. A connection is served once a turn; what is left of it waits.

use super::Simulation;
use crate::context::{CoreReport, Ends};
use crate::net::Holder;
use machine::id::Key;
use machine::{
    Blob, ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, Input, NodeId, Opened, PipeKind, READ_SLACK,
    Service, StorageEvent,
};

/// The most bytes a connection is served in one turn.
const RECEIVE_MAX: u64 = 64 * 1024;

impl<S: Service> Simulation<S> {
    pub(super) fn completions(&mut self, node: NodeId, core: CoreId) {
        while let Some(told) = self.core_mut(node, core).desk.told.pop_front() {
            self.tell(node, core, told);
        }
        let mut active = core::mem::take(&mut self.core_mut(node, core).desk.active);
        while !active.is_empty() {
            let next = self.chance.schedule.below(active.len() as u64) as usize;
            let conn = active.swap_remove(next);
            self.serve(node, core, conn);
        }
    }

    fn tell(&mut self, node: NodeId, core: CoreId, told: CoreReport) {
        match told {
            CoreReport::Child(child, what, pipes) => self.tell_child((node, core), child, what, pipes),
            CoreReport::Stored(what) => {
                let is_strict = self.is_strict;
                let log = &mut self.core_mut(node, core).desk.log;
                let (name, upto) = match what {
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
                self.call(node, core, name, (upto, 0), |shard, out| shard.on_storage(what, out));
            }
            CoreReport::Listening(listener, what) => {
                let who = (u64::from(listener.0), 0);
                self.call(node, core, "on_listen", who, |shard, out| shard.on_listen(listener, what, out));
            }
            CoreReport::Drain(by) => {
                self.call(node, core, "on_order drain", (0, 0), |shard, out| shard.on_shutdown(by, out));
            }
            CoreReport::BlobStore(event) => {
                self.call(node, core, "on_stored blob", (0, 0), |shard, out| shard.on_blob_store(event, out));
            }
            CoreReport::Reload => self.tell_reload(node, core),
            CoreReport::Gathered(ticket, gauges) => {
                let who = (ticket.0, 0);
                self.call(node, core, "on_gathered", who, |shard, out| {
                    shard.on_metrics(ticket, &gauges, out)
                });
            }
            CoreReport::Resolved(ticket, found) => {
                let who = (ticket.0, found.as_ref().map_or(0, |all| all.len() as u64));
                self.call(node, core, "on_gathered addresses", who, |shard, out| {
                    shard.on_resolved(ticket, found, out);
                });
            }
        }
    }

    fn tell_reload(&mut self, node: NodeId, core: CoreId) {
        self.note(Some((node, core)), "on_order reload", 0, 0);
        let now = self.now_on(node);
        let found = &mut self.nodes[usize::from(node.0)].cores[core.index()];
        found.desk.begin(now);
        found.shard.on_reload(&self.setup.config, &mut found.desk);
        self.call(node, core, "on_order after reload", (0, 0), |_, _| ());
    }

    /// A child's pipes open right after it is said to run.
    fn tell_child(
        &mut self,
        (node, core): (NodeId, CoreId),
        child: ChildId,
        what: ChildEvent,
        pipes: Vec<(PipeKind, Key)>,
    ) {
        let (name, detail) = match &what {
            ChildEvent::Started { pid } => ("on_child started", u64::from(*pid)),
            ChildEvent::Unstarted(_) => ("on_child unstarted", 0),
            ChildEvent::Exited(status) => ("on_child exited", *status as u64),
            ChildEvent::Killed(signal) => ("on_child killed", *signal as u64),
        };
        self.call(node, core, name, (child.0, detail), |shard, out| shard.on_child(child, what, out));
        for (kind, wire) in pipes {
            let conn = self.open_pipe((node, core), child, kind, wire);
            self.serve(node, core, conn);
        }
    }

    /// All that is to be told of one connection now.
    fn serve(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let who = (conn.0.to_bits(), 0);
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        found.active = false;
        if let Some(how) = found.how.take() {
            found.open = true;
            let name = match how {
                Opened::Accepted { .. } => "on_open accepted",
                Opened::Dialled => "on_open dialled",
                Opened::Pipe(..) => "on_open pipe",
            };
            self.call(node, core, name, who, |shard, out| shard.on_open(conn, how, out));
        }
        if let Some(found) = self.core_mut(node, core).desk.conn(conn)
            && core::mem::take(&mut found.room_due)
            && found.gone.is_none()
        {
            self.call(node, core, "on_room", who, |shard, out| shard.on_writable(conn, out));
        }
        self.serve_bytes(node, core, conn);
        self.serve_half(node, core, conn);
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        if let Some(why) = found.gone {
            let ends = found.ends;
            self.core_mut(node, core).desk.conns.remove(conn.0);
            if let Some(ends) = ends {
                self.break_off(ends.wire, ends.side, DisconnectReason::Reset);
            }
            self.call(node, core, gone_by(why), who, |shard, out| shard.on_close(conn, why, out));
        }
    }

    fn serve_bytes(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let backlogged = self.core_mut(node, core).desk.is_backlogged();
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        let (Some(ends), true, None) = (found.ends, found.open, found.gone) else { return };
        if core::mem::take(&mut found.just_paused) {
            self.draw_slack(node, core, conn, ends);
        }
        if backlogged {
            self.counts.count("sockets waited for lanes");
            self.core_mut(node, core).desk.activate(conn);
            return;
        }
        let taken = self.take_in(node, core, conn, ends);
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        let again = !found.paused && core::mem::take(&mut found.again);
        if (taken > 0 || again) && !found.kept.is_empty() && found.kept.len() >= found.need {
            self.bring(node, core, conn);
        }
        let left =
            self.wires.get(ends.wire).is_some_and(|wire| !wire.flows[1 - ends.side].arrived.is_empty());
        if let Some(found) = self.core_mut(node, core).desk.conn(conn)
            && left
            && (!found.paused || found.slack > 0 || found.just_paused)
        {
            self.core_mut(node, core).desk.activate(conn);
        }
    }

    /// How much still comes after the pause just asked for.
    fn draw_slack(&mut self, node: NodeId, core: CoreId, conn: ConnId, ends: Ends) {
        let strikes = self.strikes(self.setup.faults.slack, "fault: slack after a pause");
        let arrived = self.wires.get(ends.wire).map_or(0, |wire| wire.flows[1 - ends.side].arrived.len());
        let slack = if strikes { self.chance.faults.between(0, arrived.min(READ_SLACK) as u64) } else { 0 };
        if let Some(found) = self.core_mut(node, core).desk.conn(conn) {
            found.slack = slack as usize;
        }
    }

    /// Moves what has arrived to what is kept; gives how many bytes.
    fn take_in(&mut self, node: NodeId, core: CoreId, conn: ConnId, ends: Ends) -> usize {
        let most = if self.strikes(self.setup.faults.cut, "fault: short read") {
            self.chance.faults.between(1, 9)
        } else {
            RECEIVE_MAX
        };
        let now = self.now_on(node).at;
        let found = &mut self.nodes[usize::from(node.0)].cores[core.index()];
        let Some(conn) = found.desk.conn(conn) else { return 0 };
        let most = if conn.paused { conn.slack.min(most as usize) } else { most as usize };
        let Some(wire) = self.wires.get_mut(ends.wire) else { return 0 };
        let before = conn.kept.len();
        let taken = wire.flows[1 - ends.side].take(most, &mut conn.kept);
        if taken > 0 {
            conn.received_at = now;
            if conn.paused {
                conn.slack -= taken;
            }
            self.trace.bytes(&conn.kept[before..]);
            self.pump(ends.wire, 1 - ends.side);
            if let Some(Holder::Child(_, child, _)) =
                self.wires.get(ends.wire).map(|wire| wire.ends[1 - ends.side])
            {
                self.act(node, child, |process, stage| process.on_room(stage));
            }
        }
        taken
    }

    /// Shows the shard what is kept.
    fn bring(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let hold = self.strikes(self.setup.faults.hold, "fault: held input");
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        let kept = core::mem::take(&mut found.kept);
        let (need, received_at, sent_at) =
            (core::mem::take(&mut found.need), found.received_at, found.sent_at);
        let held = need >= machine::blob::BLOB_MIN || (need > 0 && hold);
        let who = (conn.0.to_bits(), kept.len() as u64);
        // The rest comes by itself, behind the buffer that was waited for.
        let split = if held && self.chance.faults.below(2) == 0 { need } else { kept.len() };
        let (mut rest, need) = if held {
            let blob = Blob::from(kept[..split].to_vec());
            let mut input = Input::held(&blob, received_at, sent_at);
            self.call(node, core, "on_bytes held", who, |shard, out| shard.on_bytes(conn, &mut input, out));
            let (used, need) = input.outcome();
            (blob[used..].to_vec(), need)
        } else {
            let mut input = Input::lent(&kept, received_at, sent_at);
            self.call(node, core, "on_bytes", who, |shard, out| shard.on_bytes(conn, &mut input, out));
            let (used, need) = input.outcome();
            (kept[used..].to_vec(), need)
        };
        rest.extend_from_slice(&kept[split..]);
        let most = self.setup.limits.input_max;
        let desk = &mut self.core_mut(node, core).desk;
        let Some(found) = desk.conn(conn) else { return };
        let unused = rest.len();
        found.kept = rest;
        found.need = need;
        if split < kept.len() {
            found.again = true;
            desk.activate(conn);
        }
        if unused > most && need < machine::blob::BLOB_MIN {
            desk.ends(conn, DisconnectReason::BufferLimit);
        }
    }

    fn serve_half(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        let Some(found) = self.core_mut(node, core).desk.conn(conn) else { return };
        let (Some(ends), true, None) = (found.ends, found.open, found.gone) else { return };
        // Not before all that they said was brought.
        if found.again && !found.paused {
            return;
        }
        let told = found.half_told;
        let Some(wire) = self.wires.get(ends.wire) else { return };
        let flow = &wire.flows[1 - ends.side];
        if !flow.fin_arrived || !flow.arrived.is_empty() {
            return;
        }
        if !told {
            if let Some(found) = self.core_mut(node, core).desk.conn(conn) {
                found.half_told = true;
            }
            let who = (conn.0.to_bits(), 0);
            self.call(node, core, "on_end half", who, |shard, out| shard.on_read_closed(conn, out));
        }
        self.settle(ends.wire);
    }
}

fn gone_by(why: DisconnectReason) -> &'static str {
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
