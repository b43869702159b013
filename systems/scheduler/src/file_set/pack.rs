//! Walks files and directories in sorted order, and cuts them into the chunks of a *file set*. Index chunks list the files, and data chunks
//! hold their contents.
//!
//! A node may have permission to read files that a job cannot read, and the job must not be able to obtain such files by passing them off
//! as its outputs. The walk therefore opens each name relative to an open directory, never follows a symbolic link, and checks the owner of
//! each opened file. The last check catches a hard link to another user's file.

use super::index::{DEPTH_MAX, MODE_BITS, PATH_BYTES_MAX, is_storable, stays_inside};
use super::{CHUNK_BYTES_MAX, Digest, EntryKind, FileEntry, Manifest, SET_CHUNKS_MAX, relative_path};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};
use std::collections::{BTreeMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum number of entries in one directory. Their names are sorted in memory.
const DIRECTORY_ENTRIES_MAX: usize = 1_000_000;

/// The flags for opening an entry. Without `NONBLOCK`, opening a FIFO would block.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

const SPECIAL: &str = "it is not a regular file, a directory or a symbolic link";

/// A chunk that a [`Packer`] has produced.
#[derive(Debug)]
pub struct Chunk {
    /// The chunk's position among all chunks of the set, from 0.
    pub number: u32,
    /// Whether the chunk belongs to the index.
    pub is_index: bool,
    /// The SHA-256 of `bytes`.
    pub digest: Digest,
    /// At most 1 MiB.
    pub bytes: Vec<u8>,
}

/// The origin of a top-level entry.
#[derive(Debug)]
enum Source {
    /// An input file or directory, at a path that the user of this process has given.
    Input(PathBuf),
    /// An output of a job. The field is the job's open directory, and the entry's path is relative to it.
    Output(Arc<File>),
    Open(File),
}

#[derive(Debug)]
struct OpenDirectory {
    path: PathBuf,
    handle: File,
    /// The names that have not been visited, in descending order.
    names: Vec<OsString>,
}

/// Produces the chunks of a file set.
#[derive(Debug, Default)]
pub struct Packer {
    sources: BTreeMap<PathBuf, Source>,
    /// If set, files of other users are refused.
    owner: Option<u32>,
    directories: Vec<OpenDirectory>,
    /// The file that is being read. Reading stops at the size that is recorded in the file's index entry, even if the file has grown since.
    file: Option<(PathBuf, io::Take<File>)>,
    index: Vec<u8>,
    data: Vec<u8>,
    ready: VecDeque<Chunk>,
    manifest: Manifest,
    problem: Option<String>,
    /// The top-level entries that exist.
    pub(crate) found: Vec<PathBuf>,
    /// The number of regular files so far.
    pub(crate) files: u64,
    /// The total size of those files.
    pub(crate) bytes: u64,
}

impl Packer {
    /// Packs `paths`, which are relative to `base`. A path that is absolute or contains `..` is stored under its last
    /// component.
    ///
    /// # Errors
    /// Fails if a path does not exist, or if two different inputs would get the same name.
    pub fn of_inputs(base: &Path, paths: &[PathBuf]) -> Result<Self, String> {
        let mut named = Vec::new();
        for path in paths {
            let real = base.join(path).canonicalize().map_err(|error| format!("{path:?}: {error}"))?;
            let name = relative_path(path).or_else(|| path.file_name().or(real.file_name()).map(Into::into));
            named.push((name.ok_or_else(|| format!("{path:?}: it has no name"))?, real));
        }
        named.sort();
        let mut packer = Self::default();
        for (name, real) in named {
            let outer = name.ancestors().find_map(|outer| packer.sources.get_key_value(outer));
            if let Some((outer, Source::Input(source))) = outer
                && let Ok(rest) = name.strip_prefix(outer)
                && let Ok(other) = source.iter().chain(rest).collect::<PathBuf>().canonicalize()
            {
                if other != real {
                    return Err(format!("{real:?}: it would get the same name as {other:?}"));
                }
            } else {
                packer.sources.insert(name, Source::Input(real));
            }
        }
        Ok(packer)
    }

    /// Packs the `paths`, which are relative to a job's directory, and the already opened files in `open`. No path may lie inside another
    /// path.
    pub(crate) fn of_outputs(
        directory: &Arc<File>,
        paths: &[PathBuf],
        open: impl Iterator<Item = (PathBuf, File)>,
        owner: Option<u32>,
    ) -> Self {
        let outputs = paths.iter().map(|path| (path.clone(), Source::Output(directory.clone())));
        let sources = outputs.chain(open.map(|(path, file)| (path, Source::Open(file)))).collect();
        Self { sources, owner, ..Self::default() }
    }

    /// Returns the chunks that have been produced so far.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the path of the first entry that was left out, with the reason. The rest of the set is still valid.
    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Returns the next chunk, or `None` after the last. Check [`problem`](Self::problem) afterwards.
    ///
    /// # Errors
    /// Fails if a file cannot be read to its end. The error begins with the file's path.
    pub fn next_chunk(&mut self) -> Result<Option<Chunk>, String> {
        while self.ready.is_empty() {
            if let Some((path, mut file)) = self.file.take() {
                self.read_part(&mut file).map_err(|error| format!("{path:?}: {error}"))?;
                self.file = (file.limit() > 0).then_some((path, file));
            } else if !self.visit_next() {
                self.flush(false);
                self.flush(true);
                break;
            }
        }
        Ok(self.ready.pop_front())
    }

    fn read_part(&mut self, file: &mut io::Take<File>) -> io::Result<()> {
        let length = file.limit().min((CHUNK_BYTES_MAX - self.data.len()) as u64);
        self.data.reserve(length as usize);
        if (file.take(length).read_to_end(&mut self.data)? as u64) < length {
            return Err(io::Error::other("it became shorter while it was being read"));
        }
        if self.data.len() == CHUNK_BYTES_MAX {
            self.flush(false);
        }
        Ok(())
    }

    /// Ends the current index chunk or data chunk, unless it is empty.
    fn flush(&mut self, is_index: bool) {
        let bytes = core::mem::take(if is_index { &mut self.index } else { &mut self.data });
        if !bytes.is_empty() {
            let digest = Digest::of(&bytes);
            self.ready.push_back(Chunk { number: self.manifest.len() as u32, is_index, digest, bytes });
            self.manifest.push(digest, is_index);
        }
    }

    /// Adds the next entry. Returns false if there is none.
    fn visit_next(&mut self) -> bool {
        while self.directories.pop_if(|directory| directory.names.is_empty()).is_some() {}
        let (path, added) = if let Some(directory) = self.directories.last_mut()
            && let Some(name) = directory.names.pop()
        {
            let path = directory.path.join(&name);
            let added = open_child(&directory.handle, &name).and_then(|child| match child {
                Child::Open(file) => self.add_open(&path, file),
                Child::Link(target) => self.add_link(&path, target),
            });
            (path, added)
        } else if let Some((path, source)) = self.sources.pop_first() {
            let added = self.open_source(&path, source).and_then(|file| self.add_open(&path, file));
            self.found.extend(added.is_ok().then(|| path.clone()));
            (path, added)
        } else {
            return false;
        };
        if let Err(error) = added {
            self.problem.get_or_insert_with(|| match error.kind() {
                ErrorKind::NotFound => format!("{path:?}: it does not exist"),
                _ => format!("{path:?}: {error}"),
            });
        }
        true
    }

    fn open_source(&self, path: &Path, source: Source) -> io::Result<File> {
        match source {
            Source::Input(real) => Ok(rustix::fs::open(real, READ, Mode::empty())?.into()),
            Source::Open(file) => Ok(file),
            Source::Output(root) => path.iter().try_fold(root.try_clone()?, |parent, name| {
                self.check_owner(parent.metadata()?.uid())?;
                match open_child(&parent, name)? {
                    Child::Open(file) => Ok(file),
                    Child::Link(_) => Err(io::Error::other(format!("{name:?} is a symbolic link"))),
                }
            }),
        }
    }

    fn check_owner(&self, user: u32) -> io::Result<()> {
        if self.owner.is_some_and(|owner| owner != user) {
            return Err(io::Error::other("it does not belong to the job's user"));
        }
        Ok(())
    }

    fn add_open(&mut self, path: &Path, file: File) -> io::Result<()> {
        let metadata = file.metadata()?;
        self.check_owner(metadata.uid())?;
        if metadata.is_dir() {
            let names = list(&file)?;
            // The input `.` has no entry of its own.
            if path.file_name().is_some() {
                self.add_entry(path, metadata.mode(), EntryKind::Directory)?;
            }
            self.directories.push(OpenDirectory { path: path.into(), handle: file, names });
            return Ok(());
        }
        if !metadata.is_file() {
            return Err(io::Error::other(SPECIAL));
        }
        let size = metadata.len();
        if self.manifest.len() as u64 + size.div_ceil(CHUNK_BYTES_MAX as u64) >= SET_CHUNKS_MAX as u64 {
            let gib = (SET_CHUNKS_MAX * CHUNK_BYTES_MAX) >> 30;
            return Err(io::Error::other(format!(
                "it exceeds the limit of {gib} GiB for all files together"
            )));
        }
        // A large file starts at the beginning of a new chunk. Its full chunks are then identical in every set that contains the file, and
        // are stored only once.
        if size >= CHUNK_BYTES_MAX as u64 {
            self.flush(false);
        }
        let kind =
            EntryKind::File { size, chunk: self.manifest.data.len() as u32, offset: self.data.len() as u32 };
        self.add_entry(path, metadata.mode(), kind)?;
        self.file = Some((path.into(), file.take(size)));
        self.files += 1;
        self.bytes += size;
        Ok(())
    }

    fn add_link(&mut self, path: &Path, target: PathBuf) -> io::Result<()> {
        if !is_storable(&target) || !stays_inside(path, &target) {
            let why =
                format!("it is a symbolic link to {target:?}, which may lead out of the job's directory");
            return Err(io::Error::other(why));
        }
        self.add_entry(path, MODE_BITS, EntryKind::Link(target))
    }

    fn add_entry(&mut self, path: &Path, mode: u32, kind: EntryKind) -> io::Result<()> {
        if !is_storable(path) {
            let why = format!("its path has more than {PATH_BYTES_MAX} bytes or {DEPTH_MAX} components");
            return Err(io::Error::other(why));
        }
        let encoded = FileEntry { path: path.into(), mode: mode & MODE_BITS, kind }.encode();
        if self.index.len() + encoded.len() > CHUNK_BYTES_MAX {
            self.flush(true);
        }
        self.index.extend(encoded);
        Ok(())
    }
}

enum Child {
    Open(File),
    Link(PathBuf),
}

fn open_child(parent: &File, name: &OsStr) -> io::Result<Child> {
    let kind = FileType::from_raw_mode(statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode);
    if kind.is_symlink() {
        Ok(Child::Link(OsStr::from_bytes(readlinkat(parent, name, Vec::new())?.as_bytes()).into()))
    } else if kind.is_file() || kind.is_dir() {
        Ok(Child::Open(openat(parent, name, READ | OFlags::NOFOLLOW, Mode::empty())?.into()))
    } else {
        Err(io::Error::other(SPECIAL))
    }
}

/// Returns the names in a directory, in descending order.
fn list(directory: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned();
        if name != "." && name != ".." {
            names.push(name);
        }
        if names.len() > DIRECTORY_ENTRIES_MAX {
            return Err(io::Error::other(format!("it has more than {DIRECTORY_ENTRIES_MAX} entries")));
        }
    }
    names.sort_unstable_by(|a, b| b.cmp(a));
    Ok(names)
}
