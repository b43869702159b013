//! Reads the configuration file given by `--config`. Its values become the defaults of a subcommand's options.

use super::config_text::{self, Lines};
use super::redis_conf::{self, CommandLine, Defaults};
use super::{environment, nginx_directives};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command, Id};
use reactor::ExitError;
use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Options that take a single comma-separated list instead of being repeated.
const COMMA_LISTS: &[&str] = &["access-log-status", "client-output-buffer-limit", "cores", "health-status"];

/// The name of the TOML table that holds the `[app.NAME]` sections, each of which configures one application. Only `PROGRAM_WITH_SECTIONS`
/// accepts them.
pub(super) const SECTIONS: &str = "app";
pub(super) const PROGRAM_WITH_SECTIONS: &str = "balancer";

/// Installs a file's values as the defaults of the subcommand `name`. Also returns a warning if settings were ignored.
///
/// Redis's settings in `command_line` are converted together with the file. The resulting options are appended to its words, so that
/// they override the environment.
pub(super) fn with_file(
    mut command: Command,
    name: &str,
    file: Option<&Path>,
    command_line: &mut CommandLine,
) -> Result<(Command, Option<String>), ExitError> {
    let place = |line, why: String| file.map_or_else(|| why.clone(), |file| located(file, line, &why));
    let invalid_at = |line: Option<usize>, why: String| ExitError::misuse(place(line, why));
    let invalid = |why: String| invalid_at(None, why);
    let text = file.map(read_text).transpose().map_err(invalid)?.unwrap_or_default();
    let (lines, mut table) = (Lines::new(&text), text.parse::<toml::Table>());
    if let Ok(table) = &mut table
        && command.get_name() == PROGRAM_WITH_SECTIONS
    {
        if table.contains_key(SECTIONS) && !file.is_some_and(Path::is_file) {
            return Err(invalid("sections need a regular file, because each deploy reads it again".into()));
        }
        table.retain(|key, value| key != SECTIONS || !value.is_table());
        if let Some((key, _)) = table.iter().find(|(key, value)| value.is_table() || *key == SECTIONS) {
            return Err(invalid_at(
                lines.of([&*redis_conf::plain_name(key)]),
                format!("{key} must be a plain value or a list; a section begins with [app.NAME]"),
            ));
        }
    }
    if let Ok(table) = &mut table
        && environment::PROGRAMS.contains(&command.get_name())
    {
        environment::expand_table(table).map_err(|(key, why)| invalid_at(lines.of([&*key]), why))?;
    }
    let is_redis = redis_conf::is_for(&command);
    let (mut gathered, defaults) = match &table {
        Ok(table) => {
            let settings = settings(table).map_err(|(key, why)| invalid_at(lines.of([&*key]), why))?;
            // An option of Redis does not change the meaning of a TOML file.
            let is_toml = !table.is_empty() && command_line.defaults == Defaults::RedisConf;
            (redis_conf::File::with(settings), if is_toml { Defaults::Dht } else { command_line.defaults })
        }
        Err(_) if command_line.has_redis_conf || (is_redis && redis_conf::is_redis_syntax(&text)) => {
            let mut gathered = redis_conf::File::default();
            gathered.read(&text).map_err(invalid)?;
            (gathered, command_line.defaults.max(Defaults::RedisConf))
        }
        Err(error) => {
            let (line, why) = syntax_error(command.get_name(), &text, error);
            return Err(invalid_at(line, why));
        }
    };
    gathered.read_command_line(command_line).map_err(ExitError::misuse)?;
    let mut settings = gathered.finish(defaults);
    let mut arrays = table.as_ref().map(arrays).unwrap_or_default();
    let known = |command: &Command, key: &str| {
        let sub = command.find_subcommand(name).expect("the subcommand was just parsed");
        let found = sub.get_arguments().find(|arg| has_name(arg, key) && key != "config");
        found.cloned()
    };
    let mut ignored_warning = None;
    if is_redis {
        let about_first_word = |why: String| match why.split([' ', ':']).next() {
            Some(setting) if command_line.sets(setting) => ExitError::misuse(format!("--{why}")),
            setting => invalid_at(lines.of(setting), why),
        };
        let ignored;
        (settings, ignored) =
            redis_conf::options(settings, |key| known(&command, key).is_some()).map_err(about_first_word)?;
        ignored_warning = wire::redis_settings::warning(&ignored)
            .map(|sentence| if command_line.is_plain() { place(None, sentence) } else { sentence });
    }
    let mut named = BTreeSet::new();
    for (key, value) in settings {
        let arg = known(&command, &key).ok_or_else(|| invalid(unknown(&command, name, &key, &lines)))?;
        if names(&arg).any(|name| command_line.sets(name)) {
            command_line.words.push(format!("--{key}={value}").into());
            continue;
        }
        let invalid_here = |why: String| invalid_at(lines.of(names(&arg)), why);
        if !named.insert(arg.get_id().clone()) {
            return Err(invalid_here(format!("{key} is set twice, under two of its names")));
        }
        let values =
            values_of(&arg, &key, value, arrays.remove(&key), table.as_ref().ok()).map_err(invalid_here)?;
        match values.iter().try_for_each(|value| check_value(&arg, value)) {
            Err(_) if environment::is_dispensable(&key, &values) => continue,
            checked => checked.map_err(invalid_here)?,
        }
        command = with_defaults(command, name, arg.get_id().clone(), values);
    }
    Ok((command, ignored_warning))
}

/// Returns the values that the setting `key` gives to the option `arg`, one for each occurrence of the option. `value` is the setting
/// as a single string. If the setting is an array, `items` also holds its separate items. `table` is the TOML table with the setting,
/// or `None` for a redis.conf.
pub(super) fn values_of(
    arg: &Arg,
    key: &str,
    value: String,
    items: Option<Vec<String>>,
    table: Option<&toml::Table>,
) -> Result<Vec<String>, String> {
    if table.is_some_and(|table| is_boolean(table, key)) && takes_any_text(arg) {
        return Err(format!("{key} takes a string, not true or false"));
    }
    let values = match items {
        Some(items) if items.is_empty() && key == "listen" => {
            return Err("--listen needs at least one address".into());
        }
        Some(items) if matches!(arg.get_action(), ArgAction::Append) => items,
        Some(items) if items.len() > 1 && !COMMA_LISTS.contains(&key) => {
            return Err(format!("{key} takes one value, not a list"));
        }
        Some(_) | None => vec![value],
    };
    Ok(values)
}

/// Prefixes a message with the file and, if it is known, the line.
pub(super) fn located(file: &Path, line: Option<usize>, message: &str) -> String {
    format!("{}{}: {message}", file.display(), at_line(line))
}

/// Whether a message begins with a file and a line, as [`located`] writes them.
pub(super) fn is_located(message: &str) -> bool {
    message.split_once(": ").is_some_and(|(place, _)| !place.starts_with("--") && place.contains(" (line "))
}

pub(super) fn read_text(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    config_text::decode(&bytes)
}

/// Runs the option's own parser on a value. Clap would find an invalid value later anyway, but its error message would not name
/// the file.
fn check_value(arg: &Arg, value: &str) -> Result<(), String> {
    // Clap needs a `'static` name. The name is only a few bytes, so it is leaked.
    let long: &'static str = arg.get_long().unwrap_or_default().to_owned().leak();
    let alone = Arg::new(arg.get_id())
        .long(long)
        .value_name(arg.get_value_names().and_then(<[_]>::first).cloned().unwrap_or("VALUE".into()))
        .value_parser(arg.get_value_parser().clone())
        .value_delimiter(arg.get_value_delimiter())
        .ignore_case(arg.is_ignore_case_set())
        .action(ArgAction::Append);
    let args = format!("--{long}={value}");
    let command = Command::new("config").no_binary_name(true).disable_help_flag(true).arg(alone);
    command.try_get_matches_from([args]).map(drop).map_err(|error| one_line(&error))
}

/// Formats a clap error as one line, without the usage text.
pub(super) fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let message = lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    message.collect::<Vec<_>>().join(" ").trim_start_matches("error: ").to_owned()
}

fn is_boolean(table: &toml::Table, key: &str) -> bool {
    table.iter().any(|(name, value)| value.is_bool() && redis_conf::plain_name(name) == key)
}

/// Whether the option takes a path or free text. Such an option would read `access-log = false` as a file named `false`.
fn takes_any_text(arg: &Arg) -> bool {
    let parsed = arg.get_value_parser().type_id();
    (parsed == TypeId::of::<PathBuf>() || parsed == TypeId::of::<String>())
        && arg.get_possible_values().is_empty()
}

/// Returns the settings of a TOML file. An error holds the name of the invalid setting and a message.
pub(super) fn settings(table: &toml::Table) -> Result<Vec<redis_conf::Setting>, (String, String)> {
    let convert = |(key, value): (&String, &toml::Value)| {
        let name = redis_conf::plain_name(key);
        match as_argument(value) {
            Some(text) => Ok((name, text)),
            None if value.is_table() => {
                Err((name, format!("{key} must be a plain value or a list; the file has no [sections]")))
            }
            None => Err((name, format!("{key} must be a plain value or a list"))),
        }
    };
    table.iter().map(convert).collect()
}

/// Returns the items of each array, keyed by the setting's name. [`settings`] joins the same items with commas.
pub(super) fn arrays(table: &toml::Table) -> BTreeMap<String, Vec<String>> {
    let convert = |(key, value): (&String, &toml::Value)| {
        Some((redis_conf::plain_name(key), value.as_array()?.iter().filter_map(as_argument).collect()))
    };
    table.iter().filter_map(convert).collect()
}

/// Returns the error for an unknown option, with its line and the most similar option name.
fn unknown(command: &Command, subcommand: &str, name: &str, lines: &Lines) -> String {
    let line = at_line(lines.of([name]));
    let nearest = directive_advice(command.get_name(), name)
        .unwrap_or_else(|| suggestion(command, &[command.get_name(), subcommand, &format!("--{name}")]));
    format!("there is no option {name:?}{line}{nearest}")
}

/// Returns the line and the message for a file of `program` whose `text` is not valid TOML.
pub(super) fn syntax_error(program: &str, text: &str, error: &toml::de::Error) -> (Option<usize>, String) {
    let line = error.span().map(|span| crate::text::line_at(text, span.start));
    let advice = line.and_then(|line| syntax_advice(program, text.lines().nth(line - 1)?));
    (line, format!("TOML parse error: {}{}", error.message(), advice.unwrap_or_default()))
}

/// Returns `; ADVICE` for a line that is not valid TOML, if the cause is recognizable.
fn syntax_advice(program: &str, line: &str) -> Option<String> {
    if line.contains('\u{a0}') {
        return Some("; the line has a no-break space".into());
    }
    if line.split_once('=').is_some_and(|(_, value)| value.trim_start().starts_with('$')) {
        return Some("; put the value in quotes".into());
    }
    directive_advice(program, line.split_whitespace().next()?)
}

fn directive_advice(program: &str, word: &str) -> Option<String> {
    (program == PROGRAM_WITH_SECTIONS).then(|| nginx_directives::advice(&redis_conf::plain_name(word)))?
}

/// Returns `; did you mean NAME?` if clap rejects `args` and suggests a similar option. Otherwise returns an empty string.
pub fn suggestion(command: &Command, args: &[&str]) -> String {
    let refused = command.clone().try_get_matches_from(args).err();
    let nearest = refused.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg));
    match nearest {
        Some(ContextValue::String(option)) => format!("; did you mean {}?", option.trim_start_matches('-')),
        _ => String::new(),
    }
}

/// Returns a suffix such as ` (line 3)`, or an empty string if the line is not known.
fn at_line(line: Option<usize>) -> String {
    line.map_or_else(String::new, |line| format!(" (line {line})"))
}

/// Returns the line of the file that caused an error. It looks for the first `--option` in `message` that the file sets.
/// `names_of` returns the names under which the file may set an option.
pub(super) fn line_of_error<'a>(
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

/// Whether `name` is the option's name or one of its aliases.
pub(super) fn has_name(arg: &Arg, name: &str) -> bool {
    names(arg).any(|known| known == name)
}

/// Replaces the defaults of one option of the subcommand `name`. Each value counts as one occurrence of the option.
pub(super) fn with_defaults(command: Command, name: &str, id: Id, values: Vec<String>) -> Command {
    // Clap needs `'static` strings. They are few and small, so they are leaked.
    let values: Vec<&'static str> = values.into_iter().map(|value| &*value.leak()).collect();
    let with_values = |arg: Arg| {
        // Clap does not accept a default as the value of a required option. A required option that the file sets is therefore made
        // optional.
        let is_required = arg.is_required_set() && values.is_empty();
        arg.required(is_required).default_values(values)
    };
    command.mut_subcommand(name, |sub| sub.mut_arg(id, with_values))
}

/// Formats a TOML value as a command-line value. Returns `None` for tables and dates.
fn as_argument(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Array(values) => {
            values.iter().map(as_argument).collect::<Option<Vec<_>>>().map(|all| all.join(","))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}
