//! Signals, and the shutdown of the runtime.

use crate::app::Core;
use crate::time::Instant;

/// Waits until a graceful shutdown has begun, and returns its deadline. The shutdown then waits for the calling task until that deadline.
pub async fn shutdown() -> Instant {
    Instant::from_core(Core::current().shutdown_began().await)
}
