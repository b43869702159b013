//! The `[app.NAME]` sections of the balancer's configuration file. Each section is parsed like a command line, but without defaults. The
//! result has only the options that the section sets, so the caller can use them to override the top-level values.

use super::config_file::{
    SECTIONS, arrays, has_name, located, one_line, read_text, settings, suggestion, values_of,
};
use super::redis_conf::plain_name;
use clap::{Arg, ArgAction, ArgMatches, Command};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The name of a section and its position in the file.
#[derive(Clone, Debug)]
pub struct Place {
    pub name: String,
    file: PathBuf,
    line: usize,
    key_lines: BTreeMap<String, usize>,
}

impl Place {
    /// Returns an error at the line of `key`, or at the section's header if the section does not set the key.
    pub fn error_at(&self, key: &str, message: &str) -> ExitError {
        let line = self.key_lines.get(key).unwrap_or(&self.line);
        ExitError::misuse(located(&self.file, Some(*line), &format!("[{SECTIONS}.{}]: {message}", self.name)))
    }

    /// Adds the file name and a line number to an error. The message is searched for the first `--option` that this section sets, and
    /// the line of that setting is used. If there is no such option, the line of the section's header is used.
    pub fn locate(&self, error: ExitError) -> ExitError {
        let words = error.sentence.split(|each: char| !each.is_ascii_alphanumeric() && each != '-');
        let key =
            words.filter_map(|word| word.strip_prefix("--")).find(|key| self.key_lines.contains_key(*key));
        ExitError { sentence: self.error_at(key.unwrap_or_default(), &error.sentence).sentence, ..error }
    }
}

/// Parses the sections of a file, in the order of the file. `options` defines all options of the subcommand, and `is_allowed` returns
/// whether a section may set a given option.
pub fn read(
    file: &Path,
    options: Command,
    is_allowed: impl Fn(&Arg) -> bool,
) -> Result<Vec<(Place, ArgMatches)>, ExitError> {
    let invalid = |why: &str| ExitError::misuse(located(file, None, why));
    let text = read_text(file).map_err(|why| invalid(&why))?;
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| invalid(error.message()))?;
    let mut command = options.no_binary_name(true).disable_help_flag(true).mut_args(without_defaults);
    let parse = |place: Place| {
        let Some(section) = table[SECTIONS][&place.name].as_table() else {
            return Err(place.error_at("", "expected a section that begins with [app.NAME]"));
        };
        let mut lists = arrays(section);
        let mut words = Vec::new();
        for (key, value) in settings(section).map_err(|(key, _)| place.error_at(&key, &not_plain(&key)))? {
            let refuse = |why: String| place.error_at(&key, &why);
            let arg = command.get_arguments().find(|arg| has_name(arg, &key)).ok_or_else(|| {
                refuse(format!("there is no option {key:?}{}", suggestion(&command, &[&format!("--{key}")])))
            })?;
            if !is_allowed(arg) {
                return Err(refuse(format!(
                    "{key} applies to the whole server: move it above the first section"
                )));
            }
            let values = values_of(arg, &key, value, lists.remove(&key), Some(section)).map_err(refuse)?;
            words.extend(values.is_empty().then(|| format!("--{key}")));
            words.extend(values.iter().map(|value| format!("--{key}={value}")));
        }
        let matches = command
            .try_get_matches_from_mut(words)
            .map_err(|error| place.locate(ExitError::misuse(one_line(&error))))?;
        Ok((place, matches))
    };
    places(file, &text).into_iter().map(parse).collect()
}

fn not_plain(key: &str) -> String {
    format!("{key} must be a plain value or a list, and the name of a section cannot have dots")
}

/// Makes an option appear in the matches only if it is given. A flag takes `true` or `false`, and a list may be empty.
fn without_defaults(arg: Arg) -> Arg {
    let arg = arg.env(None).default_value(None).required(false);
    match arg.get_action() {
        ArgAction::SetTrue => arg.action(ArgAction::Set),
        ArgAction::Append => arg.num_args(0..=1),
        _ => arg,
    }
}

fn places(file: &Path, text: &str) -> Vec<Place> {
    let Ok(table) = DeTable::parse(text) else { return Vec::new() };
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line_at = |offset: usize| 1 + line_ends.partition_point(|end| *end < offset);
    let sections = table.get_ref().get(SECTIONS).and_then(|value| value.get_ref().as_table());
    let places = sections.into_iter().flatten().map(|(name, section)| {
        let keys = section.get_ref().as_table().into_iter().flat_map(|table| table.keys());
        Place {
            name: name.get_ref().to_string(),
            file: file.to_owned(),
            line: line_at(name.span().start),
            key_lines: keys.map(|key| (plain_name(key.get_ref()), line_at(key.span().start))).collect(),
        }
    });
    let mut places: Vec<Place> = places.collect();
    places.sort_by_key(|place| place.line);
    places
}
