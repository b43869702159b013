//! The descriptor of a connection. A task's stream shares it, so that the task can make system calls without waiting for an event.

use crate::keepalive::set_keepalive;
use crate::syscall::append_from;
use machine::direct_io::{DirectIo, Spliced};
use machine::task_sockets::{Socket, SocketOption, no_ip_address};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) struct Descriptor {
    /// A copy of the number, which saves each request a branch.
    raw: RawFd,
    ownership: Ownership,
}

enum Ownership {
    Sole(OwnedFd),
    Shared(Arc<SharedSocket>),
}

struct SharedSocket {
    socket: socket2::Socket,
    is_nonblocking: AtomicBool,
}

impl Descriptor {
    pub(super) fn share(self) -> (Self, Arc<dyn Socket>) {
        let socket = match self.ownership {
            Ownership::Sole(fd) => {
                Arc::new(SharedSocket { socket: fd.into(), is_nonblocking: AtomicBool::new(false) })
            }
            Ownership::Shared(socket) => socket,
        };
        (Self { raw: self.raw, ownership: Ownership::Shared(socket.clone()) }, socket)
    }

    pub(super) fn is_shared(&self) -> bool {
        matches!(self.ownership, Ownership::Shared(_))
    }
}

impl From<OwnedFd> for Descriptor {
    fn from(fd: OwnedFd) -> Self {
        Self { raw: fd.as_raw_fd(), ownership: Ownership::Sole(fd) }
    }
}

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.raw
    }
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.ownership {
            Ownership::Sole(fd) => fd.as_fd(),
            Ownership::Shared(socket) => socket.socket.as_fd(),
        }
    }
}

impl Socket for SharedSocket {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()?.as_socket().ok_or_else(no_ip_address)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.socket.peer_addr()?.as_socket().ok_or_else(no_ip_address)
    }

    fn option(&self, option: SocketOption) -> io::Result<u32> {
        Ok(match option {
            SocketOption::NoDelay => self.socket.tcp_nodelay()?.into(),
            SocketOption::KeepaliveSeconds if !self.socket.keepalive()? => 0,
            SocketOption::KeepaliveSeconds => self.socket.tcp_keepalive_time()?.as_secs() as u32,
            SocketOption::Ttl => self.socket.ttl_v4()?,
            SocketOption::SendBufferBytes => self.socket.send_buffer_size()? as u32,
            SocketOption::ReceiveBufferBytes => self.socket.recv_buffer_size()? as u32,
        })
    }

    fn set_option(&self, option: SocketOption, value: u32) -> io::Result<()> {
        match option {
            SocketOption::NoDelay => self.socket.set_tcp_nodelay(value != 0),
            SocketOption::KeepaliveSeconds => set_keepalive(&self.socket, Duration::from_secs(value.into())),
            SocketOption::Ttl => self.socket.set_ttl_v4(value),
            SocketOption::SendBufferBytes => self.socket.set_send_buffer_size(value as usize),
            SocketOption::ReceiveBufferBytes => self.socket.set_recv_buffer_size(value as usize),
        }
    }

    fn direct_io(&self) -> Option<&dyn DirectIo> {
        Some(self)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.socket.as_fd())
    }
}

impl DirectIo for SharedSocket {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        // SAFETY: `into` is valid for its length, and the kernel does not keep it.
        let count = unsafe {
            libc::recv(self.socket.as_raw_fd(), into.as_mut_ptr().cast(), into.len(), libc::MSG_DONTWAIT)
        };
        usize::try_from(count).map_err(|_| io::Error::last_os_error())
    }

    fn append(&self, to: &mut Vec<u8>, count_max: usize) -> io::Result<usize> {
        let fd = self.socket.as_raw_fd();
        // SAFETY: the call writes at most `count_max` bytes, and returns their number.
        unsafe { append_from(to, count_max, |into| libc::recv(fd, into, count_max, libc::MSG_DONTWAIT)) }
    }

    fn set_corked(&self, is_corked: bool) {
        // The next send or receive reports a failed connection.
        let _ = self.socket.set_tcp_cork(is_corked);
    }

    fn send(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        match slices {
            [bytes] => self.socket.send_with_flags(bytes, flags),
            _ => self.socket.send_vectored_with_flags(slices, flags),
        }
    }

    fn splice(&self, to: &dyn DirectIo, count_max: usize) -> Option<io::Result<Spliced>> {
        super::splice::relay(self.nonblocking()?, to.nonblocking()?, count_max)
    }

    fn nonblocking(&self) -> Option<BorrowedFd<'_>> {
        if !self.is_nonblocking.load(Ordering::Relaxed) {
            self.socket.set_nonblocking(true).ok()?;
            self.is_nonblocking.store(true, Ordering::Relaxed);
        }
        Some(self.socket.as_fd())
    }
}
