//! Reads selected entries of a *file set*, a tree of files that is stored in chunks. Index chunks list the entries, and data chunks hold
//! their contents. The caller supplies the chunks, and the reader checks each chunk against its digest.

use super::{Digest, EntryKind, FileEntry, Manifest, is_within};
use machine::Blob;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

const MALFORMED: &str = "the index of the files is malformed, or has a path that leaves their directory";

/// The receiver of the entries that a [`Reader`] finds. An error ends the reading.
#[allow(clippy::missing_errors_doc, reason = "each implementation has its own errors")]
pub trait Sink {
    /// Begins an entry. For a file, returns whether the sink wants the contents.
    fn begin(&mut self, entry: &FileEntry) -> io::Result<bool>;

    /// Receives the next part of a file's contents. An empty file has one empty part.
    fn write(&mut self, bytes: &[u8], is_last: bool) -> io::Result<()>;
}

/// The part of a file that the sink has not received yet.
#[derive(Debug)]
struct Remainder {
    path: PathBuf,
    size: u64,
    chunk: usize,
    offset: usize,
}

/// Passes the entries of a file set to a [`Sink`].
#[derive(Debug)]
pub struct Reader {
    manifest: Arc<Manifest>,
    selection: Vec<PathBuf>,
    /// The unread part of the current index chunk.
    index: Blob,
    next_index: usize,
    /// The current data chunk and its number.
    data: Option<(usize, Blob)>,
    /// The chunk and offset at which the last file ended. The next file must not begin before this position. Otherwise
    /// many files could share the same bytes, and one chunk could yield unbounded output.
    position: (usize, usize),
    file: Option<Remainder>,
    entries: u64,
}

impl Reader {
    /// Reads the entries at or below the paths in `selection`. The empty path selects all entries.
    #[must_use]
    pub fn new(manifest: Arc<Manifest>, selection: Vec<PathBuf>) -> Self {
        let index = Vec::new().into();
        Self {
            manifest,
            selection,
            index,
            next_index: 0,
            data: None,
            position: (0, 0),
            file: None,
            entries: 0,
        }
    }

    /// Returns the chunk that [`feed`](Self::feed) needs next, or `None` at the end.
    #[must_use]
    pub fn wanted(&self) -> Option<Digest> {
        match &self.file {
            Some(file) => self.manifest.data.get(file.chunk).copied(),
            None => self.manifest.index.get(self.next_index).copied(),
        }
    }

    /// Returns the number of selected entries so far.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the size of the chunks that the reader holds.
    pub(crate) fn memory(&self) -> usize {
        self.index.len() + self.data.as_ref().map_or(0, |(_, chunk)| chunk.len())
    }

    /// Takes the chunk that `wanted` returned, and passes entries and their contents to `sink` until another chunk is needed.
    ///
    /// # Errors
    /// Fails if the chunk is damaged, the index is malformed, or the sink fails. The reader must then be dropped.
    pub fn feed(&mut self, chunk: Blob, sink: &mut impl Sink) -> Result<(), String> {
        if self.wanted() != Some(Digest::of(&chunk)) {
            return Err("a chunk of the files does not match its SHA-256".into());
        }
        if let Some(file) = &self.file {
            self.data = Some((file.chunk, chunk));
        } else {
            self.index = chunk;
            self.next_index += 1;
        }
        self.continue_file(sink)?;
        while self.file.is_none() && !self.index.is_empty() {
            self.begin_entry(sink)?;
            self.continue_file(sink)?;
        }
        if self.file.is_some() && self.wanted().is_none() { Err(MALFORMED.into()) } else { Ok(()) }
    }

    fn begin_entry(&mut self, sink: &mut impl Sink) -> Result<(), String> {
        let mut rest = &*self.index;
        let entry = FileEntry::decode(&mut rest).ok_or(MALFORMED)?;
        self.index = self.index.slice(self.index.len() - rest.len()..self.index.len());
        if !is_within(&entry.path, &self.selection) {
            return Ok(());
        }
        self.entries += 1;
        let is_wanted = sink.begin(&entry).map_err(|error| format!("{:?}: {error}", entry.path))?;
        if is_wanted && let EntryKind::File { size, chunk, offset } = entry.kind {
            let (chunk, offset) = (chunk as usize, offset as usize);
            if (chunk, offset) < self.position {
                return Err(MALFORMED.into());
            }
            self.file = Some(Remainder { path: entry.path, size, chunk, offset });
        }
        Ok(())
    }

    /// Writes the part of the current file that is in the current data chunk.
    fn continue_file(&mut self, sink: &mut impl Sink) -> Result<(), String> {
        let Some(file) = &mut self.file else { return Ok(()) };
        let available = match &self.data {
            _ if file.size == 0 => &[],
            Some((number, data)) if *number == file.chunk => data.get(file.offset..).ok_or(MALFORMED)?,
            _ => return Ok(()),
        };
        let part = &available[..file.size.min(available.len() as u64) as usize];
        file.size -= part.len() as u64;
        sink.write(part, file.size == 0).map_err(|error| format!("{:?}: {error}", file.path))?;
        self.position = (file.chunk, file.offset + part.len());
        file.chunk += 1;
        file.offset = 0;
        self.file.take_if(|file| file.size == 0);
        // A file that continues has used up the chunk.
        self.data.take_if(|_| self.file.is_some());
        Ok(())
    }
}
