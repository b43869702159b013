//! A test context for a single connection. It performs no I/O and only records the calls that the server makes.

use machine::{
    Address, Blob, ChildId, Command, ConnId, CoreId, Dial, Instant, ListenerId, LogPosition, Now, Peer, Seed,
    ShardInfo, Signal, Ticket, TimerId,
};

/// How the connection was ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Closed,
    Aborted,
}

/// Implements the context methods that an HTTP server never calls.
macro_rules! unused {
    ($($name:ident($($parameters:tt)*) $(-> $result:ty)?;)*) => {
        $(fn $name($($parameters)*) $(-> $result)? {
            unreachable!("an HTTP server does not call this method")
        })*
    };
}

#[derive(Debug, Default)]
pub(crate) struct TestContext {
    /// The time of the current event.
    pub(crate) now: Instant,
    pub(crate) written: Vec<u8>,
    pub(crate) ended: Option<Ended>,
    pub(crate) is_paused: bool,
    /// When the server's timer is due.
    pub(crate) timer: Option<Instant>,
    /// The number of times that metrics were collected.
    pub(crate) collections: usize,
    /// The number of bytes that can be written before back-pressure applies.
    pub(crate) room: usize,
}

impl TestContext {
    fn end(&mut self, how: Ended) {
        assert!(self.ended.is_none(), "the connection was closed twice");
        self.ended = Some(how);
    }
}

impl machine::Context for TestContext {
    type Message = ();

    fn clocks(&self) -> Now {
        Now { at: self.now, ..Now::default() }
    }
    fn write(&mut self, _: ConnId, bytes: &[u8]) {
        assert!(self.ended.is_none() || bytes.is_empty(), "the server wrote to a closed connection");
        self.written.extend_from_slice(bytes);
    }
    fn write_blob(&mut self, conn: ConnId, blob: Blob) {
        self.write(conn, &blob);
    }
    fn writable_bytes(&self, _: ConnId) -> usize {
        if self.ended.is_some() { 0 } else { self.room.saturating_sub(self.written.len()) }
    }
    fn pause(&mut self, _: ConnId) {
        self.is_paused = true;
    }
    fn resume(&mut self, _: ConnId) {
        self.is_paused = false;
    }
    fn close(&mut self, _: ConnId) {
        self.end(Ended::Closed);
    }
    fn abort(&mut self, _: ConnId) {
        self.end(Ended::Aborted);
    }
    fn set_timer_at(&mut self, timer: TimerId, at: impl Into<Option<Instant>>) {
        assert_eq!(timer, web::TIMER);
        self.timer = at.into();
    }
    fn collect_metrics(&mut self, ticket: Ticket) {
        assert_eq!(ticket, web::TICKET);
        self.collections += 1;
    }
    fn shutdown_complete(&mut self) {}

    unused! {
        shard(&self) -> ShardInfo;
        seed(&self) -> Seed;
        close_write(&mut self, _: ConnId);
        connections(&self) -> Vec<ConnId>;
        dial(&mut self, _: Dial) -> ConnId;
        resolve(&mut self, _: Ticket, _: &str);
        listen(&mut self, _: impl Into<Address>) -> ListenerId;
        send_parts(&mut self, _: Peer, (): &(), _: Option<Blob>);
        core_queue_free(&self, _: CoreId) -> usize;
        append_record(&mut self, _: &[u8]) -> LogPosition;
        write_snapshot(&mut self, _: &[u8]);
        snapshot_bytes_free(&self) -> usize;
        commit_snapshot(&mut self, _: LogPosition);
        abort_snapshot(&mut self);
        spawn(&mut self, _: Command) -> ChildId;
        signal(&mut self, _: ChildId, _: Signal);
        adopt(&mut self, _: ChildId);
        export_state(&mut self, _: &[u8]);
        reload_config(&mut self);
    }

    fn fail(&mut self, why: &str) {
        panic!("{why}")
    }
}
