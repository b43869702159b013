//! Lowers the default number of cores, so that a program with small limits still starts on a large machine.
//!
//! The ceiling belongs to the process and not to a run, because a program counts its cores for `doctor` and for its ports before it has a
//! `RuntimeConfig`. It must set the ceiling before that. The library sets none, because a user's service may be unable to recover
//! its data with another number of cores. Cores that the operator has named are never limited.

use super::cgroup::ContainerLimits;
use crate::syscall::limit_of;
use std::sync::{Mutex, PoisonError};

/// The file descriptors that a core needs in addition to its connections: io_uring instances, eventfds, listeners and files.
pub const FILES_PER_CORE: usize = 64;
/// The part of a container's memory limit that justifies one core. The receive buffers of a busy core can take half of it.
pub const MEMORY_PER_CORE: u64 = 32 << 20;

static CEILING: Mutex<Ceiling> = Mutex::new(Ceiling { cores: usize::MAX, cause: None });

#[derive(Clone, Copy)]
pub(super) struct Ceiling {
    pub(super) cores: usize,
    pub(super) cause: Option<&'static str>,
}

impl Ceiling {
    pub(super) fn current() -> Self {
        *CEILING.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets this process use at most `cores` cores by default, but at least one. `cause` names the setting that the operator can raise. It is
/// logged at startup if CPUs stay unused.
pub fn limit_default_cores(cores: usize, cause: Option<&'static str>) {
    let mut ceiling = CEILING.lock().unwrap_or_else(PoisonError::into_inner);
    if cores < ceiling.cores {
        *ceiling = Ceiling { cores: cores.max(1), cause };
    }
}

/// Limits the default cores by the hard limit on file descriptors, and to one for every `memory_per_core` bytes of the container.
pub fn fit_default_cores(memory_per_core: u64) {
    if let Ok(files) = limit_of(libc::RLIMIT_NOFILE) {
        limit_default_cores(files.rlim_max as usize / FILES_PER_CORE, Some("the hard limit on open files"));
    }
    if let Some(bytes) = ContainerLimits::of_this_process().memory {
        limit_default_cores((bytes / memory_per_core) as usize, Some("the container's memory limit"));
    }
}
