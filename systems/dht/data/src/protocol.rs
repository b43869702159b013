//! The bytes that pass between clients and the service: replies in every protocol, error texts, framed text and glob patterns.
//! The crate `wire` parses RESP requests.

pub mod archive;
pub mod buffer;
pub(crate) mod continuation;
pub mod errors;
pub mod framed_text;
pub mod glob_pattern;
pub(crate) mod monitor_line;
pub mod reply;
pub mod reply_counter;
