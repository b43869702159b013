//! The bytes that pass between clients and the service: replies in every protocol, error texts, framed text and glob patterns.
//! The crate `wire` parses RESP requests.

pub(crate) mod archive;
pub(crate) mod buffer;
pub(crate) mod continuation;
pub(crate) mod errors;
pub mod framed_text;
pub(crate) mod glob_pattern;
pub(crate) mod monitor_line;
pub(crate) mod reply;
pub(crate) mod reply_counter;
