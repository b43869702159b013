//! Checks that the machine meets the runtime's requirements, and suggests a command that fixes each problem.
//!
//! A bare "operation not permitted" from io_uring is of little help, and one error number can have several causes. For
//! example, EPERM can come from a sysctl or from a container's seccomp filter.

mod core_setup;
mod trials;

use crate::cores::pinning::allowed_cores;
use crate::driver::Driver;
use crate::io_uring::Uring;
use crate::lifecycle::fatal::ExitError;
use crate::syscall::{check, limit_of};
pub(crate) use core_setup::CoreSetup;
use std::fs;
use std::io;
pub use trials::run_trials;
use wire::advice::option_or_api;

/// The oldest kernel with everything that the io_uring driver uses: multishot receive (6.0), DEFER_TASKRUN (6.1).
pub const KERNEL_MIN: (u32, u32) = (6, 1);

/// A glommio executor does not start if the limit on locked memory is below this many bytes.
pub const MEMLOCK_A_CORE: u64 = 512 * 1024;

/// The resources that a program needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs {
    /// The number of cores.
    pub cores: usize,
    /// The number of file descriptors that may be open at once.
    pub open_files: u64,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// A short name for the check.
    pub name: &'static str,
    /// Whether the check passed.
    pub ok: bool,
    /// A description of the result.
    pub found: String,
    /// For a failed check, the command that fixes it, or advice if there is no such command.
    pub mend: Option<String>,
}

impl Finding {
    fn new(name: &'static str, found: String, fix: Option<String>) -> Self {
        Self { name, ok: fix.is_none(), found, mend: fix }
    }
}

/// Checks the kernel, io_uring, locked memory, open files and cores. The first three can fail only if `RINGWISE_IO` demands io_uring,
/// because the runtime otherwise falls back to epoll.
///
/// As a test, this sets up all required cores so that they exist at the same time, and then releases them. This takes a
/// few milliseconds per core, plus a second if locked memory runs out.
#[must_use]
pub fn examine(needs: &Needs) -> Vec<Finding> {
    examine_with_children(needs, 0)
}

/// Like [`examine`], for a program that also runs up to `children` single-core child processes at once.
#[must_use]
pub fn examine_with_children(needs: &Needs, children: usize) -> Vec<Finding> {
    let mut facts = Facts::gather();
    if facts.demanded != Some(Driver::Epoll) && matches!(facts.ring, Ok(()) | Err(libc::ENOMEM)) {
        facts.setup = Some(CoreSetup::attempt(needs.cores.saturating_add(children)));
    }
    let invalid = Driver::demanded()
        .err()
        .map(|error| Finding::new("driver", error.sentence, Some("unset RINGWISE_IO".to_owned())));
    evaluate(needs, &facts).into_iter().chain(invalid).collect()
}

/// Runs the checks that do not need to set up cores. Startup itself detects a shortage of locked memory, and reports it
/// with the same wording as [`examine`].
///
/// # Errors
/// Returns an error with exit status 3. Its message describes the first failed check and the command that fixes the
/// problem.
pub fn require(needs: &Needs) -> Result<(), ExitError> {
    let findings = evaluate(needs, &Facts::gather());
    findings.into_iter().find(|finding| !finding.ok).map_or(Ok(()), |finding| Err(finding.into()))
}

impl From<Finding> for ExitError {
    fn from(Finding { name, found, mend: fix, .. }: Finding) -> Self {
        let fix = fix.map(|fix| format!("; to fix it: {fix}")).unwrap_or_default();
        Self::machine(format!("{name}: {found}{fix}"))
    }
}

/// Converts a failed core setup into an error, worded as [`examine`] would report it.
pub(crate) fn refused(setup: CoreSetup, driver: Driver) -> ExitError {
    if driver == Driver::Epoll {
        return setup.evaluate(None).into();
    }
    let facts = Facts { setup: Some(setup), demanded: Some(driver), ..Facts::gather() };
    let findings = evaluate(&Needs { cores: 0, open_files: 0 }, &facts);
    findings
        .into_iter()
        .find(|finding| !finding.ok)
        .expect("a failed core setup always produces a failed check")
        .into()
}

/// Raises the soft limit on open files to the hard limit, and returns the new limit. Child processes keep the original limit if the
/// supervisor was forked before this call.
///
/// # Errors
/// Returns the error of setrlimit(2). The limit is then unchanged.
pub fn raise_open_files() -> io::Result<u64> {
    let mut limit = limit_of(libc::RLIMIT_NOFILE)?;
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: setrlimit reads one rlimit, from `limit`.
    check(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })?;
    Ok(limit.rlim_cur)
}

/// Raises the soft limit on locked memory as far as possible. This is needed even if a capability allows the process to
/// lock more than the limit, because executors check only the soft limit.
///
/// # Errors
/// Returns the error of setrlimit(2). The limit is then unchanged.
pub fn raise_locked_memory() -> io::Result<()> {
    let hard = limit_of(libc::RLIMIT_MEMLOCK)?.rlim_max;
    // Raising the hard limit needs CAP_SYS_RESOURCE. If that attempt fails, raise only the soft limit.
    for most in [hard.max(MEMLOCK_A_CORE), hard] {
        let limit = libc::rlimit { rlim_cur: most, rlim_max: most };
        // SAFETY: setrlimit reads one rlimit, from `limit`.
        if unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit) } == 0 {
            return Ok(());
        }
    }
    Err(io::Error::last_os_error())
}

#[derive(Clone, Debug)]
struct Facts {
    demanded: Option<Driver>,
    /// The kernel release, as reported by uname(2).
    release: String,
    /// The result of creating a ring, with the error number if it failed.
    ring: Result<(), i32>,
    /// The value of `kernel.io_uring_disabled`, if the kernel has that sysctl.
    ring_disabled: Option<u32>,
    /// The soft limit on locked memory, or `None` if it is unlimited.
    memlock: Option<u64>,
    /// `None` if no core setup was attempted.
    setup: Option<CoreSetup>,
    /// The hard limit on descriptors.
    open_files: u64,
    /// The value of `fs.nr_open`, which caps the hard limit.
    open_files_most: Option<u64>,
    /// The CPUs that this process may run on.
    cores: Vec<usize>,
}

impl Facts {
    fn gather() -> Self {
        // An invalid value is reported by `examine`, and when the cores are set up.
        let demanded = Driver::demanded().ok().flatten();
        Self {
            demanded,
            release: kernel_release(),
            // Some seccomp filters kill a process that merely tries io_uring.
            ring: if demanded == Some(Driver::Epoll) { Ok(()) } else { try_ring() },
            ring_disabled: read_number("/proc/sys/kernel/io_uring_disabled"),
            memlock: memlock(),
            setup: None,
            open_files: limit_of(libc::RLIMIT_NOFILE).map_or(0, |limit| limit.rlim_max),
            open_files_most: read_number("/proc/sys/fs/nr_open"),
            cores: allowed_cores(),
        }
    }
}

fn evaluate(needs: &Needs, facts: &Facts) -> Vec<Finding> {
    let setup = facts.setup.as_ref().map(|setup| setup.evaluate(facts.memlock));
    let (files, cores) = (check_open_files(needs, facts), check_cores(needs, facts));
    let mut findings: Vec<_> = [check_kernel(facts), check_ring(facts)].into_iter().chain(setup).collect();
    for finding in findings.iter_mut().filter(|_| facts.demanded != Some(Driver::Uring)) {
        if let Some(fix) = &finding.mend {
            let found = format!("{}, so epoll is used; for io_uring: {fix}", finding.found);
            *finding = Finding::new(finding.name, found, None);
        }
    }
    findings.extend([files, cores]);
    findings
}

fn check_kernel(facts: &Facts) -> Finding {
    let mut numbers =
        facts.release.split(|c: char| !c.is_ascii_digit()).map(|digits| digits.parse().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    Finding::new(
        "kernel",
        format!("Linux {}", facts.release),
        // Distributions backport io_uring, so the version only explains a failure.
        (version < KERNEL_MIN && facts.ring.is_err()).then(kernel_upgrade_advice),
    )
}

fn kernel_upgrade_advice() -> String {
    format!("boot Linux {}.{} or newer", KERNEL_MIN.0, KERNEL_MIN.1)
}

fn check_ring(facts: &Facts) -> Finding {
    let (found, fix) = match facts.ring {
        _ if facts.demanded == Some(Driver::Epoll) => {
            ("not used, because RINGWISE_IO is epoll".to_owned(), None)
        }
        // ENOMEM means that io_uring is allowed but locked memory is exhausted, which a separate check reports.
        Ok(()) | Err(libc::ENOMEM) => ("allowed".to_owned(), None),
        Err(libc::EPERM) if facts.ring_disabled.is_some_and(|disabled| disabled > 0) => (
            format!("forbidden by kernel.io_uring_disabled = {}", facts.ring_disabled.unwrap_or_default()),
            Some("sudo sysctl -w kernel.io_uring_disabled=0".to_owned()),
        ),
        Err(libc::EPERM) => (
            "forbidden by the container's seccomp filter (the default in Docker 25 and later)".to_owned(),
            Some(
                option_or_api(
                    "docker run --security-opt seccomp=scripts/container/seccomp.json …",
                    "docker run --security-opt seccomp=FILE …, with a profile that allows io_uring",
                )
                .to_owned(),
            ),
        ),
        Err(libc::ENOSYS) => (
            "not supported by this kernel or sandbox".to_owned(),
            Some("use a kernel with CONFIG_IO_URING, and run outside the sandbox".to_owned()),
        ),
        Err(libc::EINVAL) => {
            ("this kernel's io_uring is too old (no DEFER_TASKRUN)".to_owned(), Some(kernel_upgrade_advice()))
        }
        Err(errno) => {
            let error = io::Error::from_raw_os_error(errno);
            (format!("cannot create a ring: {error}"), Some("dmesg | tail".to_owned()))
        }
    };
    Finding::new("io_uring", found, fix)
}

fn check_open_files(needs: &Needs, facts: &Facts) -> Finding {
    let needed = needs.open_files;
    let fix = || {
        let limit = format!("sudo prlimit --pid $$ --nofile={needed}:{needed}");
        match facts.open_files_most {
            Some(most) if most < needed => format!("sudo sysctl -w fs.nr_open={needed} && {limit}"),
            _ => limit,
        }
    };
    let found = format!("limit {}, {needed} needed", facts.open_files);
    Finding::new("open files", found, (facts.open_files < needed).then(fix))
}

fn check_cores(needs: &Needs, facts: &Facts) -> Finding {
    let allowed = facts.cores.len();
    let list = facts.cores.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let found = format!("{allowed} available ({list}), {} needed", needs.cores);
    let fix = (allowed < needs.cores.max(1))
        .then(|| option_or_api(format!("--cores {list}"), format!("call `Runtime::cores([{list}])`")));
    Finding::new("cores", found, fix)
}

/// Returns the kernel's release, such as `6.1.0-44-amd64`. Some sandboxes do not show it in /proc.
#[must_use]
pub fn kernel_release() -> String {
    // SAFETY: an all-zero `utsname` is valid. `uname` writes only to it, and ends each field with a NUL.
    unsafe {
        let mut names: libc::utsname = std::mem::zeroed();
        libc::uname(&raw mut names);
        std::ffi::CStr::from_ptr(names.release.as_ptr()).to_string_lossy().into_owned()
    }
}

fn try_ring() -> Result<(), i32> {
    Uring::new().map(drop).map_err(|error| error.raw_os_error().unwrap_or(libc::EIO))
}

fn memlock() -> Option<u64> {
    let limit = limit_of(libc::RLIMIT_MEMLOCK).map_or(0, |limit| limit.rlim_cur);
    (limit != libc::RLIM_INFINITY).then_some(limit)
}

fn read_number<T: std::str::FromStr>(path: &str) -> Option<T> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDS: Needs = Needs { cores: 2, open_files: 10_000 };

    fn good() -> Facts {
        Facts {
            demanded: Some(Driver::Uring),
            release: "6.1.0-44-amd64".into(),
            ring: Ok(()),
            ring_disabled: Some(0),
            memlock: Some(8 << 20),
            setup: Some(CoreSetup { wanted: 2, made: 2, refusal: None }),
            open_files: 20_000,
            open_files_most: Some(1 << 20),
            cores: vec![0, 2],
        }
    }

    /// Asserts that only the check `name` fails, and that its description and fix contain the given fragments.
    fn check(facts: &Facts, name: &str, found: &str, fix: &str) {
        let bad: Vec<_> = evaluate(&NEEDS, facts).into_iter().filter(|finding| !finding.ok).collect();
        assert_eq!(bad.len(), 1, "{bad:?}");
        assert_eq!(bad[0].name, name);
        assert!(bad[0].found.contains(found), "{bad:?}");
        assert!(bad[0].mend.as_ref().unwrap().contains(fix), "{bad:?}");
    }

    #[test]
    fn suitable_machine_passes_all_checks() {
        let unbound =
            Facts { memlock: None, setup: None, ring_disabled: None, open_files_most: None, ..good() };
        for facts in [good(), unbound] {
            for finding in evaluate(&NEEDS, &facts) {
                assert!(finding.ok && finding.mend.is_none() && !finding.found.is_empty(), "{finding:?}");
            }
        }
    }

    #[test]
    fn each_problem_is_reported_with_its_fix() {
        let good = good();
        for release in ["6.0.12", "5.15.0-generic", "4", ""] {
            let old = Facts { release: release.into(), ..good.clone() };
            assert!(check_kernel(&old).ok);
            assert!(check_kernel(&Facts { ring: Err(libc::EINVAL), ..old }).mend.unwrap().contains("6.1"));
        }
        let ring = |errno| Facts { ring: Err(errno), ..good.clone() };
        let disabled = Facts { ring_disabled: Some(2), ..ring(libc::EPERM) };
        check(&disabled, "io_uring", "kernel.io_uring_disabled = 2", "sysctl -w kernel.io_uring_disabled=0");
        check(&ring(libc::EPERM), "io_uring", "container", "--security-opt seccomp=");
        check(&ring(libc::ENOSYS), "io_uring", "not supported", "CONFIG_IO_URING");
        check(&ring(libc::EINVAL), "io_uring", "too old", "6.1");
        check(&ring(libc::EMFILE), "io_uring", "Too many open files", "dmesg");
        let refusal = Some(crate::cores::executor::Refusal::LockedMemory);
        let setup = CoreSetup { wanted: 64, made: 40, refusal };
        check(&Facts { setup: Some(setup), ..good.clone() }, "locked memory", "40 of 64", "--memlock=");
        let files = Facts { open_files: 1024, ..good.clone() };
        check(&files, "open files", "limit 1024, 10000 needed", "sudo prlimit --pid $$ --nofile=10000:10000");
        let files = Facts { open_files: 1024, open_files_most: Some(4096), ..good.clone() };
        check(&files, "open files", "limit 1024, 10000 needed", "sysctl -w fs.nr_open=10000 && sudo prlimit");
        check(
            &Facts { cores: vec![3], ..good },
            "cores",
            "1 available (3), 2 needed",
            "`Runtime::cores([3])`",
        );
    }

    #[test]
    fn examines_the_real_machine() {
        let names: Vec<_> = examine(&NEEDS).into_iter().map(|finding| finding.name).collect();
        let has_rings = Uring::for_test().is_some() && !matches!(Driver::demanded(), Ok(Some(Driver::Epoll)));
        let mut expected = vec!["kernel", "io_uring", "locked memory", "open files", "cores"];
        expected.retain(|name| has_rings || *name != "locked memory");
        assert_eq!(names, expected);
        let facts = Facts::gather();
        assert!(!facts.release.is_empty() && !facts.cores.is_empty() && facts.open_files > 0);
        let fatal = require(&Needs { cores: usize::MAX >> 20, open_files: 1 }).unwrap_err();
        assert_eq!(fatal.status, 3);
        assert!(fatal.sentence.contains("to fix it: "), "{fatal}");
    }

    #[test]
    fn locked_memory_is_raised_to_the_hard_limit() {
        raise_locked_memory().unwrap();
        let limit = limit_of(libc::RLIMIT_MEMLOCK).unwrap();
        assert_eq!(limit.rlim_cur, limit.rlim_max);
    }

    #[test]
    fn open_files_are_raised_to_the_hard_limit() {
        let raised = raise_open_files().unwrap();
        let limit = limit_of(libc::RLIMIT_NOFILE).unwrap();
        assert_eq!((limit.rlim_cur, limit.rlim_max), (raised, raised));
    }
}
