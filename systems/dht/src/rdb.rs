//! The RDB format of Redis, which its snapshots and the payloads of DUMP use.

pub(crate) mod read;
pub(crate) mod write;
