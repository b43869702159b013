//! The sparse encoding of a HyperLogLog, which is a sequence of runs of equal registers.
//!
//! | bits | meaning |
//! |---|---|
//! | `00nnnnnn` | n + 1 zeros |
//! | `01nnnnnn nnnnnnnn` | n + 1 zeros |
//! | `1vvvvvnn` | n + 1 registers with the value v + 1 |
//!
//! The same register values can be encoded in many ways. [`raise`] splits and joins runs exactly where Redis does, so both produce the same
//! bytes.

use smallvec::SmallVec;

const RANK_MAX: u8 = 32;
const VALUE_RUN_MAX: usize = 4;
const SHORT_ZERO_RUN_MAX: usize = 64;
/// After a change, this many attempts are made to join a run with the next, beginning at the run before the change.
const JOIN_ATTEMPTS: usize = 5;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) rank: u8,
    pub(crate) length: usize,
    /// The size of the run's encoding in bytes, which is 1 or 2.
    pub(crate) bytes: usize,
}

impl Run {
    /// Reads the run at an offset. A missing second byte counts as zero, as in Redis.
    #[inline]
    fn read(bytes: &[u8], offset: usize) -> Option<Self> {
        let first = *bytes.get(offset)?;
        let count = usize::from(first & 0x3f);
        Some(match first {
            0x00..0x40 => Self { rank: 0, length: count + 1, bytes: 1 },
            0x40..0x80 => {
                let low = bytes.get(offset + 1).copied().unwrap_or(0);
                Self { rank: 0, length: count * 256 + usize::from(low) + 1, bytes: 2 }
            }
            0x80.. => Self { rank: ((first >> 2) & 0x1f) + 1, length: count % 4 + 1, bytes: 1 },
        })
    }
}

fn encode_value_run(rank: u8, length: usize) -> u8 {
    0x80 | ((rank - 1) << 2) | (length - 1) as u8
}

pub(super) fn runs(bytes: &[u8]) -> impl Iterator<Item = Run> {
    let mut offset = 0;
    core::iter::from_fn(move || Run::read(bytes, offset).inspect(|run| offset += run.bytes))
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Unchanged,
    Raised,
    /// Nothing was changed, because the value is too high for this encoding or the string would become too long.
    NeedsDense,
    Corrupted,
}

/// Raises register `index` to `rank` in the runs that begin at offset `start`. `bytes` does not grow beyond `length_max`.
pub(super) fn raise(bytes: &mut Vec<u8>, start: usize, index: usize, rank: u8, length_max: usize) -> Outcome {
    if rank > RANK_MAX {
        return Outcome::NeedsDense;
    }
    let (mut previous, mut offset) = (start, start);
    // The number of registers between the one at `offset` and the one to raise.
    let mut before = index;
    let run = loop {
        match Run::read(bytes, offset) {
            None => return Outcome::Corrupted,
            Some(run) if before < run.length => break run,
            Some(run) => {
                before -= run.length;
                previous = offset;
                offset += run.bytes;
            }
        }
    };
    if run.rank >= rank {
        return Outcome::Unchanged;
    }
    let mut parts = SmallVec::<u8, 5>::new();
    for part in [(run.rank, before), (rank, 1), (run.rank, run.length - before - 1)] {
        match part {
            (_, 0) => {}
            (0, length @ ..=SHORT_ZERO_RUN_MAX) => parts.push((length - 1) as u8),
            (0, length) => parts.extend((0x4000 | (length - 1) as u16).to_be_bytes()),
            (rank, length) => parts.push(encode_value_run(rank, length)),
        }
    }
    if parts.len() > run.bytes && bytes.len() + parts.len() - run.bytes > length_max {
        return Outcome::NeedsDense;
    }
    bytes.splice(offset..bytes.len().min(offset + run.bytes), parts);
    join_runs(bytes, previous);
    Outcome::Raised
}

fn join_runs(bytes: &mut Vec<u8>, mut offset: usize) {
    for _ in 0..JOIN_ATTEMPTS {
        let Some(run) = Run::read(bytes, offset) else { return };
        match Run::read(bytes, offset + run.bytes) {
            Some(next)
                if run.rank > 0 && next.rank == run.rank && run.length + next.length <= VALUE_RUN_MAX =>
            {
                bytes[offset] = encode_value_run(run.rank, run.length + next.length);
                bytes.remove(offset + 1);
            }
            _ => offset += run.bytes,
        }
    }
}
