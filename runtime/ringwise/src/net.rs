//! Sockets with the signatures of `tokio::net`. The [guide](crate::guide::streams) explains their behaviour.
//!
//! A socket stays on the core that has opened it, so it is not `Send`. Opening one outside a task panics. Once its runtime has
//! ended, a socket fails instead of waiting.
//!
//! ```no_run
//! use ringwise::net::TcpListener;
//!
//! #[ringwise::main]
//! async fn main() -> std::io::Result<()> {
//!     let listener = TcpListener::bind("127.0.0.1:7000").await?;
//!     loop {
//!         let (mut client, address) = listener.accept().await?;
//!         ringwise::spawn(async move { client.write_all(format!("hello {address}\n").as_bytes()).await });
//!     }
//! }
//! ```

mod address;
#[cfg(feature = "tokio-runtime")]
pub(crate) mod send_stream;
mod streams;
mod udp;

#[doc(inline)]
pub use crate::executor::net::{TcpListener, TcpStream, UnixStream, copy_bidirectional};
#[doc(inline)]
pub use crate::executor::udp::UdpSocket;
pub use address::{ToSocketAddrs, lookup_host};
#[cfg(feature = "tokio-runtime")]
pub use send_stream::{Connector, SendStream};
pub use streams::UnixListener;

/// The halves of a [`TcpStream`].
pub mod tcp {
    pub use crate::executor::net::{
        BorrowedReadHalf as ReadHalf, BorrowedWriteHalf as WriteHalf, ReadHalf as OwnedReadHalf,
        WriteHalf as OwnedWriteHalf,
    };
}

/// The halves and the address of a [`UnixStream`].
pub mod unix {
    pub use super::tcp::{OwnedReadHalf, OwnedWriteHalf, ReadHalf, WriteHalf};
    #[doc(no_inline)]
    pub use std::os::unix::net::SocketAddr;
}
