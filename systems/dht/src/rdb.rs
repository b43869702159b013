//! The RDB format of Redis, which its snapshots and the payloads of DUMP use.

pub(crate) mod format;
pub(crate) mod read;
pub(crate) mod write;

pub use format::crc64;
