//! The Redis protocols RESP2 and RESP3, for both clients and servers.
//!
//! Servers use [`Reader`] and [`Writer`]. Clients, such as the load generator or a forwarding node, use [`Replies`] and
//! [`write_request`]. The module follows <https://redis.io/docs/latest/develop/reference/protocol-spec/>. Where that
//! specification is silent, the module behaves like redis-server 7. Clients compare the exact text of errors, and some
//! rely on irregular input that Redis happens to accept. The parser is therefore exactly as strict as Redis.

mod double;
mod error;
mod fast_path;
mod number;
mod reply;
mod request;
mod writer;

pub use error::ParseError;
pub use fast_path::{Plain, split_short};
pub use number::integer;
pub use reply::Replies;
pub use reply::{Elements, Many, Reply, ReplyFault, ReplyLimits};
pub use request::{Arguments, Limits, Reader, Request};
pub use writer::{Writer, write_request};

/// The protocol version of a connection. Connections start with RESP2 and switch with `HELLO 3`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// RESP2: has five types, and encodes null as a length of -1.
    #[default]
    Two,
    /// RESP3: adds maps, sets, pushes, doubles, booleans and a null type.
    Three,
}
