//! Translates file offsets, which perf reports, into virtual addresses, which addr2line expects. The two differ, because a segment's
//! virtual address need not equal its offset in the file. Given a raw offset, addr2line would name a nearby function that looks plausible
//! but is wrong.

use crate::process::output;
use std::path::Path;
use std::process::Command;

/// A loadable ELF segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Segment {
    offset: u64,
    address: u64,
    bytes: u64,
}

/// The loadable segments of a program.
#[derive(Debug)]
pub(super) struct Segments(Vec<Segment>);

impl Segments {
    pub(super) fn read(program: &Path) -> Result<Self, String> {
        let mut command = Command::new("readelf");
        let segments = Self::parse(&output(command.args(["--program-headers", "--wide"]).arg(program))?);
        if segments.0.is_empty() {
            return Err(format!("{} is not an ELF program", program.display()));
        }
        Ok(segments)
    }

    /// Parses lines of the form `LOAD OFFSET ADDRESS PHYSICAL BYTES ...`, in hexadecimal.
    fn parse(text: &str) -> Self {
        let number = |word: &str| u64::from_str_radix(word.trim_start_matches("0x"), 16).ok();
        let segment = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let ["LOAD", offset, address, _, bytes, ..] = words[..] else { return None };
            Some(Segment { offset: number(offset)?, address: number(address)?, bytes: number(bytes)? })
        };
        Self(text.lines().filter_map(segment).collect())
    }

    /// Returns the virtual address of a file offset, or the offset itself if no segment contains it.
    pub(super) fn address(&self, offset: u64) -> u64 {
        let contains =
            |segment: &&Segment| (segment.offset..segment.offset + segment.bytes).contains(&offset);
        self.0.iter().find(contains).map_or(offset, |segment| offset - segment.offset + segment.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_offsets_are_translated_to_addresses() {
        let segments = Segments::parse(
            "Program Headers:\n  Type Offset VirtAddr\n\
             LOAD           0x000000 0x0000000000000000 0x0000000000000000 0x082f6c 0x082f6c R   0x1000\n  \
             LOAD           0x082f70 0x0000000000083f70 0x0000000000083f70 0x242ac0 0x242ac0 R E 0x1000\n",
        );
        assert_eq!(segments.0.len(), 2);
        assert_eq!(segments.address(0x1_d7803), 0x1_d8803);
        assert_eq!(segments.address(0x100), 0x100);
        assert_eq!(segments.address(0xf0_0000), 0xf0_0000);
    }
}
