//! Reads and edits the current user's crontab. A job that has moved to the scheduler stays in the crontab as a marked comment.

use super::run;
use crate::commands::is_crontab_entry;
use reactor::ExitError;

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
    pub(super) fn disabled(&self) -> String {
        let lines = self.text.split_inclusive('\n');
        lines.flat_map(|line| [if is_crontab_entry(line) { MARK } else { "" }, line]).collect()
    }

    pub(super) fn job_count(&self) -> usize {
        self.enabled().lines().filter(|line| is_crontab_entry(line)).count()
    }

    /// Installs a new text, unless the crontab has changed since it was read.
    pub(super) fn replace(&self, text: &str) -> Result<(), ExitError> {
        if Self::read()?.text != self.text {
            return Err(ExitError::misuse("your crontab has changed in the meantime; run the command again"));
        }
        run("crontab", &["-"], text).map(drop)
    }
}
