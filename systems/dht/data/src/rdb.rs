//! The RDB format, which Redis uses for its snapshots and for the payloads of DUMP.

pub(crate) mod format;
mod lzf;
pub mod read;
pub mod write;

pub use format::{DUMP_FIELD, crc64};
