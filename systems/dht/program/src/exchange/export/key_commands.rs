//! Builds the commands that recreate a collection, as its pages are read.

use wire::resp::write_request;

/// A collection is read in parts, which are called pages. A page has about `PAGE_BYTES` bytes and at most `PAGE_MAX` elements. The same
/// limits apply to each command that is written.
const PAGE_BYTES: usize = 256 * 1024;
const PAGE_MAX: usize = 2048;
/// The number of elements in a collection's first page.
const FIRST_PAGE: usize = 128;

#[derive(Default)]
pub(super) struct KeyCommands {
    pub(super) bytes: Vec<u8>,
    /// The number of elements that the commands add.
    pub(super) count: usize,
}

impl KeyCommands {
    /// Creates a sequence of commands that starts with a `DEL` of `key`.
    pub(super) fn new(key: &[u8]) -> Self {
        let mut bytes = Vec::new();
        write_request(&mut bytes, &[b"DEL", key]);
        Self { bytes, count: 0 }
    }

    /// Returns the number of elements to request for the next page, based on the average size of the elements read so far.
    pub(super) fn page_size(&self) -> usize {
        let element_bytes = self.bytes.len().checked_div(self.count);
        element_bytes.map_or(FIRST_PAGE, |bytes| (PAGE_BYTES / bytes).min(PAGE_MAX))
    }

    /// Appends commands that add the elements in `words` to `key`. The elements are split over several commands if they exceed
    /// the size of a page.
    pub(super) fn add(&mut self, command: &[u8], key: &[u8], words: &[Vec<u8>], words_per_element: usize) {
        let (mut start, mut bytes) = (0, 0);
        for end in (words_per_element..=words.len()).step_by(words_per_element) {
            self.count += 1;
            bytes += words[end - words_per_element..end].iter().map(Vec::len).sum::<usize>();
            if end == words.len() || end - start == PAGE_MAX * words_per_element || bytes >= PAGE_BYTES {
                write_with(&mut self.bytes, &[command, key], &words[start..end]);
                (start, bytes) = (end, 0);
            }
        }
    }
}

/// Appends a request of `words` followed by `more`.
pub(super) fn write_with(into: &mut Vec<u8>, words: &[&[u8]], more: &[Vec<u8>]) {
    let all: Vec<&[u8]> = words.iter().copied().chain(more.iter().map(Vec::as_slice)).collect();
    write_request(into, &all);
}
