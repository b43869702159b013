//! The parameters with which Redis chooses the encodings of collections.
//!
//! Applications and test suites set them, read them back and restore them, so they are validated and stored as in Redis. Only
//! `hll-sparse-max-bytes` and `stream-node-max-entries` affect how values are stored, because clients can observe their effect. The other
//! parameters have no effect: this server's own encodings use fixed limits instead.

use core::ops::RangeInclusive;

const COUNT: Syntax = Syntax::Integer(0..=i64::MAX);
const HLL_SPARSE_MAX: &str = "hll-sparse-max-bytes";
const STREAM_CHUNK_MAX: &str = "stream-node-max-entries";

#[derive(Debug)]
pub(super) enum Syntax {
    Integer(RangeInclusive<i64>),
    /// A number of bytes, with an optional unit.
    Memory,
}

/// The names of each parameter, its default and its syntax. A second name is the alias that was used before Redis 7.
#[rustfmt::skip]
static PARAMETERS: [(&[&str], i64, Syntax); 12] = [
    (&["hash-max-listpack-entries", "hash-max-ziplist-entries"], 128, COUNT),
    (&["hash-max-listpack-value", "hash-max-ziplist-value"], 64, Syntax::Memory),
    (&[HLL_SPARSE_MAX], 3000, Syntax::Memory),
    (&["list-compress-depth"], 0, Syntax::Integer(0..=i32::MAX as i64)),
    (&["list-max-listpack-size", "list-max-ziplist-size"], -2, Syntax::Integer(i32::MIN as i64..=i32::MAX as i64)),
    (&["set-max-intset-entries"], 512, COUNT),
    (&["set-max-listpack-entries"], 128, COUNT),
    (&["set-max-listpack-value"], 64, COUNT),
    (&["stream-node-max-bytes"], 4096, Syntax::Memory),
    (&[STREAM_CHUNK_MAX], 100, COUNT),
    (&["zset-max-listpack-entries", "zset-max-ziplist-entries"], 128, COUNT),
    (&["zset-max-listpack-value", "zset-max-ziplist-value"], 64, Syntax::Memory),
];

/// The current values, in the order of [`PARAMETERS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncodingParameters([i64; PARAMETERS.len()]);

impl Default for EncodingParameters {
    fn default() -> Self {
        Self(PARAMETERS.each_ref().map(|(_, default, _)| *default))
    }
}

impl EncodingParameters {
    /// Returns every name with its value.
    pub(super) fn all(self) -> impl Iterator<Item = (&'static str, String)> {
        let rows = PARAMETERS.iter().zip(self.0);
        rows.flat_map(|((names, ..), value)| names.iter().map(move |name| (*name, value.to_string())))
    }

    /// The length in bytes beyond which a sparse HyperLogLog becomes dense.
    pub fn hll_sparse_max(self) -> usize {
        self.get(HLL_SPARSE_MAX)
    }

    /// The maximum number of entries in a chunk of a stream, or 0 if only its bytes are limited.
    pub fn stream_chunk_max(self) -> usize {
        self.get(STREAM_CHUNK_MAX)
    }

    fn get(self, name: &str) -> usize {
        let (index, _) = find(name).expect("the parameter is in the table");
        self.0[usize::from(index)] as usize
    }

    /// Sets a parameter. `index` must come from [`find`].
    pub(super) fn set(&mut self, index: u8, value: i64) {
        self.0[usize::from(index)] = value;
    }
}

/// Returns the index and the syntax of the parameter `name`, which must be in lower case.
pub(super) fn find(name: &str) -> Option<(u8, &'static Syntax)> {
    let index = PARAMETERS.iter().position(|(names, ..)| names.contains(&name))?;
    Some((index as u8, &PARAMETERS[index].2))
}

/// Whether `name`, which must be in lower case, is one of the parameters that are only stored.
pub(super) fn has_no_effect(name: &str) -> bool {
    find(name).is_some() && ![HLL_SPARSE_MAX, STREAM_CHUNK_MAX].contains(&name)
}

/// Returns the first name of the parameter that `word` names in any case.
pub(super) fn main_name(word: &[u8]) -> Option<&'static str> {
    let mut all = PARAMETERS.iter().map(|(names, ..)| *names);
    all.find(|names| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
        .map(|names| names[0])
}
