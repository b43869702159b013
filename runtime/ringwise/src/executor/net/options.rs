//! The addresses and socket options of streams.

use super::stream::{BorrowedReadHalf, BorrowedWriteHalf, ReadHalf, TcpStream, UnixStream, WriteHalf};
use machine::Address;
use machine::task_sockets::SocketOption;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;

/// The longest idle time that Linux accepts.
const KEEPALIVE_SECONDS_MAX: u64 = 32_767;

/// Socket options. These methods return the errors of setsockopt(2) and getsockopt(2). The simulator stores the values, but only a linger
/// of zero has an effect there.
impl TcpStream {
    /// Sets `TCP_NODELAY`. It is on by default, because the writes of a turn are sent together anyway.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.0.socket().set_option(SocketOption::NoDelay, nodelay.into())
    }

    /// Returns `TCP_NODELAY`.
    pub fn nodelay(&self) -> io::Result<bool> {
        Ok(self.0.socket().option(SocketOption::NoDelay)? != 0)
    }

    /// Sets the idle time before keep-alive probes, in whole seconds from 1 to 32,767. A vanished peer is detected after about twice that
    /// time. An accepted stream starts with [`Limits::keepalive`](crate::Limits::keepalive), and any other with `None`.
    pub fn set_keepalive(&self, idle: Option<Duration>) -> io::Result<()> {
        let seconds = idle.map_or(0, |idle| idle.as_secs().clamp(1, KEEPALIVE_SECONDS_MAX));
        self.0.socket().set_option(SocketOption::KeepaliveSeconds, seconds as u32)
    }

    /// Returns the idle time before keep-alive probes, or `None` if there are none.
    pub fn keepalive(&self) -> io::Result<Option<Duration>> {
        let seconds = self.0.socket().option(SocketOption::KeepaliveSeconds)?;
        Ok((seconds > 0).then(|| Duration::from_secs(seconds.into())))
    }

    /// With a linger of zero, dropping the stream resets the connection. With any other value, the output is delivered in the background.
    pub fn set_linger(&self, linger: Option<Duration>) -> io::Result<()> {
        self.0.connection.borrow_mut().extras_mut().linger = linger;
        Ok(())
    }

    /// Sets a [linger](Self::set_linger) of zero.
    pub fn set_zero_linger(&self) -> io::Result<()> {
        self.set_linger(Some(Duration::ZERO))
    }

    /// Returns the value of [`set_linger`](Self::set_linger).
    pub fn linger(&self) -> io::Result<Option<Duration>> {
        Ok(self.0.connection.borrow().extras().linger)
    }

    /// Sets `IP_TTL`, which must be from 1 to 255.
    pub fn set_ttl(&self, ttl: u32) -> io::Result<()> {
        self.0.socket().set_option(SocketOption::Ttl, ttl)
    }

    /// Returns `IP_TTL`.
    pub fn ttl(&self) -> io::Result<u32> {
        self.0.socket().option(SocketOption::Ttl)
    }

    /// Sets `SO_SNDBUF`. Linux limits the number of bytes to `net.core.wmem_max`, and then doubles it.
    pub fn set_send_buffer_size(&self, bytes: u32) -> io::Result<()> {
        self.0.socket().set_option(SocketOption::SendBufferBytes, bytes)
    }

    /// Returns `SO_SNDBUF`, in bytes.
    pub fn send_buffer_size(&self) -> io::Result<u32> {
        self.0.socket().option(SocketOption::SendBufferBytes)
    }

    /// Sets `SO_RCVBUF`. Linux limits the number of bytes to `net.core.rmem_max`, and then doubles it.
    pub fn set_recv_buffer_size(&self, bytes: u32) -> io::Result<()> {
        self.0.socket().set_option(SocketOption::ReceiveBufferBytes, bytes)
    }

    /// Returns `SO_RCVBUF`, in bytes.
    pub fn recv_buffer_size(&self) -> io::Result<u32> {
        self.0.socket().option(SocketOption::ReceiveBufferBytes)
    }
}

macro_rules! addresses {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Returns the IP address and port of this end. Fails for a Unix socket.
            pub fn local_addr(&self) -> io::Result<SocketAddr> {
                self.0.socket().local_address()
            }

            /// Returns the IP address and port of the peer. Fails for a Unix socket.
            pub fn peer_addr(&self) -> io::Result<SocketAddr> {
                match self.0.connection.borrow().peer {
                    Address::Ip(address) => Ok(address),
                    Address::Name(..) | Address::Unix(_) => self.0.socket().peer_address(),
                }
            }
        }
    )*};
}

macro_rules! descriptors {
    ($($stream:ty),*) => {$(
        /// Gives access to further options, as through socket2's `SockRef`. Do not read, write or set `SO_LINGER` in this way.
        /// Panics in a simulation.
        impl AsFd for $stream {
            fn as_fd(&self) -> BorrowedFd<'_> {
                self.0.socket().descriptor().expect("a simulated stream has no descriptor; use its own methods to set options")
            }
        }

        impl AsRawFd for $stream {
            fn as_raw_fd(&self) -> RawFd {
                self.as_fd().as_raw_fd()
            }
        }
    )*};
}

addresses!(TcpStream, ReadHalf, WriteHalf, BorrowedReadHalf<'_>, BorrowedWriteHalf<'_>);
descriptors!(TcpStream, UnixStream);
