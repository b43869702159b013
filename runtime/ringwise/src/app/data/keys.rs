//! Ranges of keys.

/// No UTF-8 text contains this byte, so a prefix followed by it sorts after every key with that prefix.
const AFTER_ALL: u8 = 0xff;

/// A range of a table's keys, with the direction in which to list it and a limit. Keys are ordered by their bytes, so pad numbers with
/// zeros.
///
/// ```
/// # use ringwise::app::Keys;
/// let march = Keys::all().from("2026-03").before("2026-04");
/// let newest = Keys::prefix("alice/").reverse().limit(20);
/// let next_page = newest.before("alice/0000000042");
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass the keys to `scan`"]
pub struct Keys {
    /// The range includes `low` and excludes `high`.
    pub(super) low: Vec<u8>,
    pub(super) high: Vec<u8>,
    pub(super) is_reversed: bool,
    pub(super) limit: usize,
}

impl Keys {
    /// Selects all keys, in ascending order and without a limit.
    pub fn all() -> Self {
        Self::prefix("")
    }

    /// Selects the keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<str>) -> Self {
        let low = prefix.as_ref().as_bytes();
        Self { low: low.into(), high: [low, &[AFTER_ALL]].concat(), is_reversed: false, limit: usize::MAX }
    }

    /// Keeps only `key` and greater keys.
    pub fn from(self, key: impl AsRef<str>) -> Self {
        Self { low: self.low.max(key.as_ref().into()), ..self }
    }

    /// Keeps only the keys that are greater than `key`.
    pub fn after(self, key: impl AsRef<str>) -> Self {
        self.from([key.as_ref(), "\0"].concat())
    }

    /// Keeps only the keys that are less than `key`.
    pub fn before(self, key: impl AsRef<str>) -> Self {
        Self { high: self.high.min(key.as_ref().into()), ..self }
    }

    /// Lists the greatest key first.
    pub fn reverse(self) -> Self {
        Self { is_reversed: true, ..self }
    }

    /// Lists at most this many entries.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    pub(super) fn common_prefix(&self) -> &[u8] {
        &self.low[..self.low.iter().zip(&self.high).take_while(|(low, high)| low == high).count()]
    }

    /// Turns the concatenated pages of several cores into one page.
    pub(super) fn arrange<T>(&self, entries: &mut Vec<(String, T)>) {
        entries.sort_by(
            |(left, _), (right, _)| if self.is_reversed { right.cmp(left) } else { left.cmp(right) },
        );
        entries.truncate(self.limit);
    }
}
