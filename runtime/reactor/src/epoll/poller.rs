//! An edge-triggered epoll instance. Events use the constants of poll(2), which have the same values as those of epoll.

use crate::io_uring::COMPLETIONS_MAX;
use crate::syscall::{check, result_or_errno};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::{null, null_mut};
use std::time::Duration;

/// The kernel may end a wait this much too late. Its default of 50 µs would double a core's shortest waits.
const TIMER_SLACK_NANOS: libc::c_ulong = 1000;

/// Identifies one registration of a descriptor.
#[derive(Clone, Copy)]
pub(super) struct Token {
    pub(super) fd: RawFd,
    pub(super) serial: u32,
}

pub(super) struct Poller {
    epoll: OwnedFd,
    events: [libc::epoll_event; COMPLETIONS_MAX],
    /// Cleared when `epoll_pwait2` fails, as it does before Linux 5.11 and under older seccomp filters.
    has_pwait2: bool,
}

impl Poller {
    /// Creates the instance for the calling thread.
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: no memory is passed. The descriptor is new, and has no other owner.
        let epoll = unsafe {
            libc::prctl(libc::PR_SET_TIMERSLACK, TIMER_SLACK_NANOS);
            OwnedFd::from_raw_fd(check(libc::epoll_create1(libc::EPOLL_CLOEXEC))?)
        };
        Ok(Self { epoll, events: [libc::epoll_event { events: 0, u64: 0 }; _], has_pwait2: true })
    }

    /// Adds or replaces a registration. The next wait also reports the events that are already pending.
    pub(super) fn register(&self, token: Token, events: i16) -> io::Result<()> {
        let mut event = libc::epoll_event {
            events: (i32::from(events) | libc::EPOLLET).cast_unsigned(),
            u64: u64::from(token.serial) << 32 | u64::from(token.fd.cast_unsigned()),
        };
        let mut control = |operation| {
            // SAFETY: the kernel reads only `event`.
            check(unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), operation, token.fd, &raw mut event) })
        };
        control(libc::EPOLL_CTL_ADD).or_else(|_| control(libc::EPOLL_CTL_MOD)).map(drop)
    }

    pub(super) fn deregister(&self, fd: RawFd) {
        // SAFETY: no memory is passed. The call fails without effect if the descriptor is closed or not registered.
        unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), libc::EPOLL_CTL_DEL, fd, null_mut()) };
    }

    /// Waits up to `wait`, and returns the number of events. A signal ends the wait early.
    pub(super) fn wait(&mut self, wait: Duration) -> usize {
        let fd = self.epoll.as_raw_fd();
        let (events, capacity) = (self.events.as_mut_ptr(), self.events.len() as i32);
        let timeout = libc::timespec { tv_sec: wait.as_secs() as _, tv_nsec: wait.subsec_nanos().into() };
        if self.has_pwait2 {
            // SAFETY: `events` has room for `capacity` events, and the kernel only reads `timeout`.
            let count = unsafe {
                libc::syscall(
                    libc::SYS_epoll_pwait2,
                    fd,
                    events,
                    capacity,
                    &raw const timeout,
                    null::<u8>(),
                    0_usize,
                )
            };
            let result = result_or_errno(count as isize);
            self.has_pwait2 = result >= 0 || result == -libc::EINTR;
            return result.max(0) as usize;
        }
        if !wait.is_zero() {
            // `epoll_wait` counts whole milliseconds, so wait until the instance itself is readable.
            let mut instance = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
            // SAFETY: both pointers refer to local variables.
            unsafe { libc::ppoll(&raw mut instance, 1, &raw const timeout, null()) };
        }
        // SAFETY: `events` has room for `capacity` events.
        unsafe { libc::epoll_wait(fd, events, capacity, 0) }.max(0) as usize
    }

    /// Returns an event of the last wait.
    pub(super) fn event(&self, index: usize) -> (Token, i16) {
        let libc::epoll_event { events, u64: data } = self.events[index];
        (Token { fd: data as RawFd, serial: (data >> 32) as u32 }, events as i16)
    }
}
