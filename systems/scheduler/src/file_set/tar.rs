//! The body of an HTTP download, which is the contents of one file or a tar archive.
//!
//! The archive has the GNU format, which allows long names with any bytes, and files of 8 GiB and more.

use super::{EntryKind, FileEntry, Sink};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

const BLOCK: usize = 512;

/// The size of the header's fields for the name and the link target.
const NAME_BYTES: usize = 100;

/// The largest number that fits in 11 octal digits.
const OCTAL_MAX: u64 = (1 << 33) - 1;

/// A [`Sink`] that produces the response body for one path: the plain contents if the path is a regular file, and otherwise a tar archive.
#[derive(Debug)]
pub(crate) struct Download {
    path: PathBuf,
    /// The modification time of all entries, in Unix seconds.
    modified_s: u64,
    /// The number of zeros that follow the current file.
    padding: usize,
    /// Whether `path` is a regular file. This is known after the first entry.
    pub(crate) is_file: bool,
    /// The bytes that the caller has not taken yet.
    pub(crate) output: Vec<u8>,
}

impl Download {
    pub(crate) fn new(path: PathBuf, modified_s: u64) -> Self {
        Self { path, modified_s, padding: 0, is_file: false, output: Vec::new() }
    }

    /// Ends the body.
    pub(crate) fn finish(&mut self) {
        self.write_zeros(if self.is_file { 0 } else { 2 * BLOCK });
    }

    fn write_zeros(&mut self, count: usize) {
        self.output.resize(self.output.len() + count, 0);
    }

    fn write_header(&mut self, kind: u8, [name, target]: [&[u8]; 2], mode: u32, size: u64) {
        let mut header = [0; BLOCK];
        let mut set = |at: usize, bytes: &[u8]| header[at..at + bytes.len()].copy_from_slice(bytes);
        set(0, &name[..name.len().min(NAME_BYTES)]);
        // These are the mode, the user and the group.
        for (at, number) in [(100, mode), (108, 0), (116, 0)] {
            set(at, format!("{number:07o}").as_bytes());
        }
        for (at, number) in [(124, size), (136, self.modified_s)] {
            if number <= OCTAL_MAX {
                set(at, format!("{number:011o}").as_bytes());
            } else {
                set(at, &[0x80]);
                set(at + 4, &number.to_be_bytes());
            }
        }
        // The checksum is computed with spaces in its own field.
        set(148, &[b' '; 8]);
        set(156, &[kind]);
        set(157, &target[..target.len().min(NAME_BYTES)]);
        set(257, b"ustar  ");
        let checksum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
        self.output.extend_from_slice(&header);
        self.padding = (size.wrapping_neg() % BLOCK as u64) as usize;
    }
}

impl Sink for Download {
    fn begin(&mut self, entry: &FileEntry) -> io::Result<bool> {
        let (kind, size, target) = match &entry.kind {
            EntryKind::File { .. } if entry.path == self.path => {
                self.is_file = true;
                return Ok(true);
            }
            EntryKind::File { size, .. } => (b'0', *size, &[][..]),
            EntryKind::Directory => (b'5', 0, &[][..]),
            EntryKind::Link(target) => (b'2', 0, target.as_os_str().as_bytes()),
        };
        let name = entry.path.as_os_str().as_bytes();
        for (kind, text) in [(b'K', target), (b'L', name)] {
            if text.len() > NAME_BYTES {
                self.write_header(kind, [b"././@LongLink", b""], 0, text.len() as u64 + 1);
                self.write(&[text, b"\0"].concat(), true)?;
            }
        }
        self.write_header(kind, [name, target], entry.mode, size);
        Ok(true)
    }

    fn write(&mut self, bytes: &[u8], is_last: bool) -> io::Result<()> {
        self.output.extend_from_slice(bytes);
        self.write_zeros(if is_last { self.padding } else { 0 });
        Ok(())
    }
}
