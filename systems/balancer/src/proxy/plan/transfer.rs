//! A body that is being sent from a file: a static file to a client, or a buffered request to a replica.

use super::jobs::{Job, Jobs, Product};
use crate::message::Context;
use machine::ConnId;
use std::io;
use web::files::{FileBody, Next};

#[derive(Debug)]
pub(crate) struct FileTransfer {
    body: FileBody,
    is_reading: bool,
    /// A piece that the thread pool has read.
    ready: Option<Vec<u8>>,
}

/// The outcome of [`FileTransfer::advance`].
pub(crate) enum Progress {
    /// The caller must send these bytes.
    Bytes(Vec<u8>),
    /// This many bytes were queued directly from the file.
    Sent(u64),
    Waiting,
}

impl FileTransfer {
    pub(crate) fn new(body: FileBody) -> Self {
        Self { body, is_reading: false, ready: None }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.body.is_empty() && !self.is_reading && self.ready.is_none()
    }

    /// Takes the next piece. If the bytes need no framing, `direct` is their connection. If the piece is not cached, `job` reads it.
    pub(crate) fn advance(
        &mut self,
        direct: Option<ConnId>,
        job: Job,
        jobs: &mut Jobs,
        cx: &mut impl Context,
    ) -> Progress {
        if self.is_reading || self.ready.is_some() {
            return self.ready.take().map_or(Progress::Waiting, Progress::Bytes);
        }
        let direct = direct.filter(|conn| cx.can_write_files(*conn));
        match self.body.take(direct.is_some(), cx.now()) {
            Some(Next::Bytes(bytes)) => Progress::Bytes(bytes),
            Some(Next::Cached(file, range)) => {
                let length = range.end - range.start;
                cx.write_file(direct.expect("a range was allowed"), file, range);
                Progress::Sent(length)
            }
            Some(Next::Blocked(read)) => {
                self.is_reading = true;
                jobs.run(job, || read.run().map(Product::Bytes), cx);
                Progress::Waiting
            }
            None => Progress::Waiting,
        }
    }

    pub(crate) fn on_read(&mut self, result: io::Result<Product>) -> io::Result<()> {
        let Product::Bytes(bytes) = result? else { unreachable!("a read produces bytes") };
        (self.is_reading, self.ready) = (false, Some(bytes));
        Ok(())
    }
}
