//! Finds the file that answers a request. A changed file or symbolic link takes effect with the next request.

use super::charset::Charset;
use super::fallback::Fallback;
use super::links::Walk;
use super::opening::{CheckedRoot, Entry, Root, Stamp};
use super::shortcuts::Shortcuts;
use super::{local, media_types};
use crate::encoding::{Encoding, Encodings};
use machine::shortage::is_shortage;
use std::borrow::Cow;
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
    /// The files that answer if the requested file does not exist, in order of preference.
    pub fallbacks: Vec<Fallback>,
    /// The absolute paths of other directories into which links may lead.
    pub link_targets: Vec<PathBuf>,
    /// The start of the directory's path that selects a release, such as `/srv/shop/current`, if other releases are searched too.
    pub release: Option<PathBuf>,
    /// Whether paths are served in which a name begins with a dot.
    pub shows_hidden: bool,
    /// Whether the last blocking lookup found a file system that answers from its cache without waiting.
    supports_cached_lookups: AtomicBool,
    /// Whether it found no symbolic link and no mount point on the way to the directory.
    supports_direct_lookups: AtomicBool,
    checked_root: CheckedRoot,
    shortcuts: Shortcuts,
}

/// The result of a lookup.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most lookups find a file, and a box would cost an allocation")]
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
    /// The path without links, if `path` has any within the directory. If they lead outside, this is the file's last path within it.
    pub link_target: Option<Vec<u8>>,
    /// The absolute path of a file in one of the [`link_targets`](Directory::link_targets).
    pub outside: Option<Vec<u8>>,
    /// The path of the precompressed copy without links, if this is one.
    pub copy: Option<Vec<u8>>,
    /// Whether the file answers because the requested file does not exist.
    pub is_fallback: bool,
    pub(super) file: File,
    pub(super) stamp: Stamp,
    pub(super) is_local: bool,
    /// The value of `Content-Type`.
    pub media: Cow<'static, str>,
    pub(super) encoding: Option<Encoding>,
    /// The charset of the original, if the core does not know it yet.
    pub(super) new_charset: Option<Charset>,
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
            fallbacks: Vec::new(),
            link_targets: Vec::new(),
            release: None,
            shows_hidden: false,
            supports_cached_lookups: false.into(),
            supports_direct_lookups: false.into(),
            checked_root: CheckedRoot::default(),
            shortcuts: Shortcuts::default(),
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
        if let Some(shortcut) = self.shortcuts.find(path) {
            let root = Root::Linked { shortcut, open_other: &|other| self.cached_entry(other) };
            return self.find_in(&root, path, encodings, &[]).ok();
        }
        // A direct lookup cannot tell a missing file from a missing directory, so only a file is a final result.
        if self.supports_direct_lookups.load(Relaxed)
            && let Ok(found @ Found::File(_)) = self.find_in(&Root::Direct(&self.root), path, encodings, &[])
        {
            return Some(found);
        }
        self.find_in(&Root::open_cached(&self.root, &self.checked_root)?, path, encodings, &[]).ok()
    }

    /// Returns why every lookup in this directory needs a thread, if that is so. This call may block.
    #[must_use]
    pub fn slow_lookup_cause(&self) -> Option<&'static str> {
        local::slow_lookup_cause(Walk::to_directory(&self.root).ok()?.directory)
    }

    /// Opens the precompressed copy of a link to a file. The copy may be a link too.
    fn cached_entry(&self, path: &[u8]) -> io::Result<Entry> {
        match self.shortcuts.find(path) {
            Some(shortcut) => {
                Root::Linked { shortcut, open_other: &|_| Err(io::ErrorKind::WouldBlock.into()) }.entry(path)
            }
            None if self.supports_direct_lookups.load(Relaxed) => Root::Direct(&self.root).entry(path),
            None => Root::open_cached(&self.root, &self.checked_root)
                .ok_or(io::ErrorKind::WouldBlock)?
                .entry(path),
        }
    }

    /// Looks up a [normalized](wire::http::path::normalize) path. This call may block.
    ///
    /// # Errors
    /// Fails if the directory itself is missing, or if the file cannot be opened.
    pub fn find(&self, path: &[u8], encodings: Encodings) -> io::Result<Found> {
        self.find_with_refusal(path, encodings, &[]).map(|(found, _)| found)
    }

    /// Like [`find`](Self::find), but also returns the reason if a symbolic link has counted as a missing file. Before the
    /// fallbacks, it tries each of `releases` in place of [`release`](Self::release).
    ///
    /// # Errors
    /// Fails like `find`.
    pub fn find_with_refusal(
        &self,
        path: &[u8],
        encodings: Encodings,
        releases: &[PathBuf],
    ) -> io::Result<(Found, Option<String>)> {
        let walk = match Walk::to_directory(&self.root) {
            Ok(walk) => walk,
            Err(error) if is_shortage(&error) => return Err(error),
            Err(error) => {
                return Ok((
                    Found::File(self.find_in_releases(path, encodings, releases)?.ok_or(error)?),
                    None,
                ));
            }
        };
        self.checked_root.record(&walk)?;
        let root = Root::blocking(walk, &self.link_targets, Some(&self.shortcuts));
        self.supports_cached_lookups.store(root.supports_cached_lookups(), Relaxed);
        self.supports_direct_lookups.store(Root::supports_direct_lookups(&self.root), Relaxed);
        Ok((self.find_in(&root, path, encodings, releases)?, root.into_refusal()))
    }

    fn hides(&self, path: &[u8]) -> bool {
        !self.shows_hidden && is_hidden(path)
    }

    fn find_in(
        &self,
        root: &Root<'_>,
        path: &[u8],
        encodings: Encodings,
        releases: &[PathBuf],
    ) -> io::Result<Found> {
        if self.hides(path) {
            return Ok(Found::Missing);
        }
        let absence = match self.resolve(root, path)? {
            Found::File(file) => return representation(root, file, encodings).map(Found::File),
            Found::LacksSlash => return Ok(Found::LacksSlash),
            absence @ (Found::NoIndex | Found::Missing) => absence,
        };
        match root {
            // Between two direct lookups, a deploy may replace the directory by one that has the file.
            Root::Direct(_) => return Ok(absence),
            Root::Cached { .. } if self.release.is_some() => return Err(io::ErrorKind::WouldBlock.into()),
            Root::Linked { .. } if self.release.is_some() || !self.fallbacks.is_empty() => {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Root::Cached { .. } | Root::Linked { .. } | Root::Blocking { .. } => {}
        }
        if let Some(file) = self.find_in_releases(path, encodings, releases)? {
            return Ok(Found::File(file));
        }
        for fallback in self.fallbacks.iter().filter_map(|fallback| fallback.path_for(path)) {
            if let Found::File(file) = self.resolve(root, &fallback)? {
                return representation(root, OpenFile { is_fallback: true, ..file }, encodings)
                    .map(Found::File);
            }
        }
        Ok(if self.fallbacks.is_empty() { absence } else { Found::Missing })
    }

    /// Only the very file that the path names counts. A release that has been deleted or cannot be read is skipped.
    fn find_in_releases(
        &self,
        path: &[u8],
        encodings: Encodings,
        releases: &[PathBuf],
    ) -> io::Result<Option<OpenFile>> {
        let current = self.release.as_ref().filter(|_| !self.hides(path) && !path.ends_with(b"/"));
        let Some((current, Ok(inner))) = current.map(|current| (current, self.root.strip_prefix(current)))
        else {
            return Ok(None);
        };
        let find = |release: &PathBuf| {
            let walk = Walk::to_former_target(&release.join(inner), current)?;
            let root = Root::blocking(walk, &self.link_targets, None);
            let Found::File(file) = self.resolve(&root, path)? else { return Ok(None) };
            representation(&root, file, encodings).map(Some)
        };
        let is_final =
            |found: &io::Result<Option<OpenFile>>| found.as_ref().map_or_else(is_shortage, Option::is_some);
        releases.iter().map(find).find(is_final).unwrap_or(Ok(None))
    }

    fn resolve(&self, root: &Root<'_>, path: &[u8]) -> io::Result<Found> {
        let open = |path: Vec<u8>| {
            Ok(match root.entry(&path)? {
                Entry::File { file, stamp, is_local, target } => {
                    let (media, real_root) =
                        (media_types::of_name(&path).into(), root.real_path().map(Path::to_owned));
                    Found::File(OpenFile {
                        path,
                        real_root,
                        link_target: target.inside,
                        outside: target.outside,
                        copy: None,
                        is_fallback: false,
                        file,
                        stamp,
                        is_local,
                        media,
                        encoding: None,
                        new_charset: None,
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

/// Chooses the charset and the encoding with which a file is sent.
fn representation(root: &Root<'_>, mut file: OpenFile, encodings: Encodings) -> io::Result<OpenFile> {
    if let Cow::Borrowed(media) = file.media
        && let Some(unlabelled) = media.strip_suffix("; charset=utf-8")
    {
        let identity = file.stamp.identity;
        let may_block = matches!(root, Root::Blocking { .. });
        let charset = match Charset::recall(identity) {
            Some(known) => known,
            None => *file.new_charset.insert(Charset::read(&file.file, identity, unlabelled, may_block)?),
        };
        if !charset.is_utf8 {
            file.media = unlabelled.into();
        }
    }
    precompressed(root, file, encodings)
}

/// Returns the best compressed copy of a file, such as `app.js.br`, or else the file itself. A copy that is older than the file is stale.
fn precompressed(root: &Root<'_>, original: OpenFile, encodings: Encodings) -> io::Result<OpenFile> {
    for encoding in encodings.iter().filter(|_| media_types::is_compressible(original.media.as_bytes())) {
        let path = [&original.path, encoding.extension().as_bytes()].concat();
        // Outside the directory, only the guards of the original are known.
        let is_beside = |copy: &Vec<u8>| {
            original
                .outside
                .as_ref()
                .is_some_and(|file| copy.strip_prefix(&file[..]) == Some(encoding.extension().as_bytes()))
        };
        match root.entry(&path) {
            Ok(Entry::File { file, stamp, is_local, target })
                if stamp.seconds >= original.stamp.seconds
                    && target.outside.as_ref().is_none_or(is_beside) =>
            {
                let copy = target.inside.or(Some(path));
                return Ok(OpenFile { copy, file, stamp, is_local, encoding: Some(encoding), ..original });
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(original)
}
