//! Kernel receive timestamps. Reading the clock after a completion only shows when the core noticed the data, which can
//! be much later on a busy core. Latency measurements need the actual arrival time.
//!
//! TCP provides the timestamp only in a control message, which a plain io_uring receive cannot return. When timestamps
//! are enabled, dialled connections therefore use multishot `recvmsg`, whose buffers start with a header and the
//! control message.
//!
//! The timestamp comes from the wall clock, which can jump. This module converts the timestamp by subtracting its age from the current
//! monotonic time. If the age is implausible, the data counts as having just arrived.

use super::socket::enable_option;
use ::io_uring::types::RecvMsgOut;
use machine::{Instant, Now};
use std::io;
use std::os::fd::RawFd;

/// Space for one control message: a 16-byte header and a 16-byte `timespec`.
const CONTROL_BYTES: usize = 32;
/// The maximum plausible age of a timestamp. A greater age is assumed to result from a jump of the wall clock.
const DELAY_MAX_MICROS: u64 = 60_000_000;

/// The `msghdr` template for receives. It has no address field and has space for the control message.
pub(super) struct RxTimestamps(Box<libc::msghdr>);

impl RxTimestamps {
    pub(super) fn new() -> Self {
        // SAFETY: an all-zero msghdr is a valid empty one.
        let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
        header.msg_controllen = CONTROL_BYTES as _;
        Self(Box::new(header))
    }

    pub(super) fn enable(&self, fd: RawFd) -> io::Result<()> {
        enable_option(fd, libc::SOL_SOCKET, libc::SO_TIMESTAMPNS)
    }

    pub(super) fn header(&self) -> *const libc::msghdr {
        &raw const *self.0
    }

    /// Parses a buffer that `recvmsg` has filled according to this template. Returns the payload's offset and length,
    /// and the arrival time of its last byte if the kernel reported it. An empty payload marks the end of the stream.
    pub(super) fn parse(&self, bytes: &[u8], now: Now) -> (usize, usize, Option<Instant>) {
        let Ok(out) = RecvMsgOut::parse(bytes, &self.0) else { return (0, 0, None) };
        let payload = out.payload_data();
        let from = payload.as_ptr().addr() - bytes.as_ptr().addr();
        let at = wall_micros(out.control_data()).and_then(|wall| instant_of(wall, now));
        (from, payload.len(), at)
    }
}

/// Parses a timestamp control message into wall-clock microseconds.
fn wall_micros(control: &[u8]) -> Option<u64> {
    let read_i64 = |at: usize| Some(i64::from_ne_bytes(control.get(at..at + 8)?.try_into().ok()?));
    let read_i32 = |at: usize| Some(i32::from_ne_bytes(control.get(at..at + 4)?.try_into().ok()?));
    let (level, kind) = (read_i32(8)?, read_i32(12)?);
    let (seconds, nanos) = (read_i64(16)?, read_i64(24)?);
    let is_time = level == libc::SOL_SOCKET && kind == libc::SCM_TIMESTAMPNS && seconds > 0 && nanos >= 0;
    is_time.then(|| seconds as u64 * 1_000_000 + nanos as u64 / 1000)
}

/// Converts a recent wall-clock time to a monotonic instant.
fn instant_of(wall: u64, now: Now) -> Option<Instant> {
    let delay = now.wall.micros().saturating_sub(wall);
    let at = now.at.nanos().checked_sub(delay * 1000)?;
    (delay <= DELAY_MAX_MICROS).then(|| Instant::from_nanos(at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::WallTime;

    fn control(level: i32, kind: i32, seconds: i64, nanos: i64) -> Vec<u8> {
        let mut bytes = 32_u64.to_ne_bytes().to_vec();
        bytes.extend(level.to_ne_bytes());
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(seconds.to_ne_bytes());
        bytes.extend(nanos.to_ne_bytes());
        bytes
    }

    #[test]
    fn parses_only_complete_timestamp_messages() {
        let time = control(libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS, 7, 5_999);
        assert_eq!(wall_micros(&time), Some(7_000_005));
        assert_eq!(wall_micros(&control(libc::SOL_SOCKET, 1, 7, 5)), None);
        assert_eq!(wall_micros(&control(0, libc::SCM_TIMESTAMPNS, 7, 5)), None);
        (0..time.len()).for_each(|cut| assert_eq!(wall_micros(&time[..cut]), None));
    }

    #[test]
    fn wall_clock_jumps_are_ignored() {
        let now = Now { at: Instant::from_nanos(100_000_000), wall: WallTime::from_micros(5_000_000_000) };
        assert_eq!(instant_of(4_999_999_980, now), Some(Instant::from_nanos(99_980_000)));
        assert_eq!(
            instant_of(5_000_000_009, now),
            Some(now.at),
            "a future timestamp should be treated as the current time"
        );
        assert_eq!(instant_of(1_000_000_000, now), None, "a timestamp that is an hour old should be ignored");
    }
}
