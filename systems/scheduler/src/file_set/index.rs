//! A *file set* is a tree of files that is stored in chunks. Its index chunks list the files, and its data chunks hold their contents. This
//! module defines the entries of the index, and the rules that keep their paths inside the set.
//!
//! An entry is a tag byte, a 16-bit mode and a path, followed by the fields of its kind. Numbers are little-endian, and a path is preceded
//! by its 16-bit length. No entry spans two chunks. Any client can upload an index, so decoding checks every path.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

/// The maximum length of a path or a link's target, in bytes.
pub(super) const PATH_BYTES_MAX: usize = 4095;

/// The maximum number of components in a path. The packer keeps one directory open for each component.
pub(super) const DEPTH_MAX: usize = 128;

/// The mode bits that are kept. The setuid, setgid and sticky bits are not among them.
pub(super) const MODE_BITS: u32 = 0o777;

const FILE: u8 = b'f';
const DIRECTORY: u8 = b'd';
const LINK: u8 = b'l';

/// A file, directory or symbolic link in a file set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// A relative path without `.` and `..`.
    pub path: PathBuf,
    /// The permission bits.
    pub mode: u32,
    /// The type of the entry.
    pub kind: EntryKind,
}

/// The type of a [`FileEntry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file.
    File {
        /// The size in bytes.
        size: u64,
        /// The number of the data chunk in which the contents begin.
        chunk: u32,
        /// The position of the contents in that chunk.
        offset: u32,
    },
    /// A directory.
    Directory,
    /// A symbolic link with this target.
    Link(PathBuf),
}

impl FileEntry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let counted = |path: &Path| {
            let bytes = path.as_os_str().as_bytes();
            [&(bytes.len() as u16).to_le_bytes(), bytes].concat()
        };
        let (tag, fields) = match &self.kind {
            EntryKind::File { size, chunk, offset } => {
                (FILE, [&size.to_le_bytes()[..], &chunk.to_le_bytes(), &offset.to_le_bytes()].concat())
            }
            EntryKind::Directory => (DIRECTORY, Vec::new()),
            EntryKind::Link(target) => (LINK, counted(target)),
        };
        [&[tag][..], &(self.mode as u16).to_le_bytes(), &counted(&self.path), &fields].concat()
    }

    /// Reads an entry from the front of `bytes`. Returns `None` if the entry is malformed, or if its path or link target could lead outside
    /// the set's root directory.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let [tag] = read_array(bytes)?;
        let mode = u32::from(u16::from_le_bytes(read_array(bytes)?)) & MODE_BITS;
        let path = relative_path(read_path(bytes)?).filter(|path| path.file_name().is_some())?;
        let kind = match tag {
            FILE => EntryKind::File {
                size: u64::from_le_bytes(read_array(bytes)?),
                chunk: u32::from_le_bytes(read_array(bytes)?),
                offset: u32::from_le_bytes(read_array(bytes)?),
            },
            DIRECTORY => EntryKind::Directory,
            LINK => EntryKind::Link(read_path(bytes).filter(|target| stays_inside(&path, target))?.into()),
            _ => return None,
        };
        Some(Self { path, mode, kind })
    }
}

fn read_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn read_path<'a>(bytes: &mut &'a [u8]) -> Option<&'a Path> {
    let length = usize::from(u16::from_le_bytes(read_array(bytes)?));
    Some(Path::new(OsStr::from_bytes(bytes.split_off(..length)?))).filter(|path| is_storable(path))
}

pub(super) fn is_storable(path: &Path) -> bool {
    let bytes = path.as_os_str().as_bytes();
    bytes.len() <= PATH_BYTES_MAX && !bytes.contains(&0) && path.components().count() <= DEPTH_MAX
}

/// Returns `path` without `.` and redundant slashes, or `None` if it is absolute, contains `..` or is too long. The result may be the empty
/// path, which stands for the whole file set.
#[must_use]
pub fn relative_path(path: &Path) -> Option<PathBuf> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    let is_plain = parts.clone().all(|part| matches!(part, Component::Normal(_)));
    (is_plain && is_storable(path)).then(|| parts.collect())
}

/// Whether `path` is one of `roots` or lies below one of them.
pub(crate) fn is_within(path: &Path, roots: &[PathBuf]) -> bool {
    roots.iter().any(|root| path.starts_with(root))
}

/// Whether the link at `path` points to a place inside the set. `..` is allowed only at the start of the target. In a
/// target such as `a/..`, `a` could itself be a link, so the text alone would not show where `..` leads.
pub(super) fn stays_inside(path: &Path, target: &Path) -> bool {
    let parts = target.components().filter(|part| *part != Component::CurDir);
    let climbs = parts.clone().take_while(|part| *part == Component::ParentDir).count();
    climbs < path.components().count() && parts.skip(climbs).all(|part| matches!(part, Component::Normal(_)))
}
