//! Gives new files of Redis the owner of the previous ones. After a trial of dht as root, Redis could otherwise not open them.

use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

/// A user and a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owner(Option<(u32, u32)>);

impl Owner {
    /// Returns the owner of the first of these files that exists.
    pub(super) fn of_first(paths: [&Path; 3]) -> Self {
        Self(paths.iter().find_map(|path| path.metadata().ok()).map(|file| (file.uid(), file.gid())))
    }

    /// Errors are ignored, because only root may give a file away.
    pub(super) fn give(self, path: &Path) {
        if let Some((user, group)) = self.0 {
            drop(lchown(path, Some(user), Some(group)));
        }
    }
}
