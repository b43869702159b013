//! Chooses the CPUs to run on and whether to pin threads to them. If no CPUs are configured, all allowed CPUs are used,
//! up to the container's CPU quota and the program's [ceiling](super::ceiling).

use super::ceiling::Ceiling;
use super::cgroup::ContainerLimits;
use crate::config::RuntimeConfig;
use crate::lifecycle::fatal::ExitError;
use core_affinity::CoreId;
use wire::advice::names_options;

/// Returns the CPUs that this process may run on, as numbered by the kernel.
#[must_use]
pub fn allowed_cores() -> Vec<usize> {
    test_cpus().map_or_else(cpus_of_this_thread, |count| (0..count).collect())
}

fn cpus_of_this_thread() -> Vec<usize> {
    core_affinity::get_core_ids().into_iter().flatten().map(|cpu| cpu.id).collect()
}

/// Returns the number of CPUs that a test pretends to have. The threads of those CPUs share the real ones.
fn test_cpus() -> Option<usize> {
    let count = std::env::var("RINGWISE_TEST_CPUS").ok()?.parse().ok()?;
    (1..=libc::CPU_SETSIZE as usize).contains(&count).then_some(count)
}

/// Returns the cores that are used when none are configured. Under a CPU quota the threads are not pinned, so only the
/// length of the list matters.
#[must_use]
pub fn default_cores() -> Vec<usize> {
    let mut cores = within_quota(allowed_cores(), &ContainerLimits::of_this_process());
    cores.truncate(Ceiling::current().cores);
    cores
}

fn warn_about_unused_cpus(warn: fn(&str)) {
    let cpus = ContainerLimits::of_this_process().whole_processors(allowed_cores().len());
    if let Ceiling { cores, cause: Some(cause) } = Ceiling::current()
        && cores < cpus
    {
        warn(&format!("using {cores} of {cpus} CPUs: to use more, raise {cause}"));
    }
}

/// Returns the number of cores that a program uses. `named` lists the configured CPUs. If it is empty, the default
/// cores are counted.
#[must_use]
pub fn core_count(named: &[usize]) -> usize {
    if named.is_empty() { default_cores().len() } else { named.len() }
}

/// If `--cores` is a single number that may have been meant as a count, returns advice on how to get that many cores.
fn core_count_advice(named: &[usize]) -> Option<String> {
    match *named {
        [count] if count > 1 && names_options() => Some(advice_for(count, &allowed_cores())),
        _ => None,
    }
}

fn advice_for(count: usize, allowed: &[usize]) -> String {
    let cpus = &allowed[..count.min(allowed.len())];
    let ranges = cpus.chunk_by(|cpu, next| cpu + 1 == *next).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let list = ranges.collect::<Vec<_>>().join(",");
    let wanted = match cpus.len() {
        available if available < count => format!("for all available CPUs ({available})"),
        _ => format!("for {count} CPUs"),
    };
    format!("--cores takes the numbers of CPUs, not a count: {wanted}, use --cores {list}")
}

pub(crate) fn pin_this_thread(core: usize) -> Result<(), String> {
    let is_pinned = test_cpus().is_some() || core_affinity::set_for_current(CoreId { id: core });
    is_pinned.then_some(()).ok_or_else(|| format!("cannot pin a thread to core {core}"))
}

/// Switches this thread, and threads that it spawns later, to `SCHED_BATCH`. A thread with this policy does not preempt
/// a running thread when it wakes, but still gets its usual share of CPU time. Does nothing if the kernel refuses.
pub fn wake_without_preempting() {
    // SAFETY: an all-zero `sched_param` is valid for this policy, and the kernel only reads it.
    unsafe {
        let parameters: libc::sched_param = std::mem::zeroed();
        // Keep any policy that the operator has chosen.
        if libc::sched_getscheduler(0) == libc::SCHED_OTHER {
            libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters);
        }
    }
}

fn within_quota(mut allowed: Vec<usize>, limits: &ContainerLimits) -> Vec<usize> {
    allowed.truncate(limits.whole_processors(allowed.len()));
    allowed
}

/// Whether a CPU quota or another limit leaves fewer default cores than there are allowed CPUs. Threads are then
/// pinned only if cores are configured explicitly. The default cores are the first few allowed CPUs, so pinning to them
/// would put all containers of the machine on the same CPUs.
#[must_use]
pub fn has_cpu_quota() -> bool {
    default_cores().len() < allowed_cores().len()
}

impl<C> RuntimeConfig<C> {
    /// Configures the runtime to run on a single core. The candidates are the CPUs in `named`, or all allowed CPUs if
    /// `named` is empty. The candidate at index `number` is chosen, wrapping around at the end of the list. Single-core
    /// programs that pass different numbers are thus spread over the machine's CPUs.
    pub fn use_one_core(&mut self, named: &[usize], number: usize) {
        let cores = if named.is_empty() { allowed_cores() } else { named.to_vec() };
        self.cores = cores.get(number % cores.len().max(1)).copied().into_iter().collect();
        self.pinned &= !named.is_empty() || !has_cpu_quota();
    }

    /// Warns if `cores`, which must be the value of `--cores`, looks like a count. An unavailable CPU gets no warning, because the start
    /// then fails with the same advice.
    #[doc(hidden)]
    pub fn warn_of_single_core(&self) {
        if let Some(advice) = core_count_advice(&self.cores)
            && allowed_cores().contains(&self.cores[0])
        {
            (self.warn)(&format!("using only one core, on CPU {}; {advice}", self.cores[0]));
        }
    }

    /// Returns the cores to run on, and whether to pin threads to them.
    pub(crate) fn chosen_cores(&self) -> Result<(Vec<usize>, bool), ExitError> {
        if self.cores.is_empty() {
            warn_about_unused_cpus(self.warn);
            return Ok((default_cores(), self.pinned && !has_cpu_quota()));
        }
        let allowed = allowed_cores();
        match self.cores.iter().find(|core| !allowed.contains(core)) {
            None => Ok((self.cores.clone(), self.pinned)),
            Some(core) => Err(ExitError::misuse(format!(
                "core {core} is not available to this process: choose{} from {allowed:?}{}",
                if names_options() { " --cores" } else { "" },
                core_count_advice(&self.cores).map_or_else(String::new, |advice| format!("; {advice}"))
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_thread_has_only_its_cpu() {
        let allowed = cpus_of_this_thread();
        assert!(allowed.len() >= std::thread::available_parallelism().unwrap().get());
        for cpu in allowed {
            assert!(
                crate::unpin::keeping_affinity(
                    || pin_this_thread(cpu).is_ok() && cpus_of_this_thread() == [cpu]
                ),
                "{cpu}"
            );
        }
    }

    #[test]
    fn quota_limits_the_number_of_cores() {
        let limits = ContainerLimits { processors: Some(1.5), memory: None };
        assert_eq!(within_quota((0..64).collect(), &limits), [0, 1]);
        assert_eq!(within_quota(vec![3], &limits), [3]);
        assert_eq!(within_quota(vec![3, 5, 9], &ContainerLimits::default()), [3, 5, 9]);
    }

    #[test]
    fn advice_names_only_allowed_cpus() {
        let check =
            |count, allowed: &[usize], end| assert!(advice_for(count, allowed).ends_with(end), "{end}");
        check(2, &[0, 1, 2], "for 2 CPUs, use --cores 0-1");
        check(4, &[2, 4, 5, 6, 7], "for 4 CPUs, use --cores 2,4-6");
        check(8, &[8, 9], "for all available CPUs (2), use --cores 8-9");
    }

    #[test]
    fn configured_cores_must_be_allowed() {
        let mut config = RuntimeConfig::new("any", ());
        let first = allowed_cores()[0];
        config.cores = vec![first; 64];
        assert_eq!(config.chosen_cores(), Ok((vec![first; 64], true)));
        config.cores = vec![usize::MAX];
        assert_eq!(config.chosen_cores().unwrap_err().status, 2);
        config.use_one_core(&[7, 8, 9], 4);
        assert_eq!((config.cores, config.pinned), (vec![8], true));
    }
}
