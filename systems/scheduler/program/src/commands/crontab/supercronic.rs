//! Reads a crontab as supercronic does, and converts it into the definitions that `scheduler cron` stores.
//!
//! Unlike under cron, a sixth field is the year, seven fields begin with the second, `%` is an ordinary character, and a variable
//! applies to the whole file.

use super::super::report::entries;
use super::convert::Remark;
use super::kept_names::{Line, kept_names};
use super::machine_zone::machine_zone;
use super::names::job_names;
use super::syntax::{shorten_names, split_word, unquote};
use crate::cron::CRONTAB_VARIABLE;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// For an imported job, this maximum means no time limit.
const TIMEOUT_S: u64 = 366 * 24 * 3600;

/// An occurrence still starts if the next process is ready this many seconds after the longest possible drain.
const RESTART_S: u64 = 60;

/// The largest `missed_after_s` that the API accepts.
const MISSED_AFTER_MAX_S: u64 = 7 * 24 * 3600;

/// The options of `scheduler cron` that apply to all schedules.
#[derive(Clone, Copy, Default)]
pub(crate) struct Policy {
    pub(crate) may_overlap: bool,
    /// No occurrence starts during a drain, so the limit for late starts includes this time.
    pub(crate) drain_timeout: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// At the times of this expression, which is in the scheduler's syntax.
    Times(String),
    Start,
    Never,
}

pub(crate) struct Entry {
    pub(crate) name: String,
    /// The schedule as it is written.
    pub(crate) times: String,
    pub(crate) when: When,
    pub(crate) command: String,
    line: usize,
}

#[derive(Default)]
pub(crate) struct Crontab {
    pub(crate) entries: Vec<Entry>,
    pub(crate) timezone: String,
    pub(crate) warnings: Vec<Remark>,
    variables: BTreeMap<String, String>,
}

impl Crontab {
    /// Fails with the first invalid line.
    pub(crate) fn parse(text: &str) -> Result<Self, Remark> {
        let mut crontab = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            crontab.add_line(number, line.trim()).map_err(|why| (number, why))?;
        }
        let zone =
            crontab.variables.get("CRON_TZ").filter(|zone| !zone.is_empty()).cloned().or_else(machine_zone);
        crontab.timezone = zone.ok_or((1, "this machine's time zone has no name; set CRON_TZ".to_owned()))?;
        let lines: Vec<_> = crontab.entries.iter().map(|entry| (&*entry.times, &*entry.command)).collect();
        for (name, entry) in job_names(&lines).into_iter().zip(&mut crontab.entries) {
            entry.name = name;
        }
        for entry in &crontab.entries {
            scheduler::check_job(&crontab.job(entry)).map_err(|why| (entry.line, why))?;
        }
        Ok(crontab)
    }

    fn add_line(&mut self, line: usize, text: &str) -> Result<(), String> {
        if text.is_empty() || text.starts_with('#') {
            return Ok(());
        }
        if let Some((name, value)) = text.split_once('=')
            && let (name, "") = split_word(name)
            && !name.is_empty()
        {
            let value = value.trim_start();
            return self.set_variable(line, name, unquote(value).unwrap_or(value));
        }
        let (fields, when, command) = parse_entry(text)?;
        if when == When::Never {
            self.warnings.push((line, "there is no such date, so this job never runs".into()));
        } else if matches!(fields[..], [_, _, _, _, _, "*" | "?"]) {
            self.warnings.push((
                line,
                "as under supercronic, the sixth field is the year; seconds need seven fields".into(),
            ));
        }
        self.entries.push(Entry {
            name: String::new(),
            times: fields.join(" "),
            when,
            command: command.into(),
            line,
        });
        Ok(())
    }

    fn set_variable(&mut self, line: usize, name: &str, value: &str) -> Result<(), String> {
        let mut warn = |effect| self.warnings.push((line, format!("as under supercronic, {name} {effect}")));
        match name {
            "SHELL" if value.is_empty() || value.contains(char::is_whitespace) => {
                return Err("SHELL must be the path of a shell, without options or a comment".into());
            }
            _ if value.is_empty() => {}
            "CRON_TZ" => scheduler::check_schedule("@daily", value)?,
            "TZ" if !self.variables.contains_key("CRON_TZ") => {
                warn("in the file does not move the schedules; set CRON_TZ")
            }
            "MAILTO" => warn("causes no mail"),
            "USER" => warn("does not change the user of the jobs"),
            _ => {}
        }
        let earlier = self.variables.insert(name.into(), value.into());
        if !self.entries.is_empty() && earlier.map_or(name == "CRON_TZ", |earlier| earlier != value) {
            warn("has this value in the earlier lines too");
        }
        Ok(())
    }

    fn job(&self, entry: &Entry) -> Value {
        let variables =
            self.variables.iter().map(|(name, value)| (format!("{CRONTAB_VARIABLE}{name}"), &**value));
        json!({
            "program": entry.command,
            "interpreter": self.variables.get("SHELL").map_or("/bin/sh", String::as_str),
            "env": variables.collect::<Value>(),
            // As in an import, these values reserve and limit nothing.
            "like_cron": true,
            "soft_limits": true,
            "cpu": 0.1,
            "memory_mb": 64,
            "timeout_s": TIMEOUT_S,
        })
    }

    /// Gives the entries the names that their jobs have in the `stored` definitions.
    pub(crate) fn keep_names(&mut self, stored: &Value) {
        let jobs = entries(&stored["jobs"]).map(|(name, job)| Line {
            name,
            cron: stored["schedules"][name]["cron"].as_str(),
            command: job["program"].as_str().unwrap_or_default(),
        });
        let lines = self.entries.iter().map(|entry| {
            let cron = match &entry.when {
                When::Times(cron) => Some(cron.as_str()),
                When::Start | When::Never => None,
            };
            Line { name: &entry.name, cron, command: &entry.command }
        });
        let names = kept_names(&lines.collect::<Vec<_>>(), &jobs.collect::<Vec<_>>());
        for (name, entry) in names.into_iter().zip(&mut self.entries) {
            entry.name = name;
        }
    }

    /// Returns the jobs and schedules as the API accepts them.
    pub(crate) fn definitions(&self, policy: Policy) -> Value {
        let overlap = if policy.may_overlap { "allow" } else { "skip" };
        let missed_after_s = policy.drain_timeout.as_secs().saturating_add(RESTART_S).min(MISSED_AFTER_MAX_S);
        let mut jobs = Map::new();
        let mut schedules = Map::new();
        for entry in &self.entries {
            jobs.insert(entry.name.clone(), self.job(entry));
            if let When::Times(cron) = &entry.when {
                let schedule = json!({
                    "cron": cron,
                    "timezone": self.timezone,
                    "jobs": [entry.name],
                    "overlap": overlap,
                    "missed": "skip",
                    "missed_after_s": missed_after_s,
                });
                schedules.insert(entry.name.clone(), schedule);
            }
        }
        json!({"jobs": jobs, "schedules": schedules})
    }
}

/// Returns the time fields of a line, their meaning, and the command.
fn parse_entry(line: &str) -> Result<(Vec<&str>, When, &str), String> {
    let mut fields: Vec<&str> = line.split_whitespace().take(7).collect();
    let count = match fields[..] {
        _ if line.starts_with('@') => 1,
        [_, _, _, _, _, weekday, year] if is_year(year) && when(&["*", "*", "*", "*", weekday]).is_ok() => 7,
        [_, _, _, _, _, year, ..] if is_year(year) => 6,
        _ => 5,
    };
    fields.truncate(count);
    let command = fields.iter().fold(line, |rest, _| split_word(rest).1);
    match split_word(command).0 {
        "" => Err("expected a schedule and a command, NAME=VALUE, or a comment".into()),
        word if word.chars().all(|each| each.is_ascii_digit() || "*?,-/".contains(each)) => {
            Err(format!("{word:?} is neither a year nor a command; a schedule with seconds has seven fields"))
        }
        _ => when(&fields).map(|when| (fields, when, command)),
    }
}

fn is_year(field: &str) -> bool {
    let first = field.split([',', '-', '/']).next().unwrap_or_default();
    matches!(first, "*" | "?") || first.parse().is_ok_and(|year: u16| (1970..=2099).contains(&year))
}

fn when(fields: &[&str]) -> Result<When, String> {
    let mut all = fields.to_vec();
    match fields {
        [word] if word.eq_ignore_ascii_case("@reboot") => return Ok(When::Start),
        [_, _, _, _, _, _] => all.insert(0, "0"),
        _ => {}
    }
    let first = usize::from(all.len() == 5);
    let all: Vec<String> = (first..).zip(all).map(|(position, field)| translate(position, field)).collect();
    let cron = shorten_names(&all.join(" "));
    Ok(if scheduler::ever_matches(&cron, "UTC")? { When::Times(cron) } else { When::Never })
}

/// Rewrites the field at a position from 0 (the second) to 6 (the year). Steps get explicit ranges where the dialects differ: in
/// supercronic, `*/2` restricts a day field, the week ends with Saturday, and the years begin with 1970.
fn translate(position: usize, field: &str) -> String {
    let parts = field.split(',').filter(|part| !part.is_empty());
    if parts.clone().any(|part| matches!(part, "*" | "?")) {
        return "*".into();
    }
    let parts = parts.map(|part| match (position, part.split_once('/')) {
        (3, Some(("*", step))) => format!("1-31/{step}"),
        (5, Some(("*" | "7", step))) => format!("0-6/{step}"),
        (5, Some((first, step))) if !first.contains('-') => format!("{first}-6/{step}"),
        (5, _) if part.starts_with("7-") => part.replace('7', "0"),
        (6, Some(("*", step))) => format!("1970-2099/{step}"),
        _ => part.to_owned(),
    });
    parts.reduce(|list, part| format!("{list},{part}")).unwrap_or_else(|| field.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn schedules_have_the_meaning_of_supercronic() {
        for (line, cron, expected) in [
            ("*/5 * * * * date +%F", "*/5 * * * *", "date +%F"),
            ("*/5 * * * * * a", "0 */5 * * * * *", "a"),
            ("*/5 * * * * * * a  b", "*/5 * * * * * *", "a  b"),
            ("0 2 * * * sleep 2030", "0 2 * * *", "sleep 2030"),
            ("? 2 LW June ? 2030-2040 a", "0 * 2 lw jun * 2030-2040", "a"),
            ("0 0 */2 * 1/2,5L */4 a", "0 0 0 1-31/2 * 1-6/2,5L 1970-2099/4", "a"),
            ("@hourly A=1 b", "@hourly", "A=1 b"),
        ] {
            let (_, when, command) = parse_entry(line).expect(line);
            assert_eq!((when, command), (When::Times(cron.into()), expected));
        }
        for line in [
            "* * * * a",
            "0 0 9 * * 1-5 a",
            "61 * * * * a",
            "@every 5s a",
            "* * * * * * *",
            ", * * * * * * a",
        ] {
            assert!(parse_entry(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_last_value_of_a_variable_applies_to_all_lines() {
        let crontab =
            Crontab::parse("A=1\n@daily a\nA = ' 2 '\nCRON_TZ=Asia/Tokyo").expect("it should be valid");
        let definitions = crontab.definitions(Policy::default());
        assert_eq!(definitions["jobs"]["a"]["env"]["crontab.A"], " 2 ");
        assert_eq!(definitions["schedules"]["a"]["timezone"], "Asia/Tokyo");
        assert_matches!(crontab.warnings[..], [(3, _), (4, _)]);
    }
}
