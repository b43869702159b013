//! A range of bytes in an open file. The import keeps these instead of values, so values take no memory.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::rc::Rc;

/// Reading or writing consumes the extent from its front, as with a byte slice.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    file: Rc<File>,
    offset: u64,
    length: u64,
}

impl Extent {
    pub(super) fn new(file: Rc<File>, offset: u64, length: u64) -> Self {
        Self { file, offset, length }
    }

    pub(super) fn len(&self) -> u64 {
        self.length
    }

    /// Returns a part of the extent. Panics if the part does not lie within it.
    pub(super) fn slice(&self, offset: u64, length: u64) -> Self {
        assert!(offset + length <= self.length, "a slice lies within its extent");
        Self::new(Rc::clone(&self.file), self.offset + offset, length)
    }

    fn advance(&mut self, count: usize) -> usize {
        self.offset += count as u64;
        self.length -= count as u64;
        count
    }

    #[cfg(test)]
    pub(super) fn of(bytes: &[u8]) -> Self {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(bytes).expect("the file is writable");
        Self::new(Rc::new(file), 0, bytes.len() as u64)
    }
}

impl Read for Extent {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.length.min(buffer.len() as u64) as usize;
        if wanted == 0 {
            return Ok(0);
        }
        match self.file.read_at(&mut buffer[..wanted], self.offset)? {
            0 => Err(io::Error::other("the input became shorter during the import")),
            count => Ok(self.advance(count)),
        }
    }
}

impl Write for Extent {
    /// Only temporary files are written.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let wanted = self.length.min(bytes.len() as u64) as usize;
        let count = self.file.write_at(&bytes[..wanted], self.offset).map_err(temporary_file_error)?;
        Ok(self.advance(count))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Adds the location of temporary files to an error, and how to change it.
pub(super) fn temporary_file_error(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "cannot write a temporary file in {} (set TMPDIR to use another directory): {error}",
        directory.display()
    ))
}
