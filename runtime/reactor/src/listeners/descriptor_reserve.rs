//! Keeps file descriptors free for logs, snapshots and other files, however many clients connect.
//!
//! The kernel always assigns the lowest free descriptor, so a high number shows that all lower ones are in use. A connection that gets one
//! of the highest numbers is closed at once. The cores therefore need no shared count.
//!
//! Outgoing connections may use the first quarter of the reserve, and connections from other nodes its first half. A service without a log
//! keeps no reserve, so its clients wait in the backlog until a descriptor is free.

use super::socket::BACKLOG;
use crate::syscall::limit_of;
use machine::Instant;
use std::os::fd::RawFd;
use std::time::Duration;

/// The reserve has this many descriptors, plus `RESERVE_PER_CORE` for each core, but at most a quarter of the limit.
const RESERVE_BASE: RawFd = 32;
const RESERVE_PER_CORE: RawFd = 16;
/// The limit is read again after this time, because an operator can change it with prlimit(1).
const LIMIT_LIFETIME: Duration = Duration::from_millis(50);
/// The highest descriptor is remembered for this long, because a full server also reuses the low descriptors of clients that have left.
const HIGHEST_LIFETIME: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct DescriptorReserve {
    is_enabled: bool,
    cores: u16,
    limit: RawFd,
    limit_read_at: Instant,
    /// The highest descriptor that was accepted recently.
    highest: RawFd,
    highest_at: Instant,
    pub(crate) refused_clients: u64,
    next_warning_at: Instant,
    warn: fn(&str),
}

impl DescriptorReserve {
    pub(crate) fn new(is_enabled: bool, cores: u16, warn: fn(&str)) -> Self {
        Self {
            is_enabled,
            cores,
            limit: descriptor_limit(),
            limit_read_at: Instant::ZERO,
            highest: 0,
            highest_at: Instant::ZERO,
            refused_clients: 0,
            next_warning_at: Instant::ZERO,
            warn,
        }
    }

    /// Returns whether a connection that has just been accepted may keep its descriptor. A refusal is counted and logged.
    pub(super) fn admit_accepted(&mut self, fd: RawFd, is_node: bool, now: Instant) -> bool {
        if !self.is_enabled {
            return true;
        }
        self.refresh_limit(now);
        if fd >= self.highest || now >= self.highest_at + HIGHEST_LIFETIME {
            self.highest = fd;
            self.highest_at = now;
        }
        let kept_free = if is_node { self.size() / 2 } else { self.size() };
        if fd < self.limit - kept_free {
            return true;
        }
        self.refused_clients += 1;
        if now >= self.next_warning_at {
            self.next_warning_at = now + WARNING_INTERVAL;
            (self.warn)(&format!(
                "refusing new clients, because nearly all {} file descriptors are in use: raise LimitNOFILE or `ulimit -Hn`",
                self.limit
            ));
        }
        false
    }

    /// Returns whether an outgoing connection may keep its descriptor. Clients can cause dials, so these leave room for incoming links.
    pub(crate) fn admit_dial(&mut self, fd: RawFd, now: Instant) -> bool {
        if !self.is_enabled {
            return true;
        }
        self.refresh_limit(now);
        fd < self.limit - self.size() * 3 / 4
    }

    /// Whether a full backlog could reach the reserve. A multishot accept would then take all descriptors before any is closed.
    pub(super) fn is_near(&self) -> bool {
        self.is_enabled && self.highest >= self.limit - self.size() - BACKLOG
    }

    fn size(&self) -> RawFd {
        (RESERVE_BASE + RESERVE_PER_CORE * RawFd::from(self.cores)).min(self.limit / 4)
    }

    fn refresh_limit(&mut self, now: Instant) {
        if now >= self.limit_read_at + LIMIT_LIFETIME {
            self.limit = descriptor_limit();
            self.limit_read_at = now;
        }
    }
}

pub(crate) fn descriptor_limit() -> RawFd {
    limit_of(libc::RLIMIT_NOFILE).ok().and_then(|limit| limit.rlim_cur.try_into().ok()).unwrap_or(RawFd::MAX)
}
