//! The names of a log's files.

use std::path::Path;
use std::{fs, io};

/// Returns the sorted names of a core's segment files, including the spare files that are kept for future segments.
pub(super) fn segment_names(directory: &Path, core: u16) -> io::Result<Vec<String>> {
    let prefix = format!("core-{core}-");
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        if let Ok(name) = entry?.file_name().into_string()
            && name.starts_with(&prefix)
            && serial_of(&name).is_some()
        {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

pub(super) fn segment_name(core: u16, serial: u32) -> String {
    format!("core-{core}-{serial:08x}.log")
}

pub(super) fn serial_of(name: &str) -> Option<u32> {
    let digits = name.rsplit_once('-')?.1.strip_suffix(".log")?;
    u32::from_str_radix(digits, 16).ok()
}

pub(super) fn snapshot_name(core: u16, is_new: bool) -> String {
    format!("core-{core}.snapshot{}", if is_new { ".new" } else { "" })
}

pub(super) fn watermark_name(core: u16) -> String {
    format!("core-{core}.watermark")
}
