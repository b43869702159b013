//! Finds the user who owns the other end of a local connection. The kernel records the owner of every socket.
//!
//! A client may send a request and close its socket before the lookup. The kernel reports a closed socket as owned by
//! root, so any user could pass as root in this way. The lookup therefore ignores sockets without an inode: a closed
//! socket has no inode, whereas a socket that root really owns has one.

use machine::User;
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, Type};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::mem::size_of;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;

/// The netlink message type of a socket diagnostics request (linux/sock_diag.h).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of a request: the netlink header plus `inet_diag_req_v2` (linux/inet_diag.h).
const REQUEST: usize = size_of::<libc::nlmsghdr>() + 56;
/// The offsets of the state and the user ID in the reply (`inet_diag_msg`). The inode follows the user ID.
const STATE_AT: usize = size_of::<libc::nlmsghdr>() + 1;
const USER_AT: usize = size_of::<libc::nlmsghdr>() + 64;
const LISTENING: u8 = 10;

pub(super) fn user_of(socket: BorrowedFd<'_>) -> User {
    let socket = SockRef::from(&socket);
    let own = socket.local_addr().ok().and_then(|own| own.as_socket());
    // The peer is local if either end has a loopback address. Check both ends, because a local client may connect to a
    // loopback address from any other address of the machine.
    let is_here = |peer: SocketAddr| {
        [Some(peer), own].into_iter().flatten().any(|at| at.ip().to_canonical().is_loopback())
    };
    let found = match socket.peer_addr().ok().as_ref().map(SockAddr::as_socket) {
        Some(Some(peer)) if !is_here(peer) => return User::Remote,
        Some(Some(peer)) => own.and_then(|own| user_at(peer, own)),
        Some(None) => user_of_unix(&socket),
        None => None,
    };
    // SAFETY: `geteuid` has no preconditions.
    let own = unsafe { libc::geteuid() };
    if found.is_some_and(|user| user == own || user == 0) { User::Own } else { User::Other }
}

fn user_of_unix(socket: &Socket) -> Option<u32> {
    let peer = peer_credentials(socket)?;
    // gVisor returns the caller's own credentials for every socket, even for one that has no peer.
    let has_false_credentials = || {
        let unconnected = Socket::new(Domain::UNIX, Type::STREAM, None).ok();
        unconnected.is_none_or(|socket| peer_credentials(&socket).is_some_and(|peer| peer.pid != 0))
    };
    if peer.pid.unsigned_abs() == std::process::id() && has_false_credentials() {
        return sole_user_of_file(socket);
    }
    Some(peer.uid)
}

/// Returns the owner of a socket's file, if no other user may connect to it.
fn sole_user_of_file(socket: &Socket) -> Option<u32> {
    const OTHERS_MAY_WRITE: u32 = 0o022;
    let mut addresses = [socket.local_addr(), socket.peer_addr()].into_iter().flatten();
    let file = addresses.find_map(|address| address.as_pathname()?.symlink_metadata().ok())?;
    (file.mode() & OTHERS_MAY_WRITE == 0).then_some(file.uid())
}

fn peer_credentials(socket: &Socket) -> Option<libc::ucred> {
    let mut about = libc::ucred { pid: 0, uid: 0, gid: 0 };
    let mut size = size_of::<libc::ucred>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `size` bytes to `about`, which has that size.
    let result = unsafe {
        let into = (&raw mut about).cast();
        libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_PEERCRED, into, &raw mut size)
    };
    (result == 0).then_some(about)
}

/// Returns the owner of the local socket at `at` that is connected to `to`.
fn user_at(at: SocketAddr, to: SocketAddr) -> Option<u32> {
    let at = SocketAddr::new(at.ip().to_canonical(), at.port());
    let to = SocketAddr::new(to.ip().to_canonical(), to.port());
    // A minimal kernel may lack socket diagnostics. Such a kernel returns the same error as for a closed connection, so
    // the two cases cannot be told apart. After any failure, therefore, search the table in /proc.
    ask_kernel(at, to).ok().flatten().or_else(|| find_in_table(at, to))
}

fn ask_kernel(at: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    let mut request = Vec::with_capacity(REQUEST);
    let family = if at.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let all_states = u32::MAX;
    request.extend((REQUEST as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend((libc::NLM_F_REQUEST as u16).to_ne_bytes());
    request.extend([0; 8]);
    request.extend([family as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend(all_states.to_ne_bytes());
    request.extend(at.port().to_be_bytes());
    request.extend(to.port().to_be_bytes());
    for ip in [at.ip(), to.ip()] {
        let mut bytes = [0; 16];
        match ip {
            IpAddr::V4(ip) => bytes[..4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => bytes = ip.octets(),
        }
        request.extend(bytes);
    }
    // Match any interface and any socket cookie (the kernel's unique ID of a socket).
    request.extend([0; 4]);
    request.extend([u8::MAX; 8]);
    let protocol = Protocol::from(libc::NETLINK_SOCK_DIAG);
    let mut kernel = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(protocol))?;
    kernel.write_all(&request)?;
    let mut answer = [0; 1024];
    let length = kernel.read(&mut answer)?;
    let number = |at: usize| answer[at..].first_chunk().map_or(0, |bytes| u32::from_ne_bytes(*bytes));
    let is_found = length >= USER_AT + 8 && answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let is_held = number(USER_AT + 4) != 0 && answer[STATE_AT] != LISTENING;
    Ok((is_found && is_held).then(|| number(USER_AT)))
}

fn find_in_table(at: SocketAddr, to: SocketAddr) -> Option<u32> {
    let files =
        ["/proc/self/net/tcp", "/proc/self/net/tcp6"].into_iter().filter_map(|path| File::open(path).ok());
    let wanted = [at, to].map(|address| (to_table_form(address.ip()), address.port()));
    let lines = files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.into_iter().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, own, other, _, _, _, _, user, _, inode, ..] = words[..] else { return None };
        let is_match = [own, other].iter().zip(&wanted).all(|(found, (ip, port))| {
            let Some((address, found)) = found.split_once(':') else { return false };
            address.ends_with(ip.as_str()) && u16::from_str_radix(found, 16) == Ok(*port)
        });
        (is_match && inode != "0").then(|| user.parse().ok()).flatten()
    })
}

/// Formats an address as in `/proc/net/tcp`: hexadecimal words in native byte order. In this format, an IPv4 address is
/// a suffix of its IPv4-mapped IPv6 form, so `ends_with` matches both forms.
fn to_table_form(ip: IpAddr) -> String {
    let bytes = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    bytes.as_chunks::<4>().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::AsFd as _;
    use std::time::{Duration, Instant};

    #[test]
    fn finds_the_user_of_a_local_client_until_it_closes() {
        // SAFETY: `geteuid` has no preconditions.
        let own = Some(unsafe { libc::geteuid() });
        for (listen, connect) in [("127.0.0.1:0", "127.0.0.1"), ("[::1]:0", "::1"), ("[::]:0", "127.0.0.1")] {
            let listener = TcpListener::bind(listen).expect("bind failed");
            let port = listener.local_addr().expect("the listener has no local address").port();
            let client = TcpStream::connect((connect, port)).expect("connect failed");
            let (server, _) = listener.accept().expect("accept failed");
            let at = |address: io::Result<SocketAddr>| {
                let address = address.expect("the client should be connected");
                SocketAddr::new(address.ip().to_canonical(), address.port())
            };
            let (at, to) = (at(client.local_addr()), at(client.peer_addr()));
            assert_eq!(find_in_table(at, to), own, "{connect}");
            assert_eq!(ask_kernel(at, to).ok().flatten().or(own), own, "{connect}");
            assert_eq!(user_of(server.as_fd()), User::Own, "{connect}");
            client.shutdown(Shutdown::Write).expect("the client should be connected");
            assert_eq!(user_of(server.as_fd()), User::Own, "the client is only half-closed");
            drop(client);
            // A process that a parallel test spawns holds a copy of the socket until its `exec`. The timeout must be well below
            // the 60 s for which the kernel lists a closed socket.
            let until = Instant::now() + Duration::from_secs(5);
            while user_of(server.as_fd()) != User::Other {
                assert!(Instant::now() < until, "a closed socket should have no owner");
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        let (one, _other) = std::os::unix::net::UnixStream::pair().expect("cannot create a socket pair");
        assert_eq!(user_of(one.as_fd()), User::Own);
    }
}
