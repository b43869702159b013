//! Finds all routes that match a path, in one pass over the path.
//!
//! The prefixes, exact paths and patterns of an application form one lazy DFA, each of them once for either [`Comparison`]. A byte of the
//! path then costs one table lookup, regardless of the number of routes. Each core builds its own DFA when it first needs it, so a
//! reload with many hosts compiles nothing.
//!
//! The DFA of some patterns has exponentially many states, and clients choose which of them are built. A path that needs too many new
//! states is therefore matched against one route after the other, which gives the same result.

use crate::routes::{Comparison, Matcher};
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::syntax;
use regex_automata::{Input, MatchKind};
use std::sync::{Mutex, OnceLock};

/// When the states of a DFA take this many bytes, all of them are dropped.
const STATE_BYTES_MAX: usize = 4 << 20;
/// One path may add about this many bytes of states. They are kept, so a frequent path soon needs no more.
const GROWTH_BYTES_MAX: usize = 64 << 10;
/// The growth is checked once for this many bytes of the path.
const CHECK_INTERVAL_BYTES: usize = 32;

const COMPARISONS: [Comparison; 2] = [Comparison::Exact, Comparison::Loose];
const BLOCK_ROUTES: usize = u64::BITS as usize;

/// The indexes of the routes that match, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Matches {
    pub(super) exact: Vec<usize>,
    pub(super) loose: Vec<usize>,
}

/// The mutex is never contended, and exists because a service must be `Send`. There is no automaton if the routes have no condition for
/// the path, or are too large for [`STATE_BYTES_MAX`].
#[derive(Debug, Default)]
pub(super) struct PathIndex(OnceLock<Option<Mutex<Box<Automaton>>>>);

impl PathIndex {
    /// Returns the routes whose conditions for the path are met. `matchers` must be the same in every call.
    pub(super) fn find<'a>(
        &self,
        matchers: impl Iterator<Item = &'a Matcher> + Clone,
        path: &[u8],
    ) -> Matches {
        let automaton = self.0.get_or_init(|| Automaton::new(matchers.clone()).map(Box::new).map(Mutex::new));
        let found = automaton.as_ref().and_then(|automaton| automaton.lock().ok()?.find(path));
        found.unwrap_or_else(|| find_one_by_one(matchers, path))
    }
}

fn find_one_by_one<'a>(matchers: impl Iterator<Item = &'a Matcher> + Clone, path: &[u8]) -> Matches {
    let [exact, loose] = COMPARISONS.map(|comparison| {
        let matching = matchers.clone().enumerate().filter(|(_, each)| each.matches_path(path, comparison));
        matching.map(|(route, _)| route).collect()
    });
    Matches { exact, loose }
}

/// The conditions that are met, with one bit for each of [`BLOCK_ROUTES`] routes. The indexes are a comparison and a [`Condition::part`].
type Block = [[u64; 2]; 2];

#[derive(Clone, Copy, Debug)]
struct Condition {
    route: usize,
    comparison: Comparison,
    /// The position in the result of [`Matcher::path_expressions`].
    part: usize,
}

impl Condition {
    fn mark(self, blocks: &mut [Block]) {
        blocks[self.route / BLOCK_ROUTES][self.comparison as usize][self.part] |=
            1 << (self.route % BLOCK_ROUTES);
    }
}

#[derive(Debug)]
struct Automaton {
    dfa: DFA,
    states: Cache,
    /// The condition for which each pattern of the DFA stands.
    conditions: Vec<Condition>,
    /// The conditions that routes do not have, and that every path therefore meets.
    absent: Vec<Block>,
    /// The conditions that the current path meets.
    met: Vec<Block>,
}

impl Automaton {
    fn new<'a>(matchers: impl Iterator<Item = &'a Matcher>) -> Option<Self> {
        let options = syntax::Config::new().unicode(false).utf8(false).dot_matches_new_line(true);
        let mut expressions = Vec::new();
        let mut conditions = Vec::new();
        let mut absent = Vec::new();
        for (route, matcher) in matchers.enumerate() {
            absent.resize(route / BLOCK_ROUTES + 1, Block::default());
            for comparison in COMPARISONS {
                let options = options.case_insensitive(comparison == Comparison::Loose);
                for (part, text) in matcher.path_expressions(comparison).into_iter().enumerate() {
                    let condition = Condition { route, comparison, part };
                    if let Some(text) = text {
                        expressions.push(syntax::parse_with(&text, &options).ok()?);
                        conditions.push(condition);
                    } else {
                        condition.mark(&mut absent);
                    }
                }
            }
        }
        if conditions.is_empty() {
            return None;
        }
        let options = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(2 * STATE_BYTES_MAX));
        let nfa = NFA::compiler().configure(options).build_many_from_hir(&expressions).ok()?;
        // A full cache must be an error. If the DFA cleared it, the states that `scan` holds would become invalid.
        let options = DFA::config()
            .match_kind(MatchKind::All)
            .unicode_word_boundary(true)
            .cache_capacity(STATE_BYTES_MAX)
            .minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder().configure(options).build_from_nfa(nfa).ok()?;
        Some(Self { states: dfa.create_cache(), dfa, conditions, met: absent.clone(), absent })
    }

    fn find(&mut self, path: &[u8]) -> Option<Matches> {
        self.met.copy_from_slice(&self.absent);
        if self.scan(path).is_none() {
            if self.states.memory_usage() + GROWTH_BYTES_MAX > STATE_BYTES_MAX {
                self.states = self.dfa.create_cache();
            }
            return None;
        }
        let [exact, loose] = COMPARISONS.map(|comparison| {
            let mut routes = Vec::new();
            for (position, block) in self.met.iter().enumerate() {
                let [paths, pattern] = block[comparison as usize];
                let mut bits = paths & pattern;
                while bits != 0 {
                    routes.push(position * BLOCK_ROUTES + bits.trailing_zeros() as usize);
                    bits &= bits - 1;
                }
            }
            routes
        });
        Some(Matches { exact, loose })
    }

    /// Marks the conditions that a path meets. Returns `None` if the DFA cannot decide within its bounds.
    fn scan(&mut self, path: &[u8]) -> Option<()> {
        let start = self.dfa.start_state_forward(&mut self.states, &Input::new(path)).ok()?;
        let mut state = self.advance(start, path.strip_suffix(b"/").unwrap_or(path))?;
        if path.ends_with(b"/") {
            let end = self.dfa.next_eoi_state(&mut self.states, state).ok()?;
            self.mark_matches(end, &[Comparison::Loose]);
            state = self.advance(state, b"/")?;
        }
        let end = self.dfa.next_eoi_state(&mut self.states, state).ok()?;
        self.mark_matches(end, &COMPARISONS);
        Some(())
    }

    fn advance(&mut self, mut state: LazyStateID, bytes: &[u8]) -> Option<LazyStateID> {
        let memory_max = self.states.memory_usage() + GROWTH_BYTES_MAX;
        for chunk in bytes.chunks(CHECK_INTERVAL_BYTES) {
            for byte in chunk {
                let next = self.dfa.next_state(&mut self.states, state, *byte).ok()?;
                if next.is_dead() {
                    return Some(next);
                }
                if next.is_match() && next != state {
                    self.mark_matches(next, &COMPARISONS);
                }
                state = next;
            }
            // The DFA quits if a pattern has a Unicode word boundary and the path is not ASCII.
            if state.is_quit() || self.states.memory_usage() > memory_max {
                return None;
            }
        }
        Some(state)
    }

    fn mark_matches(&mut self, state: LazyStateID, comparisons: &[Comparison]) {
        let count = if state.is_match() { self.dfa.match_len(&self.states, state) } else { 0 };
        for position in 0..count {
            let condition = self.conditions[self.dfa.match_pattern(&self.states, state, position).as_usize()];
            if comparisons.contains(&condition.comparison) {
                condition.mark(&mut self.met);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::Pattern;
    use machine::{Rng, Seed};

    const PATTERNS: &str = r"^/a ^/$ /$ ^$ a* \.php$ \.php(/|$) ^/a/.*\.php$ (?i)^/A/b (?-i)A$ \bb\b (?m)b$ ^/[^/]+$ [^a]$ \xFF ü (?u)Ü ^/a|b$ (?x)a#c ^/(?<name>a|ab)/?$ a.b /\. a.*?";
    const PATHS: &str = "/ =/ /a /a/ =/a =/a/ /A /ab /a/b /a.php =/b.php /%C3%BC /%FF /a+b /.a";
    const PIECES: &[u8] = b"/ / /a /a /b /A a b . + .php .PHP \n \xFF \xC3\xBC \xC3\x9C";

    fn pick<T: Clone>(rng: &mut Rng, from: &[T], count_max: u64) -> Vec<T> {
        (0..rng.below(count_max + 1)).map(|_| from[rng.below(from.len() as u64) as usize].clone()).collect()
    }

    fn with_pattern(text: &str) -> Matcher {
        Matcher { pattern: Some(text.parse().unwrap()), ..Matcher::default() }
    }

    #[test]
    fn one_pass_agrees_with_matching_one_by_one() {
        let patterns: Vec<Pattern> = PATTERNS.split(' ').map(|text| text.parse().unwrap()).collect();
        let paths: Vec<_> = PATHS.split(' ').map(|text| text.parse().unwrap()).collect();
        let pieces: Vec<_> = PIECES.split(|byte| *byte == b' ').collect();
        for seed in 0..40 {
            let rng = &mut Seed::new(seed).stream("routes");
            let count = if seed == 0 { 150 } else { rng.between(1, 8) };
            let mut matchers = vec![with_pattern("^/b")];
            matchers.extend((0..count).map(|_| Matcher {
                paths: pick(rng, &paths, 2),
                pattern: pick(rng, &patterns, 1).pop(),
                ..Matcher::default()
            }));
            let mut automaton = Automaton::new(matchers.iter()).unwrap();
            for _ in 0..300 {
                let path = pick(rng, &pieces, 5).concat();
                let expected = find_one_by_one(matchers.iter(), &path);
                assert_eq!(automaton.find(&path), Some(expected), "seed {seed}: {}", path.escape_ascii());
            }
        }
    }

    #[test]
    fn unicode_word_boundaries_are_matched_one_by_one() {
        let matchers = [with_pattern(r"(?u)\ba")];
        let index = PathIndex::default();
        for (path, count) in [("/a", 1), ("/üa", 0), ("/ü/a/", 1)] {
            assert_eq!(index.find(matchers.iter(), path.as_bytes()).exact.len(), count, "{path}");
        }
    }

    #[test]
    fn exponentially_many_states_stay_within_the_bound() {
        let matchers = [with_pattern("a.{20}$"), with_pattern("^/abcdefghijklmnopqrstuvwxyz0123456789")];
        let mut automaton = Automaton::new(matchers.iter()).unwrap();
        let mut rng = Seed::new(1).stream("paths");
        let mut was_cleared = false;
        for _ in 0..100 {
            let before = automaton.states.memory_usage();
            let path: Vec<_> = (0..2000).map(|_| b'a' + rng.below(2) as u8).collect();
            assert_eq!(automaton.find(&path), None);
            let after = automaton.states.memory_usage();
            assert!(after <= STATE_BYTES_MAX.min(before + 2 * GROWTH_BYTES_MAX));
            was_cleared |= after < before;
            assert_eq!(automaton.find(&[b'a'; 21]).unwrap().exact, [0]);
        }
        assert!(was_cleared);
    }
}
