//! The names of a log's files, and the errors that name them.

use crate::lifecycle::fatal::ExitError;
use std::fmt::Display;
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

/// The end of every message that reports lost or corrupt data.
const DAMAGE_ADVICE: &str = ": restore a backup, or move the data directory away to start empty";

/// If `error` reports lost or corrupt data, returns its message without the advice.
#[must_use]
pub fn damage_of(error: &ExitError) -> Option<&str> {
    error.sentence.strip_suffix(DAMAGE_ADVICE)
}

pub(super) fn damaged(path: &Path, problem: impl Display) -> ExitError {
    unusable(path, format!("{problem}{DAMAGE_ADVICE}"))
}

/// Reports a failed read. A bad sector is damage, whereas a missing permission, for example, is not.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> ExitError {
    if error.raw_os_error() == Some(libc::EIO) { damaged(path, error) } else { unusable(path, error) }
}

pub(super) fn unusable(path: &Path, problem: impl Display) -> ExitError {
    ExitError::unreadable(format!("cannot use {}: {problem}", path.display()))
}
