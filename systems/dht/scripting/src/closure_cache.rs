//! Rewrites a script so that only its first run creates its helper functions.
//!
//! Scripts cannot import code, so job queue libraries put dozens of `local function` definitions in front of each script.
//! Lua allocates a closure and an upvalue for each of them in every run. The rewritten script keeps the closures in
//! variables outside of its body:
//!
//! ```lua
//! local cached_0 return function()
//!   local f = cached_0 if not f then function f(x) ... end cached_0 = f end
//!   ...
//! end
//! ```
//!
//! The rewrite does not change the line numbers or the names in error messages. A cached closure must not carry any state
//! from one run to the next, so it may capture only *constants*. A top-level variable is a constant if it meets two
//! conditions. First, it holds a cached function or a field of the read-only table `redis`. Second, apart from its
//! declaration, the variable is only ever called, as in `f(x)`. The analysis compares variables by name and ignores most scopes. In
//! case of doubt, a function is not cached.

mod lexer;

use lexer::Token;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A script that is longer than this is not rewritten, which bounds the time and memory of the analysis.
const SOURCE_BYTES_MAX: usize = 256 * 1024;
/// A script is rewritten only if at least this many functions can be cached. With fewer, the savings are not worth
/// compiling the script a second time.
const FUNCTIONS_MIN: usize = 4;
/// At most this many functions are cached. Each cached closure is an upvalue of the script's body, and Lua allows a
/// function only 60 upvalues.
const FUNCTIONS_MAX: usize = 60;
/// The names of the added variables begin with this prefix. To avoid name clashes, a script that already contains the
/// prefix is not rewritten.
const PREFIX: &str = "__cached_closure_";

/// Rewrites `source` into a Lua chunk. Running that chunk once yields a function that behaves like `source`. Returns `None`
/// if the script is too long or has too few functions to cache.
///
/// `source` must be valid Lua. The result may still fail to compile, namely if the script uses `...` at its top level or is
/// close to a limit of the Lua compiler. The caller must then use the original script.
pub(crate) fn rewrite(source: &[u8]) -> Option<Vec<u8>> {
    let count = |text: &str| memchr::memmem::find_iter(source, text).count();
    if source.len() > SOURCE_BYTES_MAX || count("function") < FUNCTIONS_MIN || count(PREFIX) > 0 {
        return None;
    }
    let script = Script { tokens: lexer::tokenize(source)? };
    let functions = script.cacheable_functions();
    if functions.len() < FUNCTIONS_MIN {
        return None;
    }
    let tokens = &script.tokens;
    let variables: Vec<_> = (0..functions.len()).map(|number| format!("{PREFIX}{number}")).collect();
    let mut output = format!("local {} return function() ", variables.join(",")).into_bytes();
    let mut copied = 0;
    for (function, cached) in functions.iter().zip(&variables) {
        let (first, after_end) = (*function.start(), tokens[*function.end()].end);
        let before_function = tokens[first - 1].end;
        let (opening, closing) = if script.text(first - 1) == b"=" {
            (format!(" {cached} or "), format!(" {cached} = {} ", script.text(first - 2).escape_ascii()))
        } else {
            let name = script.text(first + 1).escape_ascii();
            (format!(" {name} = {cached} if not {name} then "), format!(" {cached} = {name} end "))
        };
        output.extend(&source[copied..before_function]);
        output.extend(opening.bytes());
        output.extend(&source[before_function..after_end]);
        output.extend(closing.bytes());
        copied = after_end;
    }
    output.extend(&source[copied..tokens.last()?.end]);
    output.extend(b" end");
    Some(output)
}

struct Script<'a> {
    tokens: Vec<Token<'a>>,
}

impl<'a> Script<'a> {
    /// Returns the token ranges, from `function` to `end`, of the top-level local functions that capture only constants.
    fn cacheable_functions(&self) -> Vec<RangeInclusive<usize>> {
        let uses = self.count_uses_other_than_calls();
        let is_only_called = |name| uses.get(name) == Some(&1);
        // A script could declare its own variable named `redis`, but a declaration is never followed by a dot. If every
        // `redis` is followed by a dot, the name therefore refers to the global table.
        let is_redis_global =
            (0..self.tokens.len()).all(|at| self.text(at) != b"redis" || self.text(at + 1) == b".");
        // The top-level variables that have been declared so far and are not constants.
        let mut variables = BTreeSet::new();
        let mut functions = Vec::new();
        let mut at = 0;
        while at < self.tokens.len() && functions.len() < FUNCTIONS_MAX {
            match std::array::from_fn::<_, 7, _>(|offset| self.text(at + offset)) {
                [b"local", b"function", name, ..] | [b"local", name, b"=", b"function", ..] => {
                    let is_expression = self.text(at + 2) == b"=";
                    let (first, first_parameter) =
                        if is_expression { (at + 3, at + 5) } else { (at + 1, at + 4) };
                    let function = first..=self.block_end(first);
                    let is_whole_value =
                        !is_expression || matches!(self.text(function.end() + 1), b"local" | b";");
                    let parameters: BTreeSet<_> = self.name_list(first_parameter).collect();
                    let mut names = function.clone().filter_map(|at| self.variable(at));
                    if is_whole_value
                        && is_only_called(name)
                        && names.all(|name| !variables.contains(name) || parameters.contains(name))
                    {
                        functions.push(function);
                    } else {
                        variables.insert(name);
                    }
                }
                [b"local", name, b"=", b"redis", b".", _, b"local" | b";"]
                    if is_redis_global && is_only_called(name) => {}
                [b"local", ..] => variables.extend(self.name_list(at + 1)),
                _ => {}
            }
            at = self.block_end(at) + 1;
        }
        functions
    }

    /// Counts how often each name occurs without being called. Any such occurrence might declare or assign the variable, so
    /// a count of 1 means that the name is declared once and otherwise only called.
    fn count_uses_other_than_calls(&self) -> BTreeMap<&'a [u8], usize> {
        let mut counts = BTreeMap::new();
        for at in 0..self.tokens.len() {
            if let Some(name) = self.variable(at)
                && (self.text(at + 1) != b"(" || self.text(at.wrapping_sub(1)) == b"function")
            {
                *counts.entry(name).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the text of a token, which is empty if the index is out of range.
    fn text(&self, at: usize) -> &'a [u8] {
        self.tokens.get(at).map_or(&[], |token| token.text)
    }

    /// Returns the text of a token if it could be the name of a variable.
    fn variable(&self, at: usize) -> Option<&'a [u8]> {
        let is_name = |at| matches!(self.text(at), [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..]);
        // In `a.b`, `b` is a field and not a variable. This holds only if a name precedes the dot. Otherwise the dot may
        // belong to a number or to the operator `..`.
        let is_field = at >= 2 && self.text(at - 1) == b"." && is_name(at - 2);
        (is_name(at) && !is_field).then(|| self.text(at))
    }

    /// Iterates over names that are separated by commas.
    fn name_list(&self, first: usize) -> impl Iterator<Item = &'a [u8]> {
        let first = self.variable(first).map(|_| first);
        std::iter::successors(first, |at| (self.text(at + 1) == b",").then_some(at + 2))
            .map(|at| self.text(at))
    }

    /// Returns the index of the token that closes the block which begins at `start`, or `start` if no block begins there.
    fn block_end(&self, start: usize) -> usize {
        let mut depth = 0;
        let end = (start..self.tokens.len()).find(|at| {
            match self.text(*at) {
                b"function" | b"do" | b"if" | b"repeat" => depth += 1,
                b"end" | b"until" => depth -= 1,
                _ => {}
            }
            depth == 0
        });
        end.unwrap_or(self.tokens.len() - 1)
    }
}
