//! The settings and the start-up code that the servers share.

use crate::bulk::Direction;
use crate::files::TestFile;
use crate::operations::Operation;
use socket2::{Domain, Socket, Type};
use std::net::{SocketAddr, TcpListener};
use std::{io, sync::mpsc, thread};

/// The size of a read buffer, in runtimes whose tasks must provide one.
pub const BUFFER_BYTES: usize = 4096;
/// With these queue sizes, an io_uring does not overflow at 10,000 connections.
pub const SUBMISSIONS: u32 = 4096;
pub const COMPLETIONS: u32 = 32_768;
const BACKLOG: i32 = 1024;

#[derive(Clone, Copy)]
pub enum Workload {
    Echo,
    Http,
    Bulk(Direction),
    File(TestFile),
    /// The upstream server, and the size of each buffer.
    Proxy(SocketAddr, usize),
    Operations(Operation),
}

/// Runs a pinned thread on each CPU, and returns the first result.
pub fn on_each_core(serve: impl Fn() -> io::Result<()> + Copy + Send + 'static) -> io::Result<()> {
    let (sender, results) = mpsc::channel();
    for cpu in core_affinity::get_core_ids().unwrap_or_default() {
        let sender = sender.clone();
        thread::spawn(move || {
            core_affinity::set_for_current(cpu);
            sender.send(serve())
        });
    }
    drop(sender);
    results.recv().map_err(io::Error::other)?
}

/// Returns one core's listener. Its connections inherit `TCP_NODELAY`.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_port(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
