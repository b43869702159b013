//! The client of `loadgen append`.
//!
//! This workload needs few connections and measures no latency, so each connection is a thread with a blocking socket.
//! All threads read the same monotonic clock, so their times can be compared.

mod exchange;
mod failover;
mod recorder;

pub(crate) use recorder::record_transactions;
