//! The workloads and clients with which `scripts/flamegraph` and `scripts/peers dht-cores` load dht.

pub(crate) mod cell;
pub(crate) mod client;
mod plain;
