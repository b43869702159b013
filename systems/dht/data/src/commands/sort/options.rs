//! The options of SORT, and the keys that they refer to.

use crate::commands::args::Args;
use crate::protocol::errors::{Error, Result};
use core::ops::Range;
use state::Slot;

/// The argument of BY or GET.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern<'r> {
    /// `#`, which stands for the element.
    Element,
    /// Any other pattern without `*`. It refers to no key, so looking it up finds nothing.
    Nothing,
    /// The `*` is replaced with the element to form a key. `prefix*suffix` refers to the string at that key, and `prefix*suffix->field`
    /// refers to a field of the hash at that key.
    Key { prefix: &'r [u8], suffix: &'r [u8], field: Option<&'r [u8]> },
}

impl<'r> Pattern<'r> {
    fn parse(text: &'r [u8]) -> Self {
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Self::Element } else { Self::Nothing };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        match rest.windows(3).position(|window| window.starts_with(b"->")) {
            Some(arrow) => Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// Whether every key that the pattern can produce is in `slot`. This requires a complete hash tag before the `*`.
    fn stays_in(self, slot: Slot) -> bool {
        let Self::Key { prefix, .. } = self else { return true };
        state::slot::hash_tag(prefix).len() < prefix.len() && Slot::of(prefix) == slot
    }
}

#[derive(Debug, Default)]
pub(super) struct Options<'r> {
    pub(super) is_descending: bool,
    pub(super) is_alphabetic: bool,
    /// Whether a BY pattern lacks a `*`, in which case the elements are not sorted.
    pub(super) keeps_order: bool,
    pub(super) by: Option<Pattern<'r>>,
    pub(super) gets: Vec<Pattern<'r>>,
    offset: usize,
    count: Option<usize>,
    /// The position in the request of the key that receives the result.
    pub(super) destination: Option<usize>,
}

impl<'r> Options<'r> {
    /// Parses a request. If `only_slot` is given, a pattern that could produce a key in another slot is an error.
    pub(super) fn parse(args: &Args<'r>, may_store: bool, only_slot: Option<Slot>) -> Result<Self> {
        let pattern = |option: &str, text: &'r [u8]| match Pattern::parse(text) {
            pattern if only_slot.is_none_or(|slot| pattern.stays_in(slot)) => Ok(pattern),
            _ => Err(format!(
                "ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
            )),
        };
        let mut options = Self::default();
        for (index, arguments) in split(args.words) {
            match arguments {
                [] if args.is(index, "ASC") => options.is_descending = false,
                [] if args.is(index, "DESC") => options.is_descending = true,
                [] if args.is(index, "ALPHA") => options.is_alphabetic = true,
                [_, _] => {
                    options.offset = args.integer(index + 1)?.try_into().unwrap_or(0);
                    options.count = args.integer(index + 2)?.try_into().ok();
                }
                [text] if args.is(index, "BY") => match pattern("BY", text)? {
                    by @ Pattern::Key { .. } => options.by = Some(by),
                    Pattern::Element | Pattern::Nothing => options.keeps_order = true,
                },
                [text] if args.is(index, "GET") => options.gets.push(pattern("GET", text)?),
                [_] if may_store => options.destination = Some(index + 1),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }

    /// Returns the positions that LIMIT selects from `length` elements.
    pub(super) fn limit(&self, length: usize) -> Range<usize> {
        let start = self.offset.min(length);
        start..length.min(start + self.count.unwrap_or(length))
    }
}

/// Returns the index of each option, and its arguments. If some of an option's arguments are missing, the option is returned without
/// arguments.
fn split<'r>(words: &'r [&'r [u8]]) -> impl Iterator<Item = (usize, &'r [&'r [u8]])> {
    const ARITIES: [(&[u8], usize); 4] = [(b"LIMIT", 2), (b"BY", 1), (b"GET", 1), (b"STORE", 1)];
    let mut next = 2;
    core::iter::from_fn(move || {
        let index = next;
        let (name, rest) = words[index..].split_first()?;
        let arity = ARITIES.iter().find(|(option, _)| name.eq_ignore_ascii_case(option));
        let arguments = arity.and_then(|(_, count)| rest.get(..*count)).unwrap_or_default();
        next += 1 + arguments.len();
        Some((index, arguments))
    })
}

/// Returns the indexes of the arguments of all options with this name.
fn arguments_of(name: &str, words: &[&[u8]]) -> impl Iterator<Item = usize> {
    split(words)
        .filter(|(index, arguments)| {
            !arguments.is_empty() && words[*index].eq_ignore_ascii_case(name.as_bytes())
        })
        .map(|(index, _)| index + 1)
}

pub(super) fn destination(words: &[&[u8]]) -> Range<usize> {
    arguments_of("STORE", words).last().map_or(0..0, |index| index..index + 1)
}

/// Whether any BY or GET pattern contains a `*`. Such a pattern refers to other keys, which can be on any core.
pub(super) fn names_keys(words: &[&[u8]]) -> bool {
    arguments_of("BY", words).chain(arguments_of("GET", words)).any(|index| words[index].contains(&b'*'))
}

/// Returns the name of the first option that needs permission to read all keys. As in Redis, every GET option needs that permission, even
/// without a `*`.
pub(crate) fn first_pattern_option(words: &[&[u8]]) -> Option<&'static str> {
    let by = arguments_of("BY", words).find(|index| words[*index].contains(&b'*')).map(|index| (index, "BY"));
    let get = arguments_of("GET", words).next().map(|index| (index, "GET"));
    by.into_iter().chain(get).min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hash_tag_before_the_star_keeps_a_pattern_in_a_slot() {
        let stays = |text: &str| Pattern::parse(text.as_bytes()).stays_in(Slot::of(b"a"));
        assert!(["{a}*", "x{a}:*->{b}", "#", "nosort"].into_iter().all(stays));
        assert!(!["a*", "*{a}", "{a*}", "{b}*", "{}{a}*"].into_iter().any(stays));
    }
}
