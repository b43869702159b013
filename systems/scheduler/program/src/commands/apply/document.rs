//! Parses a job file into sections whose settings remember their positions, so that every error can include a line number.

use super::keys::{Key, Place};
use cli::text::line_at;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The maximum length of the name of a file, a job or a schedule, in bytes.
const NAME_MAX: usize = 100;

/// An error at a byte offset of the file.
#[derive(Debug)]
pub(super) struct FileError {
    offset: usize,
    message: String,
}

impl FileError {
    pub(super) fn describe(&self, file: impl Display, text: &str) -> String {
        format!("{file} (line {}): {}", line_at(text, self.offset), self.message)
    }
}

/// The position and the dotted path of a key or a table.
#[derive(Clone, Default)]
pub(super) struct Origin {
    offset: usize,
    path: String,
}

impl Origin {
    pub(super) fn error(&self, message: impl Display) -> FileError {
        FileError { offset: self.offset, message: format!("{}: {message}", self.path) }
    }

    fn child(&self, key: &Spanned<impl Display>) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self { offset: key.span().start, path: format!("{}{dot}{}", self.path, key.get_ref()) }
    }
}

pub(super) struct Setting {
    pub(super) key: &'static Key,
    pub(super) value: Value,
    pub(super) origin: Origin,
}

impl Setting {
    pub(super) fn text(&self) -> &str {
        self.value.as_str().unwrap_or_default()
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.value.as_array().into_iter().flatten().filter_map(Value::as_str)
    }
}

/// A job, a schedule, or the top level of the file.
pub(super) struct Section {
    pub(super) origin: Origin,
    pub(super) settings: Vec<Setting>,
}

impl Section {
    fn parse(table: DeTable<'_>, place: Place, origin: Origin) -> Result<Self, FileError> {
        let mut section = Self { origin, settings: Vec::new() };
        for (name, value) in table {
            let origin = section.origin.child(&name);
            let key = Key::find(name.get_ref(), place).map_err(|why| origin.error(why))?;
            if let Some(other) = section.get(key.name) {
                return Err(origin.error(format!("{} is the same key, so remove one", other.origin.path)));
            }
            let value = key.convert(value).map_err(|why| origin.error(why))?;
            section.settings.push(Setting { key, value, origin });
        }
        Ok(section)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.key.name == name)
    }

    /// Returns the section's setting for one of the keys in `names`, if it has any. Fails if the section sets several of these keys.
    pub(super) fn one_of(&self, names: &[&str]) -> Result<Option<&Setting>, FileError> {
        let mut found = names.iter().filter_map(|name| self.get(name));
        match (found.next(), found.next()) {
            (Some(first), Some(second)) => {
                Err(second.origin.error(format!("this key cannot be combined with {:?}", first.key.name)))
            }
            (first, _) => Ok(first),
        }
    }
}

pub(super) struct Document {
    pub(super) top: Section,
    pub(super) jobs: BTreeMap<String, Section>,
    pub(super) schedules: BTreeMap<String, Section>,
}

impl Document {
    pub(super) fn parse(text: &str) -> Result<Self, FileError> {
        let mut table = DeTable::parse(text).map_err(|error| syntax_error(text, &error))?.into_inner();
        let jobs = take_sections(&mut table, "job", Place::Job)?;
        let schedules = match table.get("schedule") {
            Some(shorthand) if shorthand.get_ref().is_str() => BTreeMap::new(),
            _ => take_sections(&mut table, "schedule", Place::Schedule)?,
        };
        Ok(Self { top: Section::parse(table, Place::Top, Origin::default())?, jobs, schedules })
    }

    /// Returns the section's setting for the key `name`. If the section has none, returns the default from the top level of the file.
    pub(super) fn setting<'a>(&'a self, section: &'a Section, name: &str) -> Option<&'a Setting> {
        section.get(name).or_else(|| self.top.get(name))
    }
}

fn syntax_error(text: &str, error: &toml::de::Error) -> FileError {
    let offset = error.span().map_or(0, |span| span.start);
    let line = text.lines().nth(line_at(text, offset) - 1).unwrap_or_default().trim();
    let is_cron_line = line.starts_with(['@', '*']) || line.split_whitespace().any(|word| word == "*");
    let message = match line.split_once('=') {
        Some((key, _)) if !key.trim().contains(' ') => format!("{}: {}", key.trim(), error.message()),
        _ if is_cron_line => "this is a line of a crontab; convert it with `scheduler import-crontab`".into(),
        _ => error.message().to_owned(),
    };
    FileError { offset, message }
}

/// Removes all tables `[KIND.NAME]` from the top level, and parses them.
fn take_sections(
    top: &mut DeTable<'_>,
    kind: &str,
    place: Place,
) -> Result<BTreeMap<String, Section>, FileError> {
    let Some((key, value)) = top.remove_entry(kind) else { return Ok(BTreeMap::new()) };
    let not_a_table = |origin: &Origin| origin.error(format!("write each {kind} as a table [{kind}.NAME]"));
    let parent = Origin::default().child(&key);
    let DeValue::Table(tables) = value.into_inner() else { return Err(not_a_table(&parent)) };
    let mut sections = BTreeMap::new();
    for (name, value) in tables {
        let origin = parent.child(&name);
        let DeValue::Table(table) = value.into_inner() else { return Err(not_a_table(&origin)) };
        check_name(name.get_ref()).map_err(|why| origin.error(why))?;
        sections.insert(name.into_inner().into_owned(), Section::parse(table, place, origin)?);
    }
    Ok(sections)
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let is_valid = (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    is_valid.then_some(()).ok_or_else(|| {
        format!("the name {name:?} must consist of 1 to {NAME_MAX} ASCII letters, digits, '_', '.' or '-'")
    })
}
