//! Sockets for tasks.
//!
//! A task cannot keep the service's `Context`. Its streams and listeners therefore share their state with [`Sockets`], and queue a request
//! when that state needs I/O. The service executes the requests right after the task's poll, and passes its events to [`Sockets`].

mod address;
mod charge;
mod connection;
mod copy;
mod exact_read;
mod failure;
mod input;
mod listener;
mod options;
mod output;
mod requests;
mod sockets;
mod spare;
mod stream;
mod traits;

pub(crate) use address::{listening_address, parse as parse_address};
pub use copy::copy_bidirectional;
pub use listener::TcpListener;
pub(super) use requests::Requests;
pub(super) use sockets::Moving;
pub(crate) use sockets::Sockets;
pub use stream::{BorrowedReadHalf, BorrowedWriteHalf, ReadHalf, TcpStream, UnixStream, WriteHalf};
