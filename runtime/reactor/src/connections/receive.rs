//! Receiving: submitting receive requests to the kernel and delivering the input to the service.

use super::connection::{Delivery, Kind, Owner, ReadHalf, Receive, ResetState, State};
use super::input_buffer::InputBuffer;
use super::socket::disconnect_reason;
use super::tag;
use crate::context::{CoreContext, deliver};
use crate::io_uring::{Completion, Op, RECEIVE_BYTES_MAX};
use crate::tls::Status;
use crate::turn::Core;
use machine::{Blob, BufferPressure, ConnId, DisconnectReason, Event, Input, Instant, Service};
use std::io;

/// The bound of a multishot receive for a task, which reads bulk data itself. Little is then buffered for a task that has stalled.
const STREAM_RECEIVE_BYTES_MAX: u32 = 64 * 1024;

#[derive(Clone, Copy)]
pub(super) enum Arrived {
    /// The data is in one of the core's shared receive buffers, which io_uring calls provided buffers. The fields are
    /// the buffer's ID, and the offset and length of the data.
    InBuffer(u16, usize, usize),
    InOwnBuffer,
    Decrypted,
}

impl<M> CoreContext<M> {
    /// Starts or cancels the receive request, depending on whether the connection wants input.
    pub(crate) fn update_receive(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        if conn.mark > 0 && !conn.has_waiting_reader() {
            conn.set_mark(0);
        }
        let fd = conn.raw();
        let is_polled = conn.is_polled(self.budget.pressure);
        match (&conn.receive, conn.wants_input()) {
            (Receive::Nothing, true) if self.connections.last_served == Some(id) => {
                self.connections.served.push(id)
            }
            (Receive::Nothing, wants_input)
                if (wants_input && is_polled) || (!wants_input && conn.has_waiting_reader()) =>
            {
                conn.receive = Receive::Poll;
                self.ring.poll_once(fd, libc::POLLIN, tag(Op::Readable, id));
            }
            (Receive::Nothing, true) => {
                conn.receive = Receive::Anything;
                if conn.tls.is_none()
                    && let Some(mut large) = conn.input.take_incomplete()
                {
                    let missing = conn.input.required - large.len();
                    let into = large.spare_capacity_mut()[..missing].as_mut_ptr().cast();
                    // SAFETY: the slice has `missing` bytes. `Receive::Large` owns the buffer until the completion, and a connection with a
                    // request is neither released nor transferred.
                    unsafe { self.ring.receive_into(fd, into, missing, tag(Op::ReceiveLarge, id)) };
                    conn.receive = Receive::Large(large);
                } else if let Some(timestamps) = &self.connections.rx_timestamps
                    && conn.has_rx_timestamps
                {
                    // SAFETY: the template is in a box that never changes, and that is dropped after the ring.
                    unsafe { self.ring.receive_timestamped(fd, timestamps.header(), tag(Op::Receive, id)) };
                } else if self.budget.pressure == BufferPressure::Low && conn.reset != ResetState::Received {
                    let is_plain_stream = conn.is_task_stream() && conn.tls.is_none();
                    self.ring.receive(
                        fd,
                        if is_plain_stream { STREAM_RECEIVE_BYTES_MAX } else { RECEIVE_BYTES_MAX },
                        tag(Op::Receive, id),
                    );
                } else {
                    self.ring.receive_once(fd, tag(Op::Receive, id));
                }
            }
            // The multishot receive stays, unless the connection streams, or the kernel can receive a large value into the value's own
            // buffer. Encrypted input is never received in that way.
            (Receive::Anything, true)
                if !is_polled && (!conn.input.wants_direct_receive() || conn.tls.is_some()) => {}
            (Receive::Anything, _) => {
                conn.receive = Receive::Cancelled;
                self.ring.cancel(tag(Op::Receive, id));
            }
            (Receive::Poll, false) if !conn.has_waiting_reader() => {
                conn.receive = Receive::Cancelled;
                self.ring.cancel(tag(Op::Readable, id));
            }
            (Receive::Nothing, false) | (Receive::Poll | Receive::Cancelled | Receive::Large(_), _) => {}
        }
    }

    /// Returns the time at which the current input arrived. This is the kernel's receive timestamp if there is one, and
    /// otherwise the time at which the core took the completion from the ring.
    fn received_at(&self) -> Instant {
        self.connections.received_at.unwrap_or(self.now.at)
    }

    /// Fills the empty blob `plaintext`, unless the input belongs to a handshake or to a closed connection.
    fn decrypt(&mut self, id: ConnId, bytes: &mut [u8], plaintext: &mut Blob) -> Result<Status, String> {
        let Some(conn) = self.connections.usable(id) else {
            self.drop_input(id, bytes.len());
            return Ok(Status::Open);
        };
        let Some(tls) = conn.tls.as_mut().filter(|tls| tls.handshake.is_none()) else {
            self.queue_handshake_input(id, bytes);
            return Ok(Status::Handshaking);
        };
        let status = plaintext.edit_buffer(|plaintext| {
            plaintext.reserve_exact(tls.stream.buffered_bytes() + bytes.len());
            conn.output.append_with(|records| tls.stream.decrypt(bytes, plaintext, records))
        });
        tls.awaits_request &= plaintext.is_empty();
        if conn.output.waiting() > 0 {
            self.mark_dirty(id);
        }
        status
    }

    /// Runs after each receive completion. If the connection is dead, releases it. Otherwise, `must_update` replaces a request that
    /// has ended or no longer suits the connection.
    pub(super) fn after_receive(&mut self, id: ConnId, must_update: bool) {
        self.recount(id, true);
        if self.connections.table.get(id.0).is_none_or(super::Connection::is_dead) {
            self.release(id);
        } else if must_update {
            self.update_receive(id);
        }
    }
}

impl<S: Service> Core<S> {
    /// Offers the free buffers to the kernel, and submits the receives again that have ended in this turn. Those that found no buffer come
    /// first, so that a fast sender cannot keep all buffers.
    pub(crate) fn restart_receives(&mut self) {
        let connections = &mut self.cx.connections;
        self.buffers.publish(connections.starved.len());
        connections.last_served = None;
        connections.polled_bytes = 0;
        if connections.starved.is_empty() && connections.served.is_empty() {
            return;
        }
        let mut ended = std::mem::take(&mut connections.starved);
        ended.append(&mut connections.served);
        ended.drain(..).for_each(|id| self.cx.update_receive(id));
        self.cx.connections.starved = ended;
    }

    /// Handles one completion of a multishot receive into provided buffers.
    pub(crate) fn received(&mut self, id: ConnId, completion: Completion) {
        let Completion { mut result, buffer, more, .. } = completion;
        let connections = &mut self.cx.connections;
        let conn = connections.table.get_mut(id.0).expect("the caller has already looked up the connection");
        if !more {
            conn.receive = Receive::Nothing;
        }
        conn.was_starved = result == -libc::ENOBUFS;
        let must_wait = conn.was_starved && connections.last_served != Some(id);
        let mut must_update = !more && !must_wait;
        if let Some(buffer) = buffer {
            connections.last_served = Some(id);
            let mut from = 0;
            if let (true, Some(timestamps), 1..) =
                (conn.has_rx_timestamps, &connections.rx_timestamps, result)
            {
                let bytes = self.buffers.bytes(buffer, result as usize);
                let (begin, len, at) = timestamps.parse(bytes, self.cx.now);
                (from, result, connections.received_at) = (begin, len as i32, at);
            }
            if result > 0 {
                self.cx.counters.bytes_in += result as u64;
                // Input that the core reads itself can overtake the messages of other cores, and has no timestamp.
                if !S::CAUSAL_DELIVERY && !conn.has_rx_timestamps {
                    conn.streaming.count_receive(result as usize);
                    must_update |= conn.streaming.is_active;
                }
                let arrived = Arrived::InBuffer(buffer, from, result as usize);
                match conn.tls {
                    Some(_) => self.arrived_encrypted(id, arrived),
                    None => self.arrived(id, arrived),
                }
            }
            self.cx.connections.received_at = None;
            self.buffers.give_back(buffer, result.max(0) as usize);
        }
        if must_wait {
            self.cx.connections.starved.push(id);
        }
        if result == -libc::ENOBUFS {
            self.cx.counters.no_buffers += u64::from(!self.buffers.is_kept_small());
        } else if result <= 0 {
            self.received_no_bytes(id, result);
        }
        self.cx.after_receive(id, must_update);
    }

    pub(crate) fn received_large(&mut self, id: ConnId, result: i32) {
        let conn =
            self.cx.connections.table.get_mut(id.0).expect("the caller has already looked up the connection");
        let Receive::Large(mut large) = std::mem::replace(&mut conn.receive, Receive::Nothing) else {
            unreachable!("a large receive always has a buffer");
        };
        let count = usize::try_from(result).unwrap_or(0);
        let len = large.len() + count;
        assert!(len <= large.capacity(), "the kernel wrote past the end of the buffer");
        // SAFETY: the kernel initialised `count` bytes after the old length.
        unsafe { large.set_len(len) };
        // Drop the value if the connection was closed in the meantime.
        if conn.is_usable() {
            conn.input.large = Some(large);
        }
        if count > 0 {
            self.cx.counters.bytes_in += count as u64;
            self.cx.drop_input(id, count);
            self.deliver_buffered(id);
        } else {
            self.received_no_bytes(id, result);
        }
        self.cx.after_receive(id, true);
    }

    /// Handles a receive that returned no data: the peer's FIN, an interruption or an error.
    pub(super) fn received_no_bytes(&mut self, id: ConnId, result: i32) {
        let Some(conn) = self.cx.connections.table.get(id.0) else { return };
        match (-result, conn.failure) {
            // Another request takes over, and finds the input that precedes the failure.
            (libc::ECANCELED, _) if conn.wants_input() && conn.streaming.is_active => {}
            (_, Some(reason)) => self.cx.disconnect(id, reason),
            (0, None) if conn.kind == Kind::Pipe => self.cx.disconnect(id, DisconnectReason::Closed),
            (0, None) => self.read_closed(id),
            (libc::ECANCELED | libc::EINTR | libc::EAGAIN, None) => {}
            (number, None) => {
                let error = io::Error::from_raw_os_error(number);
                self.cx.connections.record_error(id, &error);
                if matches!(number, libc::ECONNRESET | libc::EPIPE) && self.cx.survive_reset(id) {
                    self.read_closed(id);
                } else {
                    self.cx.disconnect(id, disconnect_reason(&error));
                }
            }
        }
    }

    fn read_closed(&mut self, id: ConnId) {
        let Some(conn) = self.cx.connections.table.get_mut(id.0) else { return };
        if conn.read_half == ReadHalf::Open {
            conn.read_half = ReadHalf::Closed;
        }
        match conn.state {
            State::Lingering(_) => self.cx.linger(id),
            State::Open if conn.is_handshaking() => self.cx.queue_handshake_input(id, &[]),
            State::Open if self.cx.connections.preambles.contains_key(&id) => self.cx.kill(id),
            State::Open => self.report_read_closed(id),
            State::Connecting | State::Disconnected | State::Flushing(_) | State::Dead => {}
        }
    }

    /// Reports the peer's FIN to the connection's owner, once all earlier input has been delivered.
    pub(super) fn report_read_closed(&mut self, id: ConnId) {
        let Some(conn) = self.cx.connections.usable(id) else { return };
        let has_undelivered = match conn.delivery {
            Delivery::Running => false,
            Delivery::Paused => conn.input.has_undelivered_input,
            Delivery::Resuming => true,
        };
        let has_events = conn.owner != Owner::Transfer && !conn.is_opening && !conn.is_handshaking();
        if conn.read_half != ReadHalf::Closed || has_undelivered || !has_events {
            return;
        }
        // Many TLS clients close without sending the `close_notify` alert, so a FIN is an error only if it arrives in
        // the middle of a TLS record. A service that tolerates resets may still need the input before that record.
        if (conn.reset == ResetState::Fatal || conn.is_task_stream())
            && conn.tls.as_ref().is_some_and(|tls| tls.stream.buffered_bytes() > 0)
        {
            return self.cx.disconnect(id, DisconnectReason::Reset);
        }
        conn.read_half = ReadHalf::Reported;
        match conn.owner {
            Owner::Service => {
                self.service.on_read_closed(id, &mut self.cx);
                self.cx.disconnect_if_both_closed(id);
                // The connection is no longer read, so poll it to detect a client that disappears while it waits for
                // its response.
                self.cx.poll_hangup(id);
            }
            Owner::Cluster => self.cx.link_ended(id, DisconnectReason::Closed),
            Owner::Listener | Owner::Transfer => unreachable!("these owners get no events"),
        }
    }

    /// Handles new input on a TLS connection.
    pub(super) fn arrived_encrypted(&mut self, id: ConnId, arrived: Arrived) {
        let mut decrypt = |bytes: &mut [u8]| self.cx.decrypt(id, bytes, &mut self.decrypted);
        let status = match arrived {
            Arrived::InBuffer(buffer, from, len) => {
                decrypt(&mut self.buffers.bytes_mut(buffer, from + len)[from..])
            }
            Arrived::InOwnBuffer => self.own_buffer.edit_buffer(|bytes| decrypt(bytes)),
            Arrived::Decrypted => unreachable!("input is decrypted once"),
        };
        if !self.decrypted.is_empty() {
            self.arrived(id, Arrived::Decrypted);
            self.decrypted.recycle();
        }
        match status {
            Ok(Status::Open | Status::Handshaking) => {}
            Ok(Status::PeerClosed) => {
                self.read_closed(id);
                self.cx.update_receive(id);
            }
            Err(why) => self.cx.fail_tls(id, why),
        }
    }

    /// Handles new input. It is delivered without copying if no earlier input is buffered.
    pub(super) fn arrived(&mut self, id: ConnId, arrived: Arrived) {
        let at = self.cx.received_at();
        let mut input = match arrived {
            Arrived::InBuffer(buffer, from, len) => {
                Input::lent(&self.buffers.bytes(buffer, from + len)[from..], at, None)
            }
            Arrived::InOwnBuffer => Input::reusable(&self.own_buffer, at, None),
            Arrived::Decrypted => Input::reusable(&self.decrypted, at, None),
        };
        let bytes = input.bytes();
        let Some(conn) = self.cx.connections.usable(id) else { return self.cx.drop_input(id, bytes.len()) };
        if conn.owner == Owner::Cluster || conn.holds_input() || !conn.input.is_empty() {
            conn.input.keep(bytes);
            if conn.input.rest.len() > self.cx.limits.input_max {
                return self.cx.disconnect(id, DisconnectReason::BufferLimit);
            }
            if conn.owner == Owner::Listener {
                return self.cx.read_preamble(id);
            }
            if conn.input.large.is_some() {
                self.cx.update_receive(id);
            }
            return self.deliver_buffered(id);
        }
        if S::COALESCE_WAKEUPS {
            self.coalescing.on_input(self.cx.now.at, conn.sent_at);
        }
        input.sent_at = conn.sent_at;
        let (consumed, required) = deliver_input(&mut self.service, &mut self.cx, id, input);
        if let Some(conn) = self.cx.connections.usable(id) {
            conn.input.require(required, &bytes[consumed..]);
            if conn.input.large.is_some() {
                self.cx.update_receive(id);
            }
        }
    }

    /// Delivers the buffered input if there is as much as the service requires.
    pub(super) fn deliver_buffered(&mut self, id: ConnId) {
        let Some(conn) = self.cx.connections.usable(id) else { return };
        if conn.holds_input() || !conn.input.is_enough() {
            return;
        }
        if conn.owner == Owner::Cluster {
            let input = std::mem::take(&mut conn.input.rest);
            let rest = self.cx.receive_from_node(id, input);
            if let Some(conn) = self.cx.connections.usable(id) {
                conn.input.rest = rest;
            }
            return;
        }
        let sent_at = conn.sent_at;
        let large = conn.input.large.take();
        let has_trailing_input = large.is_some() && !conn.input.rest.is_empty();
        conn.input.has_undelivered_input = has_trailing_input;
        let required = match large {
            Some(large) => self.deliver_large(id, &Blob::from(large), sent_at),
            None => {
                let input = std::mem::take(&mut conn.input.rest);
                self.deliver_rest(id, input, sent_at)
            }
        };
        if let Some(conn) = self.cx.connections.usable(id) {
            conn.input.require(required, &[]);
            self.cx.update_receive(id);
        }
        if has_trailing_input {
            // Deliver the input that follows the large value now, because no further input may arrive to trigger a delivery.
            self.deliver_buffered(id);
        }
    }

    /// Delivers a value that has its own buffer. Returns the number of bytes that the service requires next.
    fn deliver_large(&mut self, id: ConnId, large: &Blob, sent_at: Option<Instant>) -> usize {
        let input = Input::held(large, self.cx.received_at(), sent_at);
        let (consumed, required) = deliver_input(&mut self.service, &mut self.cx, id, input);
        if let Some(conn) = self.cx.connections.usable(id)
            && consumed < large.len()
        {
            let behind = std::mem::take(&mut conn.input.rest);
            conn.input.rest.push(&large[consumed..]);
            conn.input.rest.push(behind.bytes());
        }
        required
    }

    /// Delivers ordinary buffered input. Returns the number of bytes that the service requires next.
    fn deliver_rest(&mut self, id: ConnId, mut kept: InputBuffer, sent_at: Option<Instant>) -> usize {
        let input = Input::lent(kept.bytes(), self.cx.received_at(), sent_at);
        let (consumed, required) = deliver_input(&mut self.service, &mut self.cx, id, input);
        kept.consume(consumed);
        if let Some(conn) = self.cx.connections.usable(id) {
            conn.input.rest = kept;
        }
        required
    }
}

/// Calls `on_bytes`. Returns the number of bytes that the service consumed and the number that it requires next.
#[inline]
fn deliver_input<S: Service>(
    service: &mut S,
    cx: &mut CoreContext<S::Message>,
    id: ConnId,
    mut input: Input<'_>,
) -> (usize, usize) {
    deliver(service, cx, Event::Bytes, |service, cx| service.on_bytes(id, &mut input, cx));
    input.outcome()
}
