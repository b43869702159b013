//! Socket helpers: options, `TCP_INFO`, and the mapping of errors to disconnect reasons.

use machine::DisconnectReason;
use machine::shortage::is_shortage;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, RawFd};

/// The kernel accepts no more writes to a socket while the socket's send buffer holds this many unsent bytes (see
/// `tcp_notsent_lowat` in Linux's Documentation/networking/ip-sysctl). Without this limit, the send buffer grows to
/// megabytes, and the socket becomes writable only when a third of that buffer is free. A slow reader would then look
/// stalled, and its connection would occupy megabytes of kernel memory.
const UNSENT_MAX: u32 = 128 << 10;

/// The limit for a socket that sends files. Their pages are shared with the page cache, so a long queue takes little memory.
const UNSENT_FILE_MAX: u32 = 4 << 20;

/// The limit while the buffer budget is under pressure. The kernel's buffers count towards a container's memory.
const THROTTLED_UNSENT_MAX: u32 = 16 << 10;

/// The send buffer that [`enlarge_send_queue`] requests for a Unix socket. The kernel caps it at `net.core.wmem_max`.
const ENLARGED_UNIX_BUFFER: usize = 512 << 10;

/// Lets a socket queue more output. A TCP socket may then fill its whole send buffer, as it does by default.
#[cold]
pub(super) fn enlarge_send_queue(socket: &impl AsFd) {
    let socket = socket2::SockRef::from(socket);
    // The value 0 selects the system's limit. A Unix socket lacks this option.
    if socket.set_tcp_notsent_lowat(0).is_err()
        && socket.send_buffer_size().is_ok_and(|size| size < ENLARGED_UNIX_BUFFER)
    {
        let _ = socket.set_send_buffer_size(ENLARGED_UNIX_BUFFER);
    }
}

#[cold]
pub(crate) fn limit_unsent(socket: &impl AsFd, is_throttled: bool) {
    let bytes = if is_throttled { THROTTLED_UNSENT_MAX } else { UNSENT_MAX };
    // Unix sockets and some sandboxes lack this option. The send buffer is then the only limit.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
}

/// Makes a connected socket non-blocking, because sendfile(2) has no flag like `MSG_DONTWAIT`. Receiving through io_uring is not affected.
pub(super) fn prepare_for_files(socket: &impl AsFd) -> io::Result<()> {
    let socket = socket2::SockRef::from(socket);
    // A Unix socket lacks this option.
    let _ = socket.set_tcp_notsent_lowat(UNSENT_FILE_MAX);
    socket.set_nonblocking(true)
}

/// Creates a socket for dialling. It is blocking, because io_uring would return EAGAIN when it connects a non-blocking socket.
pub(super) fn new_client_socket(to: &SockAddr, from: Option<SocketAddr>) -> io::Result<Socket> {
    let is_ip = to.domain() != Domain::UNIX;
    let socket = Socket::new(to.domain(), Type::STREAM, is_ip.then_some(Protocol::TCP))?;
    if is_ip {
        socket.set_tcp_nodelay(true)?;
        limit_unsent(&socket, false);
    }
    if let Some(from) = from {
        // Defer the choice of port to `connect`, so that a local port can be reused for different destinations. The
        // limit of about 28,000 local ports then applies to each destination separately. Without the option, `bind` chooses.
        let _ = enable_option(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT);
        socket.bind(&from.into())?;
    }
    Ok(socket)
}

/// Whether this machine has no address from which it can reach `to`, for example because IPv6 is disabled. `connect` reports that with
/// the same error as exhausted ports. A UDP socket needs no TCP port, and connecting it sends nothing.
pub(super) fn lacks_source_address(to: &SockAddr) -> bool {
    let connected = Socket::new(to.domain(), Type::DGRAM, None).and_then(|socket| socket.connect(to));
    connected.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

pub(super) fn enable_option(fd: RawFd, level: libc::c_int, name: libc::c_int) -> io::Result<()> {
    set_option(fd, level, name, 1)
}

pub(super) fn set_option(
    fd: RawFd,
    level: libc::c_int,
    name: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    let size = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the pointer and `size` describe the local `value`.
    let result = unsafe { libc::setsockopt(fd, level, name, (&raw const value).cast(), size) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the socket's `TCP_INFO` (see tcp(7)), or `None` if it is not a TCP socket.
pub(crate) fn tcp_info(fd: RawFd) -> Option<libc::tcp_info> {
    // SAFETY: the struct contains only integers, so all zeros is valid. An older kernel fills only a prefix.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `size` bytes to `info`, which has that size.
    let result = unsafe {
        libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut size)
    };
    (result == 0).then_some(info)
}

/// Whether `fd` is a socket with unread input.
pub(super) fn has_input(fd: RawFd) -> bool {
    let mut byte = 0_u8;
    // SAFETY: `byte` is valid for a write of one byte.
    unsafe { libc::recv(fd, (&raw mut byte).cast(), 1, libc::MSG_PEEK | libc::MSG_DONTWAIT) == 1 }
}

pub(super) fn shut_down_write(fd: RawFd) {
    // SAFETY: no memory is passed. An error can be ignored: it means that the connection is gone, and the next read
    // reports that.
    unsafe { libc::shutdown(fd, libc::SHUT_WR) };
}

pub(crate) fn disconnect_reason(error: &io::Error) -> DisconnectReason {
    match error.raw_os_error() {
        Some(libc::ECONNREFUSED | libc::ENOENT) => DisconnectReason::Refused,
        Some(libc::ECONNRESET | libc::EPIPE | libc::ECONNABORTED) => DisconnectReason::Reset,
        Some(libc::ENETUNREACH | libc::EHOSTUNREACH | libc::ENETDOWN) => DisconnectReason::Unreachable,
        Some(libc::ETIMEDOUT) => DisconnectReason::TimedOut,
        Some(libc::EADDRNOTAVAIL) => DisconnectReason::Exhausted,
        _ if is_shortage(error) => DisconnectReason::Exhausted,
        _ => DisconnectReason::Broken,
    }
}
