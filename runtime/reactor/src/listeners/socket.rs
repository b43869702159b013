//! Listening TCP sockets, and the options that accepted sockets inherit from them.

use crate::connections::limit_unsent;
use crate::keepalive::set_keepalive;
use crate::syscall::check;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

/// The accept backlog of each core's listener. The kernel also caps it at `somaxconn`.
pub(super) const BACKLOG: i32 = 4096;

/// Claims a free address. Returns the address with its actual port, and a holder socket that is bound to the address
/// but does not listen. Other attempts to claim the address fail until [`release_claim`] is called, so only one of
/// several processes that start together gets the address.
pub(super) fn claim(at: SocketAddr) -> io::Result<(SocketAddr, Socket)> {
    // The probe socket does not set SO_REUSEPORT. If another server has the port, `bind` therefore fails, and we do not
    // silently share the port with that server.
    let probe = new_socket(at)?;
    probe.bind(&at.into())?;
    probe.listen(1)?;
    let found = probe.local_addr()?.as_socket().expect("an IP socket has an IP address");
    // The probe stays open until the holder is bound, so the port is never free in between.
    probe.set_reuse_port(true)?;
    let Ok(holder) = bind_shared(found) else {
        // gVisor ignores options that are set after `bind`, so there the probe blocks the holder.
        drop(probe);
        return Ok((found, bind_holder(found)?));
    };
    // The holder does not listen, so it blocks other claims only if SO_REUSEADDR is turned off.
    holder.set_reuse_address(false)?;
    // A process that another thread is spawning holds a copy of the probe, which would go on taking connections.
    let _ = probe.shutdown(Shutdown::Read);
    Ok((found, holder))
}

/// Binds a holder that blocks other claims from the start. Where [`release_claim`] has no effect, it blocks them until it is closed.
fn bind_holder(at: SocketAddr) -> io::Result<Socket> {
    let holder = new_socket(at)?;
    holder.set_reuse_port(true)?;
    holder.set_reuse_address(false)?;
    // Without SO_REUSEADDR, the connections in TIME_WAIT of another kind of server block the port.
    holder.bind(&at.into()).map(|()| holder).or_else(|_| bind_shared(at))
}

/// Stops the holder from blocking other claims. Call this only after one of our sockets is listening at the address,
/// because from then on that socket keeps other processes from taking the port. A new process can thus take the port as
/// soon as our listeners close, even while this process is still finishing its shutdown.
pub(super) fn release_claim(holder: &Socket) -> io::Result<()> {
    holder.set_reuse_address(true)
}

/// Returns whether a connection could match both addresses. The wildcard `::` covers only IPv6.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    one == other || (has_wildcard && one.port() == other.port() && one.is_ipv4() == other.is_ipv4())
}

/// Binds a socket with SO_REUSEPORT, without listening.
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

/// Returns the inode number of a socket, which its duplicates share. `SO_COOKIE` would serve too, but gVisor lacks it.
pub(super) fn inode_of(socket: &Socket) -> io::Result<u64> {
    // SAFETY: an all-zero `stat` is valid, and `fstat` writes only to it.
    unsafe {
        let mut found: libc::stat = std::mem::zeroed();
        check(libc::fstat(socket.as_raw_fd(), &raw mut found))?;
        Ok(found.st_ino)
    }
}

fn new_socket(at: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    // Allow binding while connections of an earlier run are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit both options.
    socket.set_tcp_nodelay(true)?;
    limit_unsent(&socket, false);
    if at.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}
