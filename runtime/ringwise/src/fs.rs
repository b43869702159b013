//! [Files and directories](crate::guide::files_and_udp), with the names and signatures of `tokio::fs` and the errors of `std::fs`.
//!
//! In a simulation, these functions use the simulated disk. A power cut can undo their changes until those are synced. The futures of the
//! free functions are `Send`. If you drop one, its operation is either withdrawn or completed. They panic outside a task.

mod aligned;
mod file;
mod locks;
mod metadata;
mod open_options;
mod positional;
mod read_dir;
mod request;
mod send_file;
mod traits;

pub use aligned::AlignedBuffer;
pub use file::File;
pub use metadata::{FileType, Metadata, metadata, symlink_metadata, try_exists};
pub use open_options::OpenOptions;
pub use read_dir::{DirEntry, ReadDir, read_dir};

use crate::executor::LocalCore;
use machine::file_io::{FileReply, OpenFlags, PathChange, PathQuery};
use request::{change, in_task, open_descriptor, query};
use std::io::{self, ErrorKind};
use std::path::Path;

/// With epoll, each request in flight takes a thread.
const IN_FLIGHT_MAX: usize = 1024;

/// Sets how many requests for files the calling core keeps in flight. The default is 64, and further requests wait in order.
///
/// # Panics
/// Panics unless the count is from 1 to 1,024.
#[track_caller]
pub fn set_requests_in_flight(count: usize) {
    assert!(
        (1..=IN_FLIGHT_MAX).contains(&count),
        "a core can have 1 to {IN_FLIGHT_MAX} requests in flight, not {count}"
    );
    LocalCore::current().files.set_in_flight_max(count);
}

/// Reads a whole file into memory.
pub async fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    query(path.as_ref(), PathQuery::Contents).await.map(FileReply::into_bytes)
}

/// Like [`read`], but fails with `InvalidData` unless the file is valid UTF-8.
pub async fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path).await?)
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, error.utf8_error()))
}

/// Creates or empties a file, and writes its contents. After an error or a crash, the file may be incomplete.
pub async fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    change(path.as_ref(), PathChange::Write(contents.as_ref().into())).await
}

/// Creates or replaces a file durably, so that a crash leaves all of the old contents or all of the new ones. It writes `PATH.new` first,
/// so calls for the same path must not overlap.
pub async fn replace(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let (path, bytes) = (path.as_ref().to_owned(), contents.as_ref().to_vec());
    in_task(async move {
        let temporary = path.with_added_extension("new");
        let file = File::create(&temporary).await?;
        file.write_owned_at(bytes, 0).await?;
        file.sync_data().await?;
        rename(temporary, &path).await?;
        sync_dir(path.with_file_name("")).await
    })
    .await
}

/// Renames a file or a directory. A file atomically replaces a file at `to`, and a directory replaces an empty directory.
pub async fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    change(from.as_ref(), PathChange::Rename { to: to.as_ref().into() }).await
}

/// Creates a directory. Fails if its parent is missing, or if the name is taken.
pub async fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    change(path.as_ref(), PathChange::CreateDirectory).await
}

/// Creates a directory and its ancestors, unless they exist.
pub async fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    change(path.as_ref(), PathChange::CreateDirectories { is_durable: false }).await
}

/// Like [`create_dir_all`], and makes the directory and its ancestors durable.
pub async fn create_dir_all_synced(path: impl AsRef<Path>) -> io::Result<()> {
    change(directory(path.as_ref()), PathChange::CreateDirectories { is_durable: true }).await
}

/// Makes the names in a directory durable, after files were created, renamed or removed. After a rename between two directories, sync
/// the destination and then the source.
pub async fn sync_dir(path: impl AsRef<Path>) -> io::Result<()> {
    // With a trailing slash, only a directory can be opened.
    let path = directory(path.as_ref()).join("");
    let flags = OpenFlags { read: true, ..OpenFlags::default() };
    in_task(async move { open_descriptor(&path, flags).await?.sync(false).await }).await
}

/// Removes the name of a file. An open [`File`] keeps working.
pub async fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    change(path.as_ref(), PathChange::RemoveFile).await
}

/// Removes an empty directory.
pub async fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    change(path.as_ref(), PathChange::RemoveDirectory).await
}

/// Removes a directory with all its contents. It does not follow symbolic links.
pub async fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    change(path.as_ref(), PathChange::RemoveRecursively).await
}

/// `Path::parent` returns an empty path for a file in the working directory.
fn directory(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}
