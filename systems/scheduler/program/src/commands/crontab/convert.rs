//! Converts the lines of a crontab into a job file whose jobs behave as they did under cron.

use super::names::job_names;
use super::random;
use super::syntax::{Line, split_input, split_word};
use serde_json::Value;
use std::collections::BTreeMap;

/// The settings that every imported file has.
const DEFAULTS: &str = r#"
# The jobs have the environment, the background processes and the mail of cron.
like-cron = true

# As under cron, runs may overlap, and a missed run is not started late.
overlap = "allow"
missed = "skip"

# A job may use any amount. It reserves CPUs and memory only if you raise these values.
cpu = 0.1
memory-mb = 64
soft-limits = true
# With like-cron, this maximum means no time limit.
timeout = "366d"
"#;

/// The information that the conversion needs in addition to the crontab's text.
pub(super) struct Source {
    /// The name under which the file is applied.
    pub(super) name: String,
    pub(super) host: String,
    pub(super) timezone: String,
    /// The user who runs the node.
    pub(super) user: String,
    /// The value of `PATH` unless the crontab sets it.
    pub(super) path: String,
    pub(super) has_user_column: bool,
    pub(super) has_sendmail: bool,
    pub(super) is_unknown_user: fn(&str) -> bool,
}

/// A line number and a message.
pub(super) type Remark = (usize, String);

#[derive(Default)]
pub(super) struct Converted {
    pub(super) file: String,
    /// Warnings about behaviour that may surprise a user of cron. Each warning also appears as a comment in `file`.
    pub(super) warnings: Vec<Remark>,
    pub(super) errors: Vec<Remark>,
}

type Variables<'a> = BTreeMap<&'a str, &'a str>;

struct Job<'a> {
    comments: String,
    times: String,
    is_scheduled: bool,
    /// The command as it is written in the crontab. The job's name is derived from this text.
    written: &'a str,
    command: String,
    input: String,
    /// The user that a system crontab names.
    user: Option<&'a str>,
    notify: Option<String>,
    /// The variables that the crontab sets between its first entry and this job. Variables that are set before the first entry are
    /// shared by all jobs, and are not repeated here.
    variables: Variables<'a>,
}

struct Converter<'a> {
    source: &'a Source,
    line: usize,
    /// The variables that all jobs share, and the comments above them.
    defaults: Variables<'a>,
    header: String,
    /// The variables and comments for the next job.
    variables: Variables<'a>,
    comments: String,
    jobs: Vec<Job<'a>>,
    result: Converted,
}

pub(super) fn convert(text: &str, source: &Source) -> Converted {
    let user = source.user.as_str();
    let mut converter = Converter {
        source,
        line: 0,
        defaults: [("SHELL", "/bin/sh"), ("PATH", &source.path), ("LOGNAME", user)].into(),
        header: String::new(),
        variables: Variables::new(),
        comments: String::new(),
        jobs: Vec::new(),
        result: Converted::default(),
    };
    for line in text.lines() {
        converter.line += 1;
        if let Err(why) = converter.add_line(line) {
            converter.result.errors.push((converter.line, why));
        }
    }
    Converted { file: converter.render(), ..converter.result }
}

impl<'a> Converter<'a> {
    fn add_line(&mut self, line: &'a str) -> Result<(), String> {
        match Line::parse(line)? {
            Line::Entry(times, rest) => return self.add_job(times, rest),
            Line::Comment(comment) => {
                self.add_comment(comment);
                return Ok(());
            }
            Line::Variable(name, value) => self.set_variable(name, value)?,
            Line::Blank => {}
        }
        if self.jobs.is_empty() {
            self.header += &std::mem::take(&mut self.comments);
        }
        Ok(())
    }

    fn add_comment(&mut self, comment: &str) {
        self.comments.extend(comment.chars().filter(|each| *each == '\t' || !each.is_control()));
        self.comments.push('\n');
    }

    fn warn(&mut self, message: &str) {
        self.add_comment(&format!("# Note: {message}."));
        self.result.warnings.push((self.line, message.to_owned()));
    }

    fn variable(&self, name: &str) -> Option<&'a str> {
        self.variables.get(name).or(self.defaults.get(name)).copied()
    }

    fn set_variable(&mut self, name: &'a str, mut value: &'a str) -> Result<(), String> {
        match name {
            "" => return Err("the variable has no name".into()),
            "CRON_TZ" if value.is_empty() => value = &self.source.timezone,
            "CRON_TZ" => scheduler::check_schedule("@daily", value)?,
            "HOME" if !value.starts_with('/') => return Err("HOME must be an absolute path".into()),
            "SHELL" if value.is_empty() || value.contains(char::is_whitespace) => {
                return Err("SHELL must be the path of a shell, without options or a comment".into());
            }
            "TZ" if value != self.variable("CRON_TZ").unwrap_or(&self.source.timezone) => {
                self.warn(
                    "as under cron, TZ affects only the commands; set \"timezone\" to move the schedules",
                );
            }
            "MAILTO" if !value.is_empty() && !self.source.has_sendmail => {
                self.warn("this machine has no sendmail, so MAILTO has no effect");
            }
            "LOGNAME" => {
                self.warn("as under cron, a crontab cannot change LOGNAME");
                return Ok(());
            }
            "RANDOM_DELAY" => self.warn("RANDOM_DELAY has no effect, so jobs start on time"),
            "PATH" if value.contains('$') => self.warn("as under cron, variables in PATH are not expanded"),
            _ => {}
        }
        let variables = if self.jobs.is_empty() { &mut self.defaults } else { &mut self.variables };
        variables.insert(name, value);
        Ok(())
    }

    fn add_job(&mut self, times: String, rest: &'a str) -> Result<(), String> {
        let drawn = random::resolve(&times, &format!("{} {rest}", self.source.host));
        if drawn != times {
            self.add_comment(&format!("# The schedule was drawn at random from {times}."));
        }
        let times = drawn;
        let is_scheduled = self.check_times(&times)?;
        let (user, written) =
            if self.source.has_user_column { split_word(rest) } else { (&*self.source.user, rest) };
        // In cronie (Red Hat's cron), `-n` suppresses the mail unless the command fails.
        let is_quiet = written.starts_with("-n ");
        let written = written.strip_prefix("-n ").unwrap_or(written);
        let (command, input) = split_input(written);
        if command.is_empty() {
            return Err(format!("the line has no command for the user {user:?}"));
        }
        if !input.is_empty() && command.trim_end_matches(['"', '\'']).ends_with('+') {
            self.warn("as under cron, the command ends at its first %; a date format needs \\% in a crontab");
        }
        let variables = self.variables.clone();
        let mut job = Job {
            comments: String::new(),
            times,
            is_scheduled,
            written,
            command,
            input,
            user: None,
            notify: None,
            variables,
        };
        if self.source.has_user_column {
            if (self.source.is_unknown_user)(user) {
                self.warn(&format!("this machine has no user {user}, so cron would ignore the whole file"));
            }
            self.switch_user(&mut job, user);
        }
        let addresses = job.variables.get("MAILTO").copied().or(self.variable("MAILTO"));
        let addresses = addresses.or(self.source.has_sendmail.then_some(user));
        if let Some(addresses) = addresses.filter(|addresses| is_quiet && !addresses.is_empty()) {
            job.notify = Some(format!("mailto:{addresses}"));
            job.variables.insert("MAILTO", "");
        }
        job.comments = std::mem::take(&mut self.comments);
        self.jobs.push(job);
        Ok(())
    }

    /// Validates a cron expression. For an expression that never matches, it adds a warning and returns false. The job is
    /// then imported without a schedule.
    fn check_times(&mut self, times: &str) -> Result<bool, String> {
        if scheduler::ever_matches(times, "UTC")? {
            return Ok(true);
        }
        // People disable a line by giving it a date such as 30 February, so this is not an error.
        self.warn(&format!(
            "{times:?} never matches, so this job has no schedule; start it with `scheduler run`"
        ));
        Ok(false)
    }

    /// Handles the user that a line of a system crontab names. Only a node that runs as root can change users.
    fn switch_user(&mut self, job: &mut Job<'a>, user: &'a str) {
        let own = &self.source.user;
        if own != "root" {
            if user != own {
                if self.source.has_sendmail && self.variable("MAILTO").is_none() {
                    job.variables.insert("MAILTO", user);
                }
                self.warn(&format!("cron ran this job as {user}, but it will run as the node's user, {own}"));
            }
            return;
        }
        if self.jobs.iter().all(|earlier| earlier.user != Some(user)) {
            self.warn(&format!("a node with --auth-file runs this user's jobs only with --job-user {user}"));
        }
        job.user = Some(user);
        if user != own {
            job.variables.insert("LOGNAME", user);
        }
    }

    fn render(&self) -> String {
        let Source { name, host, timezone, .. } = self.source;
        let mut file =
            String::from("# Imported from a crontab. Preview it with `scheduler apply --dry-run FILE`.\n");
        file += &assignment("name", name);
        file += &assignment("timezone", self.defaults.get("CRON_TZ").unwrap_or(&timezone.as_str()));
        file += &assignment("directory", self.defaults.get("HOME").unwrap_or(&"~"));
        file += &assignment("shell", self.defaults["SHELL"]);
        file += "\n# The jobs run only on this machine. Remove the label to let any node run them.\n";
        file += &format!("labels = {{ host = {} }}\n{DEFAULTS}\n{}[env]\n", quoted(host), self.header);
        file += &environment("", &self.defaults);
        let entries: Vec<_> = self.jobs.iter().map(|job| (job.times.as_str(), job.written)).collect();
        for (job, name) in self.jobs.iter().zip(job_names(&entries)) {
            file += &job.render(&name);
        }
        if !self.comments.is_empty() {
            file += &format!("\n{}", self.comments);
        }
        file
    }
}

impl Job<'_> {
    fn render(&self, name: &str) -> String {
        let variable = |name| self.variables.get(name).copied();
        // Such a job often starts a daemon. After a reboot, the new run replaces the interrupted one.
        let is_reboot = self.times.eq_ignore_ascii_case("@reboot");
        let settings = [
            ("schedule", self.is_scheduled.then_some(self.times.as_str())),
            ("timezone", variable("CRON_TZ").filter(|_| self.is_scheduled)),
            ("overlap", is_reboot.then_some("replace")),
            ("user", self.user),
            ("notify", self.notify.as_deref()),
            ("command", Some(self.command.as_str())),
            ("stdin-text", (!self.input.is_empty()).then_some(self.input.as_str())),
            ("shell", variable("SHELL")),
            ("directory", variable("HOME")),
        ];
        let settings: String =
            settings.into_iter().filter_map(|(key, value)| Some(assignment(key, value?))).collect();
        format!("\n{}[job.{name}]\n{settings}{}", self.comments, environment("env.", &self.variables))
    }
}

fn environment(prefix: &str, variables: &Variables<'_>) -> String {
    let line = |(name, value): (&&str, &&str)| {
        let is_bare = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let key = if is_bare { (*name).to_owned() } else { Value::from(*name).to_string() };
        assignment(&format!("{prefix}{key}"), value)
    };
    variables.iter().filter(|(name, _)| **name != "CRON_TZ").map(line).collect()
}

fn assignment(key: &str, value: &str) -> String {
    format!("{key} = {}\n", quoted(value))
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the file as JSON, and the conversion.
    fn import(text: &str, user: &str, has_user_column: bool) -> (Value, Converted) {
        let [name, host, timezone, user, path] = ["n", "db1", "Asia/Tokyo", user, "/bin"].map(str::to_owned);
        let converted = convert(
            text,
            &Source {
                name,
                host,
                timezone,
                user,
                path,
                has_user_column,
                has_sendmail: false,
                is_unknown_user: |_| false,
            },
        );
        (toml::from_str(&converted.file).expect("the output should be TOML"), converted)
    }

    fn lines(remarks: &[Remark]) -> Vec<usize> {
        remarks.iter().map(|(line, _)| *line).collect()
    }

    #[test]
    fn variables_apply_only_to_later_lines() {
        let text = "A=1\n@daily a\nA=2\nb.c=3\nCRON_TZ=UTC\nHOME=/srv\n# About\x1b b\n@daily b\n# End";
        let (file, converted) = import(text, "ann", false);
        assert_eq!([&file["env"]["A"], &file["timezone"], &file["directory"]], ["1", "Asia/Tokyo", "~"]);
        assert_eq!(file["job"]["a"], json!({"schedule": "@daily", "command": "a"}));
        let env = json!({"A": "2", "b.c": "3", "HOME": "/srv"});
        let b =
            json!({"schedule": "@daily", "command": "b", "timezone": "UTC", "directory": "/srv", "env": env});
        assert_eq!(file["job"]["b"], b);
        assert!(converted.file.contains("# About b\n[job.b]") && converted.file.ends_with("# End\n"));
    }

    #[test]
    fn every_difference_and_every_invalid_line_is_reported() {
        let text = "MAILTO=ann\nTZ=UTC\n@reboot a\n0 0 30 2 * b\n@daily date +%F\n61 * * * * c\nCRON_TZ=Bonn";
        let (file, converted) = import(text, "ann", false);
        assert_eq!(lines(&converted.warnings), [1, 2, 4, 5]);
        assert_eq!(lines(&converted.errors), [6, 7]);
        assert_eq!(file["job"]["a"], json!({"command": "a", "schedule": "@reboot", "overlap": "replace"}));
    }

    #[test]
    fn quiet_line_sends_mail_only_about_trouble() {
        let (file, _) = import("MAILTO=bob\n@daily -n a", "ann", false);
        assert_eq!([&file["job"]["a"]["notify"], &file["job"]["a"]["env"]["MAILTO"]], ["mailto:bob", ""]);
    }

    #[test]
    fn line_of_another_user_does_not_run_as_root() {
        let text = "@daily root a\n@daily\twww\tb 'c'";
        let (file, _) = import(text, "root", true);
        assert_eq!([&file["job"]["a"]["user"], &file["job"]["b"]["user"]], ["root", "www"]);
        assert_eq!(file["job"]["b"]["command"], "b 'c'");
        assert_eq!(file["job"]["b"]["env"]["LOGNAME"], "www");
        assert_eq!(lines(&import(text, "www", true).1.warnings), [1]);
    }
}
