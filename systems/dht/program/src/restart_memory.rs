//! Keeps a few bytes across a restart in place, without writing them to disk.
//!
//! The bytes are in an anonymous file in memory. Its descriptor is opened before the cores start, so it stays open when the program
//! executes itself again. The new program finds the descriptor by the name of the file.

use cli::process::logs::{self, Level};
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs;
use std::os::fd::IntoRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const NAME: &str = "dht-restart-memory";
const DESCRIPTORS: &str = "/proc/self/fd";

static PATH: OnceLock<PathBuf> = OnceLock::new();

/// Finds or creates the file, and returns its contents. This function must be called before the cores start.
pub(super) fn open() -> Vec<u8> {
    let is_inherited = |path: &PathBuf| {
        fs::read_link(path).is_ok_and(|file| file.to_string_lossy().starts_with(&format!("/memfd:{NAME} ")))
    };
    let create = || {
        let descriptor = memfd_create(NAME, MemfdFlags::empty())?.into_raw_fd();
        Ok::<_, rustix::io::Errno>(Path::new(DESCRIPTORS).join(descriptor.to_string()))
    };
    let mut paths = fs::read_dir(DESCRIPTORS).into_iter().flatten().flatten().map(|entry| entry.path());
    match paths.find(is_inherited).map_or_else(create, Ok) {
        Ok(path) => _ = PATH.set(path),
        Err(error) => warn(&error),
    }
    PATH.get().and_then(|path| fs::read(path).ok()).unwrap_or_default()
}

pub(super) fn write(bytes: &[u8]) {
    if let Some(Err(error)) = PATH.get().map(|path| fs::write(path, bytes)) {
        warn(&error);
    }
}

fn warn(error: &dyn std::error::Error) {
    logs::say(
        Level::Warn,
        &format!("a restart in place will undo CONFIG SET masterauth and similar settings: {error}"),
    );
}
