//! Sending. Writes are buffered per connection and flushed at the end of the turn, unless the service asks to write them through.

use super::connection::{Connection, Kind, Owner, State, WriteHalf};
use super::output_buffer::{OutputBuffer, SLICES_MAX};
use super::send_calls::{send_file, send_slices};
use super::socket::{prepare_for_files, shut_down_write};
use super::tag;
use super::tls_layer::ENCRYPTED_MAX;
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::{Op, Tag};
use crate::timers::clock;
use machine::buffer_budget::{Buffers as _, THROTTLED_OUTPUT_MAX};
use machine::{Blob, ConnId, DisconnectReason};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The number of sends in one batch when receive timestamps are enabled. The clock is read once per batch, and that
/// reading is recorded as the time of every send in the batch. Each send takes microseconds, so the recorded times are
/// accurate only if the batch is small.
const SENDS_PER_CLOCK_READING: usize = 8;
/// One flush handles at most this many connections, which takes about 5 ms. The others keep their order, and wait for the next turn. A turn
/// handles fewer completions, so only an event that writes to many connections reaches this bound.
const FLUSHED_MAX: usize = 1024;
/// In one turn, at most this many chunks of a connection's output are encrypted and sent. At about 48 KiB per chunk, that is 1.5 MB. The
/// rest waits for a later turn.
const ENCRYPTED_SENDS_MAX: usize = 32;
/// Bytes that are written through are encrypted in chunks of this size, which stay in the CPU's cache until they are sent.
const THROUGH_BYTES_MAX: usize = 64 * 1024;

impl<M> CoreContext<M> {
    pub(crate) fn queue_bytes(&mut self, id: ConnId, bytes: &[u8]) {
        self.queue(id, |output, spare_buffers| {
            // The flush would not take back the buffer of a TLS connection that has nothing to encrypt.
            if !bytes.is_empty() {
                output.reuse_buffer(spare_buffers);
                output.push(bytes);
            }
        });
    }

    /// Exchanges `bytes` for a spare buffer, unless earlier output waits.
    pub(super) fn queue_buffer(&mut self, id: ConnId, bytes: &mut Vec<u8>) {
        self.queue(id, |output, spare_buffers| {
            output.reuse_buffer(spare_buffers);
            output.swap_if_empty(bytes);
        });
    }

    pub(crate) fn queue_blob(&mut self, id: ConnId, blob: Blob) {
        self.queue(id, |output, _| output.push_blob(blob));
    }

    pub(crate) fn is_plain_socket(&self, id: ConnId) -> bool {
        let conn = self.connections.table.get(id.0);
        conn.is_some_and(|conn| conn.kind == Kind::Socket && conn.tls.is_none() && conn.fd.is_some())
    }

    pub(crate) fn queue_file(&mut self, id: ConnId, file: Arc<File>, range: Range<u64>) {
        let Some(conn) = self.connections.usable(id) else { return };
        assert!(conn.tls.is_none(), "a file cannot be sent over TLS without reading it");
        if !std::mem::replace(&mut conn.sends_files, true)
            && conn.fd.as_ref().is_none_or(|fd| prepare_for_files(fd).is_err())
        {
            return self.disconnect(id, DisconnectReason::Reset);
        }
        self.queue(id, |output, _| output.push_file(file, range));
    }

    /// Sends the waiting output and then `bytes` at once, if the socket has room. Returns how many of `bytes` were sent or encrypted. The
    /// caller must queue the rest, even if it is empty, so that the next flush handles any error and any deferred action.
    pub(crate) fn send_through(&mut self, id: ConnId, bytes: &[u8]) -> usize {
        let is_ready = |conn: &&mut Connection| conn.kind == Kind::Socket && conn.can_send_now();
        let Some(conn) = self.connections.usable(id).filter(is_ready) else { return 0 };
        conn.follow_pressure(self.budget.pressure);
        if conn.tls.is_some() {
            return bytes
                .chunks(THROUGH_BYTES_MAX)
                .take(ENCRYPTED_SENDS_MAX)
                .take_while(|chunk| self.encrypt_and_send(id, chunk))
                .map(<[u8]>::len)
                .sum();
        }
        let Some(waiting) = conn.output.single().filter(|_| conn.write_half == WriteHalf::Open) else {
            return 0;
        };
        let earlier = waiting.len();
        let result = send_slices(conn.raw(), conn.kind, &[waiting, bytes][usize::from(earlier == 0)..], 0);
        let sent = *result.as_ref().unwrap_or(&0);
        conn.output.consume(sent.min(earlier));
        self.after_early_send(id, earlier + bytes.len(), result);
        sent.saturating_sub(earlier)
    }

    /// Encrypts the waiting output and `bytes`, and sends the records. Returns false if `bytes` must wait behind earlier output.
    fn encrypt_and_send(&mut self, id: ConnId, bytes: &[u8]) -> bool {
        let is_ready = |conn: &&mut Connection| {
            conn.is_usable() && conn.can_send_now() && conn.write_half == WriteHalf::Open
        };
        let Some(conn) = self.connections.table.get_mut(id.0).filter(is_ready) else { return false };
        let Some(tls) = conn.tls.as_mut().filter(|tls| tls.handshake.is_none()) else { return false };
        if conn.output.waiting() > 0 || tls.plaintext.waiting() >= ENCRYPTED_MAX {
            return false;
        }
        let mut records = std::mem::take(&mut self.connections.through_records);
        records.clear();
        if let Err(why) = tls.encrypt_all(bytes, &mut records) {
            self.fail_tls(id, why);
            return false;
        }
        let emptied = tls.plaintext.complete();
        let result = send_slices(conn.raw(), conn.kind, &[&records], 0);
        conn.output.push(&records[*result.as_ref().unwrap_or(&0)..]);
        self.after_early_send(id, records.len(), result);
        self.connections.keep_buffer(emptied);
        self.connections.through_records = records;
        true
    }

    /// Handles the result of trying to send `offered` bytes before the flush.
    pub(super) fn after_early_send(&mut self, id: ConnId, offered: usize, result: io::Result<usize>) {
        self.counters.sends += 1;
        let sent = match result {
            Ok(sent) => sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(error) => return self.fail_socket(id, &error),
        };
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        self.counters.bytes_out += sent as u64;
        conn.sent_at = Some(self.now.at);
        conn.sent_bytes += sent as u64;
        if sent < offered {
            self.wait_for_send_room(id);
        }
    }

    /// Queues output on a connection, which may belong to the service or to the cluster links.
    #[inline]
    fn queue(&mut self, id: ConnId, push: impl FnOnce(&mut OutputBuffer, &mut Vec<Vec<u8>>)) {
        let connections = &mut self.connections;
        let Some(conn) = connections.table.get_mut(id.0).filter(|conn| conn.is_usable()) else { return };
        push(conn.write_buffer(), &mut connections.spare_buffers);
        let waiting = conn.unsent_bytes();
        conn.is_throttled |= self.budget.throttles(waiting);
        conn.is_over_high |= waiting >= self.limits.output_high || conn.is_throttled;
        let must_recount = conn.is_over_high && conn.charge.is_some();
        if waiting > self.limits.output_max && conn.owner == Owner::Service {
            self.disconnect(id, DisconnectReason::BufferLimit);
        } else if !conn.is_dirty {
            conn.is_dirty = true;
            connections.dirty.push(id);
        }
        // Other output is counted after the flush. Large responses cannot wait for that, because one turn can produce many.
        if must_recount {
            self.recount(id, false);
            self.enforce_budget();
        }
    }

    /// Sends the FIN after the queued output.
    pub(crate) fn close_write_half(&mut self, id: ConnId) {
        let Some(conn) = self.connections.usable(id) else { return };
        if conn.write_half == WriteHalf::Open {
            conn.write_half = WriteHalf::Closing;
        }
        self.mark_dirty(id);
    }

    /// Schedules a connection to be flushed at the end of the turn.
    pub(super) fn mark_dirty(&mut self, id: ConnId) {
        if let Some(conn) = self.connections.table.get_mut(id.0)
            && !conn.is_dirty
        {
            conn.is_dirty = true;
            self.connections.dirty.push(id);
        }
    }

    pub(crate) fn flush_connections(&mut self) {
        if self.connections.dirty.is_empty() {
            return;
        }
        let mut dirty = std::mem::take(&mut self.connections.dirty);
        let mut results = std::mem::take(&mut self.connections.send_results);
        let has_timestamps = self.connections.rx_timestamps.is_some();
        let most = if has_timestamps { SENDS_PER_CLOCK_READING } else { FLUSHED_MAX };
        let count = dirty.len().min(FLUSHED_MAX);
        for some in dirty[..count].chunks(most) {
            self.connections.flushed_at = clock::instant();
            let queued = some.iter().filter(|id| self.flush_one(**id, some.len() > 1)).count();
            if queued > 0 {
                self.ring.submit_sends(queued, &mut results);
                for (tag, result) in results.drain(..) {
                    self.complete_send(tag, result);
                }
            }
            for id in some {
                self.trim_blocked_output(*id);
                self.recount(*id, false);
            }
        }
        if self.connections.reports_flushes {
            self.connections.collect_flushed(&dirty[..count], &mut self.pending);
        }
        self.connections.send_results = results;
        // Connections that were marked during the flush wait behind those that it has not reached.
        dirty.drain(..count);
        dirty.append(&mut self.connections.dirty);
        self.connections.dirty = dirty;
    }

    /// Flushes every connection that waits for a flush, for a core that may have no further turn.
    pub(crate) fn flush_all_connections(&mut self) {
        for _ in 0..self.connections.dirty.len().div_ceil(FLUSHED_MAX) {
            self.flush_connections();
        }
    }

    /// Sends one connection's output. If the output is contiguous and other connections are being flushed too, the send
    /// is queued on the ring, and this returns true. Otherwise the output is sent directly, and this returns false.
    pub(super) fn flush_one(&mut self, id: ConnId, with_others: bool) -> bool {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return false };
        conn.is_dirty = false;
        if !conn.can_send_now() {
            return false;
        }
        conn.follow_pressure(self.budget.pressure);
        let conn = if conn.must_encrypt() {
            self.encrypt_output(id);
            let Some(conn) = self.connections.table.get_mut(id.0).filter(|conn| conn.can_send_now()) else {
                return false;
            };
            conn
        } else {
            conn
        };
        if conn.output.waiting() == 0 {
            self.after_flush(id);
            return false;
        }
        self.counters.sends += 1;
        if with_others
            && conn.kind == Kind::Socket
            && let Some(bytes) = conn.output.single()
        {
            // SAFETY: only `flush_connections` sets `with_others`. It flushes only other connections before it calls `submit_sends`.
            unsafe { self.ring.send(conn.raw(), bytes, tag(Op::Send, id)) };
            return true;
        }
        let (offered, result) = send_now(conn);
        self.after_send(id, offered, result);
        false
    }

    /// Encrypts a connection's output in chunks, and sends every chunk except the last. The caller sends the last
    /// chunk, so that the send can be batched with those of other connections.
    fn encrypt_output(&mut self, id: ConnId) {
        for _ in 0..ENCRYPTED_SENDS_MAX {
            let Some(conn) = self.connections.table.get_mut(id.0).filter(|conn| conn.can_send_now()) else {
                return;
            };
            let is_closing = conn.has_finished_writing();
            let Some(tls) = &mut conn.tls else { return };
            conn.output.reuse_buffer(&mut self.connections.spare_buffers);
            if let Err(why) = tls.encrypt_into(&mut conn.output, is_closing) {
                return self.fail_tls(id, why);
            }
            if tls.plaintext.waiting() == 0 {
                let buffer = tls.plaintext.complete();
                return self.connections.keep_buffer(buffer);
            }
            self.counters.sends += 1;
            let (offered, result) = send_now(conn);
            self.after_send(id, offered, result);
        }
    }

    #[inline]
    fn complete_send(&mut self, tag: Tag, result: i32) {
        let key = self.connections.table.key_at(tag.index);
        let id = ConnId(key.expect("no connection is removed during a batch of sends"));
        let conn = self.connections.table.get_mut(id.0).expect("the connection was just looked up");
        let offered = conn.output.waiting();
        if result as usize == offered && conn.needs_nothing_after_flush() {
            self.counters.bytes_out += offered as u64;
            conn.sent_at = Some(self.connections.flushed_at);
            conn.sent_bytes += offered as u64;
            let buffer = conn.output.complete();
            return self.connections.keep_buffer(buffer);
        }
        let result =
            if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(result as usize) };
        self.after_send(id, offered, result);
    }

    /// Handles the result of trying to send `offered` bytes.
    fn after_send(&mut self, id: ConnId, offered: usize, result: io::Result<usize>) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        match result {
            Ok(sent) => {
                self.counters.bytes_out += sent as u64;
                conn.output.consume(sent);
                conn.sent_at = Some(self.connections.flushed_at);
                conn.sent_bytes += sent as u64;
                if sent < offered {
                    self.wait_for_send_room(id);
                } else if conn.has_sendable_output() {
                    self.mark_dirty(id);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait_for_send_room(id),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => self.mark_dirty(id),
            Err(error) => return self.fail_socket(id, &error),
        }
        self.after_flush(id);
    }

    /// Performs the actions that were deferred until the output had been sent: calling `on_writable`, sending the FIN,
    /// or finishing a close.
    fn after_flush(&mut self, id: ConnId) {
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        let low = if conn.is_throttled { THROTTLED_OUTPUT_MAX } else { self.limits.output_low };
        let waiting = conn.unsent_bytes();
        let has_room = if conn.awaits_drain { waiting == 0 } else { waiting < low };
        // After a transfer, the target reports that the connection has become writable.
        if conn.is_over_high && has_room && conn.owner != Owner::Transfer {
            conn.is_over_high = false;
            conn.is_throttled = false;
            conn.awaits_drain = false;
            if conn.is_usable() && conn.owner == Owner::Service {
                self.pending.push_back(PendingEvent::Writable(id));
            }
        }
        if waiting > 0 || conn.is_handshaking() {
            return;
        }
        let buffer = conn.output.complete();
        self.connections.keep_buffer(buffer);
        let Some(conn) = self.connections.table.get_mut(id.0) else { return };
        match conn.state {
            State::Open if conn.write_half == WriteHalf::Closing => {
                conn.write_half = WriteHalf::Closed;
                if conn.kind == Kind::Pipe {
                    return self.disconnect(id, DisconnectReason::Closed);
                }
                shut_down_write(conn.raw());
                self.disconnect_if_both_closed(id);
            }
            State::Flushing(_) => self.linger(id),
            State::Open | State::Connecting | State::Disconnected | State::Lingering(_) | State::Dead => {}
        }
    }
}

/// Sends as much output as fits in one system call, or in two if a file follows other output. Returns the number of bytes offered and the
/// number sent.
fn send_now(conn: &Connection) -> (usize, io::Result<usize>) {
    if let Some(bytes) = conn.output.single() {
        return (bytes.len(), send_slices(conn.raw(), conn.kind, &[bytes], 0));
    }
    let mut slices = [&[][..]; SLICES_MAX];
    let count = conn.output.slices(&mut slices);
    let offered = slices[..count].iter().map(|slice| slice.len()).sum();
    let Some((file, range)) = conn.output.file_at(count) else {
        return (offered, send_slices(conn.raw(), conn.kind, &slices[..count], 0));
    };
    if count > 0 {
        // MSG_MORE lets the head of a response share a packet with the start of the file.
        match send_slices(conn.raw(), conn.kind, &slices[..count], libc::MSG_MORE) {
            Ok(sent) if sent == offered => {}
            incomplete => return (offered, incomplete),
        }
    }
    let length = (range.end - range.start) as usize;
    match send_file(conn.raw(), file, range.start, length) {
        // The next flush meets the same error.
        Err(_) if offered > 0 => (offered, Ok(offered)),
        result => (offered + length, result.map(|sent| offered + sent)),
    }
}
