//! The directories for the Unix sockets of applications that run as other users, who cannot enter the state directory.
//!
//! The balancer cannot give a directory away, so each user gets access to theirs through a POSIX access control list.

use balancer::Key;
use reactor::Account;
use rustix::fs::{XattrFlags, setxattr};
use rustix::process::geteuid;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Returns the parent of the users' directories. It is the same after a hot upgrade.
pub(super) fn parent(state_directory: &Path) -> PathBuf {
    let hash = Key::of_text(state_directory.as_os_str().as_encoded_bytes()).hash as u32;
    let runtime = std::env::var_os("RUNTIME_DIRECTORY").and_then(|list| std::env::split_paths(&list).next());
    let default = || if geteuid().is_root() { "/run" } else { "/tmp" }.into();
    runtime
        .filter(|path| path.is_absolute())
        .unwrap_or_else(default)
        .join(format!("ringwise-sockets-{hash:08x}"))
}

/// Creates the directory of a user, which only that user and the balancer can enter.
pub(super) fn create(parent: &Path, user: &str) -> io::Result<()> {
    let directory = parent.join(user);
    for path in [parent, &directory] {
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let metadata = path.symlink_metadata()?;
        if !metadata.is_dir() || metadata.uid() != geteuid().as_raw() {
            return Err(io::Error::other(format!("{} belongs to another user", path.display())));
        }
    }
    fs::set_permissions(parent, Permissions::from_mode(0o711))?;
    // The default list lets the balancer connect to a socket that its group may write to.
    let lists = [
        ("system.posix_acl_access", Account::find(user)?.user),
        ("system.posix_acl_default", geteuid().as_raw()),
    ];
    lists
        .into_iter()
        .try_for_each(|(name, user)| Ok(setxattr(&directory, name, &list_for(user), XattrFlags::empty())?))
}

/// Removes the socket of a process that has ended, if it has one.
pub(super) fn remove(parent: &Path, id: u32) {
    if parent.symlink_metadata().is_ok_and(|metadata| metadata.uid() == geteuid().as_raw()) {
        for directory in fs::read_dir(parent).into_iter().flatten().flatten() {
            let _ = fs::remove_file(directory.path().join(format!("{id}.sock")));
        }
    }
}

/// Returns a list that gives all permissions to the owner and to `user`, in the format of `linux/posix_acl_xattr.h`.
fn list_for(user: u32) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NO_ID: u32 = u32::MAX;
    const ALL: u16 = 7;
    let (owner, named_user, group, mask, others) = (0x01_u16, 0x02, 0x04, 0x10, 0x20);
    let entries = [
        (owner, ALL, NO_ID),
        (named_user, ALL, user),
        (group, 0, NO_ID),
        (mask, ALL, NO_ID),
        (others, 0, NO_ID),
    ];
    let mut list = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        list.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    list
}
