//! Opens the input files of an import. The import reads them more than once.
//!
//! Each file is opened once and its length is recorded at that time, so all passes see the same bytes even if a running Redis
//! appends to the file or replaces it. A pipe is first copied to a temporary file.

use super::manifest;
use reactor::ExitError;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

/// A manifest with more than this many bytes is refused.
const MANIFEST_MAX: u64 = 1024 * 1024;

/// The size of the buffer for copying from a pipe, in bytes.
const SPOOL_BUFFER: usize = 64 * 1024;

pub(super) struct InputFile {
    /// The name to use in messages.
    pub(super) name: String,
    pub(super) file: File,
    pub(super) length: u64,
    /// Whether the file is truncated, and `length` was reduced to its complete part.
    pub(super) is_cut: bool,
}

/// Opens the file, directory or manifest that the user named, or standard input for `-`. Returns the files in the order
/// in which they must be read.
pub(super) fn open(argument: &str) -> Result<Vec<InputFile>, ExitError> {
    let path = Path::new(argument);
    let file = if argument == "-" {
        let name = "standard input".to_owned();
        let (file, length) =
            spool(io::stdin().lock()).map_err(|error| unreadable(Path::new(&name), &error))?;
        InputFile { name, file, length, is_cut: false }
    } else if let Some(parts) = find_parts(path)? {
        return parts.iter().map(|part| open_file(part)).collect();
    } else {
        open_file(path)?
    };
    if file.length == 0 {
        let name = file.name;
        return Err(ExitError::unreadable(format!(
            "{name} is empty, so the export that wrote it may have failed"
        )));
    }
    Ok(vec![file])
}

/// Returns the parts of a multi-part append-only file, if `path` is its directory, its manifest or one of the parts. Returns `None` for
/// any other file.
fn find_parts(path: &Path) -> Result<Option<Vec<PathBuf>>, ExitError> {
    if path.is_dir() {
        return match &*manifests_in(path).map_err(|error| unreadable(path, &error))? {
            [manifest] => read_manifest(manifest).map(Some),
            [] => Err(ExitError::unreadable(format!(
                "{} has no manifest; name the appendonlydir of Redis, or a file such as dump.rdb",
                path.display()
            ))),
            _ => Err(ExitError::unreadable(format!("{} has several manifests; name one", path.display()))),
        };
    }
    if is_manifest(path) {
        return read_manifest(path).map(Some);
    }
    // If a manifest in the same directory lists this file, read all parts. Importing only one part would give outdated values, or
    // counters that start from 0.
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    for manifest in manifests_in(directory).unwrap_or_default() {
        if let Ok(parts) = read_manifest(&manifest)
            && parts.iter().any(|part| part.file_name() == path.file_name())
        {
            eprintln!("{} is only a part, so all files of {} are read", path.display(), manifest.display());
            return Ok(Some(parts));
        }
    }
    if path.is_file() && path.to_string_lossy().ends_with(".incr.aof") {
        eprintln!("{} has no manifest beside it, so it is read without its base file", path.display());
    }
    Ok(None)
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

fn manifests_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut manifests = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Redis writes a new manifest under a temporary name, which a crash can leave behind.
        let is_temporary = entry.file_name().as_encoded_bytes().starts_with(b"temp-");
        if is_manifest(&entry.path()) && !is_temporary && entry.path().is_file() {
            manifests.push(entry.path());
        }
    }
    Ok(manifests)
}

/// Returns the paths of the files that a manifest lists.
pub(super) fn read_manifest(path: &Path) -> Result<Vec<PathBuf>, ExitError> {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MANIFEST_MAX + 1).read_to_end(&mut text));
    let is_too_long = read.map_err(|error| unreadable(path, &error))? as u64 > MANIFEST_MAX;
    let names = if is_too_long { Err("it is too long".to_owned()) } else { manifest::parse(&text) };
    let names = names.map_err(|reason| {
        ExitError::unreadable(format!("{} is not a valid manifest: {reason}", path.display()))
    })?;
    Ok(names.iter().map(|name| path.with_file_name(name)).collect())
}

pub(super) fn open_file(path: &Path) -> Result<InputFile, ExitError> {
    let content = File::open(path).and_then(|file| {
        let metadata = file.metadata()?;
        if metadata.is_file() { Ok((file, metadata.len())) } else { spool(file) }
    });
    let (file, length) = content.map_err(|error| unreadable(path, &error))?;
    Ok(InputFile { name: path.display().to_string(), file, length, is_cut: false })
}

fn spool(mut pipe: impl Read) -> io::Result<(File, u64)> {
    let mut file = tempfile::tempfile().map_err(temporary_file_error)?;
    let mut buffer = vec![0; SPOOL_BUFFER];
    let mut length = 0;
    loop {
        let count = pipe.read(&mut buffer)?;
        if count == 0 {
            return Ok((file, length));
        }
        file.write_all(&buffer[..count]).map_err(temporary_file_error)?;
        length += count as u64;
    }
}

fn unreadable(path: &Path, error: &io::Error) -> ExitError {
    ExitError::unreadable(format!("cannot read {}: {error}", path.display()))
}

/// Extends an error message with the directory for temporary files and a hint on how to choose another directory.
fn temporary_file_error(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "cannot write a temporary file in {} (set TMPDIR to use another directory): {error}",
        directory.display()
    ))
}
