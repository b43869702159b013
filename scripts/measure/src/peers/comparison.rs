//! The workloads and clients that `scripts/flamegraph` and `scripts/peers dht-cores` use to put dht under load.

pub(crate) mod cell;
pub(crate) mod client;
mod plain;
