//! The `[app.NAME]` sections of the balancer's configuration file and of the files that it includes. Each section is parsed like a command
//! line, but without defaults. The result has only the options that the section sets, so the caller can use them to override the top-level
//! values. A section's `[[app.NAME.route]]` tables are parsed in the same way.

use super::config_file::{
    PROGRAM_WITH_SECTIONS, SECTIONS, arrays, has_name, located, one_line, read_text, settings, suggestion,
    syntax_error, values_of,
};
use super::redis_conf::plain_name;
use super::{config_text, environment, nginx_directives};
use clap::{Arg, ArgAction, ArgMatches, Command};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};

/// The key of a section's routes.
const ROUTES: &str = "route";

/// The name of a section, and the position of the section or of one of its routes in the file.
#[derive(Clone, Debug)]
pub struct Place {
    /// The name is empty for the top level.
    pub name: String,
    /// The number of the route, counted from 1.
    route: Option<usize>,
    file: PathBuf,
    line: usize,
    key_lines: BTreeMap<String, usize>,
    texts: Vec<(String, String)>,
}

impl Place {
    /// Returns the place of the keys above the first section, or `None` if the file is not a regular TOML file.
    pub fn top_level(file: &Path) -> Option<Self> {
        let text = file.is_file().then(|| read_text(file))?.ok()?;
        let table = DeValue::Table(DeTable::parse(&text).ok()?.into_inner());
        Some(Self::new(file, 1, &table, config_text::line_finder(&text)))
    }

    fn new(file: &Path, line: usize, table: &DeValue<'_>, line_at: impl Fn(usize) -> usize) -> Self {
        let mut key_lines = BTreeMap::new();
        let mut texts = Vec::new();
        for (key, value) in table.as_table().into_iter().flatten() {
            let name = plain_name(key.get_ref());
            for item in value.get_ref().as_array().into_iter().flatten().chain([value]) {
                let item = item.get_ref();
                let text = item.as_str().or_else(|| Some(item.as_integer()?.as_str()));
                texts.extend(text.map(|text| (name.clone(), text.to_owned())));
            }
            key_lines.insert(name, line_at(key.span().start));
        }
        Self { name: String::new(), route: None, file: file.to_owned(), line, key_lines, texts }
    }

    /// Returns the file that has the section.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Returns each string and integer with its key, before environment variables are inserted.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts.iter().map(|(key, text)| (&**key, &**text))
    }

    /// Returns the keys that the section or route itself sets.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.key_lines.keys().map(String::as_str)
    }

    /// Returns an error at the line of `key`, or at the section's header if the section does not set the key.
    pub fn error_at(&self, key: &str, message: &str) -> ExitError {
        let line = self.key_lines.get(key).unwrap_or(&self.line);
        let route = self.route.map_or_else(String::new, |number| format!(", route {number}"));
        let section =
            if self.name.is_empty() { String::new() } else { format!("[{SECTIONS}.{}]{route}: ", self.name) };
        ExitError::misuse(located(&self.file, Some(*line), &format!("{section}{message}")))
    }

    /// Whether the section or route itself sets `key`.
    pub fn sets(&self, key: &str) -> bool {
        self.key_lines.contains_key(key)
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

/// The options of a section or a route.
pub struct Grammar<'a> {
    /// All options, including those that only an enclosing level may set.
    pub options: Command,
    /// Returns whether this level may set an option.
    pub is_allowed: &'a dyn Fn(&Arg) -> bool,
}

/// A parsed section.
pub struct Section {
    /// Where the section stands in its file.
    pub place: Place,
    /// The options that the section sets.
    pub matches: ArgMatches,
    /// The places and the options of its routes.
    pub routes: Vec<(Place, ArgMatches)>,
}

/// Parses the sections of the main file and then those of the included files, each in the order of its file.
///
/// # Errors
/// Fails if a file is unreadable or invalid, if an included file has anything but sections, or if two files have the same section.
pub fn read(
    main: Option<&Path>,
    included: &[PathBuf],
    of_section: Grammar<'_>,
    of_route: Grammar<'_>,
) -> Result<Vec<Section>, ExitError> {
    let [mut of_section, mut of_route] = [of_section, of_route].map(|grammar| Grammar {
        options: grammar.options.no_binary_name(true).disable_help_flag(true).mut_args(without_defaults),
        ..grammar
    });
    let mut sections = Vec::new();
    let mut files_by_name = BTreeMap::new();
    for file in main.into_iter().chain(included.iter().map(PathBuf::as_path)) {
        let invalid = |line, why: &str| ExitError::misuse(located(file, line, why));
        let text = read_text(file).map_err(|why| invalid(None, &why))?;
        let table: toml::Table = text.parse().map_err(|error| {
            let (line, why) = syntax_error(PROGRAM_WITH_SECTIONS, &text, &error);
            invalid(line, &why)
        })?;
        let stray = table.iter().find(|(key, value)| *key != SECTIONS || !value.is_table());
        if let Some((key, _)) = stray.filter(|_| Some(file) != main) {
            let why = format!(
                "an included file has only [{SECTIONS}.NAME] sections: move {key} into a section, or into the main file"
            );
            return Err(invalid(config_text::Lines::new(&text).of([&*plain_name(key)]), &why));
        }
        let places = places(file, &text);
        for (place, _) in &places {
            if let Some(other) = files_by_name.insert(place.name.clone(), file) {
                let why = format!("{} has this section too: rename one of them", other.display());
                return Err(place.error_at("", &why));
            }
        }
        sections.extend(parse_sections(&table, places, &mut of_section, &mut of_route)?);
    }
    Ok(sections)
}

fn parse_sections(
    table: &toml::Table,
    places: Vec<(Place, Vec<Place>)>,
    of_section: &mut Grammar<'_>,
    of_route: &mut Grammar<'_>,
) -> Result<Vec<Section>, ExitError> {
    let parse = |(place, route_places): (Place, Vec<Place>)| {
        let Some(mut section) = table[SECTIONS][&place.name].as_table().cloned() else {
            return Err(place.error_at("", "expected a section that begins with [app.NAME]"));
        };
        let tables: Vec<toml::Table> = section
            .remove(ROUTES)
            .map_or(Ok(Vec::new()), toml::Value::try_into)
            .map_err(|_| {
            place.error_at(
                ROUTES,
                &format!("each route begins with [[{SECTIONS}.{}.{ROUTES}]], in double brackets", place.name),
            )
        })?;
        let matches = of_section.parse(section, &place)?;
        let routes = tables
            .into_iter()
            .zip(route_places)
            .map(|(route, place)| of_route.parse(route, &place).map(|matches| (place, matches)));
        Ok(Section { routes: routes.collect::<Result<_, _>>()?, place, matches })
    };
    places.into_iter().map(parse).collect()
}

impl Grammar<'_> {
    fn parse(&mut self, mut table: toml::Table, place: &Place) -> Result<ArgMatches, ExitError> {
        environment::expand_table(&mut table).map_err(|(key, why)| place.error_at(&key, &why))?;
        let command = &self.options;
        let mut lists = arrays(&table);
        let mut words = Vec::new();
        for (key, value) in settings(&table).map_err(|(key, _)| place.error_at(&key, &not_plain(&key)))? {
            let refuse = |why: String| place.error_at(&key, &why);
            let arg = command.get_arguments().find(|arg| has_name(arg, &key)).ok_or_else(|| {
                let within = if place.route.is_some() { " in a route" } else { "" };
                refuse(format!(
                    "there is no option {key:?}{within}{}",
                    nginx_directives::advice(&key)
                        .unwrap_or_else(|| suggestion(command, &[&format!("--{key}")]))
                ))
            })?;
            if !(self.is_allowed)(arg) {
                return Err(refuse(match place.route {
                    Some(_) if key == "replica-address" => format!(
                        "{key} cannot be set for one route: move it above the first route, or into another section with internal = true, \
                         which the route names in `app`"
                    ),
                    Some(_) => format!("{key} cannot be set for one route: move it above the first route"),
                    None => format!(
                        "{key} applies to the whole server: move it above the first section of the main file"
                    ),
                }));
            }
            let values = values_of(arg, &key, value, lists.remove(&key), Some(&table)).map_err(refuse)?;
            words.extend(values.is_empty().then(|| format!("--{key}")));
            words.extend(values.iter().map(|value| format!("--{key}={value}")));
        }
        self.options
            .try_get_matches_from_mut(words)
            .map_err(|error| place.locate(ExitError::misuse(one_line(&error))))
    }
}

fn not_plain(key: &str) -> String {
    let advice = nginx_directives::advice(key).unwrap_or_default();
    format!("{key} must be a plain value or a list, and the name of a section cannot have dots{advice}")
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

/// Returns the place of each section, and those of its routes.
fn places(file: &Path, text: &str) -> Vec<(Place, Vec<Place>)> {
    let Ok(table) = DeTable::parse(text) else { return Vec::new() };
    let line_at = &config_text::line_finder(text);
    let sections = table.get_ref().get(SECTIONS).and_then(|value| value.get_ref().as_table());
    let places = sections.into_iter().flatten().map(|(name, section)| {
        let place = |route: Option<usize>, start: usize, value: &DeValue<'_>| Place {
            name: name.get_ref().to_string(),
            route,
            ..Place::new(file, line_at(start), value, line_at)
        };
        let routes = section.get_ref().get(ROUTES).and_then(|value| value.get_ref().as_array());
        let routes = (1..)
            .zip(routes.into_iter().flatten())
            .map(|(number, route)| place(Some(number), route.span().start, route.get_ref()));
        (place(None, name.span().start, section.get_ref()), routes.collect())
    });
    let mut places: Vec<(Place, Vec<Place>)> = places.collect();
    places.sort_by_key(|(place, _)| place.line);
    places
}
