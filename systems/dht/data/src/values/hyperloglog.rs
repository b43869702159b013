//! HyperLogLogs in the format of Redis. They are ordinary strings, so clients can copy them between servers with GET and SET.
//!
//! The header has 16 bytes: `HYLL`, the encoding, three unused bytes, and the cached cardinality in little-endian order, whose highest bit
//! marks it as stale. The header is followed by 16,384 registers. The dense encoding uses six bits for each register, and the [`sparse`]
//! encoding stores runs of equal registers. A client can store any bytes, so this code must not assume that a stored string is valid.

mod dense;
pub(crate) mod sparse;
#[cfg(test)]
mod tests;

use crate::protocol::errors::{Error, Result};
use sparse::Outcome;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest value that an element can give to a register.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;

const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
pub(crate) const CACHE_AT: usize = 8;
const HEADER: usize = 16;
const STALE: u8 = 0x80;
const DENSE_LENGTH: usize = HEADER + REGISTERS * 6 / 8;

/// A sparse HyperLogLog without elements.
pub(crate) const EMPTY: HyperLogLogRef<'_> = HyperLogLogRef(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff");
const CORRUPTED: Error = Error::new("INVALIDOBJ Corrupted HLL object detected");

/// An update that raises the register at `index` to at least `rank`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Update {
    index: usize,
    rank: u8,
}

impl Update {
    /// Returns the update that adds an element.
    pub(crate) fn of(element: &[u8]) -> Self {
        let hash = murmur_hash_64a(element);
        let rank = ((hash >> INDEX_BITS) | (1 << (RANK_MAX - 1))).trailing_zeros() + 1;
        Self { index: hash as usize % REGISTERS, rank: rank as u8 }
    }
}

/// A string with a valid header. If it is sparse, its runs may still be corrupted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HyperLogLogRef<'a>(&'a [u8]);

impl<'a> HyperLogLogRef<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self> {
        match (bytes, bytes.len()) {
            ([b'H', b'Y', b'L', b'L', DENSE, ..], DENSE_LENGTH)
            | ([b'H', b'Y', b'L', b'L', SPARSE, ..], HEADER..) => Ok(Self(bytes)),
            _ => Err("WRONGTYPE Key is not a valid HyperLogLog string value.".into()),
        }
    }

    pub(crate) fn is_dense(self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    /// Returns the runs of a sparse HyperLogLog.
    pub(crate) fn runs(self) -> impl Iterator<Item = sparse::Run> {
        sparse::runs(&self.0[HEADER..])
    }

    /// Returns the cached cardinality, unless it is stale.
    pub(crate) fn cached_count(self) -> Option<i64> {
        self.0[CACHE_AT..].first_chunk().map(|bytes| i64::from_le_bytes(*bytes)).filter(|count| *count >= 0)
    }

    /// Estimates the cardinality from the registers.
    pub(crate) fn count(self) -> Result<i64> {
        if self.is_dense() {
            let mut union = Union::default();
            return union.add(self).map(|()| union.count());
        }
        let mut histogram = [0; 64];
        self.for_each_run(|_, length, rank| histogram[usize::from(rank)] += length)?;
        Ok(estimate(&histogram))
    }

    /// Returns a patch (an offset and a byte) that marks the cache as stale, or `None` if the cache is already stale.
    pub(crate) fn stale_patch(self) -> Option<(usize, [u8; 1])> {
        self.cached_count().map(|_| (HEADER - 1, [self.0[HEADER - 1] | STALE]))
    }

    /// Returns a patch (an offset and bytes) that applies an update to a dense HyperLogLog, or `None` if the update changes nothing.
    pub(crate) fn dense_patch(self, Update { index, rank }: Update) -> Option<(usize, [u8; 3])> {
        let offset = HEADER + index / 4 * 3;
        let shift = index % 4 * 6;
        let group = read_group(&self.0[offset..]);
        let [bytes @ .., _] = ((group & !(63 << shift)) | (u32::from(rank) << shift)).to_le_bytes();
        ((group >> shift) & 63 < rank.into()).then_some((offset, bytes))
    }

    /// Calls `visit` for each run of a sparse HyperLogLog, with the index of its first register, its length and its value.
    #[inline]
    fn for_each_run(self, mut visit: impl FnMut(usize, usize, u8)) -> Result {
        let mut index = 0;
        for run in self.runs() {
            if index + run.length > REGISTERS {
                return Err(CORRUPTED);
            }
            visit(index, run.length, run.rank);
            index += run.length;
        }
        if index == REGISTERS { Ok(()) } else { Err(CORRUPTED) }
    }
}

/// Reads the three bytes that hold four dense registers.
fn read_group(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0])
}

/// A copy of a HyperLogLog that can be changed.
#[derive(Debug)]
pub(crate) struct HyperLogLog(Vec<u8>);

impl From<HyperLogLogRef<'_>> for HyperLogLog {
    fn from(original: HyperLogLogRef<'_>) -> Self {
        /// Room for a few insertions, in bytes.
        const SPARE: usize = 16;
        let mut bytes = Vec::with_capacity(original.0.len() + SPARE);
        bytes.extend_from_slice(original.0);
        Self(bytes)
    }
}

impl HyperLogLog {
    pub(crate) fn as_ref(&self) -> HyperLogLogRef<'_> {
        HyperLogLogRef(&self.0)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Applies an update, and returns whether a register has changed. The encoding becomes dense if the string would otherwise grow
    /// beyond `sparse_max` bytes. The caller must [mark the cache as stale](Self::mark_stale).
    pub(crate) fn apply(&mut self, update: Update, sparse_max: usize) -> Result<bool> {
        if !self.as_ref().is_dense() {
            match sparse::raise(&mut self.0, HEADER, update.index, update.rank, sparse_max) {
                Outcome::Unchanged => return Ok(false),
                Outcome::Raised => return Ok(true),
                Outcome::Corrupted => return Err(CORRUPTED),
                Outcome::NeedsDense => self.make_dense()?,
            }
        }
        Ok(self.apply_to_dense(update))
    }

    fn apply_to_dense(&mut self, update: Update) -> bool {
        let patch = self.as_ref().dense_patch(update);
        patch.map(|(offset, bytes)| self.0[offset..][..3].copy_from_slice(&bytes)).is_some()
    }

    /// Adds the elements of `other` to this HyperLogLog, which must be dense.
    pub(crate) fn merge_into_dense(&mut self, other: HyperLogLogRef<'_>) -> Result {
        debug_assert!(self.as_ref().is_dense());
        if other.is_dense() {
            dense::raise_packed(&mut self.0[HEADER..], &other.0[HEADER..]);
            return Ok(());
        }
        other.for_each_run(|first, length, rank| {
            if rank > 0 {
                (first..first + length).for_each(|index| _ = self.apply_to_dense(Update { index, rank }));
            }
        })
    }

    pub(crate) fn mark_stale(&mut self) {
        self.0[HEADER - 1] |= STALE;
    }

    pub(crate) fn make_dense(&mut self) -> Result {
        let mut union = Union::default();
        union.add(self.as_ref())?;
        self.set_dense(&union);
        Ok(())
    }

    /// Sets each register to its value in `union`. This HyperLogLog must have been added to `union`, so that no register decreases.
    pub(crate) fn raise_to(&mut self, union: &Union, sparse_max: usize) -> Result {
        if union.has_dense {
            self.set_dense(union);
            return Ok(());
        }
        let updates = union.registers().iter().enumerate().map(|(index, &rank)| Update { index, rank });
        updates
            .filter(|update| update.rank > 0)
            .try_for_each(|update| self.apply(update, sparse_max).map(drop))
    }

    fn set_dense(&mut self, union: &Union) {
        self.0.resize(DENSE_LENGTH, 0);
        self.0[ENCODING_AT] = DENSE;
        dense::pack_all(&union.registers, &mut self.0[HEADER..]);
    }
}

/// The maximum of each register over several HyperLogLogs.
#[derive(Debug)]
pub(crate) struct Union {
    registers: [u8; REGISTERS],
    has_dense: bool,
}

impl Default for Union {
    fn default() -> Self {
        Self { registers: [0; REGISTERS], has_dense: false }
    }
}

impl Union {
    pub(crate) fn add(&mut self, other: HyperLogLogRef<'_>) -> Result {
        if other.is_dense() {
            self.has_dense = true;
            dense::raise_expanded(&mut self.registers, &other.0[HEADER..]);
            return Ok(());
        }
        other.for_each_run(|index, length, rank| {
            self.registers[index..index + length].iter_mut().for_each(|own| *own = rank.max(*own));
        })
    }

    pub(crate) fn registers(&self) -> &[u8] {
        &self.registers
    }

    pub(crate) fn count(&self) -> i64 {
        // Counting pairs of registers halves the increments, and an increment seldom waits for an earlier one of the same counter.
        let mut pairs = [[0_u16; 64]; 64];
        for ranks in self.registers.as_chunks().0 {
            let word = u64::from_le_bytes(*ranks);
            let indexes = (word & 0x003f_003f_003f_003f) | ((word >> 2) & 0x0fc0_0fc0_0fc0_0fc0);
            for shift in [0, 16, 32, 48] {
                pairs.as_flattened_mut()[usize::from((indexes >> shift) as u16)] += 1;
            }
        }
        let mut histogram: [u16; 64] = pairs.each_ref().map(|row| row.iter().sum());
        for row in &pairs {
            histogram.iter_mut().zip(row).for_each(|(total, count)| *total += count);
        }
        estimate(&histogram.map(usize::from))
    }
}

/// Estimates the cardinality from the number of registers that have each value. This is algorithm 6 of Otmar Ertl, "New cardinality
/// estimation algorithms for HyperLogLog sketches" (2017).
fn estimate(histogram: &[usize; 64]) -> i64 {
    const ALPHA: f64 = 0.5 / core::f64::consts::LN_2;
    let registers = REGISTERS as f64;
    let saturated = registers * tau(1.0 - histogram[RANK_MAX] as f64 / registers);
    let sum = histogram[1..RANK_MAX].iter().rfold(saturated, |sum, count| (sum + *count as f64) * 0.5);
    let sum = sum + registers * sigma(histogram[0] as f64 / registers);
    (ALPHA * registers * registers / sum).round() as i64
}

/// The correction for the share of registers that are zero.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight, mut sum) = (share, 1.0, share);
    loop {
        power *= power;
        let next = sum + power * weight;
        if next == sum {
            return sum;
        }
        sum = next;
        weight *= 2.0;
    }
}

/// The correction for the share of registers that are not saturated.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let (mut root, mut weight, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        root = root.sqrt();
        weight *= 0.5;
        let next = sum - (1.0 - root) * (1.0 - root) * weight;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

/// Austin Appleby's MurmurHash64A, with the seed that is part of the format.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| word ^ (word >> 47);
    let (words, rest) = bytes.as_chunks();
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let word = mix(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let word = rest.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    mix(mix(hash).wrapping_mul(FACTOR))
}
