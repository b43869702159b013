//! The methods with which a task opens connections, listeners and UDP sockets.

use super::handle::Core;
use crate::executor::net::{TcpListener, TcpStream, listening_address, remote_address};
use crate::executor::udp::{UdpSocket, udp_address};
use machine::{Address, Dial, Tls};
use std::io;

impl<S: 'static> Core<S> {
    /// Connects to an address such as `localhost:5432`, `[::1]:6379` or `unix:/run/app.sock`. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails if the address is malformed, or if no connection is established within 30 seconds.
    pub async fn connect(&self, address: impl ToString) -> io::Result<TcpStream> {
        self.local.connect(remote_address(&address.to_string())?).await
    }

    /// Like [`connect`](Self::connect), with TLS. The server's certificate must name the host. This needs the feature `tls`.
    pub async fn connect_tls(&self, address: impl ToString) -> io::Result<TcpStream> {
        let dial = self.local.plain_dial(remote_address(&address.to_string())?);
        let server_name = match &dial.to {
            Address::Name(host, _) => host.clone(),
            Address::Ip(address) => address.ip().to_string().into(),
            Address::Unix(_) => "localhost".into(),
        };
        self.dial(Dial { tls: Some(Tls { server_name }), ..dial }).await
    }

    /// Like [`connect`](Self::connect), with a choice of the local address, the name in the certificate, and the deadline.
    pub async fn dial(&self, dial: Dial) -> io::Result<TcpStream> {
        self.local.dial(dial).await
    }

    /// Listens at an address, which is written as for [`App::listen`](super::App::listen). If several cores listen at one address, they
    /// share its connections. Most servers use [`App::accept`](super::App::accept) instead.
    ///
    /// # Errors
    /// Fails if the address is malformed or cannot be bound. An address at which this core already listens is in use. If no live
    /// process can be found that holds the port, the task waits for up to two seconds, because a killed process may be releasing it.
    pub async fn listen(&self, address: impl ToString) -> io::Result<TcpListener> {
        self.local.listen(listening_address(&address.to_string())?, false).await
    }

    /// Like [`listen`](Self::listen), but clients must use TLS. `Runtime::tls` sets the certificate. The listener starts handshakes without
    /// being asked, until 16 completed connections wait for its task.
    pub async fn listen_tls(&self, address: impl ToString) -> io::Result<TcpListener> {
        self.local.listen(listening_address(&address.to_string())?, true).await
    }

    /// Binds a UDP socket to an address such as `0.0.0.0:5353` or `[::1]:0`. A socket serves only one IP version.
    ///
    /// # Errors
    /// Fails if the address is malformed or cannot be bound.
    pub async fn bind_udp(&self, address: impl ToString) -> io::Result<UdpSocket> {
        self.local.bind_udp(udp_address(&address.to_string())?, false).await
    }

    /// Like [`bind_udp`](Self::bind_udp), but every core may bind the same address (`SO_REUSEPORT`). So may other processes of the same
    /// user, as a hot upgrade requires. All datagrams from one source go to one socket, until a socket is added or closed.
    pub async fn bind_udp_shared(&self, address: impl ToString) -> io::Result<UdpSocket> {
        self.local.bind_udp(udp_address(&address.to_string())?, true).await
    }
}
