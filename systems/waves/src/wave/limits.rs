//! Timeouts and limits of waves.

use core::time::Duration;

/// Timeouts and limits of waves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaveLimits {
    /// A unit gives up on a neighbour that is silent for this long. Silence is checked only periodically, so the unit may wait up
    /// to a third longer than this. A larger value tolerates slower units, but prolongs waves that meet a dead unit.
    pub edge_timeout: Duration,
    /// When a wave has run for this long, every unit that is still waiting finishes with a partial result.
    pub wave_max: Duration,
    /// A core's units cannot start a wave while this many waves are running on the core. The core still joins waves that were started
    /// elsewhere, up to a total of `4 * waves_max` running waves.
    pub waves_max: usize,
}

impl Default for WaveLimits {
    /// Returns an `edge_timeout` of 1 s, a `wave_max` of 30 s and a `waves_max` of 256.
    fn default() -> Self {
        Self { edge_timeout: Duration::from_secs(1), wave_max: Duration::from_secs(30), waves_max: 256 }
    }
}

impl WaveLimits {
    /// How often units send heartbeats and look for silent neighbours.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        self.edge_timeout / 3
    }

    /// Returns how long a wave's messages are accepted, counted from the start of the wave.
    pub(crate) fn message_age_max(&self) -> Duration {
        self.wave_max * 2
    }
}
