//! The conditions of a route.

use regex::bytes::{Captures, Regex, RegexBuilder};
use std::str::FromStr;
use wire::http::path::normalize;
use wire::http::{RequestHead, check_field};

/// The conditions of a route. A request must meet every kind of condition that is given, and one of the paths and methods.
#[derive(Clone, Debug, Default)]
pub struct Matcher {
    /// Prefixes and exact paths.
    pub paths: Vec<PathCondition>,
    /// A regular expression for the path.
    pub pattern: Option<Pattern>,
    /// A regular expression for the path before its normalization.
    pub raw_path: Option<Pattern>,
    /// A regular expression for the query, as the client has sent it.
    pub query: Option<Pattern>,
    /// Whether the visitor must use HTTPS, or must use plain HTTP.
    pub is_https: Option<bool>,
    /// Methods in upper case. `GET` includes `HEAD`.
    pub methods: Vec<Box<str>>,
    /// Headers, all of which must match.
    pub headers: Vec<HeaderCondition>,
}

/// How a path is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Exact,
    /// Case and a final slash are ignored, as Express and ASP.NET do.
    Loose,
}

impl Matcher {
    pub(crate) fn matches(
        &self,
        head: &RequestHead<'_>,
        is_https: bool,
        path: &[u8],
        comparison: Comparison,
    ) -> bool {
        self.matches_path(path, comparison) && self.matches_head(head, is_https, comparison)
    }

    /// Whether a request meets the conditions that do not concern its normalized path.
    pub(crate) fn matches_head(
        &self,
        head: &RequestHead<'_>,
        is_https: bool,
        comparison: Comparison,
    ) -> bool {
        // Django and Symfony convert a method to upper case.
        let is_sent = |method: &str| match comparison {
            Comparison::Exact => method == head.method.as_str(),
            Comparison::Loose => method.eq_ignore_ascii_case(head.method.as_str()),
        };
        let has_method = |method: &str| is_sent(method) || (method == "GET" && is_sent("HEAD"));
        (self.methods.is_empty() || self.methods.iter().any(|method| has_method(method)))
            && self.is_https.is_none_or(|wanted| wanted == is_https)
            && self.raw_path.as_ref().is_none_or(|path| path.exact.is_match(head.path().as_bytes()))
            && self
                .query
                .as_ref()
                .is_none_or(|query| query.exact.is_match(head.query().unwrap_or_default().as_bytes()))
            && self.headers.iter().all(|condition| condition.matches(head))
    }

    /// Whether every request passes [`matches_head`](Self::matches_head).
    pub(crate) fn tests_only_path(&self) -> bool {
        let Self { paths: _, pattern: _, raw_path, query, is_https, methods, headers } = self;
        raw_path.is_none()
            && query.is_none()
            && is_https.is_none()
            && methods.is_empty()
            && headers.is_empty()
    }

    pub(crate) fn matches_path(&self, path: &[u8], comparison: Comparison) -> bool {
        (self.paths.is_empty() || self.paths.iter().any(|condition| condition.matches(path, comparison)))
            && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(path, comparison))
    }

    /// Returns regular expressions for the paths and for the pattern. For a loose comparison, the caller must ignore case, and also try
    /// the path without its final slash.
    pub(crate) fn path_expressions(&self, comparison: Comparison) -> [Option<String>; 2] {
        let paths: Vec<_> = self.paths.iter().map(|path| path.expression(comparison)).collect();
        [
            (!paths.is_empty()).then(|| paths.join("|")),
            self.pattern.as_ref().map(|pattern| pattern.text().into()),
        ]
    }

    /// Whether the pattern matches a script's path only because of its `PATH_INFO`, and without naming the script. For example,
    /// `/admin.php/x.css` is not a style sheet.
    pub(crate) fn is_misled_by(&self, script: &[u8], path_info: &[u8]) -> bool {
        let stem = &script[..script.len() - ".php".len()];
        self.pattern.as_ref().is_some_and(|Pattern { exact, .. }| {
            !exact.is_match(script)
                && exact.is_match(&[stem, path_info].concat())
                && self.prefix_of(&[script, path_info].concat()).len() < script.len()
        })
    }

    /// Returns the part of this matcher that selects static files: extensions, names of files, and directories. `exists` tests a path, and
    /// `directories` has the paths of directories with a final slash.
    #[must_use]
    pub fn for_files(&self, exists: impl Fn(&[u8]) -> bool, directories: &[Vec<u8>]) -> Option<Self> {
        if self.pattern.as_ref().is_some_and(|pattern| pattern.selects_files(directories)) {
            return Some(self.clone());
        }
        let is_file = |path: &[u8]| {
            let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            let has_extension = name.windows(2).any(|pair| pair[0] == b'.' && pair[1].is_ascii_alphabetic());
            !path.is_empty() && (has_extension || exists(path))
        };
        let paths: Vec<_> = self.paths.iter().filter(|path| is_file(path.prefix())).cloned().collect();
        (!paths.is_empty()).then(|| Self { paths, ..Self::default() })
    }

    /// Returns the longest prefix that matches a normalized path, without its final slash.
    pub(crate) fn prefix_of(&self, path: &[u8]) -> &[u8] {
        let matching = self.paths.iter().filter(|condition| condition.matches(path, Comparison::Exact));
        matching.map(PathCondition::prefix).max_by_key(|prefix| prefix.len()).unwrap_or_default()
    }

    pub(crate) fn captures<'a>(&self, path: &'a [u8]) -> Option<Captures<'a>> {
        self.pattern.as_ref()?.exact.captures(path)
    }

    /// Returns the highest `$N` that a template may use.
    #[must_use]
    pub fn last_group(&self) -> Option<usize> {
        self.pattern.as_ref().map(|pattern| pattern.exact.captures_len() - 1)
    }
}

/// A prefix of whole segments, such as `/static`, or an exact path, such as `=/`.
#[derive(Clone, Debug)]
pub struct PathCondition {
    pub(super) path: Vec<u8>,
    pub(super) is_exact: bool,
    text: Box<str>,
}

impl PathCondition {
    /// Returns the path as the operator has written it.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the normalized path without its final slash.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        without_slash(&self.path)
    }

    fn expression(&self, comparison: Comparison) -> String {
        let (literal, end) = match (comparison, self.is_exact) {
            (Comparison::Exact, true) => (&self.path[..], "$"),
            (Comparison::Loose, true) => (self.prefix(), "$"),
            (_, false) => (self.prefix(), "(?:/|$)"),
        };
        let escaped: String = literal.iter().map(|byte| format!(r"\x{byte:02X}")).collect();
        format!("^{escaped}{end}")
    }

    fn matches(&self, path: &[u8], comparison: Comparison) -> bool {
        let Some((start, rest)) = path.split_at_checked(self.prefix().len()) else { return false };
        match (comparison, self.is_exact) {
            (Comparison::Exact, true) => path == self.path,
            (Comparison::Exact, false) => start == self.prefix() && matches!(rest, [] | [b'/', ..]),
            (Comparison::Loose, true) => without_slash(path).eq_ignore_ascii_case(self.prefix()),
            (Comparison::Loose, false) => {
                start.eq_ignore_ascii_case(self.prefix()) && matches!(rest, [] | [b'/', ..])
            }
        }
    }
}

impl FromStr for PathCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (is_exact, path) = text.strip_prefix('=').map_or((false, text), |path| (true, path.trim_start()));
        let path = path.strip_suffix('*').filter(|path| path.ends_with('/') && !is_exact).unwrap_or(path);
        match normalize(path) {
            Ok(normal) if !path.contains(['*', '?', '#', '^', '{']) => {
                Ok(Self { path: normal, is_exact, text: path.into() })
            }
            _ => Err("write a prefix such as /static, or =/exact; a regular expression belongs in `pattern`"
                .into()),
        }
    }
}

fn without_slash(path: &[u8]) -> &[u8] {
    path.strip_suffix(b"/").unwrap_or(path)
}

/// A regular expression that is searched for in a path.
#[derive(Clone, Debug)]
pub struct Pattern {
    exact: Regex,
    caseless: Regex,
}

impl Pattern {
    pub(super) fn text(&self) -> &str {
        self.exact.as_str()
    }

    /// Returns a prefix that all matching paths have, if the pattern begins with one.
    pub(super) fn directory(&self) -> Option<PathCondition> {
        let text = self.text().strip_prefix('^').filter(|text| !has_outer_alternative(text))?;
        let rest = text.trim_start_matches(|each: char| each.is_ascii_alphanumeric() || "/_-".contains(each));
        let is_last_optional = rest.starts_with(['?', '*', '{']);
        let literal = &text[..(text.len() - rest.len()).checked_sub(is_last_optional.into())?];
        literal[..=literal.rfind('/')?].parse().ok()
    }

    /// Whether the pattern certainly matches every path that begins with `start`. Only an assertion can depend on the text after a match.
    pub(super) fn matches_all_after(&self, start: &[u8]) -> bool {
        let text = self.text();
        let open = [".*$", "(.*)$"].iter().find_map(|end| text.strip_suffix(end)).unwrap_or(text);
        self.exact.is_match(start) && !open.contains(['$', '\\'])
    }

    /// Whether the pattern certainly matches every path that meets a condition.
    pub(super) fn matches_all_of(&self, condition: &PathCondition) -> bool {
        self.exact.is_match(&condition.path)
            && (condition.is_exact || self.matches_all_after(&[condition.prefix(), b"/"].concat()))
    }

    /// Returns the existing paths below `prefix` that consist of the pattern's words in their order, each with a final slash.
    #[must_use]
    pub fn named_paths(&self, prefix: &[u8], exists: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        /// Each word can double the number of paths, so only this many are extended.
        const PARENTS_MAX: usize = 64;
        let text = self.text().replace('\\', "");
        let words = text.split(|each: char| !each.is_alphanumeric() && !"-_".contains(each));
        let mut paths = vec![[prefix, b"/"].concat()];
        for word in words.filter(|word| !word.is_empty()) {
            let children =
                paths.iter().take(PARENTS_MAX).map(|parent| [&parent[..], word.as_bytes(), b"/"].concat());
            let mut found: Vec<_> = children.filter(|path| exists(path)).collect();
            paths.append(&mut found);
        }
        paths.split_off(1)
    }

    fn selects_files(&self, directories: &[Vec<u8>]) -> bool {
        let selects = |start: &[u8], end: &str| self.exact.is_match(&[start, end.as_bytes()].concat());
        let mut after_dots = [r"\.", "[.]"].into_iter().flat_map(|dot| self.text().split(dot).skip(1));
        after_dots.any(|rest| !rest.starts_with(|first: char| first.is_ascii_digit()))
            || (!selects(b"/", "a")
                && (["a.css", "a.jpg", "a.js", "a.png"].iter().any(|name| selects(b"/", name))
                    || directories.iter().any(|directory| selects(directory, "a"))))
    }

    fn matches(&self, path: &[u8], comparison: Comparison) -> bool {
        match comparison {
            Comparison::Exact => self.exact.is_match(path),
            Comparison::Loose => self.caseless.is_match(path) || self.caseless.is_match(without_slash(path)),
        }
    }
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { exact: compile(text, false)?, caseless: compile(text, true)? })
    }
}

/// Whether a regular expression may have a `|` outside all groups.
fn has_outer_alternative(text: &str) -> bool {
    let mut depth = 0;
    text.bytes().any(|byte| {
        depth += i32::from(byte == b'(') - i32::from(byte == b')');
        byte == b'|' && depth <= 0
    })
}

/// A decoded path may hold any byte, so `.` must match any byte. Otherwise `%0A` or `%FF` would evade a pattern.
fn compile(text: &str, ignores_case: bool) -> Result<Regex, String> {
    let regex = RegexBuilder::new(text)
        .unicode(false)
        .dot_matches_new_line(true)
        .case_insensitive(ignores_case)
        .build();
    regex.map_err(|error| {
        error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// `Name` requires a header. `Name: EXPRESSION` also searches its value for a regular expression, ignoring case.
#[derive(Clone, Debug)]
pub struct HeaderCondition {
    name: Box<str>,
    value: Regex,
}

impl HeaderCondition {
    fn matches(&self, head: &RequestHead<'_>) -> bool {
        head.fields.all(&self.name).any(|value| self.value.is_match(value))
    }
}

impl FromStr for HeaderCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once(':').unwrap_or((text, ""));
        check_field(name.trim().as_bytes(), b"").map_err(|_| "write `Name` or `Name: regular expression`")?;
        Ok(Self { name: name.trim().to_ascii_lowercase().into(), value: compile(value.trim(), true)? })
    }
}
