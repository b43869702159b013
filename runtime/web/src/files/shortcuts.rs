//! Lets a core open the files behind an inner link, such as Laravel's `public/storage`, without the thread pool.
//!
//! A blocking lookup that has accepted a link leaves a *shortcut*: the real path of the target, and the state of each link and directory
//! on which the decision rests. A later lookup checks that this evidence is unchanged, and opens the real path. The kernel follows no link
//! to the file, so a concurrent change cannot lead to a place that was not accepted. In any doubt, a blocking lookup decides.

use super::links::{Evidence, LinkTarget, SEARCH, Walk};
use super::local::{DIRECT, is_local, is_tmpfs, open_directly, open_from_cache};
use super::permissions::plainly_allows;
use rustix::fs::{Access, CWD, Mode, OFlags, ResolveFlags, fstat, lstat, open, openat2};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::{Duration, SystemTime};

/// `lstat` has no form that refuses to wait for a disk, so evidence counts as cached for only this long after a blocking lookup.
const LIFETIME: Duration = Duration::from_secs(1);
/// Two changes within one tick of the kernel's clock, which is at most 10 ms, can have the same time. Evidence must be older than this.
const SETTLING_TIME: Duration = Duration::from_millis(20);
/// A directory with more links in use forgets all its shortcuts.
const SHORTCUTS_MAX: usize = 4096;

#[allow(
    clippy::disallowed_methods,
    reason = "the time is compared with that of real files, and never changes a response"
)]
fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Whether the permission is independent of the user's groups, whose changes leave no evidence. This call may block.
fn may_always_search(user: u32, directory: &Path) -> bool {
    open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .is_ok_and(|opened| plainly_allows(user, Access::EXEC_OK, &opened))
}

/// Opens a directory if it is unchanged, and its path still has no link.
fn reopen(directory: &Evidence) -> Option<OwnedFd> {
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::CACHED;
    let opened = openat2(CWD, &directory.path, SEARCH, Mode::empty(), resolve).ok()?;
    directory.matches(&fstat(&opened).ok()?).then_some(opened)
}

#[derive(Debug)]
pub(super) struct Shortcut {
    /// The requested path up to its last link.
    prefix: Vec<u8>,
    /// Where `prefix` leads.
    target: LinkTarget,
    /// The target, or its directory if it is a file.
    directory: Evidence,
    /// The target's name, if it is a file.
    file: Option<PathBuf>,
    evidence: BTreeSet<Evidence>,
    /// The untrusted users who control any of the links.
    users: BTreeSet<u32>,
    /// Whether files can be opened by their whole path, which saves three system calls.
    is_direct: bool,
    resolve: ResolveFlags,
    created: Duration,
}

impl Shortcut {
    /// Makes a shortcut from the walk that has led from `path` to the file `name`. `bounds` are the walks to the directories with which
    /// the file's location was compared. This call may block.
    pub(super) fn new(
        path: &[u8],
        mut walk: Walk,
        name: &OsStr,
        target: &LinkTarget,
        bounds: &[Walk],
    ) -> Option<Self> {
        let plain_names = walk.plain_names?;
        let prefix = path.rsplitn(plain_names + 1, |byte| *byte == b'/').last()?;
        let directory = walk.go_back(plain_names.saturating_sub(1)).ok()?;
        // All files below the directory must lie on the same side of each bound.
        let is_divided = bounds
            .iter()
            .any(|bound| bound.real_path != directory.path && bound.real_path.starts_with(&directory.path));
        let mut evidence: BTreeSet<Evidence> =
            bounds.iter().chain([&walk]).flat_map(|walk| walk.evidence.clone()).collect();
        for bound in bounds {
            if !directory.path.starts_with(&bound.real_path) && !walk.has_evidence_within(&bound.real_path) {
                evidence.insert(bound.examine_directory().ok()?);
            }
        }
        let users: BTreeSet<u32> = walk.foreign_links.iter().map(|link| link.user).collect();
        let created = now();
        let is_reliable = |each: &Evidence| {
            each.changed + SETTLING_TIME < created
                && open(&each.path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
                    .is_ok_and(is_local)
                && (each.is_link || users.iter().all(|user| may_always_search(*user, &each.path)))
        };
        if (is_divided && plain_names > 0) || !evidence.iter().chain([&directory]).all(is_reliable) {
            return None;
        }
        Some(Self {
            prefix: prefix.to_vec(),
            target: target.map(|whole| whole.strip_suffix(&path[prefix.len()..]).map(<[u8]>::to_vec))?,
            file: (plain_names == 0).then(|| name.into()),
            is_direct: users.is_empty()
                && openat2(CWD, &directory.path, SEARCH, Mode::empty(), DIRECT).is_ok(),
            resolve: if is_tmpfs(&walk.directory) { ResolveFlags::empty() } else { ResolveFlags::CACHED },
            directory,
            evidence,
            users,
            created,
        })
    }

    /// Opens one name at a time, because each step must be allowed to the users of the links.
    fn open_for_users(&self, directory: &OwnedFd, relative: &Path) -> Result<OwnedFd, Errno> {
        let mut names = relative.iter().peekable();
        let mut last = None;
        while let Some(name) = names.next() {
            let next = self.open_beneath(last.as_ref().unwrap_or(directory), name.as_ref())?;
            let access = if names.peek().is_some() { Access::EXEC_OK } else { Access::READ_OK };
            if !self.users.iter().all(|user| plainly_allows(*user, access, &next)) {
                return Err(Errno::WOULDBLOCK);
            }
            last = Some(next);
        }
        last.ok_or(Errno::WOULDBLOCK)
    }

    fn open_beneath(&self, directory: &OwnedFd, relative: &Path) -> Result<OwnedFd, Errno> {
        open_from_cache(directory, relative, ResolveFlags::BENEATH | DIRECT | self.resolve)
    }
}

/// A shortcut whose evidence has been checked for the current request.
pub(super) struct ValidShortcut {
    shortcut: Arc<Shortcut>,
    /// This is `None` for a direct shortcut.
    directory: Option<OwnedFd>,
}

impl ValidShortcut {
    fn new(shortcut: Arc<Shortcut>) -> Option<Self> {
        let directory = if shortcut.is_direct { None } else { Some(reopen(&shortcut.directory)?) };
        // `lstat` would follow a new link above its path, but each link's directory is evidence too, and comes first.
        let is_valid = shortcut.evidence.iter().all(|each| {
            if each.is_link {
                lstat(&each.path).is_ok_and(|stat| each.matches(&stat))
            } else {
                reopen(each).is_some()
            }
        });
        is_valid.then_some(Self { shortcut, directory })
    }

    /// Opens a normalized path, and sets `target`. Returns `None` if the path does not pass through this link.
    pub(super) fn open(&self, path: &[u8], target: &mut LinkTarget) -> Option<Result<OwnedFd, Errno>> {
        let shortcut = &*self.shortcut;
        let rest = path.strip_prefix(&shortcut.prefix[..])?;
        let relative = match (&shortcut.file, rest) {
            (Some(name), []) => name.as_path(),
            (None, [] | [b'/']) => Path::new("."),
            (None, [b'/', below @ ..]) => Path::new(OsStr::from_bytes(below)),
            _ => return None,
        };
        *target = shortcut.target.map(|start| Some([start, rest].concat()))?;
        Some(match &self.directory {
            None => open_directly(&shortcut.directory.path, relative),
            Some(directory) if shortcut.users.is_empty() => shortcut.open_beneath(directory, relative),
            Some(directory) => shortcut.open_for_users(directory, relative),
        })
    }
}

type ByPrefix = BTreeMap<Vec<u8>, Arc<Shortcut>>;

/// The shortcuts of one directory, which all cores share. A directory without links takes no lock.
#[derive(Debug, Default)]
pub(super) struct Shortcuts(OnceLock<RwLock<ByPrefix>>);

impl Shortcuts {
    pub(super) fn insert(&self, shortcut: Shortcut) {
        let Ok(mut all) = self.0.get_or_init(RwLock::default).write() else { return };
        if all.len() == SHORTCUTS_MAX {
            all.clear();
        }
        all.insert(shortcut.prefix.clone(), Arc::new(shortcut));
    }

    /// Returns the shortcut for the last link in a normalized path.
    pub(super) fn find(&self, path: &[u8]) -> Option<ValidShortcut> {
        let all = self.0.get()?.try_read().ok()?;
        let ends = (1..=path.len()).rev().filter(|end| matches!(path.get(*end), None | Some(b'/')));
        let shortcut = ends
            .filter_map(|end| all.get(&path[..end]))
            .find(|each| now().abs_diff(each.created) < LIFETIME)?
            .clone();
        drop(all);
        ValidShortcut::new(shortcut)
    }
}
