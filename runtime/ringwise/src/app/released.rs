//! The released names that `task`, `time`, `net` and `fs` have replaced. They keep their signatures and their errors.

mod files;
mod sockets;
mod tasks;

pub use crate::executor::net::{ReadHalf, TcpStream, WriteHalf, copy_bidirectional};
pub use files::File;
#[doc(inline)]
pub use machine::file_io::OpenMode;
pub use sockets::{TcpListener, UdpSocket};
pub use tasks::JoinHandle;
