//! The application code of direct reads and durable appends, which is the same on all runtimes. Its files are in the working directory.

use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use tokio::sync::{mpsc, oneshot};

pub const PAGES_PATH: &str = "runtime-bench-pages";
pub const LOG_PATH: &str = "runtime-bench-log";
pub const PAGE_BYTES: usize = 4096;
const PAGE_COUNT_BITS: u32 = 13;
const RECORD_BYTES: usize = 128;

/// Writes 32 MiB of pages, each of which repeats its offset.
pub fn create_pages() -> io::Result<()> {
    let offsets = (0..(PAGE_BYTES as u64) << PAGE_COUNT_BITS).step_by(PAGE_BYTES);
    let pages: Vec<_> = offsets.map(|offset| offset.to_le_bytes().repeat(PAGE_BYTES / 8)).collect();
    let mut file = File::create(PAGES_PATH)?;
    file.write_all(&pages.concat())?;
    file.sync_all()
}

/// Scatters consecutive numbers over the pages by Fibonacci hashing.
pub fn random_offset(number: u64) -> u64 {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - PAGE_COUNT_BITS)) * PAGE_BYTES as u64
}

/// Checks the length and both ends of a page. Comparing all of it would hide a part of the difference between the runtimes.
pub fn check_page(page: &[u8], offset: u64) {
    let word = offset.to_le_bytes();
    assert!(page.len() == PAGE_BYTES && page.starts_with(&word) && page.ends_with(&word), "wrong page");
}

/// Returns a buffer that contains an aligned page wherever it is allocated.
pub fn page_buffer() -> Vec<u8> {
    vec![0; 2 * PAGE_BYTES]
}

/// Returns the aligned page within a [`page_buffer`].
pub fn page_range(buffer: &[u8]) -> Range<usize> {
    let start = buffer.as_ptr().align_offset(PAGE_BYTES);
    start..start + PAGE_BYTES
}

/// Returns a function that durably appends a numbered record, and the writer's task. The writer commits all waiting records together.
pub fn log(
    commit: impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static,
) -> (impl AsyncFn(u64) + Clone + 'static, impl Future<Output = ()> + 'static) {
    let (records, mut waiting) = mpsc::unbounded_channel();
    let append = async move |number| {
        let (committed, durable) = oneshot::channel();
        records.send((record(number), committed)).expect("the writer runs");
        durable.await.expect("a record is committed");
    };
    (append, async move {
        let mut group = Vec::new();
        let mut offset = 0;
        while waiting.recv_many(&mut group, usize::MAX).await > 0 {
            let mut bytes = Vec::with_capacity(group.len() * RECORD_BYTES);
            group.iter().for_each(|(record, _)| bytes.extend_from_slice(record));
            commit(bytes, offset).await.expect("a commit failed");
            offset += (group.len() * RECORD_BYTES) as u64;
            group.drain(..).for_each(|(_, committed)| committed.send(()).expect("a task waits"));
        }
    })
}

/// Checks that the log has each of `count` records once.
pub fn check_log(log: &[u8], count: u64) {
    let mut records: Vec<_> = log.chunks(RECORD_BYTES).collect();
    records.sort_unstable();
    assert!(records.into_iter().eq((0..count).map(record)), "wrong log");
}

/// Records sort in the order of their numbers.
pub fn record(number: u64) -> [u8; RECORD_BYTES] {
    std::array::from_fn(|index| number.to_be_bytes()[index % 8])
}
