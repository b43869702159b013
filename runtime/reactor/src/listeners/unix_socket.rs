//! Listening Unix sockets and their files.
//!
//! A killed process leaves its socket file behind, so an existing socket file is replaced if no process listens at it.
//! A socket that is in use, and a file of any other type, are never removed.

use super::socket::BACKLOG;
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};

/// A listening socket that removes its file when it is dropped.
#[derive(Debug)]
pub(super) struct UnixSocket {
    pub(super) path: Box<str>,
    pub(super) socket: Socket,
    /// The device and inode of the file, which distinguish it from a later file at the same path.
    file_id: (u64, u64),
}

impl UnixSocket {
    /// Listens at `path`. Without a `mode`, the umask determines the file's permissions.
    pub(super) fn listen(path: &str, mode: Option<u32>) -> io::Result<Self> {
        let this = Self { socket: bind(path)?, path: path.into(), file_id: file_id(path)? };
        // Set the permissions before `listen`. No client can connect before `listen`, so the file's initial permissions
        // do not matter.
        if let Some(mode) = mode {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        this.socket.listen(BACKLOG)?;
        Ok(this)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        if file_id(&self.path).is_ok_and(|id| id == self.file_id) {
            // If the removal fails, the stale file is replaced at the next startup.
            let _ = fs::remove_file(&*self.path);
        }
    }
}

/// Listens at `path`, and leaves the removal of the file to the caller.
pub(super) fn listen_unix(path: &str) -> io::Result<Socket> {
    let socket = bind(path)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

fn bind(path: &str) -> io::Result<Socket> {
    let address = SockAddr::unix(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    if let Err(error) = socket.bind(&address) {
        if error.kind() != io::ErrorKind::AddrInUse {
            return Err(error);
        }
        if !fs::symlink_metadata(path)?.file_type().is_socket() {
            return Err(io::Error::other("the path exists and is not a socket"));
        }
        if !is_stale(&address)? {
            return Err(error);
        }
        fs::remove_file(path)?;
        socket.bind(&address)?;
    }
    Ok(socket)
}

/// Returns true if no process listens at a socket file. A server whose backlog is full counts as listening.
fn is_stale(address: &SockAddr) -> io::Result<bool> {
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    Ok(probe.connect(address).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}

fn file_id(path: &str) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}
