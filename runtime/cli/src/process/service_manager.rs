//! Notifications for systemd units with `Type=notify`. They report that the program is ready, and, after a hot upgrade, that the
//! new process is the unit's main process.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The environment variable that holds the address of systemd's notification socket. Child processes must not inherit it, or
/// they could send notifications on the program's behalf.
pub const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Reports that the program is ready. Does nothing without a service manager.
pub(crate) fn notify_ready() -> io::Result<()> {
    notify("READY=1")
}

/// Reports that this process is now the unit's main process. Without this notification, systemd would stop the unit when the
/// old process exits after a hot upgrade.
pub fn notify_main_process() -> io::Result<()> {
    notify(&format!("MAINPID={}", std::process::id()))
}

fn notify(message: &str) -> io::Result<()> {
    std::env::var_os(SOCKET_VARIABLE).map_or(Ok(()), |socket| send(&socket, message))
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        path => SocketAddr::from_pathname(OsStr::from_bytes(path))?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_manager_receives_the_notification() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("a socket");
        send(path.as_os_str(), "READY=1").expect("the socket is bound");
        let mut received = [0; 64];
        let length = manager.recv(&mut received).expect("a message was sent");
        assert_eq!(&received[..length], b"READY=1");
    }
}
