//! Calls that a program makes for its simulated tests. Without the feature `test`, they compile to nothing.

/// Returns true now and then in a [simulated test](crate::guide::testing) with `Faults::harsh()` or `Faults::disastrous()`, and never
/// on real cores. Use it to take a rare path that must be harmless, such as an early compaction or an error that the caller retries.
///
/// ```
/// # let (bytes, bytes_max) = (0, 1);
/// if bytes >= bytes_max || ringwise::fault_point("early compaction") {
///     // Compact the log.
/// }
/// ```
#[inline]
#[must_use]
pub fn fault_point(name: &'static str) -> bool {
    cfg!(feature = "test") && sim::host::fault_point(name)
}

/// Fails a seeded test if it reaches this call, but the condition holds in none of its seeds. That shows that the test covers a case. Calls
/// with the same name count together. It does nothing on real cores, or if `RINGWISE_SEED` selects a single seed.
///
/// To require that a place is reached at all, pass `true` there, and `false` at the start of the test.
#[inline]
pub fn sometimes(name: &'static str, condition: bool) {
    if cfg!(feature = "test") {
        sim::host::sometimes(name, condition);
    }
}
