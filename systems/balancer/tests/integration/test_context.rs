//! A minimal context that records connections and writes, for tests that split input at every offset.

use balancer::message::Message;
use machine::id::Key;
use machine::{
    Address, Blob, ChildId, Command, ConnId, Context, CoreId, Dial, Instant, ListenerId, LogPosition, Now,
    Peer, Seed, ShardInfo, Signal, Ticket, TimerId,
};
use std::collections::BTreeMap;

/// The open connections, with what was written to each.
#[derive(Debug, Default)]
pub(crate) struct TestContext {
    /// The time of the current event.
    pub(crate) now: Instant,
    pub(crate) open: BTreeMap<ConnId, Vec<u8>>,
    pub(crate) dialled: Vec<Address>,
}

impl TestContext {
    /// Returns the nth open connection, wrapping around.
    pub(crate) fn nth(&self, number: usize) -> Option<ConnId> {
        let count = self.open.len();
        self.open.keys().nth(number.checked_rem(count)?).copied()
    }
}

impl Context for TestContext {
    type Message = Message;

    fn clocks(&self) -> Now {
        Now { at: self.now, ..Now::default() }
    }
    fn write(&mut self, conn: ConnId, bytes: &[u8]) {
        self.open.get_mut(&conn).expect("write to a closed connection").extend_from_slice(bytes);
    }
    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.write(conn, &blob);
    }
    fn writable_bytes(&self, _: ConnId) -> usize {
        usize::MAX
    }
    // Closing a connection that has already ended is allowed.
    fn close(&mut self, conn: ConnId) {
        self.open.remove(&conn);
    }
    fn abort(&mut self, conn: ConnId) {
        self.open.remove(&conn);
    }
    fn dial(&mut self, dial: Dial) -> ConnId {
        self.dialled.push(dial.to);
        let conn = ConnId(Key { index: self.dialled.len() as u32, generation: 1 });
        self.open.insert(conn, Vec::new());
        conn
    }
    fn pause(&mut self, _: ConnId) {}
    fn resume(&mut self, _: ConnId) {}
    fn close_write(&mut self, _: ConnId) {}
    fn set_timer_at(&mut self, _: TimerId, _: impl Into<Option<Instant>>) {}

    fn shard(&self) -> ShardInfo {
        unreachable!()
    }
    fn seed(&self) -> Seed {
        unreachable!()
    }
    fn connections(&self) -> Vec<ConnId> {
        unreachable!()
    }
    fn listen(&mut self, _: impl Into<Address>) -> ListenerId {
        unreachable!()
    }
    fn send_parts(&mut self, _: Peer, _: &Message, _: Option<Blob>) {}
    fn core_queue_free(&self, _: CoreId) -> usize {
        unreachable!()
    }
    fn append_record(&mut self, _: &[u8]) -> LogPosition {
        unreachable!()
    }
    fn write_snapshot(&mut self, _: &[u8]) {}
    fn snapshot_bytes_free(&self) -> usize {
        unreachable!()
    }
    fn commit_snapshot(&mut self, _: LogPosition) {}
    fn abort_snapshot(&mut self) {}
    fn spawn(&mut self, _: Command) -> ChildId {
        unreachable!()
    }
    fn signal(&mut self, _: ChildId, _: Signal) {}
    fn adopt(&mut self, _: ChildId) {}
    fn export_state(&mut self, _: &[u8]) {}
    fn reload_config(&mut self) {}
    fn collect_metrics(&mut self, _: Ticket) {}
    fn shutdown_complete(&mut self) {}
    fn fail(&mut self, why: &str) {
        panic!("{why}")
    }
}
