//! The connections of a core: sockets that were accepted or dialled, and the pipes of child processes.
//!
//! The service forgets a connection when it closes it, the kernel only when its last request completes. Until then its slot in
//! the table stays taken, so that nothing a request points at is freed.

mod backpressure;
mod closing;
mod connection;
pub(crate) mod descriptor_table;
mod dial;
mod input_buffer;
mod output_buffer;
mod peer_user;
mod receive;
mod rx_timestamps;
mod send;
mod socket;

use crate::io_uring::{Op, Tag};
use connection::{Connection, State};
pub(crate) use connection::{Kind, Owner};
pub(crate) use input_buffer::InputBuffer;
use machine::id::Key;
use machine::{ConnId, Instant, Progress, ShardInfo, Slab, User};
use rx_timestamps::RxTimestamps;
pub(crate) use socket::{UNSENT_MAX, disconnect_reason, tcp_info};
use std::os::fd::{AsFd as _, BorrowedFd};

/// Empty buffers kept for the next outputs, and how large one may be to be kept.
const SPARE_BUFFERS_MAX: usize = 256;
const SPARE_BUFFER_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Connections {
    table: Slab<Connection>,
    /// Connect requests that the kernel has not completed.
    attempts: Slab<dial::Attempt>,
    /// Those to be flushed at the end of the turn.
    pub(crate) dirty: Vec<ConnId>,
    /// Those whose receive ended for want of buffers.
    starved: Vec<ConnId>,
    /// The time that sends which are being made are noted with, and their results.
    flushed_at: Instant,
    send_results: Vec<(Tag, i32)>,
    spare_buffers: Vec<Vec<u8>>,
    /// Where the configuration asks for times of receipt.
    rx_timestamps: Option<RxTimestamps>,
    /// When the kernel had the bytes at hand, where it tells.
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

    /// Those that the service has not closed.
    pub(crate) fn of_service(&self) -> Vec<ConnId> {
        let known = self.table.iter().filter(|(_, conn)| conn.owner == Owner::Service && conn.is_known());
        known.map(|(key, _)| ConnId(key)).collect()
    }

    pub(crate) fn find(&self, tag: Tag) -> Option<ConnId> {
        self.table.key_at(tag.index).filter(|key| key.generation & 0x00ff_ffff == tag.generation).map(ConnId)
    }

    /// A connection that its owner may still use.
    fn usable(&mut self, id: ConnId) -> Option<&mut Connection> {
        self.table.get_mut(id.0).filter(|conn| conn.is_usable())
    }

    /// Who receives its events, while they may still use it.
    pub(crate) fn owner(&self, id: ConnId) -> Option<Owner> {
        self.table.get(id.0).filter(|conn| conn.is_usable()).map(|conn| conn.owner)
    }

    pub(crate) fn has_rx_timestamps(&self) -> bool {
        self.rx_timestamps.is_some()
    }

    pub(crate) fn socket(&self, id: ConnId) -> Option<BorrowedFd<'_>> {
        Some(self.table.get(id.0)?.fd.as_ref()?.as_fd())
    }

    pub(crate) fn unsent_bytes(&self, id: ConnId) -> usize {
        self.table.get(id.0).map_or(0, |conn| conn.output.waiting())
    }

    /// How many more of the `most` may wait to be sent; 0 for a connection that is gone.
    pub(crate) fn writable_bytes(&self, id: ConnId, most: usize) -> usize {
        let conn = self.table.get(id.0).filter(|conn| conn.is_usable());
        conn.map_or(0, |conn| most.saturating_sub(conn.output.waiting()))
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

    /// Whether something waits to be sent that the kernel may still take.
    pub(crate) fn has_unsent(&self) -> bool {
        self.table.iter().any(|(_, conn)| conn.can_send() && conn.output.waiting() > 0)
    }

    /// Whether a connection that the service has closed still waits for the other side to take everything.
    pub(crate) fn has_undelivered(&self) -> bool {
        self.table.iter().any(|(_, conn)| {
            matches!(conn.state, State::Flushing(_) | State::Lingering(_)) && !conn.progress().is_delivered
        })
    }

    /// Keeps an empty buffer for an output to grow in.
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
