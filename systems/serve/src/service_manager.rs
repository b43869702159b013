//! What systemd is told of a unit with `Type=notify`: that the program serves, and which process it is, since a hot
//! upgrade makes another one the main one.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Where the service manager listens. What the program starts must not have it, or it would speak for the program.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Says nothing where no service manager listens.
pub(crate) fn notify_ready() -> io::Result<()> {
    notify("READY=1")
}

/// That this process is the main one from now on. systemd stops a unit whose main process ends.
#[cfg(feature = "balancer")]
pub(crate) fn notify_main_process() -> io::Result<()> {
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
    fn the_service_manager_hears_what_is_sent() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("a socket");
        send(path.as_os_str(), "READY=1").expect("somebody listens");
        let mut heard = [0; 64];
        let length = manager.recv(&mut heard).expect("it was told");
        assert_eq!(&heard[..length], b"READY=1");
    }
}
