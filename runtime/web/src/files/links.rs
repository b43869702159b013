//! Follows symbolic links without lending our privileges to the users who control them.
//!
//! A user who can write to a directory can replace any name in it by a link to a secret. A path is therefore opened one name at a time, and
//! the kernel follows no link. After a link of another user, each step must also be allowed to that user. The checks use open descriptors,
//! so a concurrent change cannot evade them. Root and our own user are trusted. All calls may block.

use super::permissions::allows;
use rustix::fs::{
    Access, AtFlags, CWD, FileType, Mode, OFlags, PROC_SUPER_MAGIC, Stat, fstat, fstatfs, openat, readlinkat,
    statat,
};
use rustix::io::Errno;
use rustix::process::geteuid;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

const LOCATE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
pub(super) const SEARCH: OFlags = LOCATE.union(OFlags::DIRECTORY);
/// The kernel's limit on the links in one path.
const LINKS_MAX: usize = 40;
/// A walk holds a descriptor for each level, so a deeper path counts as too long.
const DEPTH_MAX: usize = 128;
const LOG_MODE: Mode = Mode::from_raw_mode(0o640);

/// The reason for opening a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Visitors get the file. The owner of a directory controls all links in it, because it can move one that was meant for something else.
    Publish,
    /// The file has settings, such as variables or passwords. The operator may link to a private file from another user's directory.
    Configure,
    /// Like `Configure`, but the file is created if necessary, and opened for appending.
    Log,
}

/// Opens a file whose path other users may be able to change.
///
/// # Errors
/// Also fails if a link leads to something that the user who controls the link cannot access.
pub fn open(path: &Path, purpose: Purpose) -> io::Result<File> {
    let mut walk = Walk::new(path, purpose)?;
    let end = walk.follow(path)?;
    walk.open(&end)?.map(File::from).ok_or_else(|| io::Error::other("it is not a regular file"))
}

/// Reads a whole file.
///
/// # Errors
/// Fails like [`open`], or if the file is larger than `kib_max` KiB.
pub fn read(path: &Path, purpose: Purpose, kib_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if open(path, purpose)?.take(kib_max * 1024 + 1).read_to_end(&mut bytes)? as u64 > kib_max * 1024 {
        return Err(io::Error::other(format!("it is larger than {kib_max} KiB")));
    }
    Ok(bytes)
}

/// Where the links of a path have led. [`OpenFile`](super::OpenFile) describes the fields.
#[derive(Debug, Default)]
pub(super) struct LinkTarget {
    pub(super) inside: Option<Vec<u8>>,
    pub(super) outside: Option<Vec<u8>>,
}

impl LinkTarget {
    /// Changes both paths. Returns `None` if `change` does.
    pub(super) fn map(&self, change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Option<Self> {
        let apply = |path: Option<&[u8]>| path.map_or(Some(None), |path| change(path).map(Some));
        Some(Self { inside: apply(self.inside.as_deref())?, outside: apply(self.outside.as_deref())? })
    }
}

/// The state in which a walk has found a link or a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Evidence {
    pub(super) path: PathBuf,
    pub(super) is_link: bool,
    device: u64,
    inode: u64,
    /// The Unix time of the last change, which includes a new name, owner, mode or access control list.
    pub(super) changed: Duration,
}

impl Evidence {
    fn new(path: PathBuf, stat: &Stat) -> Self {
        let is_link = type_of(stat) == FileType::Symlink;
        Self { path, is_link, device: stat.st_dev, inode: stat.st_ino, changed: change_time(stat) }
    }

    pub(super) fn matches(&self, stat: &Stat) -> bool {
        self.device == stat.st_dev && self.inode == stat.st_ino && self.changed == change_time(stat)
    }
}

fn change_time(stat: &Stat) -> Duration {
    Duration::new(stat.st_ctime.max(0).unsigned_abs(), stat.st_ctime_nsec as u32)
}

/// A position in the file system, and the links that have led there.
#[derive(Clone)]
pub(super) struct Walk {
    purpose: Purpose,
    pub(super) directory: Rc<OwnedFd>,
    /// `..` returns to these directories, even if `directory` has been moved elsewhere.
    parents: Vec<Rc<OwnedFd>>,
    /// The path of `directory` without links.
    pub(super) real_path: PathBuf,
    /// The whole path as it stood at each link, with the links before that one resolved.
    pub(super) links: Vec<PathBuf>,
    pub(super) foreign_links: Vec<ForeignLink>,
    /// Each link with its directory, each directory that was searched after a foreign link, and each detour that `..` has ended.
    pub(super) evidence: Vec<Evidence>,
    /// The number of names after the last link in the latest path, or `None` if that path has no link.
    pub(super) plain_names: Option<usize>,
}

/// A link that an untrusted user controls.
#[derive(Clone)]
pub(super) struct ForeignLink {
    pub(super) user: u32,
    path: PathBuf,
    /// Whether the link stands for the file itself, and not for a directory above it.
    is_last: bool,
}

/// The last name of a path, and its status if it exists.
pub(super) struct End {
    pub(super) name: OsString,
    stat: Option<Stat>,
}

impl End {
    pub(super) fn is_file(&self) -> bool {
        self.stat.is_some_and(|stat| type_of(&stat) == FileType::RegularFile)
    }
}

fn is_trusted(user: u32) -> bool {
    user == 0 || user == geteuid().as_raw()
}

fn type_of(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

impl Walk {
    fn new(path: &Path, purpose: Purpose) -> io::Result<Self> {
        let real_path = PathBuf::from(if path.is_absolute() { "/" } else { "." });
        let directory = openat(CWD, &real_path, SEARCH, Mode::empty())?.into();
        Ok(Self {
            purpose,
            directory,
            parents: Vec::new(),
            real_path,
            links: Vec::new(),
            foreign_links: Vec::new(),
            evidence: Vec::new(),
            plain_names: None,
        })
    }

    /// Walks into a directory whose files are published.
    pub(super) fn to_directory(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let mut walk = Self::new(&path, Purpose::Publish)?;
        walk.follow_names(path.iter().chain([OsStr::new(".")]))?;
        Ok(walk)
    }

    /// Like [`to_directory`](Self::to_directory), for a path to which `link` has led earlier. The users who could have chosen that target
    /// are taken to be the owners of `link` and of the directories above it.
    pub(super) fn to_former_target(path: &Path, link: &Path) -> io::Result<Self> {
        let mut walk = Self::new(path, Purpose::Publish)?;
        let real_parent = link.parent().unwrap_or(link).canonicalize()?;
        for ancestor in link.ancestors().chain(real_parent.ancestors()) {
            let user = statat(CWD, ancestor, AtFlags::SYMLINK_NOFOLLOW)?.st_uid;
            if !is_trusted(user) && walk.foreign_links.iter().all(|known| known.user != user) {
                walk.foreign_links.push(ForeignLink { user, path: link.into(), is_last: false });
            }
        }
        walk.follow_names(path.iter().chain([OsStr::new(".")]))?;
        Ok(walk)
    }

    /// Walks to the directory in which a path ends.
    pub(super) fn follow(&mut self, path: &Path) -> io::Result<End> {
        self.follow_names(path.iter())
    }

    /// Leaves the last `levels` directories, which were entered after the last link. Takes the evidence of the directory above them.
    pub(super) fn go_back(&mut self, levels: usize) -> Result<Evidence, Errno> {
        (0..levels).try_for_each(|_| self.enter("..".as_ref()))?;
        if self.foreign_links.is_empty() {
            return self.examine_directory();
        }
        self.evidence.truncate(self.evidence.len() - levels);
        Ok(self.evidence.pop().expect("each search after a foreign link leaves evidence"))
    }

    pub(super) fn examine_directory(&self) -> Result<Evidence, Errno> {
        Ok(Evidence::new(self.real_path.clone(), &fstat(&self.directory)?))
    }

    /// Whether a check of the evidence passes through `directory`, and so proves that no link has replaced it.
    pub(super) fn has_evidence_within(&self, directory: &Path) -> bool {
        self.evidence.iter().any(|each| each.path.starts_with(directory))
    }

    fn follow_names<'a>(&mut self, names: impl DoubleEndedIterator<Item = &'a OsStr>) -> io::Result<End> {
        let mut names: Vec<OsString> = names.rev().map(Into::into).collect();
        self.plain_names = None;
        loop {
            let name = names.pop().unwrap_or_else(|| ".".into());
            if name != "/" && !self.foreign_links.is_empty() {
                self.evidence.push(self.examine_directory()?);
                self.require(Access::EXEC_OK, &self.directory)?;
            } else if name == ".." && !self.has_evidence_within(&self.real_path) {
                self.evidence.push(self.examine_directory()?);
            }
            let is_last = names.is_empty() && name != "/" && name != "..";
            if is_last {
                match statat(&self.directory, &name, AtFlags::SYMLINK_NOFOLLOW) {
                    Ok(stat) if type_of(&stat) == FileType::Symlink && !self.is_in_proc()? => {}
                    Err(Errno::NOENT) if self.purpose == Purpose::Log => return Ok(End { name, stat: None }),
                    stat => return Ok(End { name, stat: Some(stat?) }),
                }
            } else {
                match self.enter(&name) {
                    Ok(()) => continue,
                    Err(Errno::NOTDIR | Errno::LOOP) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.plain_names = Some(self.plain_names.unwrap_or(usize::MAX).min(names.len()));
            self.links.push(
                [self.real_path.as_os_str(), &name]
                    .into_iter()
                    .chain(names.iter().rev().map(|name| &**name))
                    .collect(),
            );
            names.extend(self.read_link(&name, is_last)?.iter().rev().map(Into::into));
        }
    }

    /// Only the kernel can follow a link such as `/proc/self/fd/1`, to which `/dev/stdout` leads.
    fn is_in_proc(&self) -> io::Result<bool> {
        Ok(fstatfs(&self.directory)?.f_type == PROC_SUPER_MAGIC)
    }

    fn enter(&mut self, name: &OsStr) -> Result<(), Errno> {
        let open = |from: &OwnedFd| openat(from, name, SEARCH | OFlags::NOFOLLOW, Mode::empty()).map(Rc::new);
        match name.as_bytes() {
            b"." => {}
            b"/" => {
                self.directory = open(&self.directory)?;
                self.parents.clear();
                self.real_path = name.into();
            }
            b".." => {
                self.directory = self.parents.pop().map_or_else(|| open(&self.directory), Ok)?;
                self.real_path.pop();
            }
            _ if self.parents.len() == DEPTH_MAX => return Err(Errno::NAMETOOLONG),
            _ => {
                let child = open(&self.directory)?;
                self.parents.push(core::mem::replace(&mut self.directory, child));
                self.real_path.push(name);
            }
        }
        Ok(())
    }

    fn read_link(&mut self, name: &OsStr, is_last: bool) -> Result<PathBuf, Errno> {
        let link = openat(&self.directory, name, LOCATE | OFlags::NOFOLLOW, Mode::empty())?;
        let stat = fstat(&link)?;
        match type_of(&stat) {
            _ if self.links.len() > LINKS_MAX => return Err(Errno::LOOP),
            FileType::Symlink => {}
            // The link has just been replaced, so the name is looked up again.
            found if is_last || found == FileType::Directory => return Ok(name.into()),
            _ => return Err(Errno::NOTDIR),
        }
        let parent = fstat(&self.directory)?;
        self.evidence.push(Evidence::new(self.real_path.clone(), &parent));
        self.evidence.push(Evidence::new(self.real_path.join(name), &stat));
        let mover = parent.st_uid;
        let mover = (self.purpose == Purpose::Publish && mover != stat.st_uid).then_some(mover);
        for user in mover.into_iter().chain([stat.st_uid]).filter(|user| !is_trusted(*user)) {
            self.foreign_links.push(ForeignLink { user, path: self.real_path.join(name), is_last });
        }
        Ok(OsStr::from_bytes(readlinkat(&link, "", Vec::new())?.as_bytes()).into())
    }

    /// Opens the end of a path. Returns `None` for a special file, unless the operator has named a pipe or a device for settings or a log.
    pub(super) fn open(&mut self, end: &End) -> io::Result<Option<OwnedFd>> {
        let is_plain = |stat: &Stat| matches!(type_of(stat), FileType::RegularFile | FileType::Directory);
        // `NONBLOCK` keeps a FIFO that has just replaced the file from blocking the call.
        let caution = match end.stat.filter(|stat| !is_plain(stat)) {
            None => OFlags::NOFOLLOW | OFlags::NONBLOCK,
            Some(_) if self.purpose == Purpose::Publish || !self.foreign_links.is_empty() => return Ok(None),
            Some(stat) if type_of(&stat) == FileType::Symlink => OFlags::empty(),
            Some(stat) if self.purpose == Purpose::Log || is_trusted(stat.st_uid) => OFlags::NOFOLLOW,
            Some(_) => return Ok(None),
        };
        if self.purpose != Purpose::Publish {
            // The operator may keep a private file in a user's release, which that user's link `current` selects.
            let owner = fstat(&self.directory)?.st_uid;
            self.foreign_links.retain(|link| link.is_last || link.user != owner);
        }
        let flags = caution | OFlags::NOCTTY | OFlags::CLOEXEC;
        let append = OFlags::WRONLY | OFlags::APPEND;
        let (flags, access) = match (self.purpose, end.stat) {
            (_, None) => {
                self.require(Access::WRITE_OK, &self.directory)?;
                (flags | append | OFlags::CREATE, Access::WRITE_OK)
            }
            (Purpose::Log, _) => (flags | append, Access::WRITE_OK),
            (Purpose::Publish | Purpose::Configure, _) => (flags, Access::READ_OK),
        };
        let file = openat(&self.directory, &end.name, flags, LOG_MODE)?;
        self.require(access, &file)?;
        Ok(Some(file))
    }

    fn require(&self, access: Access, file: &OwnedFd) -> io::Result<()> {
        for ForeignLink { user, path, .. } in &self.foreign_links {
            if !allows(*user, access, file)? {
                let why = format!(
                    "the link {path:?} is controlled by user {user}, who has no access to its target"
                );
                return Err(io::Error::new(ErrorKind::PermissionDenied, why));
            }
        }
        Ok(())
    }
}
