//! The published figures of the classic experiment, which come from a course report. Reports show them as a baseline.

/// The name of the published figures in a chart's legend.
pub(super) const NAME: &str = "published: Python on eight EC2 instances";
/// The origin, the setup and the results of the published experiment.
pub(super) const NOTE: &str = "The published figures come from a course report on a hash table in Python. It ran on eight EC2 \
                               c3.large instances, each with one node and one client, and each client sent 100,000 operations \
                               per phase. A client reached about 2,000 operations/s.";
/// The published mean latency of an operation, which was about the same for every number of clients.
pub(super) const LATENCY_MS: f64 = 0.5;
/// The published total operations per second, by number of clients.
pub(crate) const RATES: [(usize, f64); 2] = [(1, 2_000.0), (8, 14_800.0)];

/// Returns the published total rate for this number of clients, if there is one.
pub(super) fn rate(clients: usize) -> Option<f64> {
    RATES.iter().find(|(of, _)| *of == clients).map(|(_, rate)| *rate)
}
