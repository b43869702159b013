//! UDP sockets for tasks. A socket shares its state with the service, which starts the socket's requests at the end of the event.

mod direct;
mod socket;
mod sockets;

pub use socket::UdpSocket;
pub(super) use sockets::{UdpQueue, UdpSockets};
