//! Tests how many cores can run under a limit on locked memory. The usual 8 MiB must be enough for 24 cores. If the limit is too low, the
//! system check in `reactor::doctor` and a real startup must report the same message. That message must include a command that raises the
//! limit.
//!
//! The kernel sums locked memory over all of a user's processes. Each case therefore runs in a new process. If the test runs as root, that
//! process switches to an unused user ID, so that no other process counts against its limit.

use crate::start::Idle;
use libtest_mimic::{Failed, Trial};
use reactor::doctor::{Needs, examine_with_children};
use reactor::{ExitError, RuntimeConfig};
use std::process::Command;

/// The default limit on most systems.
const USUAL: u64 = 8 << 20;

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        Trial::test("locked_memory::doctor_and_a_start_agree_on_how_many_cores_there_are", || {
            for cores in [1, 8, 24] {
                let report = tried(USUAL, cores)?;
                expect(report.is_none(), &format!("{cores} cores within 8 MiB: {report:?}"))?;
            }
            tried(USUAL, 64).map(drop)
        }),
        Trial::test("locked_memory::suggested_command_fixes_the_limit", || {
            // A kernel that does not count io_uring rings as locked memory reports no problem.
            let Some(report) = tried(1 << 20, 40)? else { return Ok(()) };
            let limit =
                report.split("--memlock=").nth(1).and_then(|rest| rest.split(':').next()?.parse().ok());
            let limit = limit.ok_or_else(|| format!("no limit in {report:?}"))?;
            expect(report.contains("of 40 cores"), &report)?;
            let again = tried(limit, 40)?;
            expect(again.is_none(), &format!("with {limit}: {again:?}"))
        }),
    ]
}

fn expect(holds: bool, what: &str) -> Result<(), Failed> {
    if holds { Ok(()) } else { Err(what.into()) }
}

/// Returns the error message that both the doctor and a real startup report, or `None` if the cores fit. Fails if the
/// two disagree.
fn tried(limit: u64, cores: usize) -> Result<Option<String>, Failed> {
    use std::sync::atomic::{AtomicU32, Ordering};
    static USERS: AtomicU32 = AtomicU32::new(0);
    let user = 100_000 + std::process::id() % 100_000 * 10 + USERS.fetch_add(1, Ordering::Relaxed);
    let program = std::env::current_exe()?;
    let words = ["--locked-memory".to_owned(), user.to_string(), limit.to_string(), cores.to_string()];
    let output = Command::new(program).args(words).env("RINGWISE_IO", "uring").output()?;
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    let lines: Vec<&str> = report.lines().collect();
    match &lines[..] {
        [doctor, start] if doctor == start => Ok((*start != "enough").then(|| (*start).to_owned())),
        _ => {
            Err(format!("{cores} cores, {limit} bytes: {report}{}", String::from_utf8_lossy(&output.stderr))
                .into())
        }
    }
}

/// Prints one line with the doctor's result and one with the result of a real startup.
pub(crate) fn run(user: u32, limit: u64, cores: usize) {
    let limit = libc::rlimit { rlim_cur: limit, rlim_max: limit };
    // SAFETY: the calls take integers and read one `rlimit`.
    unsafe {
        assert_eq!(libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit), 0);
        if libc::geteuid() == 0 {
            assert_eq!((libc::setgid(user), libc::setuid(user)), (0, 0));
        }
    }
    let _ = reactor::doctor::raise_open_files();
    let findings = examine_with_children(&Needs { cores: 1, open_files: 0 }, cores - 1);
    let lack = findings.into_iter().find(|finding| !finding.ok).map(ExitError::from);
    println!("{}", lack.map_or("enough".to_owned(), |lack| lack.sentence));

    let mut config = RuntimeConfig::new("locked", String::new());
    config.cores = vec![reactor::allowed_cores()[0]; cores];
    config.limits.buffer_bytes = 64;
    println!("{}", reactor::run::<Idle>(config).err().map_or("enough".to_owned(), |error| error.sentence));
}
