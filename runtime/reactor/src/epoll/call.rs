//! The non-blocking system calls that stand in for the socket requests of io_uring.

use crate::io_uring::ReceiveBuffers;
use crate::syscall::result_or_errno;
use std::os::fd::RawFd;
use std::ptr::null_mut;

/// The size of `struct io_uring_recvmsg_out`, which holds the lengths of the name, the control data and the payload, and the flags.
const MESSAGE_HEADER_BYTES: usize = 16;

#[derive(Clone, Copy)]
pub(super) enum Call {
    Accept,
    Connect {
        address: *const libc::sockaddr,
        len: u32,
    },
    /// Receives into a buffer of the pool.
    Receive {
        bytes_max: usize,
    },
    /// Like `Receive`, with a header and control data before the payload, as in a multishot `recvmsg` of io_uring.
    ReceiveMessage {
        control_bytes: usize,
    },
    ReceiveInto {
        into: *mut u8,
        len: usize,
    },
}

pub(super) enum Attempt {
    /// The call must wait for an event.
    Blocked,
    /// The call must be repeated later, although no event will come.
    Postponed,
    /// The call has returned a connection or data. If `is_drained` is set, another call would block.
    Progressed {
        result: i32,
        buffer: Option<u16>,
        is_drained: bool,
    },
    Ended(i32),
}

impl Call {
    /// Returns the events that a blocked call waits for.
    pub(super) fn events(self) -> i16 {
        if matches!(self, Self::Connect { .. }) {
            libc::POLLOUT
        } else {
            libc::POLLIN | libc::POLLRDHUP | libc::POLLPRI
        }
    }

    pub(super) fn attempt(self, fd: RawFd, buffers: &mut ReceiveBuffers) -> Attempt {
        match self {
            Self::Accept => {
                // SAFETY: no memory is passed.
                let accepted = unsafe { libc::accept4(fd, null_mut(), null_mut(), libc::SOCK_CLOEXEC) };
                match result_or_errno(accepted as isize) {
                    result @ 0.. => {
                        Attempt::Progressed { result, buffer: None, is_drained: has_empty_backlog(fd) }
                    }
                    error => ended_unless_blocked(error),
                }
            }
            // Repeating `connect` returns the outcome of the first call.
            Self::Connect { address, len } => {
                // SAFETY: the address stays valid until the request completes.
                match -result_or_errno(unsafe { libc::connect(fd, address, len) } as isize) {
                    libc::EINPROGRESS | libc::EALREADY => Attempt::Blocked,
                    libc::EAGAIN => Attempt::Postponed,
                    libc::EISCONN => Attempt::Ended(0),
                    errno => Attempt::Ended(-errno),
                }
            }
            Self::Receive { bytes_max } => fill_buffer(buffers, |bytes| {
                // SAFETY: `bytes` is valid for its length.
                result_or_errno(unsafe {
                    libc::recv(fd, bytes.as_mut_ptr().cast(), bytes.len().min(bytes_max), libc::MSG_DONTWAIT)
                })
            }),
            Self::ReceiveMessage { control_bytes } => {
                fill_buffer(buffers, |bytes| receive_message(fd, control_bytes, bytes))
            }
            Self::ReceiveInto { into, len } => {
                // SAFETY: the memory stays valid until the request completes.
                ended_unless_blocked(result_or_errno(unsafe {
                    libc::recv(fd, into.cast(), len, libc::MSG_DONTWAIT)
                }))
            }
        }
    }
}

/// This is cheaper than an `accept` that fails, for which the kernel creates and destroys a socket.
fn has_empty_backlog(fd: RawFd) -> bool {
    let mut listener = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
    // SAFETY: the kernel accesses only `listener`.
    unsafe { libc::poll(&raw mut listener, 1, 0) == 0 }
}

fn ended_unless_blocked(result: i32) -> Attempt {
    if result == -libc::EAGAIN { Attempt::Blocked } else { Attempt::Ended(result) }
}

/// Lets `receive` fill a free buffer, which leaves the pool if it has received anything.
fn fill_buffer(buffers: &mut ReceiveBuffers, receive: impl FnOnce(&mut [u8]) -> i32) -> Attempt {
    let Some((buffer, bytes)) = buffers.last_free() else { return Attempt::Ended(-libc::ENOBUFS) };
    let result = receive(bytes);
    if result <= 0 {
        return ended_unless_blocked(result);
    }
    let is_drained = (result as usize) < bytes.len();
    buffers.take_last_free();
    Attempt::Progressed { result, buffer: Some(buffer), is_drained }
}

/// Returns the number of bytes used, 0 at the end of the input, or a negated errno.
fn receive_message(fd: RawFd, control_bytes: usize, bytes: &mut [u8]) -> i32 {
    let (header, rest) = bytes.split_at_mut(MESSAGE_HEADER_BYTES);
    let (control, payload) = rest.split_at_mut(control_bytes);
    let mut part = libc::iovec { iov_base: payload.as_mut_ptr().cast(), iov_len: payload.len() };
    // SAFETY: an all-zero `msghdr` is a valid empty one.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = &raw mut part;
    message.msg_iovlen = 1;
    message.msg_control = control.as_mut_ptr().cast();
    message.msg_controllen = control_bytes as _;
    // SAFETY: the message points to `part`, `payload` and `control`, with their lengths.
    let received = result_or_errno(unsafe { libc::recvmsg(fd, &raw mut message, libc::MSG_DONTWAIT) });
    if received <= 0 {
        return received;
    }
    let fields = [0, message.msg_controllen as i32, received, message.msg_flags];
    header.copy_from_slice(fields.map(i32::to_ne_bytes).as_flattened());
    (MESSAGE_HEADER_BYTES + control_bytes) as i32 + received
}

/// `accept` and `connect` have no flag like `MSG_DONTWAIT`.
pub(super) fn set_nonblocking(fd: RawFd) {
    let on: libc::c_int = 1;
    // SAFETY: the kernel reads only `on`. The call cannot fail on an open socket.
    unsafe { libc::ioctl(fd, libc::FIONBIO, &raw const on) };
}
