//! Detects links whose peer has disappeared without closing the connection.
//!
//! `TCP_USER_TIMEOUT` is unsuitable, because it also counts the time during which the peer's TCP receive window is full
//! (closed). That option would end a link to a live node whose cores are temporarily not reading. Instead, while data
//! is in flight, this module checks once a second how long ago the peer last acknowledged anything.

use crate::connections::tcp_info;
use crate::context::CoreContext;
use crate::timers::RuntimeTimer;
use machine::DisconnectReason;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A link is closed after this many consecutive checks that find no recent acknowledgement. The resulting delay is long
/// enough to tolerate a machine that is swapping, but short enough to detect a failure before users give up waiting.
const SILENT_MAX: u32 = 3;
/// The limit that applies instead of `SILENT_MAX` while the peer's TCP window is closed. A live peer then acknowledges
/// only the kernel's window probes. They are sent at increasing intervals, so a much longer silence is normal.
const SILENT_CLOSED_MAX: u32 = 30;

impl<M> CoreContext<M> {
    /// Starts the periodic check if it is not running. Called when data is queued on a link.
    pub(super) fn watch_links(&mut self) {
        if !self.links.is_watched {
            self.links.is_watched = true;
            self.runtime_timers.set(RuntimeTimer::Links, self.now.at + CHECK_EVERY);
        }
    }

    /// Closes silent links, and schedules another check if data is still in flight.
    pub(crate) fn check_links(&mut self) {
        let mut silent = Vec::new();
        let mut is_in_flight = false;
        for link in self.links.dialled.iter_mut().filter(|link| link.is_up) {
            let Some(id) = link.conn else { continue };
            let Some(socket) = self.connections.socket(id) else { continue };
            let unacknowledged = info_if_unacknowledged(socket);
            is_in_flight |= self.connections.unsent_bytes(id) > 0 || unacknowledged.is_some();
            // The time since the peer last acknowledged data or a probe.
            let silent_ms = unacknowledged.as_ref().map_or(0, |info| info.tcpi_last_ack_recv);
            let is_silent = Duration::from_millis(silent_ms.into()) > CHECK_EVERY;
            link.silent_checks = if is_silent { link.silent_checks + 1 } else { 0 };
            // Everything sent has been acknowledged, but the peer's window has no room for the rest.
            let is_closed = unacknowledged.is_some_and(|info| info.tcpi_unacked == 0);
            if link.silent_checks >= if is_closed { SILENT_CLOSED_MAX } else { SILENT_MAX } {
                silent.push(id);
            }
        }
        self.links.is_watched = false;
        if is_in_flight {
            self.watch_links();
        }
        for id in silent {
            self.disconnect(id, DisconnectReason::TimedOut);
        }
    }
}

/// Returns the socket's `TCP_INFO` if its send queue is not empty.
fn info_if_unacknowledged(socket: BorrowedFd<'_>) -> Option<libc::tcp_info> {
    let mut bytes = 0i32;
    // SAFETY: the kernel writes one `int` to `bytes`.
    let asked = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if asked == 0 && bytes != 0 { tcp_info(socket.as_raw_fd()) } else { None }
}
