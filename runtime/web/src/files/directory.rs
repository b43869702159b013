//! Finds the file that answers a request. Nothing is cached, so a changed file or symbolic link takes effect with the next request.

use super::media_types;
use super::opening::{CheckedRoot, Entry, Root, Stamp};
use crate::encoding::{Encoding, Encodings};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A directory whose files are served.
#[derive(Debug)]
#[non_exhaustive]
pub struct Directory {
    root: PathBuf,
    /// The names of the files that stand for their directory, in order of preference. The default is `index.html`.
    pub index: Vec<Box<str>>,
    /// The normalized path of the file that answers if the requested file does not exist.
    pub fallback: Option<Box<[u8]>>,
    /// Whether paths are served in which a name begins with a dot.
    pub shows_hidden: bool,
    /// Whether the last blocking lookup found a file system that answers from its cache without waiting.
    supports_cached_lookups: AtomicBool,
    /// Whether it found no symbolic link and no mount point on the way to the directory.
    supports_direct_lookups: AtomicBool,
    checked_root: CheckedRoot,
}

/// The result of a lookup.
#[derive(Debug)]
pub enum Found {
    /// The file, an index file or the fallback.
    File(OpenFile),
    /// The path is a directory with an index file, but lacks the final slash.
    LacksSlash,
    /// The path is a directory without an index file.
    NoIndex,
    /// The path does not exist, is hidden, or leads outside the directory.
    Missing,
}

/// A regular file.
#[derive(Debug)]
pub struct OpenFile {
    /// The normalized path of the file, or of the original if this is a precompressed copy.
    pub path: Vec<u8>,
    /// The directory's path without symbolic links. Only a blocking lookup knows it.
    pub real_root: Option<PathBuf>,
    /// The path without links, if `path` has any within the directory.
    pub link_target: Option<Vec<u8>>,
    /// The path of the precompressed copy without links, if this is one.
    pub copy: Option<Vec<u8>>,
    /// Whether the file answers because the requested file does not exist.
    pub is_fallback: bool,
    pub(super) file: File,
    pub(super) stamp: Stamp,
    pub(super) is_local: bool,
    pub(super) media: &'static str,
    pub(super) encoding: Option<Encoding>,
}

/// Returns whether a normalized path has a name that begins with a dot, other than a leading `/.well-known` (RFC 8615).
#[must_use]
pub fn is_hidden(path: &[u8]) -> bool {
    let rest = path.strip_prefix(b"/.well-known").filter(|rest| matches!(rest, [] | [b'/', ..]));
    rest.unwrap_or(path).windows(2).any(|pair| pair == b"/.")
}

impl Directory {
    /// Creates a directory with the default settings.
    #[must_use]
    pub fn new(root: PathBuf) -> Self {
        let index = vec!["index.html".into()];
        Self {
            root,
            index,
            fallback: None,
            shows_hidden: false,
            supports_cached_lookups: false.into(),
            supports_direct_lookups: false.into(),
            checked_root: CheckedRoot::default(),
        }
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Like [`find`](Self::find), but never waits for a disk. Returns `None` if only `find` can decide.
    #[must_use]
    pub fn find_cached(&self, path: &[u8], encodings: Encodings) -> Option<Found> {
        if !self.supports_cached_lookups.load(Relaxed) {
            return None;
        }
        // A direct lookup cannot tell a missing file from a missing directory, so only a file is a final result.
        if self.supports_direct_lookups.load(Relaxed)
            && let Ok(found @ Found::File(_)) = self.find_in(&Root::Direct(&self.root), path, encodings)
        {
            return Some(found);
        }
        self.find_in(&Root::open_cached(&self.root, &self.checked_root)?, path, encodings).ok()
    }

    /// Looks up a [normalized](wire::http::path::normalize) path. This call may block.
    ///
    /// # Errors
    /// Fails if the directory itself is missing, or if the file cannot be opened.
    pub fn find(&self, path: &[u8], encodings: Encodings) -> io::Result<Found> {
        self.find_with_refusal(path, encodings).map(|(found, _)| found)
    }

    /// Like [`find`](Self::find), but also returns the reason if a symbolic link has counted as a missing file.
    ///
    /// # Errors
    /// Fails like `find`.
    pub fn find_with_refusal(
        &self,
        path: &[u8],
        encodings: Encodings,
    ) -> io::Result<(Found, Option<String>)> {
        let root = Root::open_blocking(&self.root, &self.checked_root)?;
        self.supports_cached_lookups.store(root.supports_cached_lookups(), Relaxed);
        self.supports_direct_lookups.store(Root::supports_direct_lookups(&self.root), Relaxed);
        Ok((self.find_in(&root, path, encodings)?, root.into_refusal()))
    }

    fn find_in(&self, root: &Root<'_>, path: &[u8], encodings: Encodings) -> io::Result<Found> {
        if is_hidden(path) && !self.shows_hidden {
            return Ok(Found::Missing);
        }
        let found = match (self.resolve(root, path)?, &self.fallback) {
            // Between two direct lookups, a deploy may replace the directory by one that has the file.
            (Found::NoIndex | Found::Missing, Some(fallback)) if !matches!(root, Root::Direct(_)) => {
                match self.resolve(root, fallback)? {
                    Found::File(file) => Found::File(OpenFile { is_fallback: true, ..file }),
                    other => other,
                }
            }
            (found, _) => found,
        };
        match found {
            Found::File(file) => precompressed(root, file, encodings).map(Found::File),
            other => Ok(other),
        }
    }

    fn resolve(&self, root: &Root<'_>, path: &[u8]) -> io::Result<Found> {
        let open = |path: Vec<u8>| {
            Ok(match root.entry(&path)? {
                Entry::File { file, stamp, is_local, link_target } => {
                    let (media, real_root) =
                        (media_types::of_name(&path), root.real_path().map(Path::to_owned));
                    Found::File(OpenFile {
                        path,
                        real_root,
                        link_target,
                        copy: None,
                        is_fallback: false,
                        file,
                        stamp,
                        is_local,
                        media,
                        encoding: None,
                    })
                }
                Entry::Directory => Found::NoIndex,
                Entry::Missing => Found::Missing,
            }) as io::Result<Found>
        };
        let has_slash = path.ends_with(b"/");
        match open(path.to_vec())? {
            Found::NoIndex => {}
            Found::File(_) if has_slash => return Ok(Found::Missing),
            other => return Ok(other),
        }
        let slash: &[u8] = if has_slash { b"" } else { b"/" };
        for name in &self.index {
            if let found @ Found::File(_) = open([path, slash, name.as_bytes()].concat())? {
                return Ok(if has_slash { found } else { Found::LacksSlash });
            }
        }
        Ok(Found::NoIndex)
    }
}

/// Returns the best compressed copy of a file, such as `app.js.br`, or else the file itself. A copy that is older than the file is stale.
fn precompressed(root: &Root<'_>, original: OpenFile, encodings: Encodings) -> io::Result<OpenFile> {
    for encoding in encodings.iter().filter(|_| media_types::is_compressible(original.media.as_bytes())) {
        let path = [&original.path, encoding.extension().as_bytes()].concat();
        match root.entry(&path) {
            Ok(Entry::File { file, stamp, is_local, link_target })
                if stamp.seconds >= original.stamp.seconds =>
            {
                let copy = link_target.or(Some(path));
                return Ok(OpenFile { copy, file, stamp, is_local, encoding: Some(encoding), ..original });
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(original)
}
