//! Makes the requests that take a path. Each runs in its own task, so that the caller holds no `Core` and its future stays `Send`.

use crate::executor::LocalCore;
use crate::task::{JoinHandle, spawn};
use machine::file_io::{FileReply, FileRequest, PathChange, PathQuery};
use std::io;
use std::path::Path;

/// A guard that aborts the task on drop, which withdraws a request that has not started.
struct Request(JoinHandle<io::Result<FileReply>>);

pub(super) async fn query(path: &Path, query: PathQuery) -> io::Result<FileReply> {
    execute(FileRequest::Query(path.into(), query)).await
}

pub(super) async fn change(path: &Path, change: PathChange) -> io::Result<()> {
    execute(FileRequest::Change(path.into(), change)).await.map(drop)
}

async fn execute(request: FileRequest) -> io::Result<FileReply> {
    let mut request = Request(spawn(async { LocalCore::current().request_path(request).await }));
    (&mut request.0).await?
}

impl Drop for Request {
    fn drop(&mut self) {
        self.0.abort();
    }
}
