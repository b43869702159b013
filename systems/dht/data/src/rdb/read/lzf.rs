//! Decompression of LZF, which the RDB format uses for strings.

/// Three bytes of input yield at most 264 bytes.
const RATIO_MAX: usize = 88;
/// The greatest length of a token, and the greatest distance at which a token can refer to earlier output.
pub(super) const TOKEN_MAX: usize = 33;
pub(super) const DISTANCE_MAX: usize = 8192;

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
    fn damaged_input_is_refused() {
        assert_eq!(decompress(b"\x01ab\x60\x01\0c", 8).as_deref(), Some(&b"abababac"[..]));
        for (input, length) in
            [(&b"\x01ab"[..], 1), (b"\x01ab", 3), (b"\x02ab", 3), (b"\0a\x20\x01", 4), (b"\0a", usize::MAX)]
        {
            assert_eq!(decompress(input, length), None, "{input:?}");
        }
    }
}
