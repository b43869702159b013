//! Tests of the library's public interface, most of them in the simulator.

#[cfg(feature = "http")]
mod allocator;
#[cfg(feature = "http")]
mod app;
#[cfg(feature = "http")]
mod buffers;
#[cfg(feature = "cluster")]
mod cluster;
mod durable_map;
#[cfg(feature = "http")]
mod entry;
#[cfg(feature = "http")]
mod fs;
#[cfg(feature = "http")]
mod groups;
#[cfg(feature = "http")]
mod growth;
#[cfg(feature = "http")]
mod http_client;
mod mistakes;
#[cfg(feature = "http")]
mod names;
#[cfg(feature = "http")]
mod outlived;
#[cfg(feature = "http")]
mod probes;
mod replies;
#[cfg(feature = "shards")]
mod shards;
mod signals;
#[cfg(feature = "http")]
mod spawning;
#[cfg(feature = "http")]
mod storage;
#[cfg(feature = "http")]
mod sync;
#[cfg(feature = "http")]
mod transfers;
#[cfg(feature = "test")]
mod wal;
#[cfg(feature = "test")]
mod world;
