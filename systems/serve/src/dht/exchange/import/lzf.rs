//! Decompression of LZF, which RDB files use for strings. It streams, so a long string takes no more memory than a
//! short one.

use super::cursor::invalid;
use std::io::{self, ErrorKind, Read, Write};

/// The greatest distance of a back reference, in bytes.
const WINDOW: usize = 8 * 1024;

/// Output is written when this many bytes are buffered.
const BUFFER_MAX: usize = 8 * WINDOW;

/// Decompresses all of `input`, which must yield exactly `length` bytes.
pub(super) fn decompress(mut input: impl Read, length: u64, output: &mut dyn Write) -> io::Result<()> {
    let mut buffer = Vec::new();
    let mut written = 0;
    let mut control = [0];
    while input.read(&mut control)? == 1 {
        match expand(control[0].into(), &mut input, &mut buffer) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return damaged(),
            result => result?,
        }
        if written + buffer.len() as u64 > length {
            return damaged();
        }
        if buffer.len() >= BUFFER_MAX {
            let count = buffer.len() - WINDOW;
            output.write_all(&buffer[..count])?;
            buffer.drain(..count);
            written += count as u64;
        }
    }
    if written + buffer.len() as u64 == length { output.write_all(&buffer) } else { damaged() }
}

/// Appends one run of literal bytes, or one copy of earlier output.
fn expand(control: usize, input: &mut impl Read, buffer: &mut Vec<u8>) -> io::Result<()> {
    let end = buffer.len();
    if control < 32 {
        buffer.resize(end + control + 1, 0);
        return input.read_exact(&mut buffer[end..]);
    }
    let mut next = || {
        let mut byte = [0];
        input.read_exact(&mut byte).map(|()| usize::from(byte[0]))
    };
    let count = (control >> 5) + 2 + if control >> 5 == 7 { next()? } else { 0 };
    let distance = ((control & 31) << 8) + next()? + 1;
    let Some(start) = end.checked_sub(distance) else { return damaged() };
    // The copy may overlap its own output.
    (start..start + count).for_each(|index| buffer.push(buffer[index]));
    Ok(())
}

fn damaged() -> io::Result<()> {
    invalid("a compressed string is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(input: &[u8], length: usize) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        decompress(input, length as u64, &mut output).ok().map(|()| output)
    }

    #[test]
    fn references_reach_back_across_written_output() {
        let window: Vec<u8> = (0..WINDOW).map(|index| (index % 251) as u8).collect();
        let mut input: Vec<u8> = window.chunks(32).flat_map(|run| [&[31], run].concat()).collect();
        // Each copies 256 bytes from the greatest distance.
        input.extend([0xff, 247, 0xff].repeat(20 * WINDOW / 256));
        assert_eq!(run(&input, 21 * WINDOW), Some(window.repeat(21)));
    }

    #[test]
    fn damaged_input_is_refused() {
        assert_eq!(run(b"\x01ab\x60\x01\0c", 8).as_deref(), Some(&b"abababac"[..]));
        for (input, length) in [(&b"\x01ab"[..], 1), (b"\x01ab", 3), (b"\x02ab", 3), (b"\0a\x20\x01", 4)] {
            assert_eq!(run(input, length), None, "{input:?}");
        }
    }
}
