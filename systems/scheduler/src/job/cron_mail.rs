//! The mail with the output of an imported job, in the format of Debian's cron.

use super::JobSpec;

/// The notes on a result whose output the worker has dealt with. The leader mails the output of other results.
pub const MAILED: &str = "its output was passed to sendmail";
/// See [`MAILED`].
pub const NO_MAILER: &str = "its output was not mailed, because the machine has no sendmail";
/// The leader reports a result with this note, but does not mail it again, because the other recipients may have the mail.
pub const REFUSED: &str = "sendmail refused a recipient of its output";

/// Follows a recipient that no `MAILTO` names. As under cron, a missing `sendmail` is then not a problem.
pub(crate) const IMPLIED: &str = " (the job's user)";

/// The maximum length of a line of a mail, from RFC 5322.
const LINE_BYTES_MAX: usize = 998;

/// Whether cron passes this value of `MAILTO` or `MAILFROM` on. Such a value cannot be mistaken for an option.
#[must_use]
pub fn is_plain_address(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && text.chars().all(|each| each.is_ascii_alphanumeric() || "@!:%-.,_+=/".contains(each))
}

impl JobSpec {
    /// Returns the addresses that receive the job's output.
    pub(crate) fn recipients(&self) -> Option<&str> {
        let owner = || self.variable("LOGNAME").filter(|_| self.options().like_cron == Some(true));
        self.variable("MAILTO").or_else(owner).filter(|text| !text.trim().is_empty())
    }

    /// Returns the header of the mail, including the empty line that ends it.
    pub(crate) fn cron_mail_header(&self, to: &str, host: &str) -> String {
        let value = |name, default| self.variable(name).filter(|text| !text.is_empty()).unwrap_or(default);
        let from = self.variable("MAILFROM").filter(|from| is_plain_address(from));
        let host = host.split('.').next().unwrap_or_default();
        // The text of a script may contain passwords.
        let command = self.program.lines().next().unwrap_or_default();
        let fixed = [
            format!("From: {}", from.unwrap_or("root (Cron Daemon)")),
            format!("To: {to}"),
            format!("Subject: Cron <{}@{host}> {command}", value("LOGNAME", "root")),
            "MIME-Version: 1.0".into(),
            format!("Content-Type: {}", value("CONTENT_TYPE", "text/plain; charset=UTF-8")),
            format!("Content-Transfer-Encoding: {}", value("CONTENT_TRANSFER_ENCODING", "8bit")),
        ];
        // Filters recognize the mails of cron by this field. Other variables are left out, because they may be passwords.
        let variables = ["SHELL", "PATH", "LOGNAME"]
            .into_iter()
            .filter_map(|name| Some(format!("X-Cron-Env: <{name}={}>", self.variable(name)?)));
        let lines = fixed.into_iter().chain(variables);
        lines
            .map(|line| line[..line.floor_char_boundary(LINE_BYTES_MAX)].replace(['\r', '\n'], " ") + "\n")
            .collect::<String>()
            + "\n"
    }
}
