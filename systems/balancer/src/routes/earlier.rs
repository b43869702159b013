//! Finds an earlier route that takes all requests of a later one, without comparing every pair of routes.
//!
//! A route is filed under its paths, or under literals of which its pattern needs one. A lookup compares only the routes whose keys
//! occur in the later route's path.

use super::{Matcher, PathCondition, Pattern};
use crate::routing::prefixes_of;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::{ExtractKind, Extractor};
use std::collections::{BTreeMap, BTreeSet};
use std::slice;

/// Only the first routes with the same key are compared. A later one may hide a route without being reported.
const ROUTES_PER_KEY_MAX: usize = 64;
/// A literal is shortened to this length, which bounds the lookups for each byte of a path.
const LITERAL_BYTES_MAX: usize = 32;

/// The routes that precede a route.
#[derive(Debug, Default)]
pub struct EarlierRoutes<'a> {
    routes: Vec<Earlier<'a>>,
    by_prefix: Index,
    by_pattern: Index,
    by_literal: Index,
    literal_lengths: BTreeSet<usize>,
}

/// Maps keys to positions in [`EarlierRoutes::routes`].
#[derive(Debug, Default)]
struct Index(BTreeMap<Vec<u8>, Vec<usize>>);

impl Index {
    /// Returns false if the key has too many routes.
    fn insert(&mut self, key: &[u8], position: usize) -> bool {
        let positions = self.0.entry(key.into()).or_default();
        if positions.len() < ROUTES_PER_KEY_MAX && positions.last() != Some(&position) {
            positions.push(position);
        }
        positions.last() == Some(&position)
    }

    fn get(&self, key: &[u8]) -> &[usize] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
}

/// The requests of a later route, or those for one of its paths.
struct Requests<'a> {
    paths: &'a [PathCondition],
    /// The directory to which the pattern is anchored.
    anchored: Option<&'a PathCondition>,
    matcher: &'a Matcher,
}

impl Requests<'_> {
    fn all_paths(&self, is_included: impl Fn(&PathCondition) -> bool) -> bool {
        (!self.paths.is_empty() && self.paths.iter().all(&is_included))
            || self.anchored.is_some_and(is_included)
    }
}

#[derive(Debug)]
struct Earlier<'a> {
    number: usize,
    /// The empty prefix stands for all paths.
    prefixes: BTreeSet<&'a [u8]>,
    exact_paths: BTreeSet<&'a [u8]>,
    pattern: Option<&'a Pattern>,
    methods: BTreeSet<&'a str>,
}

impl Earlier<'_> {
    /// Whether this route certainly matches all these requests.
    fn includes(&self, requests: &Requests<'_>) -> bool {
        let has_path = |inner: &PathCondition| {
            (inner.is_exact && self.exact_paths.contains(&inner.path[..]))
                || prefixes_of(&inner.path).any(|prefix| self.prefixes.contains(prefix))
        };
        let Matcher { pattern: later_pattern, methods, .. } = requests.matcher;
        let has_pattern = |pattern: &Pattern| {
            later_pattern.as_ref().map(Pattern::text) == Some(pattern.text())
                || pattern.matches_all_after(b"/")
                || requests.all_paths(|inner| pattern.matches_all_of(inner))
        };
        let has_methods =
            || !methods.is_empty() && methods.iter().all(|method| self.methods.contains(&**method));
        (self.methods.is_empty() || has_methods())
            && (self.prefixes.contains(&b""[..]) || requests.all_paths(has_path))
            && self.pattern.is_none_or(has_pattern)
    }
}

impl<'a> EarlierRoutes<'a> {
    /// Adds the next route. `number` must be greater than those of the routes so far.
    pub fn push(&mut self, number: usize, matcher: &'a Matcher) {
        let Matcher { raw_path, query, is_https, headers, .. } = matcher;
        if raw_path.is_some() || query.is_some() || is_https.is_some() || !headers.is_empty() {
            return;
        }
        let position = self.routes.len();
        let (exact, prefixes): (Vec<_>, Vec<_>) = matcher.paths.iter().partition(|path| path.is_exact);
        let all_paths = matcher.paths.is_empty().then_some(&b""[..]);
        let mut needs_pattern = false;
        for prefix in matcher.paths.iter().map(PathCondition::prefix).chain(all_paths) {
            needs_pattern |=
                (prefix.is_empty() && matcher.pattern.is_some()) || !self.by_prefix.insert(prefix, position);
        }
        if let Some(pattern) = matcher.pattern.as_ref().filter(|_| needs_pattern) {
            self.by_pattern.insert(pattern.text().as_bytes(), position);
            for literal in required_literals(pattern).unwrap_or_else(|| vec![Vec::new()]) {
                self.by_literal.insert(&literal, position);
                self.literal_lengths.insert(literal.len());
            }
        }
        self.routes.push(Earlier {
            number,
            prefixes: prefixes.into_iter().map(PathCondition::prefix).chain(all_paths).collect(),
            exact_paths: exact.into_iter().map(|path| &path.path[..]).collect(),
            pattern: matcher.pattern.as_ref(),
            methods: matcher.methods.iter().map(|method| &**method).collect(),
        });
    }

    /// Returns the number of the first route that certainly matches every request that `matcher` does.
    #[must_use]
    pub fn hiding(&self, matcher: &Matcher) -> Option<usize> {
        let anchored = matcher.pattern.as_ref().and_then(Pattern::directory);
        self.first(&Requests { paths: &matcher.paths, anchored: anchored.as_ref(), matcher })
    }

    /// Like [`hiding`](Self::hiding), but it is enough that the route takes the requests for one path, which is returned too.
    #[must_use]
    pub fn hiding_a_path<'b>(&self, matcher: &'b Matcher) -> Option<(usize, Option<&'b PathCondition>)> {
        if matcher.paths.is_empty() {
            return Some((self.hiding(matcher)?, None));
        }
        let anchored = matcher.pattern.as_ref().and_then(Pattern::directory);
        let hidden = matcher.paths.iter().filter_map(|path| {
            let requests = Requests { paths: slice::from_ref(path), anchored: anchored.as_ref(), matcher };
            Some((self.first(&requests)?, Some(path)))
        });
        hidden.min_by_key(|(number, _)| *number)
    }

    fn first(&self, requests: &Requests<'_>) -> Option<usize> {
        let mut candidates = BTreeSet::<usize>::new();
        if let Some(pattern) = &requests.matcher.pattern {
            candidates.extend(self.by_pattern.get(pattern.text().as_bytes()));
        }
        let paths = requests.paths.first().into_iter().chain(requests.anchored).map(|path| &path.path[..]);
        for path in paths.chain([&b"/"[..]]) {
            candidates.extend(prefixes_of(path).flat_map(|prefix| self.by_prefix.get(prefix)));
            for length in self.literal_lengths.range(..=path.len()) {
                let parts = (0..=path.len() - length).map(|start| &path[start..start + length]);
                candidates.extend(
                    parts
                        .take(if *length == 0 { 1 } else { path.len() })
                        .flat_map(|part| self.by_literal.get(part)),
                );
            }
        }
        let mut routes = candidates.into_iter().map(|position| &self.routes[position]);
        routes.find(|route| route.includes(requests)).map(|route| route.number)
    }
}

/// Returns texts of which every match contains one. They are its possible beginnings or its possible ends, whichever are longer.
fn required_literals(pattern: &Pattern) -> Option<Vec<Vec<u8>>> {
    let mut parser = ParserBuilder::new().unicode(false).utf8(false).dot_matches_new_line(true).build();
    let expression = parser.parse(pattern.text()).ok()?;
    let extract = |kind| {
        Extractor::new()
            .kind(kind)
            .limit_class(2)
            .limit_total(16)
            .limit_literal_len(LITERAL_BYTES_MAX)
            .extract(&expression)
    };
    let both = [ExtractKind::Prefix, ExtractKind::Suffix].map(extract);
    let longer = both.iter().max_by_key(|literals| literals.min_literal_len())?;
    Some(longer.literals()?.iter().map(|literal| literal.as_bytes().into()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Rng, Seed};

    const PATTERNS: &str =
        r"^/a ^/a/ ^/a/b/.*$ ^/$ / a* \.php$ (?i)^/A/b ^/[^/]+$ ^/a|b$ ^/(a|ab)/ .*b [a-z]b. ^/a/b?";
    const PATHS: &str = "/ =/ /a /a/ =/a =/a/ /A /ab /a/b /a/b/c /a.php =/b.php";

    fn pick<T: std::str::FromStr>(rng: &mut Rng, words: &str, count_max: u64) -> Vec<T> {
        let words: Vec<&str> = words.split(' ').collect();
        let count = rng.below(count_max + 1);
        (0..count).filter_map(|_| words[rng.below(words.len() as u64) as usize].parse().ok()).collect()
    }

    #[test]
    fn the_index_agrees_with_comparing_every_pair() {
        for seed in 0..200 {
            let rng = &mut Seed::new(seed).stream("routes");
            let mut matcher = |_| Matcher {
                paths: pick(rng, PATHS, 2),
                pattern: pick(rng, PATTERNS, 1).pop(),
                methods: pick::<String>(rng, "GET PUT", 1).into_iter().map(Into::into).collect(),
                ..Matcher::default()
            };
            let matchers: Vec<Matcher> = (0..8).map(&mut matcher).collect();
            let mut earlier = EarlierRoutes::default();
            for (number, matcher) in matchers.iter().enumerate() {
                let anchored = matcher.pattern.as_ref().and_then(Pattern::directory);
                let requests = Requests { paths: &matcher.paths, anchored: anchored.as_ref(), matcher };
                let expected = earlier.routes.iter().position(|route| route.includes(&requests));
                assert_eq!(earlier.hiding(matcher), expected, "seed {seed}, route {number}");
                earlier.push(number, matcher);
            }
        }
    }

    #[test]
    fn a_late_route_is_found_among_many_with_one_condition_in_common() {
        let with = |path: &str, pattern: &str| Matcher {
            paths: vec![path.parse().unwrap()],
            pattern: pattern.parse().ok(),
            ..Matcher::default()
        };
        let pair = |number| [with("/api", &format!("^/api/{number}/")), with(&format!("/{number}"), "php$")];
        let matchers: Vec<Matcher> = (0..2 * ROUTES_PER_KEY_MAX).flat_map(pair).collect();
        let mut earlier = EarlierRoutes::default();
        matchers.iter().enumerate().for_each(|(number, matcher)| earlier.push(number, matcher));
        assert_eq!(earlier.hiding(&with("/api/100/a", "b")), Some(200));
        assert_eq!(earlier.hiding(&with("/100/a", "php$")), Some(201));
    }
}
