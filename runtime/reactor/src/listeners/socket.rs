//! Sockets to listen with, and what accepted ones inherit from them.

use crate::connections::UNSENT_MAX;
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Connections that may wait to be accepted at one listener of one core (bounded again by somaxconn).
pub(super) const BACKLOG: i32 = 4096;
/// Probes without an answer after which a silent client is gone.
const PROBES: u32 = 3;
/// The kernel takes no longer silence before the first (Linux, net/tcp.h, MAX_TCP_KEEPIDLE).
const SILENCE_MAX: Duration = Duration::from_secs(32_767);

/// Takes an address that nobody else has: gives it with its port, and a socket that is bound there and does not listen.
/// Until [`release_claim`], every other claim of it fails, so of programs that start at the same moment one gets it.
pub(super) fn claim(at: SocketAddr) -> io::Result<(SocketAddr, Socket)> {
    // Without SO_REUSEPORT, or a second server would share the port unseen. The kernel lets only one such socket listen.
    let probe = new_socket(at)?;
    probe.bind(&at.into())?;
    probe.listen(1)?;
    let found = probe.local_addr()?.as_socket().expect("an IP socket has an IP address");
    // The probe keeps others out until the holder does, so the port is never free in between.
    probe.set_reuse_port(true)?;
    let holder = bind_shared(found)?;
    // With SO_REUSEADDR, a socket that does not listen is in nobody's way.
    holder.set_reuse_address(false)?;
    Ok((found, holder))
}

/// For when a listener keeps others out. The next program can then start as soon as the listeners close, while this one drains.
pub(super) fn release_claim(holder: &Socket) -> io::Result<()> {
    holder.set_reuse_address(true)
}

/// Bound beside others of this program, and not listening.
pub(super) fn bind_shared(at: SocketAddr) -> io::Result<Socket> {
    let socket = new_socket(at)?;
    socket.set_reuse_port(true)?;
    socket.bind(&at.into())?;
    Ok(socket)
}

pub(super) fn listen_shared(at: SocketAddr, keepalive: Duration) -> io::Result<Socket> {
    let socket = bind_shared(at)?;
    set_keepalive(&socket, keepalive)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

fn new_socket(at: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    // Connections of an earlier run in TIME_WAIT are no reason not to start.
    socket.set_reuse_address(true)?;
    // What is accepted inherits both.
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_notsent_lowat(UNSENT_MAX)?;
    if at.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// Has the kernel probe clients that are silent for so long, three times within as long again: one that vanished is gone
/// after twice the time, as in Redis. What a listener accepts inherits it.
pub(super) fn set_keepalive(socket: &Socket, silence: Duration) -> io::Result<()> {
    if silence.is_zero() {
        return socket.set_keepalive(false);
    }
    let time = silence.clamp(Duration::from_secs(1), SILENCE_MAX);
    let interval = (time / PROBES).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval).with_retries(PROBES);
    socket.set_tcp_keepalive(&keepalive)
}
