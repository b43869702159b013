//! Lets a task move bulk data between its own buffers and the kernel, without the runtime's buffers in between.
//!
//! No call blocks, so the kernel never keeps a task's buffer, and a dropped future cannot leave a dangling one. Only TCP connections
//! without TLS offer this. The reactor and the simulator both implement it.

use std::io::{self, IoSlice};
use std::num::NonZeroU16;
use std::os::fd::BorrowedFd;

/// Input counts as bulk data if this much arrives at once. It is the default size of a receive buffer.
pub const BULK_BYTES_MIN: usize = 16 * 1024;
/// The bound of [`Report::mark`]. Higher marks were slower in the benchmark, and the kernel enlarges the receive buffer for a mark.
pub const MARK_MAX: usize = 256 * 1024;

/// Recognizes a bulk transfer. A receive of bulk data adds `WEIGHT` to a score, and any other receive subtracts 1. The transfer begins when
/// the score reaches `SCORE_MAX`, and ends when it reaches 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct BulkDetector<const WEIGHT: u8, const SCORE_MAX: u8>(u8);

impl<const WEIGHT: u8, const SCORE_MAX: u8> BulkDetector<WEIGHT, SCORE_MAX> {
    /// Returns whether a transfer is under way after this receive. `is_bulk` says whether one was before it.
    #[inline]
    pub fn count_receive(&mut self, bytes: usize, is_bulk: bool) -> bool {
        self.0 =
            if bytes >= BULK_BYTES_MIN { SCORE_MAX.min(self.0 + WEIGHT) } else { self.0.saturating_sub(1) };
        self.0 == SCORE_MAX || (is_bulk && self.0 > 0)
    }
}

/// Whether the runtime or the task reads the socket of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// The runtime receives, and calls `on_bytes`.
    #[default]
    Runtime,
    /// The runtime delivers what it has already received, and reports `SocketEvent::Readable` when the socket has more.
    WaitingTask,
    /// That event has been reported, and the task may use [`DirectIo`].
    Task,
}

/// The system calls on one socket. Receiving requires [`ReadMode::Task`], and sending requires that the runtime has no unsent output. A
/// [`Report`] must follow before the event ends, and the socket must not be corked by then.
pub trait DirectIo {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize>;

    /// Appends up to `count_max` bytes, without initializing their memory first.
    fn append(&self, to: &mut Vec<u8>, count_max: usize) -> io::Result<usize>;

    fn send(&self, slices: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Sets `TCP_CORK`, with which the kernel holds back an incomplete packet.
    fn set_corked(&self, is_corked: bool);

    /// Moves up to `count_max` bytes to another socket within the kernel. Returns `None` if that is not possible. An error concerns this
    /// socket.
    fn splice(&self, to: &dyn DirectIo, count_max: usize) -> Option<io::Result<Spliced>>;

    /// Returns the descriptor in non-blocking mode, which splice(2) and sendfile(2) need, or `None` in a simulation.
    fn nonblocking(&self) -> Option<BorrowedFd<'_>>;
}

#[derive(Debug)]
pub struct Spliced {
    pub received: usize,
    pub sent: io::Result<usize>,
    /// The received bytes that the other socket has not taken.
    pub rest: Vec<u8>,
}

/// The results of direct calls that the runtime does not know yet, and the task's current mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub received: u32,
    pub sent: u32,
    pub sends: u16,
    /// Whether the sent bytes came from a splice.
    pub is_relayed: bool,
    /// Requests `on_writable` for the time when the runtime has no output left.
    pub awaits_drain: bool,
    /// The socket has refused a send, so that `on_writable` must also wait until the socket has room.
    pub is_full: bool,
    /// The kernel reports the error of a socket only once, so the runtime would not see it.
    pub error: Option<NonZeroU16>,
    /// A waiting task needs no `Readable` until the socket holds this many bytes, is full, or has ended (`SO_RCVLOWAT`). The runtime
    /// ignores the mark under buffer pressure. A mark above the bytes that the task still lacks could hang the connection.
    pub mark: u32,
}
