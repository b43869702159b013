//! LZF, with which the RDB format compresses strings.
//!
//! Compressed data are a sequence of *tokens* without a header, so the outputs for consecutive blocks of a string can be concatenated.

/// Three bytes of input yield at most 264 bytes.
const RATIO_MAX: usize = 88;
/// The greatest length of a token, and the greatest distance at which a token can refer to earlier output.
pub(super) const TOKEN_MAX: usize = 33;
pub(super) const DISTANCE_MAX: usize = 8192;
/// The bounds of the number of bytes that a reference repeats.
const MATCH_MIN: usize = 3;
const MATCH_MAX: usize = 264;
/// The table has twice as many slots as there are positions within reach, and fits into the first-level cache.
const TABLE_BITS: u32 = 14;
/// After every `MISSES_PER_STRIDE` positions without a match, the search skips one more byte, up to `STRIDE_MAX`. Incompressible data
/// therefore cost little more than a copy.
const MISSES_PER_STRIDE: usize = 32;
const STRIDE_MAX: usize = 32;

/// Finds repetitions through a hash table, which has the low bits of the last position of any three bytes. A candidate is always compared
/// with the input, so the table need not be cleared between strings.
#[derive(Debug)]
pub(super) struct Lzf(Box<[u16; 1 << TABLE_BITS]>);

impl Lzf {
    pub(super) fn new() -> Self {
        Self(Box::new([0; 1 << TABLE_BITS]))
    }

    /// Appends the tokens for `input`. They can be longer than the input by a 32nd.
    pub(super) fn compress(&mut self, input: &[u8], output: &mut Vec<u8>) {
        let (mut at, mut encoded, mut misses) = (0, 0, 0);
        while at + MATCH_MIN < input.len() {
            let triple = triple_at(input, at);
            let distance = self.insert(triple, at);
            if distance == 0
                || distance > at
                || distance > DISTANCE_MAX
                || triple_at(input, at - distance) != triple
            {
                misses += 1;
                at += STRIDE_MAX.min(1 + misses / MISSES_PER_STRIDE);
                continue;
            }
            let count = match_length(input, at, distance);
            write_literals(&input[encoded..at], output);
            write_reference(distance, count, output);
            at += count;
            (encoded, misses) = (at, 0);
            if at + MATCH_MIN < input.len() {
                self.insert(triple_at(input, at - 2), at - 2);
                self.insert(triple_at(input, at - 1), at - 1);
            }
        }
        write_literals(&input[encoded..], output);
    }

    /// Returns the distance to the position that the slot had before.
    #[inline(always)]
    fn insert(&mut self, triple: u32, at: usize) -> usize {
        let slot = &mut self.0[(triple.wrapping_mul(0x9e37_79b1) >> (32 - TABLE_BITS)) as usize];
        (at as u16).wrapping_sub(core::mem::replace(slot, at as u16)).into()
    }
}

/// Returns three bytes as a number. A fourth byte must follow them.
#[inline(always)]
fn triple_at(input: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*input[at..].first_chunk().expect("four bytes are left")) << 8
}

/// Returns how many bytes from `at` on repeat those `distance` bytes before them. The first three are known to do so.
#[inline(always)]
fn match_length(input: &[u8], at: usize, distance: usize) -> usize {
    let (earlier, later) = (&input[at - distance..], &input[at..input.len().min(at + MATCH_MAX)]);
    let mut count = MATCH_MIN;
    while let (Some(one), Some(other)) = (earlier[count..].first_chunk(), later[count..].first_chunk()) {
        let difference = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if difference != 0 {
            return count + difference.trailing_zeros() as usize / 8;
        }
        count += 8;
    }
    while count < later.len() && earlier[count] == later[count] {
        count += 1;
    }
    count
}

#[inline(always)]
fn write_reference(distance: usize, count: usize, output: &mut Vec<u8>) {
    let [high, low] = (distance as u16 - 1).to_be_bytes();
    match count - 2 {
        short @ ..7 => output.extend_from_slice(&[(short as u8) << 5 | high, low]),
        long => output.extend_from_slice(&[7 << 5 | high, (long - 7) as u8, low]),
    }
}

/// Appends tokens that hold `bytes` unchanged.
#[inline(always)]
pub(super) fn write_literals(mut bytes: &[u8], output: &mut Vec<u8>) {
    // A copy of a fixed size needs no call.
    while let Some((run, rest)) = bytes.split_first_chunk::<{ TOKEN_MAX - 1 }>() {
        output.push(run.len() as u8 - 1);
        output.extend_from_slice(run);
        bytes = rest;
    }
    if !bytes.is_empty() {
        output.push(bytes.len() as u8 - 1);
        output.extend_from_slice(bytes);
    }
}

/// Decompresses all of `input`. Returns `None` unless that yields exactly `length` bytes.
pub(super) fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity((length <= input.len() * RATIO_MAX).then_some(length)?);
    while !input.is_empty() && output.len() <= length {
        expand_token(&mut input, &mut output)?;
    }
    (output.len() == length).then_some(output)
}

/// Consumes a token, which is a run of literal bytes or a reference to earlier output. Returns `None` if the token is damaged.
#[inline]
pub(super) fn expand_token(input: &mut &[u8], output: &mut Vec<u8>) -> Option<()> {
    let next = |input: &mut &[u8]| input.split_off_first().map(|byte| usize::from(*byte));
    let control = next(input)?;
    if control < 32 {
        output.extend_from_slice(input.split_off(..=control)?);
    } else {
        let count = (control >> 5) + 2 + if control >> 5 == 7 { next(input)? } else { 0 };
        let start = output.len().checked_sub(((control & 31) << 8) + next(input)? + 1)?;
        // A copy that overlaps its own output repeats the bytes from `start` on.
        let end = output.len() + count;
        while output.len() < end {
            output.extend_from_within(start..output.len().min(start + end - output.len()));
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_reach_back_across_the_whole_window() {
        let window: Vec<u8> = (0..8192).map(|index| (index % 251) as u8).collect();
        let mut input: Vec<u8> = window.chunks(32).flat_map(|run| [&[31], run].concat()).collect();
        // Each of these back-references copies 256 bytes from the greatest possible distance.
        input.extend([0xff, 247, 0xff].repeat(2 * window.len() / 256));
        assert_eq!(decompress(&input, 3 * window.len()), Some(window.repeat(3)));
    }

    #[test]
    fn compressed_input_is_restored() {
        let mut random = machine::Seed::new(1).stream("input");
        let mut lzf = Lzf::new();
        let periods = [1, 2, 7, MATCH_MAX, DISTANCE_MAX, DISTANCE_MAX + 1, 1 << 16];
        for (period, letters) in periods.into_iter().flat_map(|period| [(period, 3), (period, 256)]) {
            let pattern: Vec<u8> = (0..period).map(|_| random.below(letters) as u8).collect();
            for length in (0..300).chain([2 * period + 5]) {
                let input: Vec<u8> = pattern.iter().copied().cycle().take(length).collect();
                let mut output = Vec::new();
                lzf.compress(&input, &mut output);
                assert!(output.len() <= length + length / 32 + 1);
                assert_eq!(decompress(&output, length), Some(input), "{period} {letters} {length}");
            }
        }
    }

    #[test]
    fn damaged_input_is_refused() {
        assert_eq!(decompress(b"\x01ab\x60\x01\0c", 8).as_deref(), Some(&b"abababac"[..]));
        for (input, length) in
            [(&b"\x01ab"[..], 1), (b"\x01ab", 3), (b"\x02ab", 3), (b"\0a\x20\x01", 4), (b"\0a", usize::MAX)]
        {
            assert_eq!(decompress(input, length), None, "{input:?}");
        }
    }
}
