//! Decides how long a connection keeps sending buffered output after the service has closed it.
//!
//! The timeout is based on progress: a slow reader receives all output, and a peer that stops reading gets a connection
//! reset. No event is raised when the peer acknowledges bytes, so the reactor and the simulator poll each closing
//! connection and pass its progress to [`Closing::next_step`].

use crate::time::Instant;
use core::time::Duration;

/// The transfer progress of a connection, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Whether the peer has received all output, including the FIN if one was sent.
    pub is_delivered: bool,
    /// The total number of bytes that the peer has received. Its application may not have read them yet.
    pub taken: u64,
    /// The number of bytes received from the peer that have not been consumed.
    pub unread: usize,
}

impl Progress {
    /// The progress that is reported if the connection has ended, or if the `Context` implementation does not track progress.
    pub const NONE: Self = Self { is_delivered: true, taken: 0, unread: 0 };
}

/// The interval at which a closing connection is polled.
///
/// This is also the minimum time for which the socket stays open (lingers) after all output is delivered. If the socket were closed at
/// once, late input from the peer would trigger a reset, which discards the data that the peer has not read yet.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Replaces [`LOOK_EVERY`] for a brief close.
const BRIEF_LOOK_EVERY: Duration = Duration::from_millis(500);
/// A brief close waits at most this long for a peer that has stopped reading but still sends, because its input is being lost.
const SENDER_PATIENCE_MAX: Duration = Duration::from_secs(10);

/// After a close, up to this many bytes of input are received and discarded, so that the peer can finish sending its
/// request before it reads the response. If the peer sends more, the connection is reset.
pub const DROPPED_MAX: u64 = 64 << 20;

/// A peer that reads at least this many bytes per second is guaranteed to receive all output.
const READ_RATE_MIN: u64 = 16 * 1024;
/// The assumed maximum size, in bytes, of the receive buffer in the peer's kernel.
const UNREAD_MAX: u64 = 4 << 20;

/// Estimates how long the peer needs to read the bytes that it has received.
///
/// The peer's kernel can accept megabytes at once, and then accepts nothing until the application has read most of
/// them. A slow but active reader can therefore appear idle for minutes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reader {
    taken: u64,
    /// The time until which the peer may still be reading the bytes that it had received at the last poll.
    pub reads_until: Instant,
}

impl Reader {
    /// Records that the peer has received `taken` bytes in total, and returns the time until which it may still be
    /// reading. If `taken` has changed since the last call, the result is not earlier than `now`.
    pub fn look(&mut self, now: Instant, taken: u64) -> Instant {
        if taken != self.taken {
            let until = self.reads_until.max(now) + time_to_read(taken.saturating_sub(self.taken));
            *self = Self { taken, reads_until: until.min(now + time_to_read(UNREAD_MAX)) };
        }
        self.reads_until
    }
}

fn time_to_read(bytes: u64) -> Duration {
    Duration::from_millis(bytes.min(UNREAD_MAX) * 1000 / READ_RATE_MIN)
}

/// The state of a connection that the service has closed, while the socket stays open to send the remaining output.
#[derive(Clone, Copy, Debug, Default)]
pub struct Closing {
    reader: Reader,
    dropped: u64,
    dropped_before: u64,
    closed_at: Instant,
    active_at: Instant,
    is_brief: bool,
}

/// The way in which a closing connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The peer has received all output.
    Delivered,
    /// The peer has stopped reading or has sent too much. The connection must be reset.
    GivenUp,
}

/// The result of polling a closing connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The connection stays open and must be polled again at this time.
    LookAt(Instant),
    /// The connection has ended.
    End(Ending),
}

impl Closing {
    /// Creates the state for a connection that was closed at `now`.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { closed_at: now, active_at: now, ..Self::default() }
    }

    /// Returns when the connection was closed.
    #[doc(hidden)]
    #[must_use]
    pub fn closed_at(&self) -> Instant {
        self.closed_at
    }

    /// Like [`new`](Self::new), but input does not prolong the close. It ends at the first poll after the output has been delivered, so a
    /// peer that only sends soon gets an error.
    #[doc(hidden)]
    #[must_use]
    pub fn brief(now: Instant) -> Self {
        Self { is_brief: true, ..Self::new(now) }
    }

    fn interval(&self) -> Duration {
        if self.is_brief { BRIEF_LOOK_EVERY } else { LOOK_EVERY }
    }

    /// Returns the time of the first poll.
    #[must_use]
    pub fn first_look(&self, patience: Duration) -> Instant {
        self.active_at + patience.min(self.interval())
    }

    /// Records that `count` bytes of input were discarded.
    pub fn drop_bytes(&mut self, count: usize) {
        self.dropped += count as u64;
    }

    /// Decides whether the connection stays open. The connection is reset if the peer has been idle for the duration `patience`. The peer
    /// is not idle while it sends input, or while it may still be reading the output that it has received.
    pub fn next_step(&mut self, now: Instant, progress: Progress, patience: Duration) -> Next {
        let sends = self.dropped != self.dropped_before;
        let has_progressed = sends || self.reader.taken != progress.taken;
        self.dropped_before = self.dropped;
        if sends && !self.is_brief {
            self.active_at = now;
        }
        let patience = if sends && self.is_brief { patience.min(SENDER_PATIENCE_MAX) } else { patience };
        let until = self.reader.look(now, progress.taken).max(self.active_at) + patience;
        if progress.is_delivered && (self.is_brief || !has_progressed) {
            Next::End(Ending::Delivered)
        } else if until <= now || self.dropped > DROPPED_MAX {
            Next::End(Ending::GivenUp)
        } else {
            Next::LookAt(until.min(now + self.interval()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    /// Polls a connection until it ends. Returns the end time in seconds and the outcome.
    fn run_to_end(mut seen: impl FnMut(&mut Closing, u64) -> Progress) -> (u64, Ending) {
        let mut closing = Closing::new(at(0));
        let mut due = closing.first_look(PATIENCE);
        loop {
            let second = due.nanos() / 1_000_000_000;
            let progress = seen(&mut closing, second);
            match closing.next_step(due, progress, PATIENCE) {
                Next::LookAt(next) => {
                    assert!(next > due, "the next poll must be in the future");
                    due = next;
                }
                Next::End(how) => return (second, how),
            }
        }
    }

    #[test]
    fn waits_for_a_slow_reader_and_resets_a_stalled_one() {
        let waits = |taken| Progress { is_delivered: false, taken, unread: 0 };
        let reads = |until: u64| {
            move |_: &mut Closing, second: u64| match second {
                _ if second >= until => Progress { is_delivered: true, ..waits(until) },
                _ => waits(second),
            }
        };
        assert_eq!(run_to_end(reads(1000)), (1002, Ending::Delivered));
        assert_eq!(run_to_end(|_, second| waits(second.min(500))), (510, Ending::GivenUp));
        assert_eq!(run_to_end(|_, _| waits(0)), (10, Ending::GivenUp));
        // The peer's kernel buffers 2 MiB, which takes 128 s to read at the minimum rate.
        let holds = |second: u64| waits(if second < 130 { 2 << 20 } else { 3 << 20 });
        assert_eq!(run_to_end(|_, second| holds(second)), (204, Ending::GivenUp));
        assert_eq!(run_to_end(|_, _| waits(u64::MAX)), (268, Ending::GivenUp));
    }

    #[test]
    fn input_does_not_prolong_a_brief_close() {
        let mut closing = Closing::brief(at(0));
        let mut step = |second, is_delivered| {
            closing.drop_bytes(1);
            closing.next_step(at(second), Progress { is_delivered, ..Progress::NONE }, 6 * PATIENCE)
        };
        assert_eq!(step(9, true), Next::End(Ending::Delivered));
        assert_eq!(step(9, false), Next::LookAt(at(9) + BRIEF_LOOK_EVERY));
        assert_eq!(step(10, false), Next::End(Ending::GivenUp));
    }

    #[test]
    fn discards_a_bounded_amount_of_input_after_delivery() {
        let all = Progress { is_delivered: true, taken: 1, unread: 0 };
        assert_eq!(run_to_end(|_, _| all), (4, Ending::Delivered));
        let sends = |bytes: usize, until: u64| {
            move |closing: &mut Closing, second: u64| {
                closing.drop_bytes(if second < until { bytes } else { 0 });
                all
            }
        };
        assert_eq!(run_to_end(sends(1000, 100)), (100, Ending::Delivered));
        assert_eq!(run_to_end(sends(16 << 20, 100)), (10, Ending::GivenUp));
    }
}
