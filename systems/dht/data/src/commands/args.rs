//! The arguments of a request, and the parsers that commands share.

use crate::config::Limits;
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use machine::Blob;
use state::Value;
use state::table::EntryLocation;
use wire::resp::integer;

/// The words of one request. Word 0 is the name of the command, or of the subcommand if there is one.
#[derive(Clone, Copy, Debug)]
pub struct Args<'r> {
    pub words: &'r [&'r [u8]],
    /// The last word as a blob, if it is long enough to be stored without a copy. The word is in `words` too.
    pub blob: Option<&'r Blob>,
    /// The location of word 1 in the core's hash table, if that word is a key and the caller has already located it.
    pub first_key: Option<EntryLocation>,
    pub limits: &'r Limits,
}

impl<'r> Args<'r> {
    #[inline]
    pub fn len(&self) -> usize {
        self.words.len()
    }

    /// Returns the word at `index`. Panics if there is none, so use it only for words that the arity guarantees.
    #[inline]
    pub fn at(&self, index: usize) -> &'r [u8] {
        self.words[index]
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&'r [u8]> {
        self.words.get(index).copied()
    }

    /// The words from `first` on.
    #[inline]
    pub fn from(&self, first: usize) -> impl ExactSizeIterator<Item = &'r [u8]> + use<'r> {
        self.words[first..].iter().copied()
    }

    /// Whether there is a word at `index` that equals `word`, ignoring case.
    #[inline]
    pub(crate) fn is(&self, index: usize, word: &str) -> bool {
        self.get(index).is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Looks up the word at `index` in `choices`, ignoring case, and returns the value that is paired with it.
    #[inline]
    pub(super) fn choice<T: Copy>(&self, index: usize, choices: &[(&str, T)]) -> Option<T> {
        choices.iter().find(|(name, _)| self.is(index, name)).map(|(_, choice)| *choice)
    }

    /// Returns the word at `index` as a key. The command's row in the command table must declare that this word is a key.
    #[inline]
    pub(super) fn key(&self, index: usize, keyspace: &Keyspace<'_>) -> Key<'r> {
        match self.first_key {
            Some(location) if index == 1 => keyspace.located_key(self.at(1), location),
            _ => keyspace.key(self.at(index)),
        }
    }

    /// The word at `index` as a string value.
    #[inline]
    pub(super) fn value(&self, index: usize) -> Value<'r> {
        match self.blob {
            Some(blob) if index + 1 == self.len() => Value::Blob(blob.clone()),
            _ => Value::Bytes(self.at(index)),
        }
    }

    #[inline]
    pub(super) fn integer(&self, index: usize) -> Result<i64> {
        integer(self.at(index)).ok_or(Error::NOT_AN_INTEGER)
    }

    /// Parses a timeout in milliseconds, which is at most `i64::MAX`.
    pub(super) fn timeout_ms(&self, index: usize) -> Result<u64> {
        let timeout = self.integer(index).map_err(|_| "ERR timeout is not an integer or out of range")?;
        Ok(u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?)
    }

    /// Parses an integer whose negation does not overflow.
    pub(super) fn negatable_integer(&self, index: usize) -> Result<i64> {
        const OUT_OF_RANGE: &str =
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
        let number = self.integer(index)?;
        if number == i64::MIN { Err(OUT_OF_RANGE.into()) } else { Ok(number) }
    }

    /// Parses the word at `index` as a count. Returns `error` if the word is not an integer or is less than `least`.
    pub(super) fn count(&self, index: usize, least: usize, error: &'static str) -> Result<usize> {
        let count = integer(self.at(index)).and_then(|count| usize::try_from(count).ok());
        count.filter(|count| *count >= least).ok_or(Error::new(error))
    }

    /// Parses an argument that says how many items follow it. As in Redis 8, it must be a positive 32-bit integer.
    pub(super) fn item_count(&self, index: usize, error: &'static str) -> Result<usize> {
        let count = self.count(index, 1, error)?;
        if i32::try_from(count).is_ok() { Ok(count) } else { Err(Error::new(error)) }
    }

    /// Parses the number of a database.
    pub fn database(&self, index: usize) -> Result<u8> {
        match self.integer(index)? {
            number if (0..i64::from(self.limits.databases)).contains(&number) => Ok(number as u8),
            number if i32::try_from(number).is_ok() => Err("ERR DB index is out of range".into()),
            _ => Err("ERR value is out of range, value must between -2147483648 and 2147483647".into()),
        }
    }

    /// Converts the number at `index` to Unix milliseconds.
    #[inline]
    pub(super) fn time_ms(&self, index: usize, unit: TimeUnit, now_ms: i64) -> Result<i64> {
        let since_ms = if unit.is_absolute { 0 } else { now_ms };
        let span_ms = self.integer(index)?.checked_mul(unit.millis);
        span_ms.and_then(|span_ms| span_ms.checked_add(since_ms)).ok_or_else(|| self.invalid_expiry())
    }

    /// Like [`time_ms`](Self::time_ms), but the number must be positive.
    pub(super) fn positive_time_ms(&self, index: usize, unit: TimeUnit, now_ms: i64) -> Result<i64> {
        if self.integer(index)? <= 0 { Err(self.invalid_expiry()) } else { self.time_ms(index, unit, now_ms) }
    }

    pub(super) fn invalid_expiry(&self) -> Error {
        Error::invalid_expiry(&self.name())
    }

    pub(super) fn wrong_arity(&self) -> Error {
        Error::arity(&self.name())
    }

    /// Returns an error if a subcommand of `container` has more than `length_max` words.
    pub(super) fn check_subcommand_length(&self, length_max: usize, container: &str) -> Result {
        if self.len() <= length_max {
            return Ok(());
        }
        let name = String::from_utf8_lossy(self.at(0));
        Err(format!(
            "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {container} HELP."
        )
        .into())
    }

    fn name(&self) -> String {
        String::from_utf8_lossy(self.at(0)).to_ascii_lowercase()
    }
}

/// How a client states a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeUnit {
    pub(super) millis: i64,
    /// Whether the time is a Unix timestamp. Otherwise it is relative to the current time.
    pub(super) is_absolute: bool,
}

pub(super) const SECONDS: TimeUnit = TimeUnit { millis: 1000, is_absolute: false };
pub(super) const MILLIS: TimeUnit = TimeUnit { millis: 1, is_absolute: false };
pub(super) const UNIX_SECONDS: TimeUnit = TimeUnit { millis: 1000, is_absolute: true };
pub(super) const UNIX_MILLIS: TimeUnit = TimeUnit { millis: 1, is_absolute: true };

/// The options that are followed by a time.
pub(super) const TIME_OPTIONS: &[(&str, TimeUnit)] =
    &[("EX", SECONDS), ("PX", MILLIS), ("EXAT", UNIX_SECONDS), ("PXAT", UNIX_MILLIS)];
