//! Keeps file descriptors free for logs, snapshots and other files, however many clients connect.
//!
//! The kernel always assigns the lowest free descriptor, so a high number shows that all lower ones are in use. The cores therefore need no
//! shared count.
//!
//! A service with a log closes a client at once if it gets one of the highest numbers. Outgoing connections may use the first quarter of
//! the reserve, and connections from other nodes its first half. A proxy lets its clients wait instead: see [`super::shortage`]. Any other
//! service keeps no reserve, so its clients wait in the backlog until a descriptor is free.

use super::socket::BACKLOG;
use crate::syscall::limit_of;
use machine::{Instant, TimerId};
use std::os::fd::RawFd;
use std::time::Duration;

/// The reserve has this many descriptors, plus `RESERVE_PER_CORE` for each core, but at most a quarter of the limit.
const RESERVE_BASE: RawFd = 32;
/// This replaces `RESERVE_BASE` in a proxy, each of whose requests needs a further descriptor.
const PROXY_RESERVE_BASE: RawFd = 1024;
const RESERVE_PER_CORE: RawFd = 16;
/// The limit is read again after this time, because an operator can change it with prlimit(1).
const LIMIT_LIFETIME: Duration = Duration::from_millis(50);
/// The highest descriptor is remembered for this long, because a full server also reuses the low descriptors of clients that have left.
const HIGHEST_LIFETIME: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What happens to a new client when only the reserve is free.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    Admit,
    Refuse,
    /// The client waits in the backlog, and this timer asks the service to close idle connections.
    Wait(TimerId),
}

pub(crate) struct DescriptorReserve {
    pub(super) policy: Policy,
    cores: u16,
    limit: RawFd,
    limit_read_at: Instant,
    /// The highest descriptor that was accepted recently.
    highest: RawFd,
    highest_at: Instant,
    pub(crate) refused_clients: u64,
    next_warning_at: Instant,
    pub(crate) warn: fn(&str),
}

impl DescriptorReserve {
    pub(crate) fn new(is_enabled: bool, cores: u16, warn: fn(&str)) -> Self {
        Self {
            policy: if is_enabled { Policy::Refuse } else { Policy::Admit },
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
        if self.policy == Policy::Admit {
            return true;
        }
        self.refresh_limit(now);
        if fd >= self.highest || now >= self.highest_at + HIGHEST_LIFETIME {
            self.highest = fd;
            self.highest_at = now;
        }
        if self.policy != Policy::Refuse || fd < self.accept_ceiling(is_node) {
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

    /// Returns the lowest descriptor that an accepted connection should not get.
    pub(super) fn accept_ceiling(&self, is_node: bool) -> RawFd {
        let kept_free = match self.policy {
            _ if !is_node => self.size(),
            Policy::Admit | Policy::Refuse => self.size() / 2,
            Policy::Wait(_) => self.size() / 8,
        };
        self.limit - kept_free
    }

    /// Returns the lowest descriptor that an outgoing connection should not get. Clients can cause dials, so these leave room for incoming
    /// links, or for a proxy's health checks.
    pub(super) fn dial_ceiling(&mut self, now: Instant) -> RawFd {
        let quarters_free = match self.policy {
            Policy::Admit => return RawFd::MAX,
            Policy::Refuse => 3,
            Policy::Wait(_) => 1,
        };
        self.refresh_limit(now);
        self.limit - self.size() * quarters_free / 4
    }

    /// Whether a recent client has got a descriptor that is less than the reserve's size away from the reserve.
    pub(super) fn is_imminent(&self) -> bool {
        self.highest >= self.limit - 2 * self.size()
    }

    /// Whether a full backlog could reach the reserve. A multishot accept would then take all descriptors before any is closed.
    pub(super) fn is_near(&self) -> bool {
        self.policy != Policy::Admit && self.highest >= self.limit - self.size() - BACKLOG
    }

    pub(super) fn size(&self) -> RawFd {
        let base = if matches!(self.policy, Policy::Wait(_)) { PROXY_RESERVE_BASE } else { RESERVE_BASE };
        (base + RESERVE_PER_CORE * RawFd::from(self.cores)).min(self.limit / 4)
    }

    pub(super) fn refresh_limit(&mut self, now: Instant) {
        if now >= self.limit_read_at + LIMIT_LIFETIME {
            self.limit = descriptor_limit();
            self.limit_read_at = now;
        }
    }
}

pub(crate) fn descriptor_limit() -> RawFd {
    limit_of(libc::RLIMIT_NOFILE).ok().and_then(|limit| limit.rlim_cur.try_into().ok()).unwrap_or(RawFd::MAX)
}
