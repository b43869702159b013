//! The RDB format of Redis, which its snapshots and the payloads of DUMP use.

(crate) mod read;
pub(crate) mod write;

pub use format::crc64;
