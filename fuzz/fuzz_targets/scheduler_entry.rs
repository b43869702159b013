//! Fuzzes the scheduler's log entries and snapshots, as read from disk or received from another node. Any entry that
//! parses must round-trip, and a `JobStore` must be able to apply it without a panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use scheduler::{Entry, JobStore};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(entry) = Entry::from_bytes(bytes) {
        assert_eq!(Entry::from_bytes(&entry.to_bytes()), Ok(entry.clone()));
        let mut store = JobStore::default();
        store.apply(1, &entry);
        store.apply(2, &entry);
    }
    let _ = JobStore::from_snapshot(1, bytes);
});
