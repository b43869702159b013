//! The configuration file that `--config` names: its values become the defaults of a subcommand's options.

use super::config_text::{self, Lines};
use super::redis_conf;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command, Id};
use reactor::ExitError;
use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Options that cannot be repeated, and whose one value is a list with commas.
const COMMA_LISTS: &[&str] = &["client-output-buffer-limit", "cores", "health-status"];

/// The same command with a file's values as the defaults of that subcommand, and a sentence about what was passed over.
pub(super) fn with_file(
    mut command: Command,
    name: &str,
    file: &Path,
) -> Result<(Command, Option<String>), ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("{}: {why}", file.display()));
    let wrong_at = |line: Option<usize>, why: String| ExitError::misuse(located(file, line, &why));
    let text = read_text(file).map_err(wrong)?;
    let (lines, table) = (Lines::new(&text), text.parse::<toml::Table>());
    let is_redis = redis_conf::is_for(&command);
    let (mut settings, mut arrays) = match &table {
        Ok(table) => (settings(table).map_err(|(key, why)| wrong_at(lines.of([&*key]), why))?, arrays(table)),
        Err(_) if is_redis && redis_conf::is_one(&text) => {
            (redis_conf::read(&text).map_err(wrong)?, BTreeMap::new())
        }
        Err(error) => {
            let line = error.span().map(|span| config_text::line_at(&text, span.start));
            return Err(wrong_at(line, format!("TOML parse error: {}", error.message())));
        }
    };
    let known = |command: &Command, key: &str| {
        let sub = command.find_subcommand(name).expect("it was just called");
        let found = sub.get_arguments().find(|arg| is_called(arg, key) && key != "config");
        found.cloned()
    };
    let mut passed_over = None;
    if is_redis {
        let about_first_word = |why: String| wrong_at(lines.of(why.split([' ', ':']).take(1)), why);
        let without;
        (settings, without) =
            redis_conf::options(settings, |key| known(&command, key).is_some()).map_err(about_first_word)?;
        let sentence =
            format!("{}: passed over what has no option here: {}", file.display(), without.join(", "));
        passed_over = (!without.is_empty()).then_some(sentence);
    }
    let mut named = BTreeSet::new();
    for (key, value) in settings {
        let arg = known(&command, &key).ok_or_else(|| wrong(unknown(&command, name, &key, &lines)))?;
        let wrong_here = |why: String| wrong_at(lines.of(names(&arg)), why);
        if !named.insert(arg.get_id().clone()) {
            return Err(wrong_here(format!("{key} is set twice, under two of its names")));
        }
        if table.as_ref().is_ok_and(|table| is_boolean(table, &key)) && takes_any_text(&arg) {
            return Err(wrong_here(format!("{key} takes a string, not true or false")));
        }
        let values = match arrays.remove(&key) {
            Some(items) if matches!(arg.get_action(), ArgAction::Append) => items,
            Some(items) if items.len() > 1 && !COMMA_LISTS.contains(&&*key) => {
                return Err(wrong_here(format!("{key} takes one value, not a list")));
            }
            Some(_) | None => vec![value],
        };
        values.iter().try_for_each(|value| check_value(&arg, value)).map_err(wrong_here)?;
        command = with_defaults(command, name, arg.get_id().clone(), values);
    }
    Ok((command, passed_over))
}

/// Prefixes a message with the file and, if it is known, the line.
pub(super) fn located(file: &Path, line: Option<usize>, message: &str) -> String {
    format!("{}{}: {message}", file.display(), at_line(line))
}

fn read_text(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    Ok(config_text::decode(&bytes)?)
}

/// Runs the option's own parser on a value. Clap would find the same error later, but could not name the file.
fn check_value(arg: &Arg, value: &str) -> Result<(), String> {
    // Clap wants a static name. Like the defaults, these few bytes are leaked.
    let long: &'static str = arg.get_long().unwrap_or_default().to_owned().leak();
    let alone = Arg::new(arg.get_id())
        .long(long)
        .value_name(arg.get_value_names().and_then(<[_]>::first).cloned().unwrap_or("VALUE".into()))
        .value_parser(arg.get_value_parser().clone())
        .value_delimiter(arg.get_value_delimiter())
        .ignore_case(arg.is_ignore_case_set())
        .action(ArgAction::Append);
    let typed = format!("--{long}={value}");
    let command = Command::new("config").no_binary_name(true).disable_help_flag(true).arg(alone);
    command.try_get_matches_from([typed]).map(drop).map_err(|error| one_line(&error))
}

/// A message of clap on one line, without the usage that follows it.
pub(super) fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let about = lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    about.collect::<Vec<_>>().join(" ").trim_start_matches("error: ").to_owned()
}

fn is_boolean(table: &toml::Table, key: &str) -> bool {
    table.iter().any(|(name, value)| value.is_bool() && redis_conf::plain_name(name) == key)
}

/// Whether the option takes a path or free text. It would read `access-log = false` as a file named `false`.
fn takes_any_text(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    (parsed == TypeId::of::<PathBuf>() || parsed == TypeId::of::<String>())
        && arg.get_possible_values().is_empty()
}

/// The settings of a TOML file. The error has the name of a setting and a message.
fn settings(table: &toml::Table) -> Result<Vec<redis_conf::Setting>, (String, String)> {
    let one = |(key, value): (&String, &toml::Value)| {
        let name = redis_conf::plain_name(key);
        match plain(value) {
            Some(text) => Ok((name, text)),
            None if value.is_table() => {
                Err((name, format!("{key} must be a plain value or a list; the file has no [sections]")))
            }
            None => Err((name, format!("{key} must be a plain value or a list"))),
        }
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
fn unknown(command: &Command, subcommand: &str, name: &str, lines: &Lines) -> String {
    let line = at_line(lines.of([name]));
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

/// ` (line 3)`, or nothing if the line is not known.
fn at_line(line: Option<usize>) -> String {
    line.map_or_else(String::new, |line| format!(" (line {line})"))
}

/// The line of a file that an error is about: that of the first `--option` in the message that the file sets. `names_of` returns
/// the names under which the file may set an option.
pub(super) fn line_meant<'a>(
    file: &Path,
    message: &'a str,
    names_of: impl Fn(&'a str) -> Vec<&'a str>,
) -> Option<usize> {
    let lines = Lines::new(&read_text(file).ok()?);
    let mut words = message.split(|each: char| !each.is_ascii_alphanumeric() && each != '-');
    words.find_map(|word| lines.of(names_of(word.strip_prefix("--")?)))
}

/// The name of an option, and its aliases.
pub(super) fn names(arg: &Arg) -> impl Iterator<Item = &str> {
    arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default())
}

/// Whether an option has that name, or had it in an earlier release.
pub(super) fn is_called(arg: &Arg, name: &str) -> bool {
    names(arg).any(|known| known == name)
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
