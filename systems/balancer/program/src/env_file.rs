//! Reads `--replica-env-file`, in the syntax that the dotenv libraries and Docker Compose have in common.
//!
//! Only `${NAME}` is expanded. A `$` without braces stays as it is, because passwords often contain a `$`. Error messages never
//! quote the file, because it holds secrets.

use cli::security::auth;
use std::collections::BTreeMap;
use std::path::Path;
use web::files::links::{self, Purpose};

/// The maximum size of all variables in bytes. They must fit into one message to the process supervisor.
const SIZE_MAX: usize = 96 * 1024;
/// The size limit of the file, including its comments.
const FILE_KIB_MAX: u64 = 4096;

type Variables = Vec<(Box<str>, Box<str>)>;

pub(super) fn read(path: &Path) -> Result<Variables, String> {
    let bytes = links::read(path, Purpose::Configure, FILE_KIB_MAX).map_err(|error| error.to_string())?;
    parse(&auth::decode(&bytes)?)
}

fn parse(text: &str) -> Result<Variables, String> {
    let mut parser =
        Parser { rest: text.trim_start_matches('\u{feff}'), variables: BTreeMap::new(), size: 0 };
    while !parser.rest.is_empty() {
        let before = &text[..text.len() - parser.rest.len()];
        parser.entry().map_err(|why| format!("line {}: {why}", before.matches('\n').count() + 1))?;
    }
    Ok(parser.variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

struct Parser<'a> {
    rest: &'a str,
    variables: BTreeMap<&'a str, String>,
    size: usize,
}

impl<'a> Parser<'a> {
    fn take_line(&mut self) -> &'a str {
        let line;
        (line, self.rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
        line
    }

    fn entry(&mut self) -> Result<(), &'static str> {
        let start = self.rest;
        let line = self.take_line();
        if is_comment(line) {
            return Ok(());
        }
        let (left, right) = line.split_once('=').unwrap_or((line, ""));
        let name = match left.split_whitespace().collect::<Vec<_>>()[..] {
            [name] | ["export", name]
                if name.chars().all(|each| each.is_ascii_alphanumeric() || "_.-".contains(each)) =>
            {
                name
            }
            _ => return Err("expected NAME=VALUE"),
        };
        let value = match right.trim_start().chars().next() {
            // A line with a name but no `=` passes on the value that the variable has in the balancer's environment.
            None if left == line => self.look_up(name),
            Some(quote @ ('"' | '\'')) => {
                self.rest = &start[left.len() + 1..].trim_start()[1..];
                Some(self.quoted(quote)?)
            }
            _ => {
                let comment = [" #", "\t#"].into_iter().filter_map(|mark| right.find(mark)).min();
                let mut text = right[..comment.unwrap_or(right.len())].trim();
                let mut value = String::new();
                while !text.is_empty() {
                    text = self.expand_next(text, &mut value);
                }
                Some(value)
            }
        };
        self.size += name.len() + value.as_ref().map_or(0, String::len);
        self.variables.extend(value.map(|value| (name, value)));
        if self.size > SIZE_MAX { Err("the variables are larger than 96 KiB") } else { Ok(()) }
    }

    /// Reads a value after its opening quote. The value may span several lines.
    fn quoted(&mut self, quote: char) -> Result<String, &'static str> {
        let mut value = String::new();
        while !self.rest.starts_with(quote) {
            let mut chars = self.rest.chars();
            match (chars.next().ok_or("the quote is not closed")?, chars.clone().next()) {
                (first, _) if quote == '\'' => {
                    value.push(first);
                    self.rest = chars.as_str();
                }
                ('\\', Some(escaped @ ('n' | 'r' | 't' | '"' | '\\' | '$'))) => {
                    value.push(match escaped {
                        'n' => '\n',
                        'r' => '\r',
                        't' => '\t',
                        other => other,
                    });
                    self.rest = &self.rest[2..];
                }
                _ => self.rest = self.expand_next(self.rest, &mut value),
            }
        }
        if is_comment(&self.take_line()[1..]) {
            Ok(value)
        } else {
            Err("there is text after the closing quote")
        }
    }

    /// Appends the next character of `text`, or the value of `${NAME}` or `${NAME:-DEFAULT}`. Returns the rest.
    fn expand_next(&self, text: &'a str, into: &mut String) -> &'a str {
        if let Some((inner, rest)) = text.strip_prefix("${").and_then(|text| text.split_once('}'))
            && !inner.contains(['\n', '"'])
        {
            let (name, default) = inner.split_once(":-").unwrap_or((inner, ""));
            into.push_str(self.look_up(name).filter(|value| !value.is_empty()).as_deref().unwrap_or(default));
            return rest;
        }
        let mut chars = text.chars();
        into.extend(chars.next());
        chars.as_str()
    }

    fn look_up(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned().or_else(|| std::env::var(name).ok())
    }
}

fn is_comment(line: &str) -> bool {
    matches!(line.trim_start().chars().next(), None | Some('#' | ';'))
}
