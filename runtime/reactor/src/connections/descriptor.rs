//! The descriptor of a connection. A task's stream shares it, so that the task can use socket options without waiting for an event.

use crate::keepalive::set_keepalive;
use machine::task_sockets::{Socket, SocketOption, no_ip_address};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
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

struct SharedSocket(socket2::Socket);

impl Descriptor {
    pub(super) fn share(self) -> (Self, Arc<dyn Socket>) {
        let socket = match self.ownership {
            Ownership::Sole(fd) => Arc::new(SharedSocket(fd.into())),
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
            Ownership::Shared(socket) => socket.0.as_fd(),
        }
    }
}

impl Socket for SharedSocket {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()?.as_socket().ok_or_else(no_ip_address)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()?.as_socket().ok_or_else(no_ip_address)
    }

    fn option(&self, option: SocketOption) -> io::Result<u32> {
        Ok(match option {
            SocketOption::NoDelay => self.0.tcp_nodelay()?.into(),
            SocketOption::KeepaliveSeconds if !self.0.keepalive()? => 0,
            SocketOption::KeepaliveSeconds => self.0.tcp_keepalive_time()?.as_secs() as u32,
            SocketOption::Ttl => self.0.ttl_v4()?,
            SocketOption::SendBufferBytes => self.0.send_buffer_size()? as u32,
            SocketOption::ReceiveBufferBytes => self.0.recv_buffer_size()? as u32,
        })
    }

    fn set_option(&self, option: SocketOption, value: u32) -> io::Result<()> {
        match option {
            SocketOption::NoDelay => self.0.set_tcp_nodelay(value != 0),
            SocketOption::KeepaliveSeconds => set_keepalive(&self.0, Duration::from_secs(value.into())),
            SocketOption::Ttl => self.0.set_ttl_v4(value),
            SocketOption::SendBufferBytes => self.0.set_send_buffer_size(value as usize),
            SocketOption::ReceiveBufferBytes => self.0.set_recv_buffer_size(value as usize),
        }
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}
