//! Turns a parsed job file into the JSON that the cluster stores. This step applies the defaults, reads the programs and expands each
//! `schedule = "CRON"` key into a full schedule. It also runs the same checks that the cluster will run, so that their errors can be
//! reported with a line number.

use super::super::submit::interpreter;
use super::document::{Document, FileError, Section, Setting};
use super::keys::Scope;
use crate::commands::text_file::read_exact;
use serde_json::{Map, Value, json};
use std::path::Path;

/// The default interpreter of a `command`.
const SHELL: &str = "/bin/sh";

/// The keys of a job that are not simply copied into its JSON. For example, `file` is replaced by the contents of that file.
const INDIRECT_KEYS: [&str; 8] =
    ["command", "file", "program", "shell", "interpreter", "stdin", "stdin-text", "inputs"];

impl Document {
    /// Returns the jobs and schedules as JSON, without the jobs' `inputs`, which the caller adds. `name` is the name under which the
    /// file will be stored. Relative paths in the file are resolved against `base`.
    pub(super) fn expand(&self, name: &str, base: &Path) -> Result<Value, FileError> {
        let mut schedules = Map::new();
        for (name, section) in &self.schedules {
            let missing = || section.origin.error("a schedule needs a key such as cron = \"0 2 * * *\"");
            let mut schedule = self.schedule(section, section.get("cron").ok_or_else(missing)?)?;
            if let Some(jobs) = section.get("jobs") {
                self.check_references(jobs)?;
                schedule["jobs"] = jobs.value.clone();
            }
            schedules.insert(name.clone(), schedule);
        }
        if let Some(cron) = self.top.get("schedule") {
            schedules.insert(name.to_owned(), self.schedule(&self.top, cron)?);
        }
        let mut jobs = Map::new();
        for (name, section) in &self.jobs {
            jobs.insert(name.clone(), self.job(section, base)?);
            if let Some(cron) = section.get("schedule") {
                let mut schedule = self.schedule(section, cron)?;
                schedule["jobs"] = json!([name]);
                schedule["dependents"] = true.into();
                if schedules.insert(name.clone(), schedule).is_some() {
                    return Err(cron.origin.error(format!("the file already has a schedule named {name:?}")));
                }
            } else if let Some(unused) = section.settings.iter().find(|it| it.key.scope == Scope::Schedules) {
                return Err(unused
                    .origin
                    .error("this key has no effect, because the job has no \"schedule\""));
            }
        }
        Ok(Value::from_iter([("jobs", jobs), ("schedules", schedules)]))
    }

    /// Returns the settings at the top level of the file, which are the defaults, followed by the section's own settings.
    fn settings<'a>(&'a self, section: &'a Section) -> impl DoubleEndedIterator<Item = &'a Setting> {
        self.top.settings.iter().chain(&section.settings)
    }

    fn check_references(&self, names: &Setting) -> Result<(), FileError> {
        match names.texts().find(|name| !self.jobs.contains_key(*name)) {
            Some(name) => Err(names.origin.error(format!("this file has no job {name:?}"))),
            None => Ok(()),
        }
    }

    fn schedule(&self, section: &Section, cron: &Setting) -> Result<Value, FileError> {
        scheduler::check_schedule(cron.text(), "UTC").map_err(|why| cron.origin.error(why))?;
        let mut schedule = json!({ "cron": cron.value });
        for setting in
            self.settings(section).filter(|it| matches!(it.key.scope, Scope::Schedules | Scope::All))
        {
            let value = match setting.key.name {
                "timezone" => {
                    scheduler::check_schedule(cron.text(), setting.text()).map(|()| setting.value.clone())
                }
                "missed-after" | "warn-after" if setting.value.is_string() => {
                    scheduler::parse_duration(setting.text()).map(|time| time.as_secs().into())
                }
                _ => Ok(setting.value.clone()),
            };
            schedule[setting.key.field()] = value.map_err(|why| setting.origin.error(why))?;
        }
        Ok(schedule)
    }

    fn job(&self, section: &Section, base: &Path) -> Result<Value, FileError> {
        let mut job = self.program(section, base)?;
        if let Some(stdin) = section.one_of(&["stdin", "stdin-text"])? {
            job["stdin"] = content(stdin, base)?.into();
        }
        let is_sent = |setting: &&Setting| {
            matches!(setting.key.scope, Scope::OneJob | Scope::Jobs | Scope::All)
                && !INDIRECT_KEYS.contains(&setting.key.name)
        };
        for setting in self.settings(section).filter(is_sent) {
            if matches!(setting.key.name, "after" | "after-any") {
                self.check_references(setting)?;
            }
            match (&mut job[setting.key.field()], setting.value.clone()) {
                (Value::Object(defaults), Value::Object(own)) => defaults.extend(own),
                (field, value) => *field = value,
            }
        }
        // A `retry-delay` from the top level of the file applies only to jobs that have retries.
        if section.get("retry-delay").is_none() && job["retries"].as_f64().unwrap_or(0.0) == 0.0 {
            job = without(job, "retry_delay_s");
        }
        scheduler::check_job(&job).map_err(|why| self.locate(section, &job, &why))?;
        Ok(job)
    }

    /// Returns the JSON of a job with only the fields for its program and its interpreter.
    fn program(&self, section: &Section, base: &Path) -> Result<Value, FileError> {
        let missing =
            || section.origin.error("a job needs one of the keys \"command\", \"file\" and \"program\"");
        let source = section.one_of(&["command", "file", "program"])?.ok_or_else(missing)?;
        let program = content(source, base)?;
        let default = |name| self.top.get(name).map(Setting::text);
        let own = section.one_of(&["shell", "interpreter"])?.map(Setting::text);
        let chosen = own.or_else(|| match source.key.name {
            "command" => default("shell").or(Some(SHELL)),
            "file" => default("interpreter").or_else(|| interpreter(Path::new(source.text()), &program)),
            _ => default("interpreter"),
        });
        let fields = [("program", program.as_str())].into_iter();
        Ok(fields.chain(chosen.map(|chosen| ("interpreter", chosen))).collect())
    }

    /// Finds the setting that caused the validation error `why`. The job is checked again without each of its settings in turn. If
    /// removing a setting changes the error or makes the job valid, that setting is the cause.
    fn locate(&self, section: &Section, job: &Value, why: &str) -> FileError {
        let is_cause = |setting: &&Setting| {
            let rest = without(job.clone(), &setting.key.field());
            setting.key.name != "program" && scheduler::check_job(&rest).err().as_deref() != Some(why)
        };
        match self.settings(section).rfind(is_cause) {
            Some(cause) => cause.origin.error(why.replace(&cause.key.field(), cause.key.name)),
            None => section.origin.error(why),
        }
    }
}

/// For the keys `file` and `stdin`, whose values are paths, returns the contents of that file. For other keys, returns the value.
fn content(setting: &Setting, base: &Path) -> Result<String, FileError> {
    match setting.key.name {
        "file" | "stdin" => {
            read_exact(&base.join(setting.text())).map_err(|why| setting.origin.error(why.sentence))
        }
        _ => Ok(setting.text().to_owned()),
    }
}

fn without(mut job: Value, field: &str) -> Value {
    if let Value::Object(fields) = &mut job {
        fields.remove(field);
    }
    job
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Result<Value, String> {
        let expanded = Document::parse(text).and_then(|file| file.expand("night", Path::new("/nowhere")));
        expanded.map_err(|error| error.describe("f", text))
    }

    #[test]
    fn defaults_are_merged_and_the_shorthand_becomes_a_schedule() {
        let text = r#"
            timezone = "Asia/Tokyo"
            retry-delay = 5
            env = { A = "top", B = 2 }
            [job.a]
            command = "true"
            schedule = "@daily"
            missed-after = "5m"
            env = ["A=own=1"]
            [job.b]
            program = "print(1)"
            after_any = "a"
            retries = 1
        "#;
        let expected = json!({
            "jobs": {
                "a": {"program": "true", "interpreter": "/bin/sh", "env": {"A": "own=1", "B": "2"}},
                "b": {
                    "program": "print(1)", "env": {"A": "top", "B": "2"}, "after_any": ["a"],
                    "retries": 1, "retry_delay_s": 5,
                },
            },
            "schedules": {"a": {
                "cron": "@daily", "timezone": "Asia/Tokyo", "missed_after_s": 300, "jobs": ["a"], "dependents": true,
            }},
        });
        assert_eq!(expand(text), Ok(expected));
        let whole = expand("schedule = '@daily'\njob.a.command = 'true'").expect("the file should be valid");
        assert_eq!(whole["schedules"], json!({"night": {"cron": "@daily"}}));
    }

    #[test]
    fn error_names_the_line_and_the_key() {
        for (rest, expected) in [
            ("timout = 3", "3): job.a.timout: there is no such key; did you mean timeout?"),
            ("timeout = 36h", "3): timeout: "),
            ("cpu = 2\ntimeout = 'soon'\nretries = 1", "4): job.a.timeout: "),
            ("memory-mb = 0", "3): job.a.memory-mb: memory-mb must be over 0"),
            ("env.PYTHON = 3.10", "3): job.a.env: the value must be a table of strings"),
            ("args = '-a -b'", "3): job.a.args: the value must be a list"),
            ("after = ['b']", "3): job.a.after: this file has no job \"b\""),
            ("file = 'a.py'", "3): job.a.file: this key cannot be combined with \"command\""),
            ("stdin = 'a.txt'", "3): job.a.stdin: /nowhere/a.txt: "),
            ("output = 'x'\noutputs = 'y'", "4): job.a.outputs: job.a.output is the same key"),
            ("overlap = 'queue'", "3): job.a.overlap: this key has no effect"),
            ("schedule = '0 24 * * *'", "3): job.a.schedule: the cron expression"),
            ("schedule = '@daily'\ntimezone = 'Bonn'", "4): job.a.timezone: there is no time zone"),
            ("schedule = '@daily'\n[schedule.a]\ncron = '@daily'", "3): job.a.schedule: the file already"),
            ("[schedule.s]", "3): schedule.s: a schedule needs"),
            ("[[schedule]]", "3): schedule: write each schedule as a table"),
            ("[jobs.b]", "3): jobs: write each job as a table"),
            ("[job.b]", "3): job.b: a job needs"),
            ("[job.'b c']", "3): job.b c: the name"),
            ("0 2 * * * backup", "3): this is a line of a crontab"),
        ] {
            let error = expand(&format!("[job.a]\ncommand = 'true'\n{rest}")).expect_err(rest);
            assert!(error.starts_with(&format!("f (line {expected}")), "{error}");
        }
    }
}
