//! Opens a path below a directory, so that no symbolic link leads outside it, even while somebody changes the directory.
//!
//! Only a blocking lookup checks [links](super::links). A cached lookup needs a [shortcut](super::shortcuts) for those within the
//! directory, and accepts those above it only if they still lead to the directory that was checked.

use super::links::{LinkTarget, SEARCH, Walk};
use super::local::{DIRECT, is_local, is_tmpfs, open_directly, open_from_cache};
use super::shortcuts::{Shortcut, Shortcuts, ValidShortcut};
use machine::Seed;
use machine::shortage::is_shortage;
use rustix::fs::{CWD, Mode, ResolveFlags, openat2};
use rustix::io::Errno;
use std::cell::OnceCell;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use wire::http::path::resolve_dots;

/// Distinguishes a file from other files, and from its earlier contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) device: u64,
    pub(super) inode: u64,
    pub(super) size: u64,
    pub(super) changed_nanos: u64,
}

impl Identity {
    pub(super) fn of(file: &Metadata) -> Self {
        let changed_nanos = file.ctime().wrapping_mul(1_000_000_000).wrapping_add(file.ctime_nsec()) as u64;
        Self { device: file.dev(), inode: file.ino(), size: file.len(), changed_nanos }
    }
}

/// A file, and the time of its last modification.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp {
    pub(super) identity: Identity,
    pub(super) seconds: u64,
    pub(super) nanos: i64,
}

pub(super) enum Entry {
    File {
        file: File,
        stamp: Stamp,
        is_local: bool,
        target: LinkTarget,
    },
    Directory,
    /// The path does not exist, leads outside the directory, or is a special file.
    Missing,
}

/// A directory, and the way to open paths below it. Except with `Blocking`, a call that would block fails with `WouldBlock`.
pub(super) enum Root<'a> {
    /// The directory is not opened, which saves two system calls. Any symbolic link or mount point gives `WouldBlock`.
    Direct(&'a Path),
    Cached {
        descriptor: File,
        /// The user who controls a link to the directory. Files of other owners give `WouldBlock`.
        user: Option<u32>,
        /// `CACHED`, except on tmpfs, which has no disk to wait for and does not cache the absence of a file.
        resolve: ResolveFlags,
    },
    Linked {
        shortcut: ValidShortcut,
        /// Opens a path that does not pass through the shortcut's link.
        open_other: &'a dyn Fn(&[u8]) -> io::Result<Entry>,
    },
    Blocking {
        walk: Walk,
        /// Receives the links that were accepted.
        shortcuts: Option<&'a Shortcuts>,
        /// The other directories into which links may lead.
        link_targets: &'a [PathBuf],
        /// The reason why a link was not followed.
        refusal: OnceCell<String>,
    },
}

/// The directory to which links led in the last blocking lookup.
#[derive(Debug, Default)]
pub(super) struct CheckedRoot {
    /// This is 0 if cached lookups may follow no link. It covers `user`, so the two fields need not change together.
    fingerprint: AtomicU64,
    /// The untrusted user who controls those links, or 0.
    user: AtomicU32,
    is_tmpfs: AtomicBool,
}

impl CheckedRoot {
    pub(super) fn record(&self, walk: &Walk) -> io::Result<()> {
        let user = walk.foreign_links.first().map_or(0, |link| link.user);
        let may_follow = !walk.links.is_empty() && walk.foreign_links.iter().all(|link| link.user == user);
        let fingerprint =
            if may_follow { fingerprint(&walk.directory.try_clone()?.into(), user)? } else { 0 };
        self.fingerprint.store(fingerprint, Relaxed);
        self.user.store(user, Relaxed);
        self.is_tmpfs.store(is_tmpfs(&walk.directory), Relaxed);
        Ok(())
    }
}

/// The time of the last change distinguishes a new directory that reuses an inode number.
fn fingerprint(directory: &File, user: u32) -> io::Result<u64> {
    let found = directory.metadata()?;
    let parts = [found.dev(), found.ino(), found.ctime() as u64, found.ctime_nsec() as u64, user.into()];
    Ok(parts.into_iter().fold(Seed::new(0), |hash, part| hash.derive("", part)).stream("").next_u64())
}

impl<'a> Root<'a> {
    pub(super) fn open_cached(path: &Path, checked: &CheckedRoot) -> Option<Self> {
        let open = |flags| {
            openat2(CWD, path, SEARCH, Mode::empty(), ResolveFlags::CACHED | flags).ok().map(File::from)
        };
        let resolve =
            if checked.is_tmpfs.load(Relaxed) { ResolveFlags::empty() } else { ResolveFlags::CACHED };
        let expected = checked.fingerprint.load(Relaxed);
        if expected == 0 {
            return Some(Self::Cached { descriptor: open(ResolveFlags::NO_SYMLINKS)?, user: None, resolve });
        }
        let descriptor = open(ResolveFlags::empty())?;
        let user = checked.user.load(Relaxed);
        let is_same = fingerprint(&descriptor, user).ok()? == expected;
        is_same.then_some(Self::Cached { descriptor, user: (user != 0).then_some(user), resolve })
    }

    pub(super) fn blocking(
        walk: Walk,
        link_targets: &'a [PathBuf],
        shortcuts: Option<&'a Shortcuts>,
    ) -> Self {
        Self::Blocking { walk, shortcuts, link_targets, refusal: OnceCell::new() }
    }

    pub(super) fn into_refusal(self) -> Option<String> {
        let Self::Blocking { refusal, .. } = self else { return None };
        refusal.into_inner()
    }

    /// Returns whether [`Direct`](Self::Direct) can reach a directory. This call may block.
    pub(super) fn supports_direct_lookups(path: &Path) -> bool {
        openat2(CWD, path, SEARCH, Mode::empty(), DIRECT).is_ok()
    }

    /// Returns whether the other kinds of lookup work for a directory that was opened as `Blocking`. They also fail where a sandbox forbids
    /// `openat2`. This call may block.
    pub(super) fn supports_cached_lookups(&self) -> bool {
        let Self::Blocking { walk, .. } = self else { return false };
        let descriptor = &walk.directory;
        is_local(descriptor) && openat2(descriptor, ".", SEARCH, Mode::empty(), ResolveFlags::BENEATH).is_ok()
    }

    pub(super) fn real_path(&self) -> Option<&Path> {
        match self {
            Self::Blocking { walk, .. } => Some(&walk.real_path),
            Self::Direct(_) | Self::Cached { .. } | Self::Linked { .. } => None,
        }
    }

    /// Opens a normalized path, which begins with a slash.
    pub(super) fn entry(&self, path: &[u8]) -> io::Result<Entry> {
        let relative =
            Path::new(OsStr::from_bytes(path.get(1..).filter(|rest| !rest.is_empty()).unwrap_or(b".")));
        let mut target = LinkTarget::default();
        let opened = match self {
            Self::Direct(root) => open_directly(root, relative),
            Self::Linked { shortcut, open_other } => match shortcut.open(path, &mut target) {
                Some(opened) => opened,
                None => return open_other(path),
            },
            Self::Cached { descriptor, resolve, .. } => {
                open_from_cache(descriptor, relative, ResolveFlags::BENEATH | DIRECT | *resolve)
            }
            Self::Blocking { walk, shortcuts, link_targets, refusal } => {
                open_within(walk, relative, link_targets, *shortcuts, &mut target).map_err(|error| {
                    Errno::from_io_error(&error).unwrap_or_else(|| {
                        refusal.get_or_init(|| error.to_string());
                        Errno::NOENT
                    })
                })
            }
        };
        let file = match opened {
            Ok(descriptor) => File::from(descriptor),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NAMETOOLONG | Errno::NXIO) => {
                return Ok(Entry::Missing);
            }
            Err(error) => return Err(error.into()),
        };
        Ok(match file.metadata()? {
            metadata if matches!(self, Self::Cached { user: Some(user), .. } if *user != metadata.uid()) => {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            metadata if metadata.is_file() => {
                let is_local = self.real_path().is_none() || is_local(&file);
                let seconds = metadata.mtime().max(0).unsigned_abs();
                Entry::File {
                    file,
                    stamp: Stamp { identity: Identity::of(&metadata), seconds, nanos: metadata.mtime_nsec() },
                    is_local,
                    target,
                }
            }
            metadata if metadata.is_dir() => Entry::Directory,
            _ => Entry::Missing,
        })
    }
}

/// An error without an error number describes a link that was refused.
fn open_within(
    root: &Walk,
    relative: &Path,
    allowed: &[PathBuf],
    mut shortcuts: Option<&Shortcuts>,
    target: &mut LinkTarget,
) -> io::Result<OwnedFd> {
    let mut walk = root.clone();
    let end = walk.follow(relative)?;
    let resolved = walk.real_path.join(&end.name);
    let links = &walk.links[root.links.len()..];
    let inner =
        |path: &PathBuf| resolve_dots(path.strip_prefix(&root.real_path).ok()?.as_os_str().as_bytes()).ok();
    if !links.is_empty() {
        target.inside = links.iter().chain([&resolved]).rev().find_map(inner);
    }
    let mut bounds = Vec::new();
    if !resolved.starts_with(&root.real_path) {
        let named = allowed.iter().find_map(|directory| match Walk::to_directory(directory) {
            Ok(bound) => {
                let inner = resolved.strip_prefix(&bound.real_path).ok();
                bounds.push(bound);
                Some(Ok(directory.join(inner?)))
            }
            Err(error) => {
                // A shortcut would not notice that a missing directory has appeared.
                shortcuts = None;
                is_shortage(&error).then_some(Err(error))
            }
        });
        let named = named.transpose()?.ok_or_else(|| {
            io::Error::other(format!(
                "a link leads outside the directory, to {resolved:?}; give that target a route of its own, or name its directory in the balancer's `link-targets`"
            ))
        })?;
        target.outside = Some(named.into_os_string().into_encoded_bytes());
    }
    let file = walk.open(&end)?.ok_or(Errno::NXIO)?;
    if let Some(shortcuts) = shortcuts.filter(|_| end.is_file() && walk.plain_names.is_some()) {
        bounds.push(root.clone());
        let path: PathBuf = Path::new("/").join(relative).iter().collect();
        if let Some(shortcut) = Shortcut::new(path.as_os_str().as_bytes(), walk, &end.name, target, &bounds) {
            shortcuts.insert(shortcut);
        }
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direct_lookup_stays_inside_the_directory() {
        // A relative path avoids the mount points above the working directory, which is that of the crate.
        let root = Root::Direct(Path::new("src"));
        assert!(Path::new("src/../Cargo.toml").exists());
        let absolute =
            [b"/", Path::new("Cargo.toml").canonicalize().unwrap().as_os_str().as_bytes()].concat();
        for path in [b"/../Cargo.toml", &absolute[..]] {
            assert!(root.entry(path).is_err(), "{}", path.escape_ascii());
        }
    }
}
