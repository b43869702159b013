//! The connections of tasks, and the reports for which their flushes wait.
//!
//! A flush does not send anything itself. It waits for the turn's batch of sends, and is reported right after that batch, so it costs
//! neither a system call nor a turn.

use super::Connections;
use super::connection::{Connection, Owner, SendRoom, State, WriteHalf};
use super::socket::{enlarge_send_queue, set_option};
use crate::context::{CoreContext, PendingEvent, deliver};
use crate::turn::Core;
use machine::direct_io::{MARK_MAX, ReadMode, Report};
use machine::task_sockets::{Socket, SocketEvent, TaskSockets};
use machine::{Address, BufferPressure, ConnId, Event, Instant, ListenerId, Service};
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::Arc;

/// A task that writes and flushes in a loop continues this often in one turn. The other sockets and the timers are served next.
const FLUSH_ROUNDS_MAX: usize = 4;
/// A client is fast if it takes this much within one period. That is far more than the default buffers of a client that does not read.
const FAST_READER_BYTES: u32 = 4 << 20;
const FAST_READER_PERIOD_NANOS: u64 = 250_000_000;

impl<M> TaskSockets for CoreContext<M> {
    fn bind(&mut self, at: Address, is_tls: bool) -> ListenerId {
        self.start_listening_on_request(at, is_tls)
    }

    fn accept(&mut self, listener: ListenerId) {
        self.accept_on_request(listener);
    }

    fn close_listener(&mut self, listener: ListenerId) {
        self.remove_listener(listener);
    }

    fn adopt_stream(&mut self, id: ConnId) -> Arc<dyn Socket> {
        self.connections.keep_input_after_reset(id);
        let conn = self.connections.usable(id).expect("the connection has just opened");
        let (fd, socket) = conn.fd.take().expect("an open connection has a descriptor").share();
        conn.fd = Some(fd);
        socket
    }

    fn report_flush(&mut self, id: ConnId) {
        let Some(conn) = self.connections.usable(id) else { return };
        conn.awaits_flush = true;
        self.connections.reports_flushes = true;
        self.mark_dirty(id);
    }

    fn report_direct_io(&mut self, id: ConnId, read_mode: ReadMode, report: Report) {
        self.counters.bytes_in += u64::from(report.received);
        self.counters.bytes_out += u64::from(report.sent);
        self.counters.sends += u64::from(report.sends);
        let Some(conn) = self.connections.usable(id) else { return };
        if report.sent > 0 {
            conn.sent_at = Some(self.now.at);
            conn.sent_bytes += u64::from(report.sent);
            conn.follow_pressure(self.budget.pressure);
            // With a long queue, the benchmark's proxy lost a fifth of its throughput.
            if !report.is_relayed {
                conn.follow_fast_reader(self.now.at);
            }
        }
        conn.read_mode = read_mode;
        let may_mark = conn.has_waiting_reader() && self.budget.pressure == BufferPressure::Low;
        conn.set_mark(if may_mark { report.mark } else { 0 });
        if report.awaits_drain {
            conn.awaits_drain = true;
            conn.is_over_high = true;
            self.mark_dirty(id);
        }
        if report.is_full {
            self.wait_for_send_room(id);
        }
        if let Some(number) = report.error {
            self.fail_socket(id, &std::io::Error::from_raw_os_error(number.get().into()));
        }
        self.update_receive(id);
    }

    fn try_write_buffer(&mut self, id: ConnId, bytes: &mut Vec<u8>) {
        self.queue_buffer(id, bytes);
    }

    fn is_flushed(&self, id: ConnId) -> bool {
        self.connections.table.get(id.0).is_some_and(Connection::is_flushed)
    }

    fn send_and_reset(&mut self, id: ConnId) {
        self.flush_one(id, false);
        self.abort_known(id);
    }

    fn os_error(&self, id: ConnId) -> Option<i32> {
        match self.connections.last_closed {
            Some((closed, os_error)) if closed == id => os_error,
            Some(_) | None => self.connections.table.get(id.0)?.os_error,
        }
    }
}

impl Connection {
    /// A lower mark also completes a poll that is in flight, if the socket holds that much.
    pub(super) fn set_mark(&mut self, mark: u32) {
        if mark != self.mark {
            assert!(mark as usize <= MARK_MAX, "a task has reported too high a mark");
            // If a sandbox refuses the option, every byte wakes the task.
            if set_option(self.raw(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, mark.max(1) as libc::c_int).is_ok()
            {
                self.mark = mark;
            }
        }
    }

    /// Lifts the limit on unsent bytes for a fast client, so that the kernel still has output while the core is busy. Pressure on the buffer
    /// budget [restores](Self::follow_pressure) a limit.
    fn follow_fast_reader(&mut self, now: Instant) {
        let current @ (period, sent) =
            ((now.nanos() / FAST_READER_PERIOD_NANOS) as u32, self.sent_bytes as u32);
        if period != self.send_period.0 {
            self.send_period = current;
        } else if sent.wrapping_sub(self.send_period.1) >= FAST_READER_BYTES {
            self.send_period = current;
            if self.is_accepted && !self.has_short_queue {
                self.fd.iter().for_each(enlarge_send_queue);
            }
        }
    }

    /// Whether the kernel has all output. The output of a failed connection is empty too, but it has been discarded.
    fn is_flushed(&self) -> bool {
        matches!((&self.state, self.owner, self.os_error), (State::Open, Owner::Service, None))
            && self.write_half != WriteHalf::Closing
            && !self.has_sendable_output()
    }
}

impl Connections {
    pub(crate) fn is_task_stream(&self, id: ConnId) -> bool {
        self.table.get(id.0).is_some_and(Connection::is_task_stream)
    }

    /// Finds the flushes that a batch of sends may have completed.
    pub(super) fn collect_flushed(&mut self, batch: &[ConnId], pending: &mut VecDeque<PendingEvent>) {
        for &id in batch {
            let Some(conn) = self.table.get_mut(id.0).filter(|conn| conn.awaits_flush) else { continue };
            if conn.send_room != SendRoom::Full {
                self.flushed.push(id);
            } else if !replace(&mut conn.has_long_queue, true) {
                // The peer may read only after the flush has returned. The kernel must then take what the writes left in our buffer.
                conn.fd.iter().for_each(enlarge_send_queue);
                pending.push_back(PendingEvent::Socket(SocketEvent::FlushBlocked(id).into()));
            }
        }
    }
}

impl<S: Service> Core<S> {
    /// Lets the next flush pass the remaining output of tasks to the kernel, which can deliver it after the process has exited.
    pub(crate) fn leave_output_to_kernel(&mut self) {
        for id in self.cx.connections.ids() {
            let Some(conn) = self.cx.connections.table.get_mut(id.0) else { continue };
            if conn.is_task_stream() && conn.has_sendable_output() {
                conn.fd.iter().for_each(enlarge_send_queue);
                if conn.send_room == SendRoom::Full {
                    conn.send_room = SendRoom::FreeAndPolled;
                }
                self.cx.mark_dirty(id);
            }
        }
    }

    pub(crate) fn report_discarded_output(&mut self) {
        let streams = self.cx.connections.table.iter().filter(|(_, conn)| conn.is_task_stream());
        let bytes = streams.map(|(_, conn)| conn.unsent_bytes()).sum();
        if bytes > 0 {
            self.service.on_socket_event(SocketEvent::Discarded(bytes), &mut self.cx);
        }
    }

    /// Reports the completed flushes in one event, and executes the requests that result.
    #[inline(never)]
    pub(crate) fn deliver_flushed(&mut self) {
        for _ in 0..FLUSH_ROUNDS_MAX {
            let Connections { table, flushed, .. } = &mut self.cx.connections;
            flushed.retain(|id| {
                table.get_mut(id.0).is_some_and(|conn| conn.is_flushed() && take(&mut conn.awaits_flush))
            });
            if flushed.is_empty() {
                return;
            }
            let flushed = replace(flushed, Vec::with_capacity(flushed.len()));
            deliver(&mut self.service, &mut self.cx, Event::Room, |service, cx| {
                service.on_socket_event(SocketEvent::Flushed(flushed), cx);
            });
            self.flush();
        }
    }
}
