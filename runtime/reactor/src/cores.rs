//! Core threads: choosing their CPUs, starting them, passing messages between them, and sleeping and waking.

mod answers;
pub(crate) mod barrier;
pub(crate) mod caller;
pub(crate) mod ceiling;
pub mod cgroup;
pub(crate) mod channels;
pub(crate) mod coalescing;
pub(crate) mod contention;
pub(crate) mod cpu_list;
pub(crate) mod cpu_time;
pub(crate) mod executor;
#[cfg(feature = "glommio")]
mod glommio_executor;
pub(crate) mod pinning;
pub(crate) mod sleep;
mod wakeup;
