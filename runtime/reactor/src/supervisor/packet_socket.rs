//! Sends packets and file descriptors over a pair of Unix `SOCK_SEQPACKET` sockets, which deliver each message whole.
//! Received descriptors are wrapped in `OwnedFd` immediately, even unexpected ones, so that none can leak.

use socket2::{Domain, Socket, Type};
use std::io;
use std::mem;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// The maximum number of descriptors per packet: one for each standard stream.
pub(crate) const DESCRIPTORS_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct Packet {
    /// The packet's length in bytes, or 0 if the peer has closed its socket.
    pub(crate) length: usize,
    pub(crate) descriptors: Vec<OwnedFd>,
}

/// An aligned buffer for a control message with [`DESCRIPTORS_MAX`] descriptors.
type Control = [u64; 8];

/// Creates a non-blocking, close-on-exec socket pair with send buffers of up to `buffer` bytes.
pub(crate) fn pair(buffer: usize) -> io::Result<(OwnedFd, OwnedFd)> {
    let (one, other) = Socket::pair(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
    // If this fails, the default size is still usable.
    let _ = (one.set_send_buffer_size(buffer), other.set_send_buffer_size(buffer));
    Ok((one.into(), other.into()))
}

/// Sends one packet, without waiting. The other side gets duplicates of the descriptors.
pub(crate) fn send(socket: &OwnedFd, bytes: &[u8], descriptors: &[OwnedFd]) -> io::Result<()> {
    assert!(descriptors.len() <= DESCRIPTORS_MAX);
    let mut part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let mut control: Control = [0; 8];
    // SAFETY: a msghdr of zeros is a valid, empty one.
    let mut header: libc::msghdr = unsafe { mem::zeroed() };
    header.msg_iov = &raw mut part;
    header.msg_iovlen = 1;
    if !descriptors.is_empty() {
        let size = mem::size_of_val(descriptors);
        header.msg_control = control.as_mut_ptr().cast();
        // SAFETY: the CMSG functions only compute offsets. Three descriptors need 32 bytes, and `control` has 64 and is
        // aligned for a `cmsghdr`, so the first header and its data lie inside it.
        unsafe {
            header.msg_controllen = libc::CMSG_SPACE(size as u32) as _;
            let first = libc::CMSG_FIRSTHDR(&raw const header);
            (*first).cmsg_level = libc::SOL_SOCKET;
            (*first).cmsg_type = libc::SCM_RIGHTS;
            (*first).cmsg_len = libc::CMSG_LEN(size as u32) as _;
            let data = libc::CMSG_DATA(first).cast::<RawFd>();
            for (index, descriptor) in descriptors.iter().enumerate() {
                data.add(index).write_unaligned(descriptor.as_raw_fd());
            }
        }
    }
    // SAFETY: `header` points at `part` and `control`, which live until the call returns; the kernel only reads.
    let sent = unsafe {
        libc::sendmsg(socket.as_raw_fd(), &raw const header, libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT)
    };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Receives one packet without blocking. Bytes that do not fit in `buffer` are discarded. Descriptors are discarded if
/// this process has reached its limit on open files.
pub(crate) fn receive(socket: &OwnedFd, buffer: &mut [u8]) -> io::Result<Packet> {
    let mut part = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let mut control: Control = [0; 8];
    // SAFETY: a msghdr of zeros is a valid, empty one.
    let mut header: libc::msghdr = unsafe { mem::zeroed() };
    header.msg_iov = &raw mut part;
    header.msg_iovlen = 1;
    header.msg_control = control.as_mut_ptr().cast();
    header.msg_controllen = mem::size_of_val(&control) as _;
    // SAFETY: `header` points at `part` (the buffer) and `control`, both writable and alive until the call returns.
    let length = unsafe {
        libc::recvmsg(socket.as_raw_fd(), &raw mut header, libc::MSG_DONTWAIT | libc::MSG_CMSG_CLOEXEC)
    };
    if length < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(Packet { length: length.unsigned_abs(), descriptors: descriptors_of(&header) })
}

/// Takes ownership of the descriptors in a received header.
fn descriptors_of(header: &libc::msghdr) -> Vec<OwnedFd> {
    let mut descriptors = Vec::new();
    // SAFETY: the kernel has filled `msg_control` up to `msg_controllen` with whole control messages, and the CMSG
    // functions stay inside them. Each descriptor was newly installed by `recvmsg` and appears only once, so it has no
    // other owner.
    unsafe {
        let mut next = libc::CMSG_FIRSTHDR(header);
        while !next.is_null() {
            if (*next).cmsg_level == libc::SOL_SOCKET && (*next).cmsg_type == libc::SCM_RIGHTS {
                let data = libc::CMSG_DATA(next).cast::<RawFd>();
                let size = (*next).cmsg_len as usize - libc::CMSG_LEN(0) as usize;
                for index in 0..size / mem::size_of::<RawFd>() {
                    descriptors.push(OwnedFd::from_raw_fd(data.add(index).read_unaligned()));
                }
            }
            next = libc::CMSG_NXTHDR(header, next);
        }
    }
    descriptors
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    #[test]
    fn a_packet_arrives_whole_with_its_descriptors() {
        let (one, other) = pair(1 << 16).unwrap();
        let (mut reader, writer) = io::pipe().unwrap();
        send(&one, b"first", &[OwnedFd::from(writer)]).unwrap();
        send(&one, b"second", &[]).unwrap();
        let mut buffer = [0; 64];
        let packet = receive(&other, &mut buffer).unwrap();
        assert_eq!((&buffer[..packet.length], packet.descriptors.len()), (&b"first"[..], 1));
        let mut file = std::fs::File::from(packet.descriptors.into_iter().next().unwrap());
        file.write_all(b"through").unwrap();
        drop(file);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "through");
        assert_eq!(receive(&other, &mut buffer).unwrap().length, 6);
    }

    #[test]
    fn calls_never_block() {
        let (one, other) = pair(1 << 16).unwrap();
        let mut buffer = [0; 8];
        assert_eq!(receive(&other, &mut buffer).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let full = loop {
            if let Err(error) = send(&one, &[0; 4096], &[]) {
                break error;
            }
        };
        assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn eof_is_an_empty_packet() {
        let (one, other) = pair(1 << 16).unwrap();
        let mut buffer = [0; 4];
        send(&one, b"last", &[]).unwrap();
        // Closing is not enough, because a process that a parallel test spawns holds a copy of the socket until its `exec`.
        socket2::SockRef::from(&one).shutdown(std::net::Shutdown::Both).unwrap();
        drop(one);
        assert_eq!(receive(&other, &mut buffer).unwrap().length, 4);
        assert_eq!(receive(&other, &mut buffer).unwrap().length, 0);
    }
}
