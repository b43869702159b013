//! Reads and edits the current user's crontab, or a file in /etc/cron.d. A job that has moved to the scheduler stays in the crontab as a marked comment.

use super::{Consent, JOBS, run, write_private};
use crate::commands::{self, Server, is_crontab_entry};
use cli::process::logs::print;
use reactor::ExitError;
use scheduler::JobId;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const MARK: &str = "#scheduler# ";

/// The seconds of a minute in which jobs may change hands. Cron reads its files and starts its jobs in the first seconds.
const QUIET_SECONDS: std::ops::Range<i64> = 3..55;

pub(super) struct Crontab {
    /// `None` for the user's own crontab.
    file: Option<PathBuf>,
    pub(super) text: String,
}

/// Waits until no job is about to start, so that no occurrence runs twice or not at all.
pub(super) fn await_quiet_moment() {
    while !QUIET_SECONDS.contains(&jiff::Timestamp::now().as_second().rem_euclid(60)) {
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl std::fmt::Display for Crontab {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}", self.file.as_deref().unwrap_or(Path::new("your crontab")).display())
    }
}

impl Crontab {
    pub(super) fn read(file: Option<&Path>) -> Result<Self, ExitError> {
        let text = match file {
            Some(file) => fs::read_to_string(file).map_err(|why| format!("{}: {why}", file.display())),
            None => String::from_utf8(run("crontab", &["-l"], "")?)
                .map_err(|_| "your crontab is not UTF-8; correct it with `crontab -e`".into()),
        };
        Ok(Self { file: file.map(Path::to_owned), text: text.map_err(ExitError::misuse)? })
    }

    /// Returns the path of the crontab's job file.
    pub(super) fn job_file(&self, config_directory: &Path) -> PathBuf {
        match self.file.as_deref().and_then(Path::file_name) {
            Some(name) => config_directory.join(format!("scheduler-cron.d/{}.toml", name.display())),
            None => config_directory.join(JOBS),
        }
    }

    pub(super) fn has_moved_jobs(&self) -> bool {
        self.enabled() != self.text
    }

    /// Returns the text as it was before any job moved.
    pub(super) fn enabled(&self) -> String {
        self.text.split_inclusive('\n').map(|line| line.strip_prefix(MARK).unwrap_or(line)).collect()
    }

    /// Returns the text with all jobs commented out.
    fn disabled(&self) -> String {
        let lines = self.text.split_inclusive('\n');
        lines.flat_map(|line| [if is_crontab_entry(line) { MARK } else { "" }, line]).collect()
    }

    pub(super) fn job_count(&self) -> usize {
        self.enabled().lines().filter(|line| is_crontab_entry(line)).count()
    }

    /// Returns the text for the job file `jobs`. If that file came from the same crontab, it is returned with the user's edits.
    pub(super) fn to_job_file(&self, jobs: &Path) -> Result<String, ExitError> {
        if self.job_count() == 0 {
            return Err(ExitError::misuse(
                "your crontab has no jobs; run the command without --from-crontab",
            ));
        }
        let stamp = format!("# The checksum of the crontab is {}.\n", JobId::from_key(&self.enabled()));
        match fs::read_to_string(jobs) {
            Ok(earlier) if earlier.contains(&stamp) => Ok(earlier),
            Ok(_) | Err(_) => {
                // The usual name has the host name, which may have changed.
                let name = stored_name(jobs).or_else(|| self.file.as_deref().map(system_name));
                Ok(stamp + &commands::convert_crontab(self.file.as_deref(), &self.enabled(), name)?)
            }
        }
    }

    /// Applies `text` as the job file `jobs`, and makes either cron or the scheduler run each job, but never both.
    pub(super) fn move_jobs(
        &self,
        text: &str,
        jobs: &Path,
        server: &Server,
        consent: &Consent,
    ) -> Result<(), ExitError> {
        let refusal = || ExitError { status: 1, sentence: "the crontab was not imported".into() };
        let has_moved = self.disabled() == self.text;
        let may_edit = has_moved
            || consent.ask(&format!("Comment these jobs out in {self}, so that they do not run twice?"));
        // Pausing would also stop the jobs that have moved earlier.
        if !may_edit && self.has_moved_jobs() {
            return Err(refusal());
        }
        if let Some(earlier) = fs::read_to_string(jobs).ok().filter(|earlier| earlier != text) {
            let old = jobs.with_extension("old");
            if !consent.ask(&format!(
                "The jobs of {self} have changed. Replace the job file, and keep it as {}?",
                old.display()
            )) {
                return Err(refusal());
            }
            write_private(&old, &earlier)?;
        }
        write_private(jobs, text)?;
        let removed = commands::apply_file(server, jobs, true)?.join(", ");
        if !removed.is_empty()
            && !consent.ask(&format!("Remove {removed}, which {self} lacks, with their history?"))
        {
            return Err(refusal());
        }
        await_quiet_moment();
        commands::apply_file(server, jobs, false)?;
        let edited = if may_edit && !has_moved { self.replace(&self.disabled()) } else { Ok(()) };
        let is_moved = may_edit && edited.is_ok();
        if !is_moved && self.has_moved_jobs() {
            print(&format!(
                "The new jobs of {self} run both here and under cron until you repeat the command.\n"
            ));
            return edited;
        }
        pause_imported(jobs, server, !is_moved)?;
        let subject = self.file.as_deref().unwrap_or(Path::new("Your crontab")).display();
        print(&match is_moved {
            true => format!("The scheduler now runs the jobs of {self}, and cron does not.\n"),
            false => format!(
                "{subject} is unchanged, so cron still runs its jobs, and their schedules are paused here.\n\
                 To finish the move, repeat the command with --yes.\n"
            ),
        });
        edited
    }

    /// Installs a new text, unless the crontab has changed since it was read.
    pub(super) fn replace(&self, text: &str) -> Result<(), ExitError> {
        if Self::read(self.file.as_deref())?.text != self.text {
            return Err(ExitError::misuse(format!(
                "{self} has changed in the meantime; run the command again"
            )));
        }
        match &self.file {
            Some(file) => {
                replace_file(file, text).map_err(|why| ExitError::machine(format!("{self}: {why}")))
            }
            None => run("crontab", &["-"], text).map(drop),
        }
    }
}

/// Returns the name under which the file's jobs are stored. It differs from that of every user's crontab.
fn system_name(file: &Path) -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("cron.d-{}-{}", file.file_name().unwrap_or_default().display(), host.trim())
}

/// Replaces the file atomically. Cron ignores the temporary file, whose name has a dot.
fn replace_file(file: &Path, text: &str) -> io::Result<()> {
    let target = file.canonicalize()?;
    let old = fs::metadata(&target)?;
    let mut new = tempfile::NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
    new.write_all(text.as_bytes())?;
    std::os::unix::fs::fchown(&new, Some(old.uid()), Some(old.gid()))?;
    new.as_file().set_permissions(old.permissions())?;
    new.as_file().sync_all()?;
    new.persist(target)?;
    Ok(())
}

fn stored_name(jobs: &Path) -> Option<String> {
    let file: toml::Table = toml::from_str(&fs::read_to_string(jobs).ok()?).ok()?;
    file.get("name")?.as_str().map(str::to_owned)
}

/// Pauses or resumes the schedules of the job file `jobs`.
pub(super) fn pause_imported(jobs: &Path, server: &Server, is_paused: bool) -> Result<(), ExitError> {
    let name = stored_name(jobs)
        .ok_or_else(|| ExitError::misuse(format!("{} has no key \"name\"", jobs.display())))?;
    Ok(commands::set_file_paused(server, &name, is_paused)?)
}
