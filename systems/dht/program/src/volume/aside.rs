//! The directories `set-aside-N`, which keep replaced files under their former relative paths until the operator deletes them.

use super::durable;
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug)]
pub(super) struct Aside {
    volume: PathBuf,
    pub(super) path: PathBuf,
}

impl Aside {
    /// Chooses the next number. The directory is created for the first file.
    pub(super) fn next(volume: &Path) -> Self {
        let entries = volume.read_dir().into_iter().flatten().flatten();
        let numbers = entries
            .filter_map(|entry| entry.file_name().to_str()?.strip_prefix("set-aside-")?.parse::<u32>().ok());
        let path = volume.join(format!("set-aside-{}", numbers.max().map_or(0, u64::from) + 1));
        Self { volume: volume.to_owned(), path }
    }

    /// Moves a file or directory of the volume here.
    pub(super) fn take(&self, path: &Path) -> io::Result<()> {
        self.add(path, |to| fs::rename(path, to))
    }

    /// Keeps a file that a rename is about to replace. The file also stays in its place, so a crash never leaves that place empty.
    pub(super) fn keep(&self, path: &Path) -> io::Result<()> {
        self.add(path, |to| {
            fs::hard_link(path, to).or_else(|_| fs::copy(path, to).and_then(|_| durable::sync(to)))
        })
    }

    fn add(&self, path: &Path, transfer: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let mut to = self.path.join(path.strip_prefix(&self.volume).map_err(io::Error::other)?);
        // If another program writes the same file again and again, its first and its latest version are kept.
        if to.exists() {
            to.as_mut_os_string().push(".latest");
            drop(fs::remove_file(&to));
        }
        let parent = to.parent().unwrap_or(&self.path);
        reactor::create_private_folder(parent)?;
        transfer(&to)?;
        durable::sync(parent)
    }
}
