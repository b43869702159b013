//! The configuration file that `--config` names: its values become the defaults of a subcommand's options.

use super::redis_conf;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command, Id};
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Options that cannot be repeated, and whose one value is a list with commas.
const COMMA_LISTS: &[&str] = &["client-output-buffer-limit", "cores", "health-status"];

/// The same command with a file's values as the defaults of that subcommand, and a sentence about what was passed over.
pub(super) fn with_file(
    mut command: Command,
    name: &str,
    file: &Path,
) -> Result<(Command, Option<String>), ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("{}: {why}", file.display()));
    let text = std::fs::read(file).map(text).map_err(|error| wrong(error.to_string()))?;
    let is_redis = redis_conf::is_for(&command);
    let (mut settings, mut arrays) = match text.parse::<toml::Table>() {
        Ok(table) => (settings(&table).map_err(wrong)?, arrays(&table)),
        Err(_) if is_redis && redis_conf::is_one(&text) => {
            (redis_conf::read(&text).map_err(wrong)?, BTreeMap::new())
        }
        Err(error) => return Err(wrong(error.to_string())),
    };
    let known = |command: &Command, key: &str| {
        let sub = command.find_subcommand(name).expect("it was just called");
        let found = sub.get_arguments().find(|arg| is_called(arg, key) && key != "config");
        found.cloned()
    };
    let mut passed_over = None;
    if is_redis {
        let without;
        (settings, without) =
            redis_conf::options(settings, |key| known(&command, key).is_some()).map_err(wrong)?;
        let sentence =
            format!("{}: passed over what has no option here: {}", file.display(), without.join(", "));
        passed_over = (!without.is_empty()).then_some(sentence);
    }
    let mut named = BTreeSet::new();
    for (key, value) in settings {
        let arg = known(&command, &key).ok_or_else(|| wrong(unknown(&command, name, &key, &text)))?;
        if !named.insert(arg.get_id().clone()) {
            return Err(wrong(format!("{key} stands there by two of its names")));
        }
        let values = match arrays.remove(&key) {
            Some(items) if matches!(arg.get_action(), ArgAction::Append) => items,
            Some(items) if items.len() > 1 && !COMMA_LISTS.contains(&&*key) => {
                return Err(wrong(format!("{key} takes one value, not a list{}", at_line(&text, &key))));
            }
            Some(_) | None => vec![value],
        };
        command = with_defaults(command, name, arg.get_id().clone(), values);
    }
    Ok((command, passed_over))
}

/// A file as people save it: with a byte order mark or without, and with letters of Latin-1, in which each byte is one,
/// where it is not UTF-8.
fn text(bytes: Vec<u8>) -> String {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
    str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned)
}

fn settings(table: &toml::Table) -> Result<Vec<redis_conf::Setting>, String> {
    let one = |(key, value): (&String, &toml::Value)| {
        let text = plain(value).ok_or_else(|| format!("{key} must be a plain value or a list"))?;
        Ok((redis_conf::plain_name(key), text))
    };
    table.iter().map(one).collect()
}

/// The items of each array, by its name. In [`settings`] they are joined by commas.
fn arrays(table: &toml::Table) -> BTreeMap<String, Vec<String>> {
    let one = |(key, value): (&String, &toml::Value)| {
        Some((redis_conf::plain_name(key), value.as_array()?.iter().filter_map(plain).collect()))
    };
    table.iter().filter_map(one).collect()
}

/// What is said of a name that no option has: where it stands, and which option may be meant.
fn unknown(command: &Command, subcommand: &str, name: &str, text: &str) -> String {
    let line = at_line(text, name);
    // Clap looks for the nearest name when it refuses the same on a command line.
    let typed = [command.get_name(), subcommand, &format!("--{name}")].map(str::to_owned);
    let refused = command.clone().try_get_matches_from(typed).err();
    let nearest = refused.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg));
    let nearest = match nearest {
        Some(ContextValue::String(option)) => format!("; is {} meant?", option.trim_start_matches('-')),
        _ => String::new(),
    };
    format!("there is no option {name:?}{line}{nearest}")
}

/// ` (line 3)`, or nothing where the line is not found.
fn at_line(text: &str, option: &str) -> String {
    line_of(text, option).map_or_else(String::new, |line| format!(" (line {line})"))
}

/// The line that sets an option, counted from 1.
fn line_of(text: &str, option: &str) -> Option<usize> {
    let sets_it = |line: &str| {
        let name = line.split_once('=').map(|(name, _)| name.trim().trim_matches(['"', '\'']));
        name.is_some_and(|name| redis_conf::plain_name(name) == option)
    };
    text.lines().position(sets_it).map(|before| before + 1)
}

/// The line of a file that sets what a sentence complains of: the first `--option` in it that the file has.
pub(super) fn line_meant(file: &Path, sentence: &str) -> Option<usize> {
    let text = text(std::fs::read(file).ok()?);
    let mut words = sentence.split(|each: char| !each.is_ascii_alphanumeric() && each != '-');
    words.find_map(|word| line_of(&text, word.strip_prefix("--")?))
}

/// Whether an option has that name, or had it in an earlier release.
fn is_called(arg: &Arg, name: &str) -> bool {
    arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name)
}

/// The same command with other defaults for an option of this subcommand: one for each time that it would be typed.
pub(super) fn with_defaults(command: Command, name: &str, id: Id, values: Vec<String>) -> Command {
    // Read once, at start: leaking them is what gives clap the lifetime it wants.
    let values: Vec<&'static str> = values.into_iter().map(|value| &*value.leak()).collect();
    let with_values = |arg: Arg| {
        // What is required may stand in the file, too; clap does not count a default as given.
        let is_required = arg.is_required_set() && values.is_empty();
        arg.required(is_required).default_values(values)
    };
    command.mut_subcommand(name, |sub| sub.mut_arg(id, with_values))
}

/// A value as it would be typed.
fn plain(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(truth) => Some(truth.to_string()),
        toml::Value::Array(values) => {
            values.iter().map(plain).collect::<Option<Vec<_>>>().map(|all| all.join(","))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}
