//! The interface between a core and the kernel. A core submits requests and takes their completions, through [io_uring](crate::io_uring)
//! or, where that is unavailable, through [epoll](crate::epoll).
//!
//! Both drivers keep one contract, and [`Uring`] documents its methods. Every request ends with exactly one completion whose `more` is
//! false, even if it is cancelled. Its descriptor and memory must stay valid until then, so a method that takes memory is `unsafe`.
//!
//! Dropping a driver ends its requests for sockets and for the eventfd, because only calls of the core's own thread execute them. It does
//! not stop a request for a file.

use crate::epoll::Epoll;
use crate::io_uring::{Completion, ReceiveBuffers, Tag, Uring};
use crate::lifecycle::fatal::ExitError;
use machine::Instant;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The environment variable with which the operator demands a driver.
pub(crate) const VARIABLE: &str = "RINGWISE_IO";

static HAS_CHOSEN_EPOLL: AtomicBool = AtomicBool::new(false);

/// Returns the name of the driver with which this process has last started a service.
#[must_use]
pub fn driver_name() -> &'static str {
    if HAS_CHOSEN_EPOLL.load(Ordering::Relaxed) { "epoll" } else { "io_uring" }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Driver {
    Uring,
    Epoll,
}

impl Driver {
    /// Calls `set_up` with the driver that the operator demands. By default it tries io_uring, and then epoll.
    pub(crate) fn choose<T>(
        set_up: impl Fn(Self) -> Result<T, ExitError>,
        warn: fn(&str),
    ) -> Result<T, ExitError> {
        let attempt = |driver| {
            set_up(driver).inspect(|_| HAS_CHOSEN_EPOLL.store(driver == Self::Epoll, Ordering::Relaxed))
        };
        match Self::demanded()? {
            Some(driver) => attempt(driver),
            None => attempt(Self::Uring).or_else(|cause| {
                attempt(Self::Epoll).inspect(|_| warn(&format!("using epoll instead of io_uring ({cause})")))
            }),
        }
    }

    /// Returns the driver that [`VARIABLE`] demands, or `None` if the runtime may choose.
    pub(crate) fn demanded() -> Result<Option<Self>, ExitError> {
        match &*std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy() {
            "" | "auto" => Ok(None),
            "uring" | "io_uring" => Ok(Some(Self::Uring)),
            "epoll" => Ok(Some(Self::Epoll)),
            other => {
                Err(ExitError::misuse(format!("{VARIABLE} must be auto, uring or epoll, not {other:?}")))
            }
        }
    }
}

/// A core's instance of its driver.
#[allow(clippy::large_enum_variant, reason = "a core has only one, and a box would slow down io_uring")]
pub(crate) enum Ring {
    Uring(Uring),
    Epoll(Box<Epoll>),
}

macro_rules! forward {
    (unsafe: $($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        /// # Safety
        #[doc = concat!("See [`Uring::", stringify!($name), "`].")]
        #[inline(always)]
        pub(crate) unsafe fn $name(&mut self, $($argument: $type),*) {
            // SAFETY: neither driver requires more than this method does.
            unsafe {
                match self {
                    Self::Uring(uring) => uring.$name($($argument),*),
                    Self::Epoll(epoll) => epoll.$name($($argument),*),
                }
            }
        }
    )*};
    ($($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        #[inline(always)]
        pub(crate) fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            match self {
                Self::Uring(uring) => uring.$name($($argument),*),
                Self::Epoll(epoll) => epoll.$name($($argument),*),
            }
        }
    )*};
}

impl Ring {
    forward! {
        accept(fd: RawFd, tag: Tag);
        accept_once(fd: RawFd, tag: Tag);
        receive(fd: RawFd, bytes_max: u32, tag: Tag);
        receive_once(fd: RawFd, tag: Tag);
        poll_once(fd: RawFd, events: i16, tag: Tag);
        watch_wakeup(fd: RawFd, tag: Tag);
        poll_changes(fd: RawFd, events: i16, tag: Tag);
        sync(fd: RawFd, is_data: bool, tag: Tag);
        submit_sends(count: usize, results: &mut Vec<(Tag, i32)>);
        cancel(target: Tag);
        enter(wait: Option<Duration>);
        collect(wait: Duration);
        sleep(now: Instant, deadline: Instant);
        is_quiet() -> bool;
    }

    forward! { unsafe:
        connect(fd: RawFd, address: *const libc::sockaddr, len: u32, tag: Tag);
        receive_timestamped(fd: RawFd, template: *const libc::msghdr, tag: Tag);
        receive_into(fd: RawFd, into: *mut u8, len: usize, tag: Tag);
        read_at(fd: RawFd, into: *mut u8, len: usize, offset: u64, tag: Tag);
        write_at(fd: RawFd, bytes: &[u8], offset: u64, is_synced: bool, tag: Tag);
        write_parts_at(fd: RawFd, parts: &[libc::iovec], offset: u64, is_append: bool, tag: Tag);
        send(fd: RawFd, bytes: &[u8], tag: Tag);
    }

    #[inline(always)]
    pub(crate) fn take_completions(
        &mut self,
        into: &mut Vec<Completion>,
        most: usize,
        buffers: &mut ReceiveBuffers,
    ) {
        match self {
            Self::Uring(uring) => uring.take_completions(into, most),
            Self::Epoll(epoll) => epoll.take_completions(into, most, buffers),
        }
    }

    /// Whether the core may skip a call of `enter`. With epoll it never may, because sockets that stay readable would starve the others.
    #[inline(always)]
    pub(crate) fn has_enough(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.has_enough(),
            Self::Epoll(_) => false,
        }
    }

    /// epoll cannot tell without a system call, so it returns false here and in [`is_idle`](Self::is_idle).
    #[inline(always)]
    pub(crate) fn has_pending_io(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.has_pending_io(),
            Self::Epoll(_) => false,
        }
    }

    #[inline(always)]
    pub(crate) fn is_idle(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.is_idle(),
            Self::Epoll(_) => false,
        }
    }

    /// Returns the number of calls of `io_uring_enter` or `epoll_wait`.
    pub(crate) fn enters(&self) -> u64 {
        match self {
            Self::Uring(uring) => uring.enters,
            Self::Epoll(epoll) => epoll.enters,
        }
    }

    pub(crate) fn is_epoll(&self) -> bool {
        matches!(self, Self::Epoll(_))
    }
}

#[cfg(test)]
mod tests;
