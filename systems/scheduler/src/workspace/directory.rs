//! The disk operations of a workspace, which is the directory of a job that has input or output files. The operations all block, so they
//! run on the thread pool.

use crate::file_set::{OnClash, Packer, Unpacker};
use crate::job::files::LOG_NAMES;
use rustix::fs::{AtFlags, Mode, OFlags, mkdir, open, openat, unlinkat};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A job's directory. It is opened before the job starts, so the job cannot substitute another directory.
#[derive(Debug)]
pub(super) struct Directory {
    root: Arc<File>,
    owner: Option<u32>,
    /// The full stdout and stderr, if they are kept. The files are unlinked as soon as they are created, so the job cannot open
    /// or change them.
    logs: Vec<File>,
}

/// Creates the directory of all workspaces again if a cleaner of temporary files has removed it.
fn restore_parent(parent: &Path) -> io::Result<()> {
    let mode = Mode::from_raw_mode(0o711);
    if mkdir(parent, mode).is_ok() {
        rustix::fs::chmod(parent, mode)?;
    }
    match [0, std::fs::metadata("/proc/self")?.uid()].contains(&parent.symlink_metadata()?.uid()) {
        true => Ok(()),
        false => {
            Err(io::Error::other(format!("{} belongs to another user; restart the node", parent.display())))
        }
    }
}

impl Directory {
    pub(super) fn create(path: &str, owner: Option<u32>, has_logs: bool) -> io::Result<Self> {
        Path::new(path).parent().map_or(Ok(()), restore_parent)?;
        mkdir(path, Mode::RWXU)?;
        let root =
            File::from(open(path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
        let mut logs = Vec::new();
        for name in if has_logs { &LOG_NAMES[..] } else { &[] } {
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            logs.push(File::from(openat(&root, *name, flags, Mode::from_raw_mode(0o644))?));
            unlinkat(&root, *name, AtFlags::empty())?;
        }
        if owner.is_some() {
            logs.iter().chain([&root]).try_for_each(|file| fchown(file, owner, owner))?;
        }
        Ok(Self { root: Arc::new(root), owner, logs })
    }

    pub(super) fn unpacker(&self, prefix: PathBuf, on_clash: OnClash) -> Unpacker {
        Unpacker::new(self.root.clone(), prefix, self.owner, on_clash)
    }

    pub(super) fn append_logs(&self, bytes: &[Vec<u8>; 2]) -> io::Result<()> {
        self.logs.iter().zip(bytes).try_for_each(|(mut log, bytes)| log.write_all(bytes))
    }

    pub(super) fn packer(&self, outputs: &[PathBuf]) -> io::Result<Packer> {
        let logs = self.logs.iter().map(|mut log| log.rewind().and_then(|()| log.try_clone()));
        let named = LOG_NAMES.map(PathBuf::from).into_iter().zip(logs.collect::<io::Result<Vec<_>>>()?);
        Ok(Packer::of_outputs(&self.root, outputs, named, self.owner))
    }
}
