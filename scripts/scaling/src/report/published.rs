//! The published figures of the classic experiment, a benchmark of a simple distributed hash table on eight machines.
//! Reports show them as a baseline.

/// The setup of the published experiment.
pub(crate) const HOW: &str = "eight two-core machines on a network, each with one node and one client, and 100,000 \
                              operations per phase and client";
/// The published results.
pub(super) const WHAT: &str = "47 to 54 s per phase with 1, 2, 4 and 8 clients, about 0.5 ms per operation, about 2,000 \
                               operations/s per client, and 14,800 operations/s in total with 8 clients";
/// The published total operations per second, by number of clients.
pub(crate) const RATES: [(usize, f64); 2] = [(1, 2_000.0), (8, 14_800.0)];

/// Returns the published total rate for this number of clients, if there is one.
pub(super) fn rate(clients: usize) -> Option<f64> {
    RATES.iter().find(|(of, _)| *of == clients).map(|(_, rate)| *rate)
}
