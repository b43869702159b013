//! The wall clock of tasks.

use crate::executor::LocalCore;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Reads the wall clock, like [`SystemTime::now`]. In a simulation, it reads the node's virtual clock, which
/// [`Faults::wall_jumps`](crate::sim::Faults::wall_jumps) moves in both directions. Outside a task, it always reads the real clock.
#[must_use]
#[allow(clippy::disallowed_methods, reason = "a simulation does not reach the real clock")]
pub fn system_time() -> SystemTime {
    match LocalCore::try_current().filter(|core| core.is_simulated) {
        Some(core) => {
            UNIX_EPOCH + Duration::from_micros(core.now().wall.micros()) + sim::host::blocked_time()
        }
        None => SystemTime::now(),
    }
}
