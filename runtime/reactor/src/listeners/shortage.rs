//! Keeps a proxy working at its limit on file descriptors.
//!
//! A listener stops accepting when only the [reserve](super::descriptor_reserve) is free, so new clients wait in the backlog. The reserve
//! serves the requests of the connected clients, and its last quarter is kept for the dials that the service prioritizes. Whenever a client
//! or a dial lacks a descriptor, all cores close their idle connections.

use super::Listeners;
use super::descriptor_reserve::Policy;
use crate::connections::Connections;
use crate::cores::channels::CoreHandles;
use crate::lifecycle::commands::CoreCommand;
use machine::shortage::ReserveRequest;
use machine::{ConnId, CoreId, Instant, TimerId};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::time::Duration;

/// The minimum interval at which a core looks for idle connections. A waiting listener looks for a free descriptor equally often.
pub(super) const RECLAIM_INTERVAL: Duration = Duration::from_millis(25);
/// A core tracks at most this many intruders, because each adds two system calls to an accept.
const INTRUDERS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Shortage {
    /// The clients that have got a descriptor of the reserve, because something else took the lower one during the accept. As many lower
    /// descriptors stay free in their place. Otherwise the reserve could gradually fill with clients.
    intruders: Vec<ConnId>,
    is_prioritized: bool,
    next_request_at: Instant,
    next_reclaim_at: Instant,
}

impl Listeners {
    pub(crate) fn on_reserve_request(&mut self, request: ReserveRequest, cores: &CoreHandles, now: Instant) {
        match request {
            ReserveRequest::Keep(timer) => self.reserve.policy = Policy::Wait(timer),
            ReserveRequest::Prioritize(is_on) => self.shortage.is_prioritized = is_on,
            ReserveRequest::Reclaim => self.report_shortage(cores, now),
        }
    }

    pub(crate) fn is_proxy(&self) -> bool {
        matches!(self.reserve.policy, Policy::Wait(_))
    }

    /// Makes all cores of a proxy close idle connections, unless they have just done so.
    pub(crate) fn report_shortage(&mut self, cores: &CoreHandles, now: Instant) {
        if self.is_proxy() && self.shortage.next_request_at <= now {
            self.shortage.next_request_at = now + RECLAIM_INTERVAL;
            (0..cores.len())
                .for_each(|core| cores.command(CoreId(core as u16), CoreCommand::ReclaimDescriptors));
        }
    }

    /// Returns the service's timer if this core should close idle connections now.
    pub(crate) fn begin_reclaim(&mut self, now: Instant) -> Option<TimerId> {
        let Policy::Wait(timer) = self.reserve.policy else { return None };
        (self.shortage.next_reclaim_at <= now).then(|| {
            self.shortage.next_reclaim_at = now + RECLAIM_INTERVAL;
            self.shortage.next_request_at = self.shortage.next_reclaim_at;
            timer
        })
    }

    pub(crate) fn note_client(&mut self, id: ConnId, fd: RawFd, connections: &Connections) {
        if self.is_proxy()
            && fd >= self.reserve.accept_ceiling(false)
            && self.count_intruders(connections) < INTRUDERS_MAX
        {
            self.shortage.intruders.push(id);
        }
    }

    fn count_intruders(&mut self, connections: &Connections) -> usize {
        self.shortage.intruders.retain(|id| connections.socket(*id).is_some());
        self.shortage.intruders.len()
    }

    /// Whether an outgoing connection may keep its descriptor.
    pub(crate) fn admit_dial(&mut self, fd: RawFd, cores: &CoreHandles, now: Instant) -> bool {
        fd < self.reserve.dial_ceiling(now)
            || (self.is_proxy() && (self.shortage.is_prioritized || self.has_few_connections(cores)))
    }

    /// Whether the listener with this index must leave its next client in the backlog.
    pub(super) fn must_wait(
        &mut self,
        index: u32,
        connections: &Connections,
        cores: &CoreHandles,
        now: Instant,
    ) -> bool {
        let socket = self.all[index as usize].fd.as_ref().filter(|_| self.is_proxy());
        let Some(socket) = socket.map(OwnedFd::as_raw_fd) else { return false };
        self.reserve.refresh_limit(now);
        if !self.reserve.is_imminent() || self.has_few_connections(cores) {
            return false;
        }
        let is_node = self.is_for_nodes(index);
        let needed = if is_node { 1 } else { self.count_intruders(connections) + 1 };
        let ceiling = self.reserve.accept_ceiling(is_node);
        let after_free = |from| lowest_free(socket, from).filter(|fd| *fd < ceiling).map(|fd| fd + 1);
        (0..needed).try_fold(0, |from, _| after_free(from)).is_none()
    }

    /// A process whose own files reach into the reserve must still serve some clients.
    fn has_few_connections(&self, cores: &CoreHandles) -> bool {
        let counts = (0..cores.len()).map(|core| cores.state(CoreId(core as u16)).assigned_connections());
        counts.sum::<usize>() < self.reserve.size() as usize / 2
    }
}

/// Returns the lowest free descriptor that is at least `from`. `open` is any open descriptor.
fn lowest_free(open: RawFd, from: RawFd) -> Option<RawFd> {
    // SAFETY: the call takes only integers, and the duplicate has no other owner.
    unsafe {
        let copy = libc::fcntl(open, libc::F_DUPFD_CLOEXEC, from);
        (copy >= 0).then(|| OwnedFd::from_raw_fd(copy).as_raw_fd())
    }
}

/// Whether a client waits in the backlog of a listening socket.
pub(super) fn has_backlog(socket: RawFd) -> bool {
    let mut polled = libc::pollfd { fd: socket, events: libc::POLLIN, revents: 0 };
    // SAFETY: the pointer refers to one local entry.
    unsafe { libc::poll(&raw mut polled, 1, 0) == 1 }
}
