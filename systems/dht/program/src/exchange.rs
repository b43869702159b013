//! `dht export` and `dht import`, which move keys between servers. An export is a file of RESP commands, which Redis's
//! own tools can load. The import also reads the snapshots and append-only files of Redis and Valkey.

pub(super) mod connection;
pub(crate) mod export;
pub(crate) mod import;
mod marker;
pub(super) mod refusal;
mod window;
