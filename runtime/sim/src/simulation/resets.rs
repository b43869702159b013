//! Connections that break: by a reset, because a process or a machine ends, or because the peer stays silent.
//!
//! A connection stays open after a reset if the service has called `Context::keep_input_after_reset`. As in the reactor, the reset then
//! counts as the end of the input, and all output is discarded.

use super::Simulation;
use super::events::Event;
use crate::context::{Ends, ResetState};
use crate::net::Owner;
use core::sync::atomic::Ordering;
use core::time::Duration;
use machine::id::Key;
use machine::task_sockets::SocketEvent;
use machine::{ConnId, CoreId, DisconnectReason, Instant, NodeId, Service, errno};

/// The shortest idle time of keep-alive.
const FIRST_SILENCE_CHECK: Duration = Duration::from_secs(1);
/// Linux gives up on unacknowledged data after this time, with the default of `tcp_retries2`.
const RETRANSMISSIONS_MAX: Duration = Duration::from_secs(925);

impl<S: Service> Simulation<S> {
    fn tolerates_resets(&mut self, owner: Owner) -> bool {
        let Owner::Service(node, core, conn) = owner else { return false };
        self.core_mut(node, core)
            .context
            .conn(conn)
            .is_some_and(|found| found.reset != ResetState::Fatal && found.gone.is_none())
    }

    pub(super) fn remove_and_reset(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        if let Some(ends) = self.core_mut(node, core).context.remove(conn).and_then(|found| found.ends) {
            self.abort_end(ends.wire, ends.side, DisconnectReason::Reset);
        }
    }

    /// Injects the `reset` fault. It ends the sender's connection at once, unless the sender tolerates resets. Then it comes from the peer.
    pub(super) fn inject_reset(&mut self, Ends { wire, side }: Ends) {
        let Some(owners) = self.wires.get(wire).map(|found| found.ends) else { return };
        let side = if self.tolerates_resets(owners[side]) { 1 - side } else { side };
        self.report_disconnect(owners[side], DisconnectReason::Reset);
        self.abort_end(wire, side, DisconnectReason::Reset);
    }

    /// Handles a reset that has arrived at `ends`. Returns false if the caller must end the connection.
    pub(super) fn survive_reset(&mut self, owner: Owner, ends: Ends) -> bool {
        let (Owner::Service(node, core, conn), true) = (owner, self.tolerates_resets(owner)) else {
            return false;
        };
        let wire = self.wires.get_mut(ends.wire).expect("the reset has arrived on it");
        let follows_fin = core::mem::replace(&mut wire.flows[1 - ends.side].fin_arrived, true);
        let context = &mut self.core_mut(node, core).context;
        if let Some(found) = context.conn(conn).filter(|found| !found.is_reset()) {
            found.reset = ResetState::Received;
            found.os_error = Some(if follows_fin { errno::EPIPE.0 } else { errno::ECONNRESET.0 });
            found.direct.iter().for_each(|direct| direct.reset(found.os_error));
        }
        context.dirty.push(conn);
        context.activate(conn);
        self.wake_soon(node, core);
        true
    }

    pub(super) fn serve_reset(&mut self, node: NodeId, core: CoreId, conn: ConnId) {
        if let Some(found) = self.core_mut(node, core).context.conn(conn)
            && found.reset == ResetState::Received
            && found.gone.is_none()
            && !found.is_in_transfer
        {
            found.reset = ResetState::Reported;
            let is_task_stream = found.is_task_stream;
            self.call(node, core, "on_end reset", (conn.to_bits(), 0), |shard, out| {
                if is_task_stream {
                    shard.on_socket_event(SocketEvent::Reset(conn), out)
                } else {
                    shard.on_reset(conn, out)
                }
            });
        }
    }

    /// Completes a `close_write` after a reset. There is no peer left to receive the FIN.
    pub(super) fn finish_after_reset(&mut self, ends: Ends) {
        let Some(wire) = self.wires.get_mut(ends.wire) else { return };
        wire.flows[ends.side].arrived.clear();
        wire.flows[ends.side].fin_arrived = true;
        self.remove_if_closed(ends.wire);
    }

    pub(super) fn drop_wires(&mut self, node: NodeId, power: bool) {
        for key in self.wires.keys() {
            let Some(wire) = self.wires.get(key) else { continue };
            let ours = wire.ends.map(|owner| owner.node() == Some(node));
            if ours == [true; 2] {
                self.wires.remove(key);
            } else if let Some(side) = ours.iter().position(|is_ours| *is_ours) {
                self.leave(key, side, power);
            }
        }
    }

    /// Closes a connection end that belonged to a node that has gone down. The peer learns nothing if the machine has lost power.
    fn leave(&mut self, key: Key, side: usize, power: bool) {
        let ends_normally = !power && self.ends_normally(key, side);
        let Some(wire) = self.wires.get_mut(key) else { return };
        let is_over =
            matches!(wire.ends[side], Owner::Lingering(..)) && wire.flows[side].progress(0).is_delivered;
        match (power, is_over) {
            (false, true) => wire.ends[side] = Owner::Closed,
            (false, false) if ends_normally => {
                wire.ends[side] = Owner::Closed;
                wire.flows[side].fin_wanted = true;
                self.pump(key, side);
                self.remove_if_closed(key);
            }
            (false, false) => self.abort_end(key, side, DisconnectReason::Reset),
            (true, _) if wire.nodes.is_some() => {
                wire.ends[side] = Owner::Closed;
                wire.is_abandoned = true;
                self.has_abandoned_wire = true;
                wire.flows[side].waiting.clear();
                wire.flows[side].fin_sent = true;
                wire.flows[1 - side].arrived.clear();
                self.pump(key, 1 - side);
            }
            (true, _) => self.abort_end(key, side, DisconnectReason::TimedOut),
        }
    }

    /// Returns whether Linux would send the remaining output and a FIN when the process at this end dies. It resets the connection instead
    /// if input is unread, or if the process has not accepted it.
    fn ends_normally(&mut self, key: Key, side: usize) -> bool {
        let varies_order = self.setup.checks.varies_order;
        let wire = self.wires.get(key).filter(|wire| wire.flows[1 - side].arrived.is_empty());
        let Some((node, core, conn)) = wire.and_then(|wire| wire.ends[side].connection()) else {
            return false;
        };
        self.core_mut(node, core).context.sender(conn).is_some_and(|found| {
            (found.is_task_stream || varies_order)
                && !found.is_in_backlog
                && !found.is_reset()
                && !found.borrowed.has_files()
        })
    }

    /// Fails a task's write to a Unix socket whose peer has closed it. Unlike with TCP, even the first such write fails.
    pub(super) fn refuse_unix_write(&mut self, owner: Owner, ends: Ends) -> bool {
        let is_closed = self.wires.get(ends.wire).is_some_and(|wire| {
            wire.ends[1 - ends.side] == Owner::Closed && wire.flows[1 - ends.side].fin_arrived
        });
        is_closed && self.survive_reset(owner, ends)
    }

    /// Begins to watch the streams of tasks between the matching nodes, whose peers are about to fall silent.
    pub(super) fn watch_for_silence(&mut self, matches: impl Fn([NodeId; 2]) -> bool) {
        for key in self.wires.keys() {
            let Some(wire) = self.wires.get(key).filter(|wire| wire.nodes.is_some_and(&matches)) else {
                continue;
            };
            if wire.is_abandoned || self.is_cut_off(key, 0) || self.is_cut_off(key, 1) {
                continue;
            }
            self.wires.get_mut(key).expect("it was just found").silent_since = self.time;
            for side in [0, 1] {
                if self.keepalive(key, side).is_some() {
                    self.schedule_event(
                        self.time + FIRST_SILENCE_CHECK,
                        Event::CheckSilence(key, side, self.time),
                    );
                }
            }
        }
    }

    /// Ends a task's stream when Linux would give up on its probes or its retransmissions.
    pub(super) fn check_silence(&mut self, key: Key, side: usize, since: Instant) {
        let is_cut_off = self.is_cut_off(key, 0) || self.is_cut_off(key, 1);
        let Some(idle) = self.keepalive(key, side) else { return };
        let wire = self.wires.get(key).expect("it has a stream");
        if wire.silent_since != since || !(is_cut_off || wire.is_abandoned) {
            return;
        }
        let silence = self.time.since(since);
        // A machine that has restarted answers the first probe with a reset.
        let (probing, why) =
            if is_cut_off { (2 * idle, DisconnectReason::TimedOut) } else { (idle, DisconnectReason::Reset) };
        let limit = if wire.flows[side].in_flight_bytes > 0 {
            Some(RETRANSMISSIONS_MAX)
        } else {
            (!idle.is_zero()).then_some(probing)
        };
        if limit.is_some_and(|limit| silence >= limit) {
            self.report_disconnect(wire.ends[side], why);
            return self.abort_end(key, side, DisconnectReason::Reset);
        }
        // The task may still write or turn on keep-alive. The checks become rarer, so that a test which waits forever reaches its timeout.
        let next = limit.map_or(2 * silence, |limit| limit.min(2 * silence));
        self.schedule_event(since + next, Event::CheckSilence(key, side, since));
    }

    /// Returns the idle time before keep-alive probes, which is zero without them, if this end is a task's stream.
    fn keepalive(&mut self, key: Key, side: usize) -> Option<Duration> {
        let Owner::Service(node, core, conn) = self.wires.get(key)?.ends[side] else { return None };
        let seconds =
            self.core_mut(node, core).context.conn(conn)?.keepalive_seconds.as_ref()?.load(Ordering::Relaxed);
        Some(Duration::from_secs(seconds.into()))
    }
}
