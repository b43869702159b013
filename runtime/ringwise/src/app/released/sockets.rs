//! The older forms of [`net`].

use crate::app::Core;
use crate::executor::net::{listening_address, remote_address};
use crate::net::{self, TcpStream};
use machine::udp::payload_bytes_max;
use machine::{Address, Dial};
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

/// The older form of [`net::TcpListener`] and [`net::UnixListener`].
pub struct TcpListener(net::TcpListener);

/// The older form of [`net::UdpSocket`].
pub struct UdpSocket(net::UdpSocket);

impl TcpListener {
    /// Returns the bound address, with its actual port.
    #[must_use]
    pub fn local_address(&self) -> &Address {
        self.0.address()
    }

    /// Like [`net::TcpListener::accept`], but retries after an error.
    ///
    /// # Panics
    /// Panics if the listener's runtime has ended.
    pub async fn accept(&mut self) -> TcpStream {
        loop {
            match self.0.next_stream().await {
                Ok(stream) => return stream,
                Err(error) => assert!(!self.0.has_outlived_runtime(), "{error}"),
            }
        }
    }
}

impl UdpSocket {
    /// Returns the bound address, with its actual port.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.0.addresses().local
    }

    /// Like [`net::UdpSocket::send_to`], but fails with `InvalidInput` for the other IP version, and for a datagram that is too long.
    pub async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        if to.is_ipv4() != self.local_address().is_ipv4() {
            return Err(invalid(format!("cannot send from {} to {to}", self.local_address())));
        }
        let bytes_max = payload_bytes_max(to);
        if bytes.len() > bytes_max {
            return Err(invalid(format!("a datagram holds at most {bytes_max} bytes")));
        }
        self.0.send_datagram(bytes, to).await
    }

    /// See [`net::UdpSocket::recv_from`].
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for UdpSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The older forms of [`net`]. The address of a stream or a listener may also be written as `unix:/run/app.sock`.
impl<S: 'static> Core<S> {
    /// See [`TcpStream::connect`].
    pub async fn connect(&self, address: impl ToString) -> io::Result<TcpStream> {
        TcpStream::open(remote_address(&address.to_string())?, false).await
    }

    /// See [`TcpStream::connect_tls`].
    pub async fn connect_tls(&self, address: impl ToString) -> io::Result<TcpStream> {
        TcpStream::open(remote_address(&address.to_string())?, true).await
    }

    /// See [`TcpStream::dial`].
    pub async fn dial(&self, dial: Dial) -> io::Result<TcpStream> {
        TcpStream::dial(dial).await
    }

    /// See [`net::TcpListener::bind`].
    pub async fn listen(&self, address: impl ToString) -> io::Result<TcpListener> {
        net::TcpListener::open(listening_address(&address.to_string())?, false).await.map(TcpListener)
    }

    /// See [`net::TcpListener::bind_tls`].
    pub async fn listen_tls(&self, address: impl ToString) -> io::Result<TcpListener> {
        net::TcpListener::open(listening_address(&address.to_string())?, true).await.map(TcpListener)
    }

    /// See [`net::UdpSocket::bind`].
    pub async fn bind_udp(&self, address: impl ToString) -> io::Result<UdpSocket> {
        net::UdpSocket::open(udp_address(&address.to_string())?, false).await.map(UdpSocket)
    }

    /// See [`net::UdpSocket::bind_shared`].
    pub async fn bind_udp_shared(&self, address: impl ToString) -> io::Result<UdpSocket> {
        net::UdpSocket::open(udp_address(&address.to_string())?, true).await.map(UdpSocket)
    }
}

fn udp_address(text: &str) -> io::Result<SocketAddr> {
    text.replacen("localhost:", "127.0.0.1:", 1).parse().map_err(|_| {
        invalid(format!("cannot bind `{text}`: write an IP address and a port, such as 127.0.0.1:5353"))
    })
}

fn invalid(message: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, message)
}
