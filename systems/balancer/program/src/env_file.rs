//! Reads `--replica-env-file`, in the syntax that the dotenv libraries and Docker Compose have in common.
//!
//! Only `${…}` is expanded. A `$` without braces stays as it is, because passwords often contain a `$`. Error messages never
//! quote the file, because it holds secrets.

mod references;

use cli::text::{NOT_UTF8, UNDECODED, decode_values};
use references::{ESCAPED, Expansion, look_up};
use std::collections::BTreeMap;
use std::path::Path;
use web::files::links::{self, Purpose};

/// The maximum size of all variables in bytes. They must fit into one message to the process supervisor.
const SIZE_MAX: usize = 96 * 1024;
const TOO_LARGE: &str = "the variables are larger than 96 KiB";
/// The size limit of the file, including its comments.
const FILE_KIB_MAX: u64 = 4096;

type Variables = Vec<(Box<str>, Box<str>)>;
type Values<'a> = BTreeMap<&'a str, String>;

pub(super) fn read(path: &Path) -> Result<Variables, String> {
    let bytes = links::read(path, Purpose::Configure, FILE_KIB_MAX).map_err(|error| error.to_string())?;
    // Only the parser knows where the comments are, so it refuses the undecoded bytes.
    parse(&decode_values(&bytes, |_| None)?)
}

fn parse(text: &str) -> Result<Variables, String> {
    let mut parser = Parser { rest: text, variables: BTreeMap::new(), size: 0 };
    while !parser.rest.is_empty() {
        let before = &text[..text.len() - parser.rest.len()];
        parser.entry().map_err(|why| format!("line {}: {why}", before.matches('\n').count() + 1))?;
    }
    Ok(parser.variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

struct Parser<'a> {
    rest: &'a str,
    variables: Values<'a>,
    size: usize,
}

impl<'a> Parser<'a> {
    fn take_line(&mut self) -> &'a str {
        let line;
        (line, self.rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
        line
    }

    fn entry(&mut self) -> Result<(), String> {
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
            _ if left.contains(UNDECODED) => return Err(NOT_UTF8.into()),
            _ => return Err("expected NAME=VALUE".into()),
        };
        let value = match right.trim_start().chars().next() {
            // A line with a name but no `=` passes on the value that the variable has in the balancer's environment.
            None if left == line => look_up(&self.variables, name)?.map(Into::into),
            Some(quote @ ('"' | '\'')) => {
                self.rest = &start[left.len() + 1..].trim_start()[1..];
                Some(self.quoted(quote)?)
            }
            _ => Some(self.unquoted(right)?),
        };
        if value.as_ref().is_some_and(|value| value.contains(UNDECODED)) {
            return Err(NOT_UTF8.into());
        }
        self.size += name.len() + value.as_ref().map_or(0, String::len);
        self.variables.extend(value.map(|value| (name, value)));
        if self.size > SIZE_MAX { Err(TOO_LARGE.into()) } else { Ok(()) }
    }

    /// Reads a value up to its comment, without the spaces around it.
    fn unquoted(&self, text: &str) -> Result<String, String> {
        let mut expansion = Expansion { values: &self.variables, is_quoted: false, value: String::new() };
        let mut rest = text.trim_start();
        let mut length = 0;
        while let Some(first) = rest.chars().next() {
            let before = &text[..text.len() - rest.len()];
            if first == '#' && before.ends_with([' ', '\t']) {
                break;
            }
            if let Some(inner) = rest.strip_prefix("${") {
                let backslashes = before.len() - before.trim_end_matches('\\').len();
                if backslashes % 2 == 1 || before.ends_with('$') {
                    return Err(ESCAPED.into());
                }
                rest = expansion.push_reference(inner)?;
            } else {
                expansion.value.push(first);
                rest = &rest[first.len_utf8()..];
            }
            if !first.is_whitespace() {
                length = expansion.value.len();
            }
        }
        expansion.value.truncate(length);
        Ok(expansion.value)
    }

    /// Reads a value after its opening quote. The value may span several lines.
    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut expansion = Expansion { values: &self.variables, is_quoted: true, value: String::new() };
        while !self.rest.starts_with(quote) {
            let mut chars = self.rest.chars();
            let first = chars.next().ok_or("the quote is not closed")?;
            let after = chars.as_str();
            let character = match (first, chars.next().filter(|_| quote == '"')) {
                ('$', Some('{')) => {
                    self.rest = expansion.push_reference(chars.as_str())?;
                    continue;
                }
                ('$', Some('$')) if after.starts_with("${") => return Err(ESCAPED.into()),
                ('\\', Some('n')) => '\n',
                ('\\', Some('r')) => '\r',
                ('\\', Some('t')) => '\t',
                ('\\', Some(escaped @ ('"' | '\\' | '$'))) => escaped,
                _ => {
                    chars = after.chars();
                    first
                }
            };
            expansion.value.push(character);
            self.rest = chars.as_str();
        }
        let value = expansion.value;
        if is_comment(&self.take_line()[1..]) {
            Ok(value)
        } else {
            Err("there is text after the closing quote".into())
        }
    }
}

fn is_comment(line: &str) -> bool {
    matches!(line.trim_start().chars().next(), None | Some('#' | ';'))
}
