//! The blob store of a core. Writing a few hundred megabytes takes about a second, so the work runs on a separate
//! thread. That thread is started when the first request arrives.

mod files;

use crate::cores::channels::CoreHandles;
use crate::lifecycle::commands::CoreCommand;
use crate::lifecycle::fatal::ExitOnPanic;
use crate::missing_settings::no_data;
use crate::unpin::unpin_this_thread;
use files::{BlobFiles, io_error};
use machine::{BlobError, BlobEvent, BlobRequest, CoreId};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

pub(crate) struct BlobStore {
    data: Option<PathBuf>,
    core: CoreId,
    /// Used to send the result of each request to the core as a command.
    cores: Arc<CoreHandles>,
    thread: Option<(flume::Sender<BlobRequest>, JoinHandle<()>)>,
}

impl BlobStore {
    pub(crate) fn new(data: Option<PathBuf>, core: CoreId, cores: Arc<CoreHandles>) -> Self {
        Self { data, core, cores, thread: None }
    }

    pub(crate) fn request(&mut self, request: BlobRequest) {
        match self.thread.take().map_or_else(|| self.start(), Ok) {
            Ok(thread) => self
                .thread
                .insert(thread)
                .0
                .send(request)
                .expect("the thread runs until the store is dropped"),
            Err(error) => {
                if let Some(event) = refusal(&request, io_error(error)) {
                    self.cores.command(self.core, CoreCommand::BlobStore(event));
                }
            }
        }
    }

    fn start(&self) -> io::Result<(flume::Sender<BlobRequest>, JoinHandle<()>)> {
        let data = self.data.clone().ok_or_else(|| io::Error::other(no_data()))?;
        let (cores, core) = (self.cores.clone(), self.core);
        let (sender, requests) = flume::unbounded();
        let work = move || {
            let _exit = ExitOnPanic::default();
            unpin_this_thread();
            let files = BlobFiles::open(data, core);
            for event in requests.iter().filter_map(|request| files.execute(request)) {
                cores.command(core, CoreCommand::BlobStore(event));
            }
        };
        Ok((sender, std::thread::Builder::new().name("blob store".into()).spawn(work)?))
    }
}

impl Drop for BlobStore {
    /// Waits for the thread to finish. Another process may take over the data directory afterwards, and the thread must
    /// not still be writing by then.
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

fn refusal(request: &BlobRequest, error: BlobError) -> Option<BlobEvent> {
    match request {
        BlobRequest::Store(key, _) => Some(BlobEvent::Stored(*key, Err(error))),
        BlobRequest::Load(key) => Some(BlobEvent::Loaded(*key, Err(error))),
        BlobRequest::Remove(_) => None,
        BlobRequest::List => Some(BlobEvent::Listed(Err(error))),
    }
}
