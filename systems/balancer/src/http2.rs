//! HTTP/2 to clients and replicas, implemented as a layer around the balancer, which speaks only HTTP/1.1. In this module, *the
//! service* means the wrapped balancer.
//!
//! A *session* is a real connection that carries HTTP/2, and the `h2` crate implements its protocol. The service never sees a
//! session. It sees *streams*, which are virtual HTTP/1.1 connections. Each of them carries one HTTP/2 request at a time, and
//! is reused for later requests like a persistent connection. The layer translates messages to HTTP/1.1, and the service parses
//! them as strictly as the messages on a real connection.
//!
//! Invariants:
//! - the service sees the end of a message only after the peer has sent END_STREAM;
//! - a message that the service does not complete ends with RST_STREAM;
//! - a stream is reused only after the service has consumed exactly one message and written exactly one message;
//! - the peer's flow-control window reopens only when the service has consumed the data, or when a body of a known length is complete.
//!
//! | look for | in |
//! |---|---|
//! | events from the runtime, and calls from the service | `layer`, `context` |
//! | the life cycle of sessions | `multiplexer`, `session` |
//! | requests from clients, and requests to replicas | `clients`, `replicas` |
//! | the translation of messages | `heads`, `incoming`, `outgoing` |
//! | URLs that `h2` would refuse | `path_escaper`, `hpack` |
//! | the limit on the memory of all sessions | `budget` |
//! | running `h2` without an executor | `task`, `transport` |

mod budget;
mod clients;
mod context;
mod heads;
mod hpack;
mod incoming;
mod layer;
mod limits;
mod multiplexer;
mod outgoing;
mod path_escaper;
mod replicas;
mod session;
mod stream;
mod task;
mod transport;

pub(crate) use heads::is_grpc;
pub use layer::Http2;
pub(crate) use limits::GATHERED_BODY_MAX;
use machine::{ConnId, Context, Dial};
pub(crate) use stream::is_stream;

/// The ALPN name of HTTP/2. If the service dials with this protocol, it gets a stream instead of a real connection.
const PROTOCOL: &str = "h2";

/// If the service dials with this protocol, it gets a stream whose session carries no other stream.
const PRIVATE_PROTOCOL: &str = "private h2";

/// Opens a connection on which the caller speaks HTTP/1.1. If `is_http2` is set, the layer translates the messages to and from
/// HTTP/2.
pub(crate) fn dial(dial: Dial, is_http2: bool, cx: &mut impl Context) -> ConnId {
    if is_http2 { cx.dial_with_protocol(dial, PROTOCOL) } else { cx.dial(dial) }
}

/// Like [`dial`], but the real connection is not shared with any other caller.
pub(crate) fn dial_private(dial: Dial, is_http2: bool, cx: &mut impl Context) -> ConnId {
    if is_http2 { cx.dial_with_protocol(dial, PRIVATE_PROTOCOL) } else { cx.dial(dial) }
}
