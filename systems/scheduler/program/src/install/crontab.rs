//! Reads and edits the current user's crontab. A job that has moved to the scheduler stays in the crontab as a marked comment.

use super::{Consent, run, write_private};
use crate::commands::{self, Server, is_crontab_entry};
use cli::process::logs::print;
use reactor::ExitError;
use scheduler::job::JobId;
use std::fs;
use std::path::Path;

const MARK: &str = "#scheduler# ";

pub(super) struct Crontab {
    pub(super) text: String,
}

impl Crontab {
    pub(super) fn read() -> Result<Self, ExitError> {
        let text = String::from_utf8(run("crontab", &["-l"], "")?);
        let text =
            text.map_err(|_| ExitError::misuse("your crontab is not UTF-8; correct it with `crontab -e`"))?;
        Ok(Self { text })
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
            // The usual name has the host name, which may have changed.
            Ok(_) | Err(_) => Ok(stamp + &commands::convert_own_crontab(&self.enabled(), stored_name(jobs))?),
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
            || consent.ask("Comment these jobs out in your crontab, so that they do not run twice?");
        // Pausing would also stop the jobs that have moved earlier.
        if !may_edit && self.enabled() != self.text {
            return Err(refusal());
        }
        if let Some(earlier) = fs::read_to_string(jobs).ok().filter(|earlier| earlier != text) {
            let old = jobs.with_extension("old");
            if !consent.ask(&format!(
                "Your crontab has changed. Replace the job file, and keep it as {}?",
                old.display()
            )) {
                return Err(refusal());
            }
            write_private(&old, &earlier)?;
        }
        write_private(jobs, text)?;
        let removed = commands::apply_file(server, jobs, true)?.join(", ");
        if !removed.is_empty()
            && !consent.ask(&format!("Remove {removed}, which your crontab lacks, with their history?"))
        {
            return Err(refusal());
        }
        commands::apply_file(server, jobs, false)?;
        let edited = if may_edit && !has_moved { self.replace(&self.disabled()) } else { Ok(()) };
        let is_moved = may_edit && edited.is_ok();
        pause_imported(jobs, server, !is_moved)?;
        print(match is_moved {
            true => "The scheduler now runs these jobs, and cron does not.\n",
            false => {
                "Your crontab is unchanged, so cron still runs its jobs, and all imported schedules are paused here.\n\
                 To finish the move, run: scheduler install --from-crontab --yes\n"
            }
        });
        edited
    }

    /// Installs a new text, unless the crontab has changed since it was read.
    pub(super) fn replace(&self, text: &str) -> Result<(), ExitError> {
        if Self::read()?.text != self.text {
            return Err(ExitError::misuse("your crontab has changed in the meantime; run the command again"));
        }
        run("crontab", &["-"], text).map(drop)
    }
}

fn stored_name(jobs: &Path) -> Option<String> {
    let file: toml::Table = toml::from_str(&fs::read_to_string(jobs).ok()?).ok()?;
    file.get("name")?.as_str().map(str::to_owned)
}

/// Pauses or resumes the schedules of the job file `jobs`.
pub(super) fn pause_imported(jobs: &Path, server: &Server, is_paused: bool) -> Result<(), ExitError> {
    let name = stored_name(jobs)
        .ok_or_else(|| ExitError::misuse(format!("{} has no key \"name\"", jobs.display())))?;
    commands::set_file_paused(server, &name, is_paused)
}
