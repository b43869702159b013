//! The connections of a core: accepted and dialled sockets, and the pipes of child processes.
//!
//! When the service closes a connection, the kernel may still have io_uring requests for that connection in flight. The
//! connection keeps its table slot until the last request completes, so that the memory used by these requests stays
//! valid.

mod awaited_preamble;
mod backpressure;
mod charges;
mod closing;
mod connection;
mod descriptor;
pub(crate) mod descriptor_table;
pub(crate) mod detached;
mod dial;
mod handshake_queue;
mod input_buffer;
pub(crate) mod known_hosts;
mod output_buffer;
mod peer_user;
mod polled_input;
mod receive;
mod resets;
mod resolver;
mod rx_timestamps;
mod send;
mod send_calls;
mod socket;
mod socket_file;
mod splice;
mod streaming;
mod task_sockets;
mod tls_handshakes;
mod tls_layer;
mod transfer;

use crate::io_uring::{Op, Tag};
use crate::tls::Stream;
pub(crate) use awaited_preamble::AwaitedPreamble;
use connection::{Attempt, Connection, State};
pub(crate) use connection::{Kind, Owner};
pub(crate) use detached::{Arrival, Transfer};
pub(crate) use handshake_queue::Handshakes;
pub(crate) use input_buffer::InputBuffer;
use machine::id::Key;
use machine::{ConnId, CoreId, Instant, Progress, ShardInfo, Slab, User};
use rx_timestamps::RxTimestamps;
pub(crate) use send_calls::send_file;
pub(crate) use socket::{disconnect_reason, limit_unsent, tcp_info};
pub(crate) use splice::{is_reset, is_sigpipe_ignored};
use std::collections::BTreeMap;
use std::os::fd::{AsFd as _, BorrowedFd};

/// The maximum number and size of empty output buffers that are kept for reuse.
const SPARE_BUFFERS_MAX: usize = 256;
const SPARE_BUFFER_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Connections {
    table: Slab<Connection>,
    /// Connect requests that the kernel has not completed.
    attempts: Slab<Attempt>,
    /// The connections whose preamble is incomplete.
    preambles: BTreeMap<ConnId, AwaitedPreamble>,
    /// Connections to flush at the end of the turn.
    pub(crate) dirty: Vec<ConnId>,
    /// Whether any task has ever waited for a flush. Other services skip the search for completed flushes.
    reports_flushes: bool,
    /// Connections whose flush may be complete, and has not been reported.
    pub(crate) flushed: Vec<ConnId>,
    /// The connection of the latest `on_close`, and its error number.
    last_closed: Option<(ConnId, Option<i32>)>,
    /// Connections whose receive request ended because no buffer was free.
    starved: Vec<ConnId>,
    /// The connection that received the latest input in this turn.
    last_served: Option<ConnId>,
    /// Connections whose receive request ended after it had brought input in this turn.
    served: Vec<ConnId>,
    /// The bytes that the core has read itself in this turn.
    polled_bytes: usize,
    /// The connections that go to another core once their requests have completed.
    transfers: Vec<(ConnId, CoreId, Arrival)>,
    /// The time at which the current batch of sends was started. The batch's results are collected in `send_results`.
    flushed_at: Instant,
    send_results: Vec<(Tag, i32)>,
    spare_buffers: Vec<Vec<u8>>,
    /// The buffer for TLS records that are sent as soon as they are encrypted.
    through_records: Vec<u8>,
    /// Present if the configuration enables receive timestamps.
    rx_timestamps: Option<RxTimestamps>,
    /// The kernel's receive timestamp for the bytes being delivered, if available.
    received_at: Option<Instant>,
}

impl Connections {
    pub(crate) fn new(shard: ShardInfo, with_rx_timestamps: bool) -> Self {
        let rx_timestamps = with_rx_timestamps.then(RxTimestamps::new);
        Self { table: Slab::of_core(shard), rx_timestamps, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = ConnId> + use<> {
        self.table.keys().into_iter().map(ConnId)
    }

    /// Returns the connections that the service owns and has not closed.
    pub(crate) fn of_service(&self) -> Vec<ConnId> {
        let known = self.table.iter().filter(|(_, conn)| conn.owner == Owner::Service && conn.is_known());
        known.map(|(key, _)| ConnId(key)).collect()
    }

    pub(crate) fn find(&self, tag: Tag) -> Option<ConnId> {
        self.table.key_at(tag.index).filter(|key| key.generation & 0x00ff_ffff == tag.generation).map(ConnId)
    }

    /// Returns the connection if its owner may still use it.
    fn usable(&mut self, id: ConnId) -> Option<&mut Connection> {
        self.table.get_mut(id.0).filter(|conn| conn.is_usable())
    }

    /// Returns the connection's owner, if the connection is still usable.
    pub(crate) fn owner(&self, id: ConnId) -> Option<Owner> {
        self.table.get(id.0).filter(|conn| conn.is_usable()).map(|conn| conn.owner)
    }

    pub(crate) fn has_rx_timestamps(&self) -> bool {
        self.rx_timestamps.is_some()
    }

    pub(crate) fn socket(&self, id: ConnId) -> Option<BorrowedFd<'_>> {
        Some(self.table.get(id.0)?.fd.as_ref()?.as_fd())
    }

    /// Returns the TLS stream of a connection whose handshake is complete.
    pub(crate) fn tls_stream(&self, id: ConnId) -> Option<&dyn Stream> {
        let tls = self.table.get(id.0)?.tls.as_ref()?;
        tls.handshake.is_none().then_some(&*tls.stream)
    }

    /// Returns the socket of a connection that is established and has no unsent output.
    pub(crate) fn flushed_socket(&self, id: ConnId) -> Option<BorrowedFd<'_>> {
        let conn = self.table.get(id.0)?;
        self.socket(id).filter(|_| {
            matches!(conn.state, State::Open) && !conn.is_handshaking() && conn.unsent_bytes() == 0
        })
    }

    /// Prepares `bytes` for a caller that writes directly to the socket. On a plain connection, it returns a copy of
    /// the bytes. With TLS, it returns encrypted records. In that case, the caller must write the returned records in
    /// order, and nothing else may be sent on the connection.
    pub(crate) fn encode_for_socket(&mut self, id: ConnId, bytes: &[u8]) -> Option<Vec<u8>> {
        let Some(tls) = &mut self.usable(id)?.tls else { return Some(bytes.to_vec()) };
        let mut records = Vec::new();
        tls.stream.encrypt(bytes, &mut records).ok()?;
        records.shrink_to_fit();
        Some(records)
    }

    pub(crate) fn unsent_bytes(&self, id: ConnId) -> usize {
        self.table.get(id.0).map_or(0, Connection::unsent_bytes)
    }

    /// Returns how many more bytes can be queued before the unsent output reaches `most` bytes, or 0 if the connection has ended
    /// or is throttled.
    pub(crate) fn writable_bytes(&self, id: ConnId, most: usize) -> usize {
        let conn = self.table.get(id.0).filter(|conn| conn.is_usable() && !conn.is_throttled);
        conn.map_or(0, |conn| most.saturating_sub(conn.unsent_bytes()))
    }

    pub(crate) fn progress(&self, id: ConnId) -> Progress {
        let conn = self.table.get(id.0).filter(|conn| conn.is_usable());
        conn.map_or(Progress::NONE, Connection::progress)
    }

    pub(crate) fn peer_user(&self, id: ConnId) -> User {
        self.socket(id).map_or(User::Other, peer_user::user_of)
    }

    pub(crate) fn assign_to_cluster(&mut self, id: ConnId) {
        if let Some(conn) = self.table.get_mut(id.0) {
            conn.owner = Owner::Cluster;
        }
    }

    /// Whether any TLS client has yet to send its first request, or any proxy its preamble.
    pub(crate) fn has_new_tls_client(&self) -> bool {
        !self.preambles.is_empty()
            || self
                .table
                .iter()
                .any(|(_, conn)| conn.is_usable() && conn.tls.as_ref().is_some_and(|tls| tls.awaits_request))
    }

    /// Whether any connection that can still send has unsent output.
    pub(crate) fn has_unsent(&self) -> bool {
        self.table.iter().any(|(_, conn)| conn.can_send() && conn.has_sendable_output())
    }

    /// Whether the service has closed a connection, at a time that `counts`, whose peer has not yet acknowledged all output.
    /// With `skips_vanished`, a peer that has stopped answering does not count.
    pub(crate) fn has_undelivered(&self, skips_vanished: bool, counts: impl Fn(Instant) -> bool) -> bool {
        self.table.iter().any(|(_, conn)| {
            matches!(&conn.state, State::Flushing(closing) | State::Lingering(closing) if counts(closing.closed_at()))
                && !conn.progress().is_delivered
                && !(skips_vanished && conn.has_peer_vanished())
        })
    }

    /// Keeps an empty buffer for reuse by later output.
    fn keep_buffer(&mut self, buffer: Vec<u8>) {
        let capacity = buffer.capacity();
        if self.spare_buffers.len() < SPARE_BUFFERS_MAX && (1..=SPARE_BUFFER_BYTES_MAX).contains(&capacity) {
            self.spare_buffers.push(buffer);
        }
    }
}

fn tag(op: Op, ConnId(Key { index, generation }): ConnId) -> Tag {
    Tag::new(op, index, generation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::NodeId;

    #[test]
    fn a_tag_finds_only_its_own_connection_when_its_generation_wraps() {
        // Each reuse of the slot adds the number of cores to its generation, so the tag's 24 bits wrap after 512 reuses.
        let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: 1 << 15 };
        let mut connections = Connections::new(shard, false);
        let mut stale = tag(Op::Receive, ConnId::from_bits(0));
        for _ in 0..520 {
            let key =
                connections.table.insert(Connection::new(None, Kind::Socket, Owner::Service, State::Open));
            let own = tag(Op::Receive, ConnId(key));
            assert_eq!([own, stale].map(|tag| connections.find(tag)), [Some(ConnId(key)), None]);
            connections.table.remove(key);
            stale = own;
        }
        assert!(connections.table.next_key().generation > 1 << 24);
    }
}
