//! Makes the requests that take a path. Each runs in its own task, so that the caller holds no handle of its core, and its future stays `Send`.

use crate::executor::LocalCore;
use crate::executor::fs::Descriptor;
use crate::task::{JoinHandle, spawn};
use machine::file_io::{FileId, FileReply, FileRequest, OpenFlags, PathChange, PathQuery};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

/// A guard that aborts the task on drop, which withdraws a request that has not started.
struct Request<T>(JoinHandle<T>);

/// Unlike the other functions, this one runs in the calling task, because its result is not `Send`.
pub(super) async fn open_descriptor(path: &Path, flags: OpenFlags) -> io::Result<Descriptor> {
    let core = LocalCore::current();
    Descriptor::open(FileId(core.next_serial()), path, flags, &core.files).await
}

pub(super) async fn query(path: &Path, query: PathQuery) -> io::Result<FileReply> {
    execute(FileRequest::Query(path.into(), query), None).await
}

pub(super) async fn change(path: &Path, change: PathChange) -> io::Result<()> {
    let caller = Arc::new(());
    execute(FileRequest::Change(path.into(), change), Some(Arc::downgrade(&caller))).await.map(drop)
}

async fn execute(request: FileRequest, caller: Option<Weak<()>>) -> io::Result<FileReply> {
    in_task(async { LocalCore::current().files.execute_on_path(request, caller).await }).await
}

pub(super) fn in_task<T: Send + 'static>(
    requests: impl Future<Output = io::Result<T>> + 'static,
) -> impl Future<Output = io::Result<T>> + Send {
    let mut request = Request(spawn(requests));
    async move {
        let Request(handle) = { &mut request };
        handle.await?
    }
}

impl<T> Drop for Request<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
