//! The methods with which a task opens connections, listeners, UDP sockets and files.

use super::fs::File;
use super::local_core::LocalCore;
use super::net::{TcpListener, TcpStream};
use super::task::{Name, Role};
use super::udp::UdpSocket;
use machine::file_io::{FileId, FileReply, FileRequest, OpenFlags};
use machine::udp::UdpId;
use machine::{Address, Dial, Ticket};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

impl LocalCore {
    pub(crate) fn plain_dial(&self, to: Address) -> Dial {
        Dial { to, from: None, tls: None, by: self.read_clock() + CONNECT_TIMEOUT }
    }

    pub(crate) async fn dial(&self, dial: Dial) -> io::Result<TcpStream> {
        TcpStream::dial(dial, &self.sockets).await
    }

    pub(crate) async fn connect(&self, address: Address) -> io::Result<TcpStream> {
        self.dial(self.plain_dial(address)).await
    }

    pub(crate) async fn listen(&self, address: Address, is_tls: bool) -> io::Result<TcpListener> {
        let bind = || TcpListener::bind(address.clone(), is_tls, &self.sockets);
        match (bind().await, &address) {
            // The io_uring of a killed process keeps its listeners for a moment after the process has exited.
            (Err(error), &Address::Ip(at))
                if error.kind() == io::ErrorKind::AddrInUse && !self.is_simulated =>
            {
                self.try_blocking(move || reactor::wait_for_dead_listeners(at.port()))
                    .await
                    .map_err(|_| error)?;
                bind().await
            }
            (result, _) => result,
        }
    }

    /// Returns the addresses of a host name, IPv4 first.
    pub(crate) async fn resolve(&self, host: Box<str>) -> io::Result<Vec<IpAddr>> {
        self.sockets.resolve(Ticket(self.next_serial()), host).await
    }

    pub(crate) async fn bind_udp(&self, at: SocketAddr, is_shared: bool) -> io::Result<UdpSocket> {
        UdpSocket::bind(UdpId(self.next_serial()), at, is_shared, &self.udp).await
    }

    pub(crate) async fn open_file(&self, path: &Path, flags: OpenFlags) -> io::Result<File> {
        File::open(FileId(self.next_serial()), path, flags, &self.files).await
    }

    /// Runs a write that outlives its caller. The shutdown and the calls that take a path wait for it.
    pub(crate) fn write_in_background(&self, file: &File, write: impl Future<Output = ()> + 'static) {
        let guard = file.begin_background_write();
        self.start(Role::FileWrite, Name::Fixed("a write to a file"), async {
            write.await;
            drop(guard);
        });
    }

    /// Executes a request that needs no open file.
    pub(crate) async fn request_path(&self, request: FileRequest) -> io::Result<FileReply> {
        self.files.execute_on_path(request).await
    }
}
