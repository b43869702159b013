//! The keys of a job file, and the conversion of their TOML values to the API's JSON.

use serde::Deserialize as _;
use serde_json::{Map, Value};
use toml::Spanned;
use toml::de::{DeValue, ValueDeserializer};

/// The kinds of table in a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Top,
    Job,
    Schedule,
}

/// What a key configures. This determines the tables in which the key may appear, and whether the top level of the file may set a
/// default for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    File,
    /// A key of a job that cannot have a default.
    OneJob,
    Jobs,
    /// A key of a schedule that cannot have a default.
    OneSchedule,
    /// A key of a schedule. A job may also have this key, if the job defines its own schedule with the `schedule` shorthand.
    Schedules,
    /// The key `schedule`, which is a shorthand for a `[schedule.NAME]` table. It schedules one job or the whole file.
    Shorthand,
    All,
}

#[derive(Clone, Copy)]
enum Kind {
    Text,
    /// A list of strings, or a single string.
    Texts,
    /// A list of strings. A single string is refused, because users would expect it to be split into words.
    Words,
    /// A table, or a list of `NAME=VALUE` strings.
    Pairs,
    Number,
    /// A number of seconds, or a string with units.
    Time,
    Flag,
    OneOf(&'static [&'static str]),
}

pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) scope: Scope,
    kind: Kind,
}

const fn key(name: &'static str, scope: Scope, kind: Kind) -> Key {
    Key { name, scope, kind }
}

const KEYS: &[Key] = &[
    key("name", Scope::File, Kind::Text),
    key("command", Scope::OneJob, Kind::Text),
    key("file", Scope::OneJob, Kind::Text),
    key("program", Scope::OneJob, Kind::Text),
    key("after", Scope::OneJob, Kind::Texts),
    key("after-any", Scope::OneJob, Kind::Texts),
    key("array", Scope::OneJob, Kind::Text),
    key("stdin", Scope::OneJob, Kind::Text),
    key("stdin-text", Scope::OneJob, Kind::Text),
    key("shell", Scope::Jobs, Kind::Text),
    key("interpreter", Scope::Jobs, Kind::Text),
    key("args", Scope::Jobs, Kind::Words),
    key("env", Scope::Jobs, Kind::Pairs),
    key("secrets", Scope::Jobs, Kind::Texts),
    key("labels", Scope::Jobs, Kind::Pairs),
    key("directory", Scope::Jobs, Kind::Text),
    key("private-directory", Scope::Jobs, Kind::Flag),
    key("inputs", Scope::Jobs, Kind::Texts),
    key("outputs", Scope::Jobs, Kind::Texts),
    key("keep-output", Scope::Jobs, Kind::Flag),
    key("timeout", Scope::Jobs, Kind::Time),
    key("grace", Scope::Jobs, Kind::Time),
    key("cpu", Scope::Jobs, Kind::Number),
    key("memory-mb", Scope::Jobs, Kind::Number),
    key("soft-limits", Scope::Jobs, Kind::Flag),
    key("like-cron", Scope::Jobs, Kind::Flag),
    key("retries", Scope::Jobs, Kind::Number),
    key("retry-delay", Scope::Jobs, Kind::Time),
    key("at-most-once", Scope::Jobs, Kind::Flag),
    key("user", Scope::Jobs, Kind::Text),
    key("notify", Scope::All, Kind::Text),
    key("schedule", Scope::Shorthand, Kind::Text),
    key("cron", Scope::OneSchedule, Kind::Text),
    key("jobs", Scope::OneSchedule, Kind::Texts),
    key("timezone", Scope::Schedules, Kind::Text),
    key("overlap", Scope::Schedules, Kind::OneOf(&["skip", "allow", "queue", "replace"])),
    key("missed", Scope::Schedules, Kind::OneOf(&["latest", "skip", "all"])),
    key("missed-after", Scope::Schedules, Kind::Time),
    key("warn-after", Scope::Schedules, Kind::Time),
    key("ping", Scope::Schedules, Kind::Text),
];

impl Scope {
    fn allows(self, place: Place) -> bool {
        match self {
            Self::File => place == Place::Top,
            Self::OneJob => place == Place::Job,
            Self::OneSchedule => place == Place::Schedule,
            Self::Jobs | Self::Shorthand => place != Place::Schedule,
            Self::Schedules | Self::All => true,
        }
    }
}

impl Key {
    /// Finds a key by its name (`timeout`) or by its JSON field (`timeout_s`). The singular of a list's name is also accepted (`secret`
    /// for `secrets`), because the options of `submit` use the singular.
    pub(super) fn find(written: &str, place: Place) -> Result<&'static Self, String> {
        let name = written.replace('_', "-");
        let matches = |key: &&Self| match key.kind {
            _ if key.name == name => true,
            Kind::Texts | Kind::Pairs => key.name.strip_suffix('s') == Some(&name),
            Kind::Time => name.strip_suffix("-s") == Some(key.name),
            _ => false,
        };
        let advice = match (KEYS.iter().find(matches), place, name.as_str()) {
            (Some(key), ..) if key.scope.allows(place) => return Ok(key),
            (_, Place::Top, "jobs") => "write each job as a table [job.NAME]",
            (_, Place::Top, "defaults") => "write defaults at the top of the file, before the first table",
            (_, Place::Top | Place::Job, "cron") => "this key is called \"schedule\" outside [schedule.NAME]",
            (_, Place::Schedule, "schedule") => "this key is called \"cron\" in [schedule.NAME]",
            (_, Place::Job, "depends-on" | "needs") => "there is no such key; did you mean after?",
            (_, _, "name") => "the name is part of the table's header, as in [job.NAME]",
            (_, _, "jobs") => "this key belongs in a table [schedule.NAME]",
            (Some(_), ..) => "this key belongs in a table [job.NAME]",
            (None, ..) => return Err(unknown(&name, place)),
        };
        Err(advice.to_owned())
    }

    /// Returns the name of the key's field in the API.
    pub(super) fn field(&self) -> String {
        self.name.replace('-', "_") + if matches!(self.kind, Kind::Time) { "_s" } else { "" }
    }

    pub(super) fn convert(&self, value: Spanned<DeValue<'_>>) -> Result<Value, String> {
        let value = toml::Value::deserialize(ValueDeserializer::from(value));
        let value = value.map_err(|error| error.message().to_owned())?;
        self.kind.convert(&value).ok_or_else(|| format!("the value must be {}", self.kind.description()))
    }
}

/// Returns the message for an unknown key. The message suggests a similar key if there is one, and otherwise lists all keys.
fn unknown(name: &str, place: Place) -> String {
    let known: Vec<&str> = KEYS.iter().filter(|key| key.scope.allows(place)).map(|key| key.name).collect();
    let options = clap::Command::new("").args(known.iter().map(|name| clap::Arg::new(name).long(name)));
    match cli::options::suggestion(&options, &["", &format!("--{}", name.to_lowercase())]) {
        similar if similar.is_empty() => format!("there is no such key; the keys are {}", known.join(", ")),
        similar => format!("there is no such key{similar}"),
    }
}

impl Kind {
    fn convert(self, value: &toml::Value) -> Option<Value> {
        use toml::Value::{Array, Boolean, Float, Integer, String, Table};
        Some(match (self, value) {
            (Self::Text | Self::Time, String(text)) => text.as_str().into(),
            (Self::OneOf(choices), String(text)) if choices.contains(&text.as_str()) => text.as_str().into(),
            (Self::Texts, String(text)) => [text.as_str()].into(),
            (Self::Texts | Self::Words, Array(all)) => all.iter().map(as_text).collect::<Option<_>>()?,
            (Self::Pairs, Table(all)) => {
                let pairs = all.iter().map(|(name, value)| Some((name.clone(), as_text(value)?)));
                pairs.collect::<Option<Map<_, _>>>()?.into()
            }
            (Self::Pairs, Array(all)) => {
                all.iter().map(|pair| pair.as_str()?.split_once('=')).collect::<Option<_>>()?
            }
            (Self::Number | Self::Time, Integer(number)) => (*number).into(),
            (Self::Number | Self::Time, Float(number)) if number.is_finite() => (*number).into(),
            (Self::Flag, Boolean(flag)) => (*flag).into(),
            _ => return None,
        })
    }

    fn description(self) -> String {
        match self {
            Self::Text => "a string in quotes".into(),
            Self::Texts | Self::Words => "a list of strings, such as [\"a\", \"b\"]".into(),
            Self::Pairs => "a table of strings, such as { NAME = \"value\" }".into(),
            Self::Number => "a number without quotes".into(),
            Self::Time => "a number of seconds, or a time such as \"36h\"".into(),
            Self::Flag => "true or false, without quotes".into(),
            Self::OneOf(choices) => format!("one of {choices:?}"),
        }
    }
}

/// Converts a value to a JSON string. A float is refused, because a version such as 3.10 would become "3.1".
fn as_text(value: &toml::Value) -> Option<Value> {
    match value {
        toml::Value::String(text) => Some(text.as_str().into()),
        toml::Value::Integer(_) | toml::Value::Boolean(_) => Some(value.to_string().into()),
        _ => None,
    }
}
