//! Parsers and serializers for the protocols between clients and nodes.
//!
//! This crate does no I/O and has no knowledge of cores, clocks or individual systems. A reader is given all
//! unconsumed bytes and returns an [`Outcome`]: a complete message, a request for more input, or an error.
//!
//! Input may be fragmented at any byte, and a malicious peer may send it slowly. Every reader therefore follows the
//! same rules. Incomplete input is never an error, every length is checked against a limit before it is used, and no
//! memory is allocated merely because a peer announces a length. Parsing a message in a thousand pieces costs about as
//! much as parsing it whole.
//!
//! | topic | module |
//! |---|---|
//! | the protocols of clients and applications | `resp`, `http`, `fastcgi` |
//! | authentication, and the negotiation of TLS between nodes | `cluster_auth`, `link_tls` |
//! | whether an error names a setting by its command-line option or by the library's API | `advice` |
//! | the settings of Redis that have no effect in `dht` | `redis_settings` |
#![forbid(unsafe_code)]

pub mod advice;
pub mod auth;
pub mod cluster_auth;
mod duration;
#[cfg(feature = "protocols")]
pub mod fastcgi;
#[cfg(feature = "protocols")]
pub mod frame;
#[cfg(feature = "protocols")]
pub mod http;
pub mod link;
pub mod link_tls;
mod memory_amount;
mod outcome;
#[cfg(feature = "protocols")]
pub mod redis_settings;
#[cfg(feature = "protocols")]
pub mod resp;
#[cfg(feature = "protocols")]
pub mod sse;
#[cfg(feature = "protocols")]
pub mod websocket;
mod words;

pub use duration::parse_duration;
pub use memory_amount::parse_bytes;
pub use outcome::{BLOB_MIN, Outcome};
pub use words::split_words;
