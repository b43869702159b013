//! Decides whether another user may access a file, by the rules of acl(5). The kernel would answer that question only for a process that
//! can become the user.

use rustix::fs::{Access, PROC_SUPER_MAGIC, fgetxattr, fstat, fstatfs, getxattr};
use rustix::io::Errno;
use std::cell::LazyCell;
use std::os::fd::{AsRawFd as _, OwnedFd};

/// The tags of `linux/posix_acl.h`.
const NAMED_USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const NAMED_GROUP: u16 = 0x08;
const LIST_ATTRIBUTE: &str = "system.posix_acl_access";
/// A longer access control list denies access.
const LIST_BYTES_MAX: usize = 4096;

struct ListEntry {
    tag: u16,
    permissions: u32,
    id: u32,
}

/// Returns whether `user` has one kind of access to an open file or directory. This call may block.
pub(super) fn allows(user: u32, access: Access, file: &OwnedFd) -> Result<bool, Errno> {
    let stat = fstat(file)?;
    // An owner could change the mode.
    if stat.st_uid == user {
        return Ok(true);
    }
    // The modes in /proc do not show all restrictions.
    if fstatfs(file)?.f_type == PROC_SUPER_MAGIC {
        return Ok(false);
    }
    let grants = |permissions: u32| Access::from_bits_truncate((permissions & 7) as _).contains(access);
    let (for_group, for_others) = (grants(stat.st_mode >> 3), grants(stat.st_mode));
    let groups = LazyCell::new(|| groups_of(user));
    let list = access_list(file)?;
    if list.is_empty() {
        return Ok(if for_group != for_others && groups.contains(&stat.st_gid) {
            for_group
        } else {
            for_others
        });
    }
    let as_user = list.iter().find(|entry| entry.tag == NAMED_USER && entry.id == user);
    let as_member = list.iter().filter(|entry| match entry.tag {
        OWNING_GROUP => groups.contains(&stat.st_gid),
        tag => tag == NAMED_GROUP && groups.contains(&entry.id),
    });
    let entry = as_user.or_else(|| as_member.max_by_key(|entry| grants(entry.permissions)));
    // With a list, the group's bits in the mode are the list's mask.
    Ok(entry.map_or(for_others, |entry| grants(entry.permissions) && for_group))
}

/// Returns true if [`allows`] would, whichever groups `user` has. The file must be local, and open for reading.
pub(super) fn plainly_allows(user: u32, access: Access, file: &OwnedFd) -> bool {
    fstat(file).is_ok_and(|stat| {
        let for_all = Access::from_bits_truncate((stat.st_mode & (stat.st_mode >> 3) & 7) as _);
        stat.st_uid == user
            || (for_all.contains(access)
                && matches!(
                    fgetxattr(file, LIST_ATTRIBUTE, &mut [0u8; 0][..]),
                    Err(Errno::NODATA | Errno::NOTSUP)
                ))
    })
}

fn access_list(file: &OwnedFd) -> Result<Vec<ListEntry>, Errno> {
    let mut bytes = [0; LIST_BYTES_MAX];
    // `fgetxattr` refuses a descriptor that was opened with `O_PATH`.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let length = match getxattr(path, LIST_ATTRIBUTE, &mut bytes[..]) {
        Err(Errno::NODATA | Errno::NOTSUP | Errno::NOENT) => 0,
        other => other?,
    };
    let (entries, _) = bytes.get(4..length).unwrap_or_default().as_chunks::<8>();
    let entries = entries.iter().map(|&[low, high, permissions, _, id @ ..]| ListEntry {
        tag: u16::from_le_bytes([low, high]),
        permissions: permissions.into(),
        id: u32::from_le_bytes(id),
    });
    Ok(entries.collect())
}

/// Returns the groups that `/etc/passwd` and `/etc/group` give a user.
fn groups_of(user: u32) -> Vec<u32> {
    fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
        text.lines().map(|line| line.split(':').collect::<Vec<_>>()).filter(|row| row.len() >= 4)
    }
    let [users, groups] = ["/etc/passwd", "/etc/group"]
        .map(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned());
    let Some(account) = rows(&users).find(|row| row[2].parse() == Ok(user)) else { return Vec::new() };
    let memberships = rows(&groups).filter(|row| row[3].split(',').any(|name| name == account[0]));
    memberships.map(|row| row[2]).chain([account[3]]).filter_map(|id| id.parse().ok()).collect()
}
