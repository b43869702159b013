//! Checks whether all cores can run at the same time. The check really sets them up, and then releases them. The answer
//! cannot be calculated, because the accounting of locked memory varies between kernels, and because the limit applies
//! to all of the user's processes together.

use super::{Finding, MEMLOCK_A_CORE};
use crate::cores::executor::{CoreThreads, Executor, Refusal, locked_per_core};
use crate::driver::Driver;
use crate::limits::Limits;
use wire::advice::option_or_api;

/// The default limit on locked memory on most systems, in bytes.
const DEFAULT_MEMLOCK: u64 = 8 << 20;

const TRIED_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct CoreSetup {
    pub(crate) wanted: usize,
    pub(crate) made: usize,
    pub(crate) refusal: Option<Refusal>,
}

impl CoreSetup {
    pub(super) fn attempt(wanted: usize) -> Self {
        // Receive buffers do not count as locked memory, so their size does not affect this check. Use tiny buffers.
        let limits = Limits { buffer_bytes: 64, ..Limits::default() };
        let cores = vec![0; wanted.min(TRIED_MAX)];
        let (threads, refusal) =
            CoreThreads::<fn(Executor), ()>::new("doctor", &cores, false, limits, Driver::Uring, None);
        Self { wanted, made: threads.len(), refusal }
    }

    /// Converts the result to a finding. `limit` is the soft limit on locked memory, if there is one.
    pub(super) fn evaluate(&self, limit: Option<u64>) -> Finding {
        let Self { wanted, made, refusal } = self;
        let (found, fix) = match (refusal, limit) {
            (None, _) => (format!("enough for {made} cores"), None),
            (Some(_), Some(limit)) if cfg!(feature = "glommio") && limit < MEMLOCK_A_CORE => {
                let found =
                    format!("limit {} KiB, at least {} KiB needed", limit / 1024, MEMLOCK_A_CORE / 1024);
                (found, Some(raise(DEFAULT_MEMLOCK)))
            }
            (Some(Refusal::LockedMemory), Some(limit)) => {
                let found = format!(
                    "{} KiB are enough for {made} of {wanted} cores, given this user's other processes",
                    limit / 1024
                );
                let more = (wanted - made) as u64 * locked_per_core();
                let setting = option_or_api("--cores", "`Runtime::cores`");
                let fewer = if *made > 0 { &format!(", or use fewer cores ({setting})") } else { "" };
                (found, Some(raise((limit + more).next_multiple_of(1 << 20)) + fewer))
            }
            (Some(Refusal::LockedMemory), None) => {
                let found =
                    format!("the machine ran out of memory after setting up {made} of {wanted} cores");
                (found, Some("free --mebi".to_owned()))
            }
            (Some(Refusal::Other(why)), _) => {
                let found = format!("only {made} of {wanted} cores can be set up: {why}");
                return Finding::new("setup of cores", found, Some("dmesg | tail".to_owned()));
            }
        };
        Finding::new("locked memory", found, fix)
    }
}

fn raise(needed: u64) -> String {
    format!("sudo prlimit --pid $$ --memlock={needed}:{needed}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setup_failure_is_reported_with_its_fix() {
        #[track_caller]
        fn check(made: usize, refusal: Refusal, limit: Option<u64>, found: &str, fix: &str) {
            let finding = CoreSetup { wanted: 64, made, refusal: Some(refusal) }.evaluate(limit);
            assert!(!finding.ok && finding.found.contains(found), "{finding:?}");
            assert!(finding.mend.as_ref().is_some_and(|line| line.contains(fix)), "{finding:?}");
        }
        let usual = Some(DEFAULT_MEMLOCK);
        check(
            40,
            Refusal::LockedMemory,
            usual,
            "8192 KiB are enough for 40 of 64 cores",
            "(`Runtime::cores`)",
        );
        check(0, Refusal::LockedMemory, usual, "enough for 0 of 64", "sudo prlimit --pid $$ --memlock=");
        check(0, Refusal::LockedMemory, None, "after setting up 0 of 64", "free");
        let why = || Refusal::Other("Too many open files".into());
        check(9, why(), usual, "9 of 64 cores can be set up: Too many open files", "dmesg");
        let low = Some(64 << 10);
        if cfg!(feature = "glommio") {
            check(0, why(), low, "64 KiB, at least 512 KiB", "--memlock=8388608:8388608");
        } else {
            check(0, why(), low, "Too many open files", "dmesg");
            check(0, Refusal::LockedMemory, low, "64 KiB are enough for 0 of 64", "--memlock=");
        }
    }
}
