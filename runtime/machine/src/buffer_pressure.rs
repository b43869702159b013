//! How much of a server's buffer budget is in use. See `RuntimeRequests::set_buffer_budget`.

/// The use of the budget by all cores together. A level ends only when the use has fallen a quarter below the level's
/// threshold, so that the level does not change with every request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BufferPressure {
    /// Only the limits of each connection apply.
    #[default]
    Low,
    /// More than a quarter of the budget is in use. The runtime receives in small steps, and a connection stops being
    /// writable as soon as it has a little unsent output.
    High,
    /// More than half of the budget is in use. The service should take on as little as possible from each client.
    Critical,
}
