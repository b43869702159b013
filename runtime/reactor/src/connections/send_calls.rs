//! The non-blocking system calls that send bytes and files.

use super::connection::Kind;
use super::output_buffer::SLICES_MAX;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, RawFd};

pub(crate) fn send_file(socket: RawFd, file: &File, offset: u64, length: usize) -> io::Result<usize> {
    let mut offset = offset as libc::off_t;
    // SAFETY: the kernel writes only to `offset`. SIGPIPE is ignored.
    match unsafe { libc::sendfile(socket, file.as_raw_fd(), &raw mut offset, length) } {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        ..0 => Err(io::Error::last_os_error()),
        sent => Ok(sent as usize),
    }
}

/// Sends the slices with one non-blocking system call.
pub(super) fn send_slices(fd: RawFd, kind: Kind, slices: &[&[u8]], flags: libc::c_int) -> io::Result<usize> {
    let flags = flags | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    let result = match (kind, slices) {
        (Kind::Socket, [bytes]) => {
            // SAFETY: the slice is valid for the call.
            unsafe { libc::send(fd, bytes.as_ptr().cast(), bytes.len(), flags) }
        }
        (Kind::Socket, _) => {
            let mut parts = to_iovecs(slices);
            // SAFETY: an all-zero msghdr is a valid empty one.
            let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
            message.msg_iov = parts.as_mut_ptr();
            message.msg_iovlen = slices.len() as _;
            // SAFETY: the parts point at slices that are valid for the call.
            unsafe { libc::sendmsg(fd, &raw const message, flags) }
        }
        (Kind::Pipe, _) => {
            let parts = to_iovecs(slices);
            // SAFETY: the parts point at slices that are valid for the call. The pipe is non-blocking, and SIGPIPE is
            // ignored.
            unsafe { libc::writev(fd, parts.as_ptr(), slices.len() as libc::c_int) }
        }
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as usize) }
}

fn to_iovecs(slices: &[&[u8]]) -> [libc::iovec; SLICES_MAX] {
    let mut parts = [libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 }; SLICES_MAX];
    for (part, slice) in parts.iter_mut().zip(slices) {
        *part = libc::iovec { iov_base: slice.as_ptr().cast_mut().cast(), iov_len: slice.len() };
    }
    parts
}
