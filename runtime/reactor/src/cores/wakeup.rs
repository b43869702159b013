//! Wakes a core that is sleeping in its driver. Before it sleeps, a core sets a flag and checks its channels once
//! more. A sender that sees the flag writes to the core's eventfd.

use crate::syscall::eventfd;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering, fence};

pub(crate) struct Wakeup {
    is_asleep: AtomicBool,
    eventfd: OwnedFd,
}

impl Wakeup {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { is_asleep: AtomicBool::new(false), eventfd: eventfd()? })
    }

    /// The eventfd that the core's ring polls.
    pub(crate) fn fd(&self) -> RawFd {
        self.eventfd.as_raw_fd()
    }

    /// Wakes the core if it is asleep, and returns whether it was. Send the message before calling this.
    pub(super) fn wake(&self) -> bool {
        // Pairs with the fence in `sleep`: either we see the flag, or the core sees what we sent.
        fence(Ordering::SeqCst);
        if !self.is_asleep.load(Ordering::Relaxed) || !self.is_asleep.swap(false, Ordering::Relaxed) {
            return false;
        }
        let one = 1u64.to_ne_bytes();
        // SAFETY: `one` is valid for its length, and we own the descriptor. The counter cannot overflow, because it has
        // 64 bits.
        unsafe { libc::write(self.fd(), one.as_ptr().cast(), one.len()) };
        true
    }

    /// Marks this core as asleep. The core must check its channels once more before it actually sleeps.
    pub(super) fn sleep(&self) {
        self.is_asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(super) fn end_sleep(&self) {
        self.is_asleep.store(false, Ordering::Relaxed);
    }
}
