//! The settings that were added after [`Config`](super::Config) and [`Limits`](super::Limits) were released. Those two structs cannot
//! get new fields.

use core::time::Duration;

/// Further settings, which can all change while the service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Once a script has run for this long, other clients get the error BUSY instead of waiting for it (`busy-reply-threshold`).
    pub(crate) script_busy_after: Duration,
    /// A script that has run for this long is ended with an error, and its changes are rolled back.
    pub(crate) script_time_max: Duration,
    /// The memory of one Lua interpreter, in bytes. A script that needs more fails with an error.
    pub(crate) script_memory_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            script_busy_after: Duration::from_secs(5),
            script_time_max: Duration::from_secs(300),
            script_memory_max: 1 << 30,
        }
    }
}
