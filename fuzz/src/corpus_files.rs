//! Reads the fuzz corpus of the crate whose tests include this file.

use std::path::Path;

/// Returns the names and contents of the files in a corpus directory.
pub(crate) fn files(folder: &str) -> Vec<(String, Vec<u8>)> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(folder);
    let mut files: Vec<(String, Vec<u8>)> = std::fs::read_dir(&path)
        .expect("cannot read the corpus directory")
        .map(|entry| entry.expect("cannot read a corpus entry").path())
        .map(|path| (path.display().to_string(), std::fs::read(&path).expect("cannot read a corpus file")))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "the corpus of {folder} is empty");
    files
}

/// Passes each file of a corpus directory to `check`, which is the function that the fuzz target calls.
pub(crate) fn replay<T>(folder: &str, check: fn(&[u8]) -> T) {
    for (name, bytes) in files(folder) {
        assert!(std::panic::catch_unwind(|| check(&bytes)).is_ok(), "the check of {name} failed");
    }
}
